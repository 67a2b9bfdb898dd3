//! The steps of a login at an OpenID Connect provider.

use conclave_schema::{Request, Response};

use super::readers::exact_text;

#[derive(Request)]
#[api(client)]
pub struct OidcAuthUrlRequest {
    /// The role. Default: `default_role` of the mount.
    pub role: Option<String>,
    /// Where the provider sends the user back to. All but the device flow need it.
    pub redirect_uri: String,
    /// A random text that the callback or the polls must repeat.
    #[api(secret)]
    pub client_nonce: String,
}

#[derive(Default, Response)]
pub struct OidcAuthUrl {
    /// Where the user logs in. Empty if `redirect_uri` is not allowed, or the provider cannot be used.
    pub auth_url: String,
    /// In the device flow: the value to send to `oidc/poll`.
    #[api(omit_empty)]
    pub state: Option<String>,
    /// In the device flow: the seconds between polls.
    #[api(omit_empty)]
    pub poll_interval: Option<String>,
    /// In the device flow: what the user enters at the provider.
    #[api(omit_empty)]
    pub user_code: Option<Option<String>>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct OidcPoll {
    /// The `state` that `oidc/auth_url` has returned.
    #[api(required, secret, with = exact_text)]
    pub state: String,
    /// The `client_nonce` that was sent to `oidc/auth_url`.
    #[api(secret, with = exact_text)]
    pub client_nonce: String,
    #[api(hidden, with = exact_text)]
    pub error: String,
}
