//! The data that all steps of a login at an OpenID Connect provider share: the provider and client, and the
//! state of the login.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::crypto::{Carried, Kind};
use conclave_kernel::{Context, Error, Mount, Request};
use conclave_keys::jose::document::Library;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::client::Client;
use super::config::{Config, Signer};

/// Version of the format of [`LoginState`].
pub const STATE_VERSION: u32 = 1;

/// A login that was started with `oidc/auth_url`. Its encrypted form is the `state` parameter, so
/// that clients without a token store nothing in the cluster.
#[derive(Serialize, Deserialize)]
pub struct LoginState {
    pub version: u32,
    pub mount_uuid: String,
    /// When the state expires, in Unix milliseconds of the cluster's time.
    pub until_ms: u64,
    pub role: String,
    pub redirect_uri: String,
    pub nonce: String,
    /// The code verifier of PKCE (RFC 7636).
    pub verifier: String,
    pub client_nonce: String,
    /// The provider's device code. Empty unless the login uses the device flow.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub device_code: String,
}

/// The provider of a mount, and the client that the mount is registered as.
pub struct Flow<'a> {
    pub client: &'a Client,
    pub issuer: &'a str,
    pub authorities: &'a str,
}

impl<'a> Flow<'a> {
    pub fn from_config(config: &'a Config) -> Result<Self, Error> {
        match (&config.client, &config.signer) {
            (Some(client), Signer::Discovered { url, ca_pem }) => {
                Ok(Self { client, issuer: url, authorities: ca_pem })
            }
            _ => Err(Error::invalid("OIDC login is not configured for this mount")),
        }
    }

    /// Returns the settings for fetching the provider's documents. With `anew`, cached ones are not used.
    pub fn library<'l>(&'l self, request: &Request<'l>, anew: bool) -> Library<'l> {
        Library { responses: request.responses(), authorities: self.authorities, bearer: "", anew }
    }
}

impl LoginState {
    pub fn is_device(&self) -> bool {
        !self.device_code.is_empty()
    }

    /// Encrypts the state into the text of the `state` parameter.
    pub fn seal(&self, ctx: &mut Context<'_>) -> String {
        let payload = Zeroizing::new(serde_json::to_vec(self).expect("text and numbers always become JSON"));
        URL_SAFE_NO_PAD.encode(ctx.barrier.seal_carried(Carried::OidcState, &payload, ctx.rng))
    }

    /// Decrypts a state of this mount, unless it has expired.
    pub fn open(ctx: &Context<'_>, mount: &Mount, text: &str) -> Option<Self> {
        let sealed = URL_SAFE_NO_PAD.decode(text).ok()?;
        let payload = ctx.barrier.open_carried(Carried::OidcState, &sealed)?;
        let state: Self = serde_json::from_slice(&payload).ok()?;
        let is_valid =
            state.version == STATE_VERSION && state.mount_uuid == mount.uuid() && ctx.now_ms < state.until_ms;
        is_valid.then_some(state)
    }

    /// Returns the key of the record that marks this state as used.
    pub fn used_key(&self, ctx: &Context<'_>) -> Vec<u8> {
        ctx.barrier.key(Kind::OidcState, [self.mount_uuid.as_str(), &self.nonce])
    }
}

pub fn login_failed(message: &str) -> Error {
    Error::invalid(format!("login failed: {message}"))
}
