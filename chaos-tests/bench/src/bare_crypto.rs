//! The ceiling for transit: a server that reads the same requests, calls the cryptographic library,
//! and answers.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;

use anyhow::Context as _;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use conclave_keys::ed25519::KeyPair;
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Keys that are ready for use.
struct Keys {
    aes: LessSafeKey,
    ed25519: KeyPair,
    random: SystemRandom,
}

/// The fields of all requests.
#[derive(Deserialize)]
struct Body<'b> {
    plaintext: Option<&'b str>,
    ciphertext: Option<&'b str>,
    input: Option<&'b str>,
    batch_input: Option<Vec<Body<'b>>>,
}

/// The bare server, which serves until this value is dropped.
pub struct BareCrypto {
    pub address: String,
    /// A ciphertext that the server can decrypt.
    pub ciphertext: String,
    _server: JoinSet<()>,
}

impl BareCrypto {
    pub async fn start() -> anyhow::Result<Self> {
        let keys = Arc::new(Keys::new()?);
        let ciphertext = keys.encrypt(&BASE64.encode([b'x'; 64])).context("a text can be encrypted")?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = format!("http://{}", listener.local_addr()?);
        Ok(Self { address, ciphertext, _server: JoinSet::from_iter([serve(listener, keys)]) })
    }
}

async fn serve(listener: TcpListener, keys: Arc<Keys>) {
    while let Ok((stream, _)) = listener.accept().await {
        let keys = keys.clone();
        tokio::spawn(async move {
            let service = hyper::service::service_fn(move |request| answer(request, keys.clone()));
            // The load closes its connections when it is done: that is no error here.
            let _closed = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn answer(request: Request<Incoming>, keys: Arc<Keys>) -> Result<Response<Full<Bytes>>, Infallible> {
    let body = request.into_body().collect().await.map(http_body_util::Collected::to_bytes);
    let data = body.ok().and_then(|body| keys.compute(&serde_json::from_slice(&body).ok()?));
    let mut response = Response::new(Full::default());
    match data {
        None => *response.status_mut() = http::StatusCode::BAD_REQUEST,
        Some(data) => {
            let envelope = format!(
                "{{\"request_id\":\"5a6e6a6c-6a54-4a9f-9b0e-3c9d7e1f2a3b\",\"lease_id\":\"\",\"renewable\":false,\
                 \"lease_duration\":0,\"data\":{data},\"wrap_info\":null,\"warnings\":null,\"auth\":null}}\n"
            );
            *response.body_mut() = Full::new(envelope.into());
        }
    }
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    Ok(response)
}

impl Keys {
    fn new() -> anyhow::Result<Self> {
        let aes = UnboundKey::new(&AES_256_GCM, &[7; 32]).map_err(|_| anyhow::anyhow!("no AES key"))?;
        let ed25519 = KeyPair::from_seed(&[7; 32])?;
        Ok(Self { aes: LessSafeKey::new(aes), ed25519, random: SystemRandom::new() })
    }

    /// Returns the `data` of the answer, or `None` if the request is malformed.
    fn compute(&self, body: &Body<'_>) -> Option<String> {
        if let Some(items) = &body.batch_input {
            let mut results = "{\"batch_results\":[".to_owned();
            for (at, item) in items.iter().enumerate() {
                let comma = if at == 0 { "" } else { "," };
                let ciphertext = self.encrypt(item.plaintext?)?;
                write!(results, "{comma}{{\"ciphertext\":\"{ciphertext}\",\"key_version\":1}}").ok()?;
            }
            return Some(results + "]}");
        }
        if let Some(plaintext) = body.plaintext {
            return Some(format!("{{\"ciphertext\":\"{}\",\"key_version\":1}}", self.encrypt(plaintext)?));
        }
        if let Some(ciphertext) = body.ciphertext {
            return Some(format!("{{\"plaintext\":\"{}\"}}", self.decrypt(ciphertext)?));
        }
        let signature = BASE64.encode(self.ed25519.sign(&BASE64.decode(body.input?).ok()?));
        Some(format!("{{\"signature\":\"vault:v1:{signature}\",\"key_version\":1}}"))
    }

    fn encrypt(&self, plaintext: &str) -> Option<String> {
        let mut nonce = [0; NONCE_LEN];
        self.random.fill(&mut nonce).ok()?;
        let mut sealed = BASE64.decode(plaintext).ok()?;
        let at = Nonce::assume_unique_for_key(nonce);
        self.aes.seal_in_place_append_tag(at, Aad::empty(), &mut sealed).ok()?;
        Some(format!("vault:v1:{}", BASE64.encode([&nonce[..], &sealed].concat())))
    }

    fn decrypt(&self, ciphertext: &str) -> Option<String> {
        let mut sealed = BASE64.decode(ciphertext.strip_prefix("vault:v1:")?).ok()?;
        let (nonce, sealed) = sealed.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        Some(BASE64.encode(self.aes.open_in_place(nonce, Aad::empty(), sealed).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{Prepared, Work};

    #[test]
    fn it_does_what_transit_does() {
        let keys = Keys::new().unwrap();
        let prepared = Prepared { ciphertext: keys.encrypt("YQ==").unwrap(), ..Prepared::default() };
        for (work, expected) in [
            (Work::Encrypt, "{\"ciphertext\":\"vault:v1:"),
            (Work::EncryptBatch, "{\"batch_results\":[{\"ciphertext\":"),
            (Work::Decrypt, "{\"plaintext\":\"YQ==\"}"),
            (Work::Sign("ed25519"), "{\"signature\":\"vault:v1:"),
        ] {
            let body = work.body(&prepared).unwrap().unwrap().to_string();
            let answer = keys.compute(&serde_json::from_str(&body).unwrap()).unwrap();
            assert!(answer.starts_with(expected), "{answer}");
            assert!(serde_json::from_str::<serde_json::Value>(&answer).is_ok());
        }
    }
}
