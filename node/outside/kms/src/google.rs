//! A symmetric key of Google Cloud KMS. Requests and answers carry CRC32C checksums.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::google::Chain;
use conclave_cloud::http::{Answer, Request, below, code};
use conclave_proto::secret::Secret;
use serde_json::{Value, json};
use url::Url;
use zeroize::Zeroizing;

use crate::envelope::Encrypted;
use crate::error::{KmsError, SettingError, decode_field};
use crate::settings::Settings;

const SERVER: &str = "Google Cloud KMS";

pub struct CloudKms {
    endpoint: Url,
    project: String,
    /// The key's name below its project.
    key: String,
    chain: Chain,
}

/// Returns the CRC32C checksum as a string, because Google's JSON encodes 64-bit numbers as strings.
fn checksum(bytes: &[u8]) -> String {
    crc32c::crc32c(bytes).to_string()
}

/// Decodes the bytes of a field, and verifies the checksum that comes with them.
fn decode_and_verify(answer: &Answer, field: &str) -> Result<Zeroizing<Vec<u8>>, KmsError> {
    let bytes = decode_field(SERVER, answer, &format!("/{field}"))?;
    if answer.text(&format!("/{field}Crc32c")) != Some(checksum(&bytes)) {
        return Err(KmsError::malformed(SERVER, "checksum"));
    }
    Ok(bytes)
}

impl CloudKms {
    pub fn new(settings: &mut Settings) -> Result<Self, SettingError> {
        let project = settings.name("project", &["GOOGLE_PROJECT"])?;
        let region = settings.name("region", &["GOOGLE_REGION"])?;
        let ring = settings.name("key_ring", &["GCPCKMS_WRAPPER_KEY_RING", "VAULT_GCPCKMS_SEAL_KEY_RING"])?;
        let key =
            settings.name("crypto_key", &["GCPCKMS_WRAPPER_CRYPTO_KEY", "VAULT_GCPCKMS_SEAL_CRYPTO_KEY"])?;

        let json = settings.text("credentials_json", &[]);
        let credentials = settings.text("credentials", &["GOOGLE_CREDENTIALS"]).or(json).map(Secret::new);
        let endpoint = settings.text("endpoint", &[]);
        Ok(Self {
            endpoint: settings.url("endpoint", endpoint.as_deref().unwrap_or("cloudkms.googleapis.com"))?,
            project,
            key: format!("locations/{region}/keyRings/{ring}/cryptoKeys/{key}"),
            chain: Chain::new(credentials, settings.variables.clone()),
        })
    }

    pub fn key_name(&self) -> String {
        format!("projects/{}/{}", self.project, self.key)
    }

    async fn call(&self, method: &str, context: &[u8], mut body: Value) -> Result<Answer, KmsError> {
        if !context.is_empty() {
            body["additionalAuthenticatedData"] = json!(STANDARD.encode(context));
            body["additionalAuthenticatedDataCrc32c"] = json!(checksum(context));
        }

        let url = below(&self.endpoint, format!("v1/{}:{method}", self.key_name()).split('/'));
        let token = self.chain.token().await?;
        let answer = Request::json(SERVER, url, &body).idempotent().bearer(token.expose()).send().await?;

        let hint = match answer.status {
            _ if answer.is_success() => return Ok(answer),
            401 | 403 => {
                self.chain.forget().await;
                "give the account roles/cloudkms.cryptoKeyEncrypterDecrypter on the key, and an instance the scope cloud-platform"
            }
            404 => "check project, region, key_ring and crypto_key",
            _ => {
                "check that crypto_key is the key that wrapped the root key, and that the version used \
                 for that is enabled"
            }
        };
        Err(KmsError::refused(SERVER, method, &answer, answer.text("/error/status"), hint))
    }

    pub async fn encrypt(&self, context: &[u8], plaintext: &[u8]) -> Result<Encrypted, KmsError> {
        let body = json!({ "plaintext": STANDARD.encode(plaintext), "plaintextCrc32c": checksum(plaintext) });
        let answer = self.call("encrypt", context, body).await?;
        if answer.text("/verifiedPlaintextCrc32c").as_deref() != Some("true") {
            return Err(KmsError::malformed(SERVER, "checksum"));
        }

        // The response may name the project by its number, so only the rest of the key's name is matched.
        let name = answer.text("/name").unwrap_or_default();
        let versions = format!("/{}/cryptoKeyVersions/", self.key);
        let key_version = code(name.split_once(&versions).map(|(_, version)| version.to_owned()));
        let key_version = key_version.ok_or_else(|| KmsError::malformed(SERVER, "name of this key"))?;
        Ok(Encrypted { key_version, bytes: decode_and_verify(&answer, "ciphertext")?.to_vec() })
    }

    pub async fn decrypt(&self, context: &[u8], encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let body =
            json!({ "ciphertext": STANDARD.encode(encrypted), "ciphertextCrc32c": checksum(encrypted) });
        decode_and_verify(&self.call("decrypt", context, body).await?, "plaintext")
    }
}
