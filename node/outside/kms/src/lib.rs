//! Wraps and unwraps a key with a key that stays in a key management service (KMS) or a hardware security module.
//!
//! ```text
//! transit, aws, google, azure, pkcs11:  one kind of service each: its settings, and how it encrypts a data key
//! envelope:                             the caller's key, encrypted with that data key and bound to a context
//! settings:                             Vault's keys and variables
//! ```
//!
//! The service sees only a random data key. So the context is bound even if the service cannot bind one, and
//! a service that returns a wrong data key is noticed.

mod aws;
mod azure;
mod envelope;
mod error;
mod google;
mod pkcs11;
mod settings;
mod transit;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_cloud::Variables;
use conclave_proto::secret::Secret;
use parking_lot::Mutex;
use zeroize::Zeroizing;

pub use crate::envelope::Wrapped;
pub use crate::error::{KmsError, SettingError};
use crate::settings::Settings;
use crate::transit::TokenLife;

/// The kinds of services, as a `seal` block names them.
pub const KINDS: [&str; 5] = ["transit", "awskms", "pkcs11", "gcpckms", "azurekeyvault"];
/// How long a call may take, including the search for credentials.
const LIMIT: Duration = Duration::from_secs(10);

#[allow(clippy::large_enum_variant, reason = "a seal has one, behind an `Arc`")]
enum Service {
    Transit(transit::Transit),
    Aws(aws::AwsKms),
    Pkcs11(pkcs11::Pkcs11Key),
    Google(google::CloudKms),
    Azure(azure::KeyVault),
}

/// One key of one service. Cheap to clone.
#[derive(Clone)]
pub struct Kms {
    kind: &'static str,
    service: Arc<Service>,
    warnings: Vec<String>,
    /// What the last renewal has shown about the token of a transit seal.
    token: Arc<Mutex<TokenLife>>,
}

impl fmt::Debug for Kms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Kms({} {})", self.kind, self.key_name())
    }
}

impl Kms {
    /// Checks the settings of a `seal` block, and the equivalent environment variables. It does no IO.
    pub fn new(kind: &str, settings: BTreeMap<String, Secret<String>>) -> Result<Self, SettingError> {
        Self::with_variables(kind, settings, Variables::of_process())
    }

    /// Like `new`, but for a command. There, `VAULT_TOKEN` and similar variables belong to the cluster, and
    /// must not reach a transit server.
    pub fn for_command(kind: &str, settings: BTreeMap<String, Secret<String>>) -> Result<Self, SettingError> {
        let mut settings = Settings::new(settings, Variables::of_process());
        settings.has_client_variables = false;
        Self::with_settings(kind, settings)
    }

    fn with_variables(
        kind: &str,
        values: BTreeMap<String, Secret<String>>,
        variables: Variables,
    ) -> Result<Self, SettingError> {
        Self::with_settings(kind, Settings::new(values, variables))
    }

    fn with_settings(kind: &str, mut settings: Settings) -> Result<Self, SettingError> {
        let (kind, service) = match kind {
            "transit" => ("transit", Service::Transit(transit::Transit::new(&mut settings)?)),
            "awskms" => ("awskms", Service::Aws(aws::AwsKms::new(&mut settings)?)),
            "pkcs11" => ("pkcs11", Service::Pkcs11(pkcs11::Pkcs11Key::new(&mut settings)?)),
            "gcpckms" => ("gcpckms", Service::Google(google::CloudKms::new(&mut settings)?)),
            "azurekeyvault" => ("azurekeyvault", Service::Azure(azure::KeyVault::new(&mut settings)?)),
            _ => return Err(SettingError::new("type", format!("must be one of {}", KINDS.join(", ")))),
        };

        let warnings =
            settings.finish().into_iter().map(|warning| format!("seal \"{kind}\": {warning}")).collect();
        Ok(Self { kind, service: Arc::new(service), warnings, token: Arc::default() })
    }

    pub fn kind(&self) -> &'static str {
        self.kind
    }

    /// Returns the key's name within its service. The name has no address, so nodes that reach the service
    /// differently agree on it.
    pub fn key_name(&self) -> String {
        match &*self.service {
            Service::Transit(service) => service.key_name(),
            Service::Aws(service) => service.key_name(),
            Service::Pkcs11(service) => service.key_name(),
            Service::Google(service) => service.key_name(),
            Service::Azure(service) => service.key_name(),
        }
    }

    /// If a setting names a CA but the service is not verified against it, returns the name of that setting and
    /// the remedy.
    pub fn ignored_ca(&self) -> Option<(&'static str, &'static str)> {
        let Service::Transit(service) = &*self.service else { return None };
        service.ignored_ca()
    }

    /// Returns warnings about settings that have no effect or are unsafe.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Wraps `key`, and unwraps the result again to see that it opens.
    ///
    /// With an RSA key, wrapping takes only its public half. So only unwrapping proves access to the service.
    pub async fn wrap(&self, context: &[u8], key: &Secret<[u8; 32]>) -> Result<Wrapped, KmsError> {
        within_limit(async {
            let data_key = envelope::data_key()?;
            let plaintext = data_key.expose();
            let encrypted = match &*self.service {
                Service::Transit(service) => service.encrypt(plaintext).await?,
                Service::Aws(service) => service.encrypt(context, plaintext).await?,
                Service::Pkcs11(service) => service.encrypt(plaintext).await?,
                Service::Google(service) => service.encrypt(context, plaintext).await?,
                Service::Azure(service) => service.encrypt(plaintext).await?,
            };

            let wrapped = envelope::seal(&data_key, context, key, encrypted)?;
            self.unwrap(context, &wrapped).await.map(|_| wrapped)
        })
        .await
    }

    /// Unwraps a key. `wrapped` may be untrusted: it cannot choose a host or a key, at most a version of the
    /// configured key.
    pub async fn unwrap(&self, context: &[u8], wrapped: &Wrapped) -> Result<Secret<[u8; 32]>, KmsError> {
        within_limit(async {
            let (sealed, encrypted) = envelope::parts(wrapped)?;
            let data_key: Zeroizing<Vec<u8>> = match &*self.service {
                Service::Transit(service) => service.decrypt(encrypted).await?,
                Service::Aws(service) => service.decrypt(Some(context), encrypted).await?,
                Service::Pkcs11(service) => service.decrypt(encrypted).await?,
                Service::Google(service) => service.decrypt(context, encrypted).await?,
                Service::Azure(service) => service.decrypt(&wrapped.key_version, encrypted).await?,
            };
            envelope::open(&data_key, context, sealed)
        })
        .await
    }

    /// Decrypts a ciphertext from a seal of Vault or OpenBao, which use no context.
    pub async fn decrypt_for_vault(
        &self,
        key_version: &str,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        within_limit(async {
            match &*self.service {
                Service::Transit(service) => service.decrypt(encrypted).await,
                Service::Aws(service) => service.decrypt(None, encrypted).await,
                Service::Pkcs11(service) => service.decrypt_with_nonce_first(encrypted).await,
                Service::Google(service) => service.decrypt(b"", encrypted).await,
                Service::Azure(service) => {
                    // Most releases store the ciphertext in base64, as the service has returned it.
                    let decoded = URL_SAFE_NO_PAD.decode(encrypted);
                    service.decrypt(key_version, decoded.as_deref().unwrap_or(encrypted)).await
                }
            }
        })
        .await
    }

    /// Renews a transit token, and returns the TTL of its last renewal. A failure is logged.
    pub async fn renew(&self) -> Option<Duration> {
        let Service::Transit(service) = &*self.service else { return None };
        match within_limit(service.renew()).await {
            Ok(life) => *self.token.lock() = life,
            Err(error) => {
                tracing::warn!(%error, "the token of the transit seal was not renewed, and its expiry is not known")
            }
        }
        self.token.lock().lease
    }

    /// Returns when a transit token may expire in spite of renewals, as the last renewal has shown.
    pub fn token_end(&self) -> Option<SystemTime> {
        self.token.lock().end
    }
}

async fn within_limit<T>(call: impl Future<Output = Result<T, KmsError>>) -> Result<T, KmsError> {
    tokio::time::timeout(LIMIT, Box::pin(call)).await.unwrap_or_else(|_| {
        Err(KmsError::new(format!(
            "the KMS did not answer within {} s: check that it and the source of its credentials can be reached",
            LIMIT.as_secs()
        )))
    })
}

#[cfg(test)]
mod tests;
