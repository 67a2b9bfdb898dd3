//! An RSA key of Azure Key Vault or Managed HSM. Only the version that has wrapped a key unwraps it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_cloud::azure::{Chain, Cloud, Method, Options};
use conclave_cloud::http::{Answer, Request, below, code};
use serde_json::json;
use url::Url;
use zeroize::Zeroizing;

use crate::envelope::Encrypted;
use crate::error::{KmsError, SettingError, decode_field};
use crate::settings::Settings;

const SERVER: &str = "Azure Key Vault";

pub struct KeyVault {
    endpoint: Url,
    vault_name: String,
    key_name: String,
    chain: Chain,
}

/// Parses `auth_method`. Returns `None` if the first method that is configured is to be used.
fn method(settings: &mut Settings) -> Result<Option<Method>, SettingError> {
    // These settings are refused, because ignoring a certificate would log in with another identity.
    for (key, variables) in
        [("cert_path", &["VAULT_AZUREKEYVAULT_CERTIFICATE_PATH"][..]), ("cert_bytes", &[])]
    {
        if settings.text(key, variables).is_some() {
            return Err(SettingError::new(
                key,
                "is not supported: name the certificate by AZURE_CLIENT_CERTIFICATE_PATH",
            ));
        }
    }

    let method =
        settings.text("auth_method", &["VAULT_AZUREKEYVAULT_AUTH_METHOD"]).map(|name| name.to_lowercase());
    match method.as_deref() {
        None | Some("default") => Ok(None),
        Some("client_secret" | "environment") => Ok(Some(Method::ClientSecret)),
        Some("workload_identity") => Ok(Some(Method::WorkloadIdentity)),
        Some("managed_identity") => Ok(Some(Method::ManagedIdentity)),
        Some(_) => Err(SettingError::new(
            "auth_method",
            "must be client_secret, workload_identity or managed_identity",
        )),
    }
}

impl KeyVault {
    pub fn new(settings: &mut Settings) -> Result<Self, SettingError> {
        let vault_name = settings
            .name("vault_name", &["AZUREKEYVAULT_WRAPPER_VAULT_NAME", "VAULT_AZUREKEYVAULT_VAULT_NAME"])?;
        let key_name =
            settings.name("key_name", &["AZUREKEYVAULT_WRAPPER_KEY_NAME", "VAULT_AZUREKEYVAULT_KEY_NAME"])?;

        let cloud = settings.text("environment", &["AZURE_ENVIRONMENT"]);
        let cloud = cloud.map_or(Some(Cloud::PUBLIC), |name| Cloud::named(&name)).ok_or_else(|| {
            SettingError::new(
                "environment",
                "must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud",
            )
        })?;

        let domain = settings.text("resource", &["AZURE_AD_RESOURCE"]);
        let domain = domain
            .as_deref()
            .unwrap_or(cloud.vault_domain)
            .trim_start_matches("https://")
            .trim_end_matches('/');
        let endpoint = match settings.text("endpoint", &[]) {
            Some(endpoint) => settings.url("endpoint", &endpoint)?,
            None => settings.url("vault_name", &format!("{vault_name}.{domain}"))?,
        };

        let options = Options {
            cloud,
            resource: format!("https://{domain}"),
            method: method(settings)?,
            tenant_id: settings.text("tenant_id", &["AZURE_TENANT_ID"]),
            client_id: settings.text("client_id", &["AZURE_CLIENT_ID"]),
            client_secret: settings.secret("client_secret", &["AZURE_CLIENT_SECRET"])?,
            resource_id: settings.text("resource_id", &["VAULT_AZUREKEYVAULT_RESOURCE_ID"]),
        };
        Ok(Self { endpoint, vault_name, key_name, chain: Chain::new(options, settings.variables.clone()) })
    }

    pub fn key_name(&self) -> String {
        format!("{}/{}", self.vault_name, self.key_name)
    }

    /// Calls an operation of the key. Without a version, the current version is used.
    async fn call(&self, operation: &str, version: Option<&str>, value: &[u8]) -> Result<Answer, KmsError> {
        let mut url =
            below(&self.endpoint, ["keys", &self.key_name].into_iter().chain(version).chain([operation]));
        url.set_query(Some("api-version=7.4"));
        let body = json!({ "alg": "RSA-OAEP-256", "value": URL_SAFE_NO_PAD.encode(value) });
        let token = self.chain.token().await?;
        let answer = Request::json(SERVER, url, &body).idempotent().bearer(token.expose()).send().await?;

        let hint = match answer.status {
            _ if answer.is_success() => return Ok(answer),
            401 | 403 => {
                self.chain.forget().await;
                "check that the key is enabled, that the identity may wrapKey and unwrapKey, and the vault's firewall"
            }
            404 => "check vault_name and key_name, and recover the key if it was deleted",
            _ => "check that key_name is an RSA key, and the one that wrapped the root key",
        };
        Err(KmsError::refused(
            SERVER,
            operation.trim_end_matches("key"),
            &answer,
            answer.text("/error/code"),
            hint,
        ))
    }

    pub async fn encrypt(&self, plaintext: &[u8]) -> Result<Encrypted, KmsError> {
        let answer = self.call("wrapkey", None, plaintext).await?;
        let key_version = code(answer.text("/kid").and_then(|url| url.rsplit('/').next().map(str::to_owned)));
        let key_version = key_version.ok_or_else(|| KmsError::malformed(SERVER, "kid"))?;
        Ok(Encrypted { key_version, bytes: decode_field(SERVER, &answer, "/value")?.to_vec() })
    }

    pub async fn decrypt(&self, version: &str, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let version = code(Some(version.to_owned())).ok_or_else(KmsError::damaged)?;
        decode_field(SERVER, &self.call("unwrapkey", Some(&version), encrypted).await?, "/value")
    }
}
