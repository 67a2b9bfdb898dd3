//! `conclave access-key create -type=gcp`: a key file that Google's SDKs take for that of a service account.

use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use rsa::PrivateKey;
use rsa::pkcs8::{EncodePrivateKey as _, EncodePublicKey as _, LineEnding};
use serde_json::{Value, json};

use crate::output::Report;

/// As Google's own keys have.
const KEY_BITS: usize = 2_048;

/// Registers the public half of a new key at `path`. The private half does not leave this machine.
pub(super) async fn create(path: &str, mut body: Value, client: &Client) -> Result<Report, Failure> {
    fn failed<E>(_: E) -> Failure {
        Failure::local("cannot generate an RSA key")
    }
    let key = PrivateKey::new(&mut rand::rng(), KEY_BITS).map_err(failed)?;
    let private_key = key.to_pkcs8_pem(LineEnding::LF).map_err(failed)?;
    body["public_key"] = key.as_public_key().to_public_key_pem(LineEnding::LF).map_err(failed)?.into();
    let answer = client.send(Request::post(path, body)).await?;
    let id = answer.data()["access_key_id"].as_str().unwrap_or_default();
    let node = client.addresses().first().map_or("", |address| address.trim_end_matches('/'));
    let file = json!({
        "type": "service_account",
        // The default mount, for programs that ask their SDK for the project.
        "project_id": "secret",
        "private_key_id": id,
        "private_key": private_key.as_str(),
        "client_email": format!("{}@conclave.invalid", id.to_lowercase()),
        // The SDKs demand it, and sign their own tokens. One that used it must not take the key's assertion to Google.
        "token_uri": format!("{node}/token"),
    });
    let mut report = Report::new(format!("{file:#}\n"), &file);
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    Ok(report.with_hint(
        "The key is not shown again. Save it to a file, and name that in GOOGLE_APPLICATION_CREDENTIALS.",
    ))
}
