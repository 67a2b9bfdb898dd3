//! The fields and parameters of the method's requests.

use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, object, objects, pairs, secret, text, texts,
};

pub const LOGIN: &[Field] = &[
    text("role", "The role. Default: `default_role` of the mount."),
    secret("jwt", "The signed token.").required(),
    secret("distributed_claim_access_token", "For Entra ID: an access token with which groups are fetched."),
];

pub const AUTH_URL: &[Field] = &[
    text("role", "The role. Default: `default_role` of the mount."),
    text("redirect_uri", "Where the provider sends the user back to. All but the device flow need it."),
    secret("client_nonce", "A random text that the callback or the polls must repeat."),
];

pub const CALLBACK: &[Field] = &[
    text("state", "The state that the provider has sent back.").required(),
    secret("code", "The authorization code."),
    text("error", "The provider's error, in place of a code."),
];

pub const POLL: &[Field] = &[secret("state", "The one that `oidc/auth_url` has returned.").required()];

pub const NONCE: &[Field] = &[secret("client_nonce", "The one that `oidc/auth_url` was given.")];

pub const CONFIG: &[Field] = &[
    text("oidc_discovery_url", "URL of the provider. Give this, `jwks_url` or `jwt_validation_pubkeys`."),
    text("oidc_discovery_ca_pem", "Authorities of the provider's TLS, in PEM. Default: the system's."),
    text("oidc_client_id", "This mount's client ID at the provider, for logins in a browser."),
    secret("oidc_client_secret", "The secret of that client."),
    boolean("oidc_public_client", "That client has no secret, as in the device flow of Entra ID."),
    choice("oidc_response_mode", "query form_post", "How the provider returns the code. Default: `query`."),
    texts("oidc_response_types", "Only `code` is possible."),
    text("jwks_url", "URL of the issuer's JSON Web Key Set."),
    text("jwks_ca_pem", "Authorities of that URL's TLS, in PEM. Default: the system's."),
    objects("jwks_pairs", "In place of those two: several objects with `jwks_url` and `jwks_ca_pem`."),
    texts("jwt_validation_pubkeys", "The issuer's public keys, each in PEM."),
    texts("jwt_supported_algs", "Algorithms that tokens may be signed with, such as `RS256`."),
    text("bound_issuer", "The claim `iss` that tokens must have."),
    text("default_role", "The role of logins that name none."),
    boolean("skip_jwks_validation", "Store the settings even if the issuer cannot be read now."),
    object("provider_config", "How groups are fetched from Google Workspace or Entra ID."),
    ignored("namespace_in_state override_allowed_server_names"),
    ignored("unsupported_critical_cert_extensions"),
];

pub const ROLE: &[Field] = &[
    choice(
        "role_type",
        "oidc jwt",
        "Logins in a browser, or with a token. Default, also in updates: `oidc`.",
    ),
    text("user_claim", "The claim that names the user's alias. A new role needs it."),
    boolean("user_claim_json_pointer", "Read `user_claim` as a JSON pointer."),
    text("groups_claim", "The claim that lists the user's groups."),
    texts("bound_audiences", "The claim `aud` must have one of these."),
    text("bound_subject", "The claim `sub` that tokens must have."),
    object("bound_claims", "Claims that tokens must have, each with a value or a list of allowed values."),
    choice("bound_claims_type", "string glob", "How they are compared. Default, also in updates: `string`."),
    pairs("claim_mappings", "Claims to copy, each with its name in the token's metadata."),
    texts("allowed_redirect_uris", "Where the provider may send users back to. The type `oidc` needs one."),
    texts("oidc_scopes", "Scopes to ask for besides `openid`."),
    duration("max_age", "How long ago the user may have logged in at the provider. Default: any time."),
    duration("expiration_leeway", "How long a token without `exp` is valid. Default: 150s."),
    duration("not_before_leeway", "Without `nbf` and `iat`: how long before `exp` it works. Default: 150s."),
    duration(
        "clock_skew_leeway",
        "How far the issuer's clock may differ. Negative: not at all. Default: 1m.",
    ),
    choice(
        "callback_mode",
        "client device",
        "`device`: the device flow. Default, also in updates: `client`.",
    ),
    duration("poll_interval", "Between the polls of the device flow. Default: the provider's."),
    ignored("name oauth2_metadata oidc_disable_confirmation"),
    ignored("token_policies_template_claims verbose_oidc_logging"),
];
