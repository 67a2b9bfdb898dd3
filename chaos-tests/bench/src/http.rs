//! A small JSON client for one node. It never retries: what is measured must not be smoothed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use conclave_proto::aws_signature::Header;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;

/// Longest wait for one answer, unless a call says otherwise.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between reads that are measured beside other work.
const READ_PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub struct Api {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    address: String,
    token: String,
}

#[derive(Clone)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Api {
    /// Creates a client for an address with its scheme, such as `http://127.0.0.1:8200`.
    pub fn new(address: &str, token: &str) -> Self {
        Self::trusting(address, token, RootCertStore::empty())
    }

    /// Creates a client that trusts these authorities, for an address that may begin with `https`.
    pub fn trusting(address: &str, token: &str, authorities: RootCertStore) -> Self {
        let tls = ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("the provider has these versions")
            .with_root_certificates(authorities)
            .with_no_client_auth();
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Self { client, address: address.to_owned(), token: token.to_owned() }
    }

    /// Returns a client for the same node with another token.
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self.clone() }
    }

    pub async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Answer> {
        self.call_within(TIMEOUT, method, path, body).await
    }

    /// Sends a request. Fails if the node cannot be reached or does not answer within `timeout`. Any status
    /// counts as an answer.
    pub async fn call_within(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<Answer> {
        let body = body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()));
        let request = Request::builder()
            .method(method)
            .uri(format!("{}/v1/{path}", self.address))
            .header("x-vault-token", &self.token)
            .header("x-vault-request", "true")
            .body(Full::new(body))?;
        self.send(timeout, request).await
    }

    /// Posts to the path `/`, as AWS's clients do.
    pub async fn post_to_root(&self, headers: &[Header], body: String) -> anyhow::Result<Answer> {
        let request = Request::post(format!("{}/", self.address));
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(name, value.as_str()));
        self.send(TIMEOUT, request.body(Full::from(body))?).await
    }

    async fn send(&self, timeout: Duration, request: Request<Full<Bytes>>) -> anyhow::Result<Answer> {
        let exchange = async {
            let (head, body) = self.client.request(request).await?.into_parts();
            let body = body.collect().await?.to_bytes();
            anyhow::Ok(Answer { status: head.status, headers: head.headers, body })
        };
        tokio::time::timeout(timeout, exchange).await.context("no answer in time")?
    }

    pub async fn get(&self, path: &str) -> anyhow::Result<Answer> {
        self.call(Method::GET, path, None).await
    }

    /// Sends a PUT. Fails if the node cannot be reached or refuses.
    pub async fn put(&self, path: &str, body: &Value) -> anyhow::Result<Answer> {
        self.accepted(Method::PUT, path, Some(body)).await
    }

    /// Sends a request, and fails unless its status is a success.
    pub async fn accepted(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Answer> {
        let answer = self.call(method.clone(), path, body).await?;
        anyhow::ensure!(answer.status.is_success(), "{method} {path}: {} {}", answer.status, answer.text());
        Ok(answer)
    }

    /// Sends `count` requests, `at_once` at a time. `request` makes each from its number. A request with a
    /// body is a PUT, and any other is a GET.
    ///
    /// # Errors
    /// Fails with the error of the first request that fails.
    pub async fn many(
        &self,
        at_once: u64,
        count: u64,
        request: impl Fn(u64) -> (String, Option<Value>) + Clone + Send + 'static,
    ) -> anyhow::Result<()> {
        let mut tasks = tokio::task::JoinSet::new();
        for task in 0..at_once {
            let (api, request) = (self.clone(), request.clone());
            tasks.spawn(async move {
                for number in (task..count).step_by(at_once as usize) {
                    let (path, body) = request(number);
                    let method = if body.is_some() { Method::PUT } else { Method::GET };
                    api.accepted(method, &path, body.as_ref()).await?;
                }
                anyhow::Ok(())
            });
        }

        while let Some(done) = tasks.join_next().await {
            done??;
        }
        Ok(())
    }

    /// Returns the result of `work`, and the longest time that reading `path` took meanwhile.
    ///
    /// # Errors
    /// Fails if the work or a read fails.
    pub async fn longest_read<T>(
        &self,
        path: &str,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(T, Duration)> {
        let (api, path, is_done) = (self.clone(), path.to_owned(), Arc::new(AtomicBool::new(false)));
        let reader = tokio::spawn({
            let is_done = Arc::clone(&is_done);
            async move {
                let mut longest = Duration::ZERO;
                while !is_done.load(Ordering::Relaxed) {
                    let began = Instant::now();
                    api.accepted(Method::GET, &path, None).await?;
                    longest = longest.max(began.elapsed());
                    tokio::time::sleep(READ_PAUSE).await;
                }
                anyhow::Ok(longest)
            }
        });

        let done = work.await;
        is_done.store(true, Ordering::Relaxed);
        let longest = reader.await??;
        Ok((done?, longest))
    }
}

impl Answer {
    pub fn json(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.body)?)
    }

    fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}
