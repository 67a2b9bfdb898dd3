//! A key of the transit engine of Vault, OpenBao or another Conclave.
//!
//! The token is renewed every minute, or after a third of a shorter lifetime. A token in a file is read for each call.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::http::{Answer, Request, Tls, below, code};
use conclave_proto::secret::Secret;
use serde_json::{Value, json};
use url::Url;
use zeroize::Zeroizing;

use crate::envelope::Encrypted;
use crate::error::{KmsError, SettingError, decode_field};
use crate::settings::{Settings, Source, missing};

const SERVER: &str = "the transit server";

/// How long the seal's token is sure to last.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenLife {
    /// The TTL of the last renewal, or `None` if the token is not renewed.
    pub lease: Option<Duration>,
    /// When the token may expire in spite of renewals, or `None` if it never does.
    pub end: Option<SystemTime>,
}

pub struct Transit {
    address: Url,
    mount_path: String,
    key_name: String,
    namespace: Option<String>,
    /// The token. It is optional, because a proxy may add one instead.
    token: Option<Source>,
    renews: bool,
    tls: Tls,
}

/// Returns a variable of Vault's client, which applies if the block has no such setting.
fn client_variable(settings: &Settings, name: &str) -> Option<String> {
    if !settings.has_client_variables {
        return None;
    }
    ["BAO", "VAULT"].iter().find_map(|prefix| settings.variables.get(&format!("{prefix}_{name}")))
}

fn tls(settings: &mut Settings) -> Result<Tls, SettingError> {
    let mut text = |key, variable| settings.text(key, &[]).or_else(|| client_variable(settings, variable));
    let file = text("tls_ca_cert", "CACERT");
    let folder = text("tls_ca_path", "CAPATH");
    let identity = match (text("tls_client_cert", "CLIENT_CERT"), text("tls_client_key", "CLIENT_KEY")) {
        (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
        (None, None) => None,
        _ => return Err(SettingError::new("tls_client_cert", "and tls_client_key must be set together")),
    };
    let server_name = text("tls_server_name", "TLS_SERVER_NAME");

    // Ignoring these settings would trust other CAs than the operator asked for.
    for key in ["tls_ca_cert_bytes", "tls_client_cert_bytes", "tls_client_key_bytes"] {
        if settings.text(key, &[]).is_some() {
            return Err(SettingError::new(key, "is not supported: name a file, by the key without _bytes"));
        }
    }

    // `VAULT_SKIP_VERIFY` is not consulted, because it is usually set for a health check of the node itself.
    let skip_verify = settings.flag("tls_skip_verify", &[])?;
    if skip_verify {
        settings
            .warnings
            .push("tls_skip_verify lets anybody on the network take the token: set tls_ca_cert".to_owned());
    }

    let authorities =
        file.map(|file| ("tls_ca_cert", file.into())).or(folder.map(|folder| ("tls_ca_path", folder.into())));
    Ok(Tls { authorities, identity, server_name, skip_verify })
}

impl Transit {
    pub fn new(settings: &mut Settings) -> Result<Self, SettingError> {
        let address = settings.text("address", &["TRANSIT_WRAPPER_ADDR", "VAULT_TRANSIT_SEAL_ADDR"]);
        let variable = if settings.has_client_variables { "VAULT_ADDR" } else { "VAULT_TRANSIT_SEAL_ADDR" };
        let address = address
            .or_else(|| client_variable(settings, "ADDR"))
            .ok_or_else(|| missing("address", &[variable]))?;
        let mount_path = settings
            .required("mount_path", &["TRANSIT_WRAPPER_MOUNT_PATH", "VAULT_TRANSIT_SEAL_MOUNT_PATH"])?;

        let file = settings.text("token_file", &[]).map(|path| Source::File("token_file", path));
        let token = settings.source("token", &["TRANSIT_WRAPPER_TOKEN", "VAULT_TRANSIT_SEAL_TOKEN"])?;
        if file.is_some() && token.is_some() {
            return Err(SettingError::new("token_file", "and token cannot both be set"));
        }

        let renewal = ["TRANSIT_WRAPPER_DISABLE_RENEWAL", "VAULT_TRANSIT_SEAL_DISABLE_RENEWAL"];
        Ok(Self {
            address: settings.url("address", &address)?,
            mount_path: mount_path.trim_matches('/').to_owned(),
            key_name: settings
                .name("key_name", &["TRANSIT_WRAPPER_KEY_NAME", "VAULT_TRANSIT_SEAL_KEY_NAME"])?,
            namespace: settings.text("namespace", &["VAULT_NAMESPACE"]),
            token: token
                .or(file)
                .or_else(|| client_variable(settings, "TOKEN").map(Secret::new).map(Source::Given)),
            renews: !settings.flag("disable_renewal", &renewal)?,
            tls: tls(settings)?,
        })
    }

    /// If a setting names a CA but the server is not verified against it, returns the name of that setting and
    /// the remedy.
    pub fn ignored_ca(&self) -> Option<(&'static str, &'static str)> {
        let (setting, _) = self.tls.authorities.as_ref()?;
        if self.address.scheme() != "https" {
            return Some((setting, "use an address with https://"));
        }
        self.tls.skip_verify.then_some((setting, "remove tls_skip_verify"))
    }

    pub fn key_name(&self) -> String {
        let namespace = self.namespace.as_ref().map(|name| format!("{}/", name.trim_matches('/')));
        format!("{}{}/{}", namespace.unwrap_or_default(), self.mount_path, self.key_name)
    }

    /// Sends a POST of `body`, or a GET if there is no body.
    async fn send(&self, path: &str, body: Option<Value>) -> Result<Answer, KmsError> {
        let url = below(&self.address, ["v1"].into_iter().chain(path.split('/')));
        let request = match body {
            Some(body) => Request::json(SERVER, url, &body).idempotent(),
            None => Request::get(SERVER, url),
        };

        let mut request = request.header("x-vault-request", "true").tls(self.tls.clone());
        if let Some(token) = &self.token {
            request = request.header("x-vault-token", token.read().await?.expose());
        }
        if let Some(namespace) = &self.namespace {
            request = request.header("x-vault-namespace", namespace);
        }
        Ok(request.send().await?)
    }

    async fn call(&self, operation: &str, body: Value) -> Result<Answer, KmsError> {
        let path = format!("{}/{operation}/{}", self.mount_path, self.key_name);
        let answer = self.send(&path, Some(body)).await?;
        let hint = match answer.status {
            _ if answer.is_success() => return Ok(answer),
            401 | 403 if self.token.is_none() => {
                "permission denied: the seal has no token: set token, or VAULT_TRANSIT_SEAL_TOKEN".to_owned()
            }
            401 | 403 => format!("permission denied: the seal needs a valid token that may update {path}"),
            404 => "check mount_path and namespace".to_owned(),
            _ => "check that key_name is the key that wrapped the root key, and that its \
                min_decryption_version allows the version used for that"
                .to_owned(),
        };
        Err(KmsError::refused(SERVER, operation, &answer, None, &hint))
    }

    pub async fn encrypt(&self, plaintext: &[u8]) -> Result<Encrypted, KmsError> {
        let answer = self.call("encrypt", json!({ "plaintext": STANDARD.encode(plaintext) })).await?;
        // The ciphertext has the form `vault:v1:BASE64`.
        let ciphertext = answer.text("/data/ciphertext").unwrap_or_default();
        let key_version = code(ciphertext.split(':').nth(1).map(str::to_owned));
        let key_version = key_version.ok_or_else(|| KmsError::malformed(SERVER, "ciphertext"))?;
        Ok(Encrypted { key_version, bytes: ciphertext.into_bytes() })
    }

    pub async fn decrypt(&self, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let ciphertext = std::str::from_utf8(encrypted).map_err(|_| KmsError::damaged())?;
        decode_field(
            SERVER,
            &self.call("decrypt", json!({ "ciphertext": ciphertext })).await?,
            "/data/plaintext",
        )
    }

    /// Renews the token, and finds out how long it will last.
    pub async fn renew(&self) -> Result<TokenLife, KmsError> {
        // There is nothing to track if a proxy adds the token, or an agent replaces its file.
        let is_replaced_by_agent = matches!(self.token, Some(Source::File(..))) && !self.renews;
        if self.token.is_none() || is_replaced_by_agent {
            return Ok(TokenLife::default());
        }

        let mut renewed = Value::Null;
        if self.renews {
            let answer = self.send("auth/token/renew-self", Some(json!({}))).await?;
            match answer.status {
                200..300 => renewed = answer.json().unwrap_or_default(),
                // The token is not renewable, may not renew itself, or has expired. The lookup tells which.
                400 | 403 => {}
                _ => return Err(KmsError::refused(SERVER, "renew the token", &answer, None, "see its log")),
            }
        }

        let now = SystemTime::now();
        let lease = seconds(&renewed["auth"]["lease_duration"]);

        let answer = self.send("auth/token/lookup-self", None).await?;
        let lookup = if answer.is_success() { answer.json() } else { None };
        let end = match (lookup, lease) {
            (Some(lookup), _) => token_expiry(&lookup["data"], lease.is_some(), now),
            // Without a lookup, the only sign of the expiry is the warning on a renewal that was cut short.
            (None, Some(lease)) if renewed["warnings"][0].is_string() => now.checked_add(lease),
            (None, Some(_)) => None,
            (None, None) => {
                let hint = "replace the token if it has expired, or give it the policy default";
                return Err(KmsError::refused(SERVER, "renew or look up the token", &answer, None, hint));
            }
        };
        Ok(TokenLife { lease, end })
    }
}

/// Reads a duration in seconds. Returns `None` for 0, which means "not set".
fn seconds(number: &Value) -> Option<Duration> {
    number.as_u64().filter(|seconds| *seconds > 0).map(Duration::from_secs)
}

/// Returns when the token may expire in spite of renewals. Only a periodic token can outlive the server's
/// maximum lifetime. A lookup does not show that maximum, so any other token is trusted only for its current
/// TTL.
fn token_expiry(token: &Value, is_renewed: bool, now: SystemTime) -> Option<SystemTime> {
    if is_renewed && seconds(&token["period"]).is_some() {
        let created = UNIX_EPOCH.checked_add(seconds(&token["creation_time"])?)?;
        return created.checked_add(seconds(&token["explicit_max_ttl"])?);
    }

    // Only `expire_time` tells whether the token expires: in its last second, its `ttl` is 0 like that of a
    // token that never does.
    if !token["expire_time"].is_string() {
        return None;
    }
    now.checked_add(seconds(&token["ttl"]).unwrap_or_default())
}
