//! The request that writes a mount's settings.

use conclave_api::auth::readers::text_if_valid;
use conclave_schema::{Choice, Invalid, OneOf, Request, lenient};
use serde_json::{Map, Value};

#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum TlsVersion {
    Tls10,
    Tls11,
    Tls12,
    Tls13,
}

/// When a search follows aliases. The numbers are those of the LDAP protocol (RFC 4511, 4.5.1).
#[derive(Clone, Copy, Choice)]
pub enum Dereference {
    Never = 0,
    Searching = 1,
    Finding = 2,
    Always = 3,
}

#[derive(Request)]
#[api(ignored = "password_policy schema disable_automated_rotation rotation_policy rotation_url \
    rotation_window")]
pub struct ConfigRequest {
    /// `ldap://HOST` or `ldaps://HOST`. Several, with commas between them, are tried in turn.
    pub url: Option<String>,
    /// Switch `ldap://` to TLS before anything else is sent.
    pub starttls: Option<bool>,
    /// Authorities of the directory's TLS, in PEM. Default: the system's.
    pub certificate: Option<String>,
    /// Do not verify the directory's certificate.
    pub insecure_tls: Option<bool>,
    /// Nothing older than TLS 1.2 is spoken in any case.
    pub tls_min_version: Option<OneOf<TlsVersion>>,
    /// A certificate to show to the directory, in PEM.
    pub client_tls_cert: Option<String>,
    /// Its key, in PEM.
    #[api(secret)]
    pub client_tls_key: Option<String>,
    /// Limit for connecting to one server, within the request's own time.
    #[api(duration, with = timeout_s)]
    pub connection_timeout: Option<u64>,
    /// Limit for one server's answers, within the request's own time.
    #[api(duration, with = timeout_s)]
    pub request_timeout: Option<u64>,
    /// The account that searches for users and groups.
    pub binddn: Option<String>,
    /// Its password.
    #[api(secret)]
    pub bindpass: Option<String>,
    /// Without such an account: search for the user anonymously.
    pub discoverdn: Option<bool>,
    /// Where the users are, such as `ou=people,dc=example,dc=com`.
    pub userdn: Option<String>,
    /// The attribute with a user's name, such as `uid` or `sAMAccountName`. Default: `cn`.
    pub userattr: Option<String>,
    /// Finds the one user. Default: `({{.UserAttr}}={{.Username}})`.
    pub userfilter: Option<String>,
    /// For Active Directory: users are `NAME@` and this domain.
    pub upndomain: Option<String>,
    /// With `upndomain`: also find users by `sAMAccountName`.
    pub enable_samaccountname_login: Option<bool>,
    /// Name the alias after the login's name, and not after `userattr`.
    pub username_as_alias: Option<bool>,
    /// Names below `users/` and `groups/` must match in their case.
    pub case_sensitive_names: Option<bool>,
    /// Where the groups are. Without it, none are searched for.
    pub groupdn: Option<String>,
    /// Finds groups by `{{.Username}}` or `{{.UserDN}}`. Default: by the usual attributes.
    pub groupfilter: Option<String>,
    /// The attribute of what is found that names groups, such as `memberOf`. Default: `cn`.
    pub groupattr: Option<String>,
    /// For Active Directory: all security groups, nested ones too.
    pub use_token_groups: Option<bool>,
    /// Search for groups anonymously.
    pub anonymous_group_search: Option<bool>,
    /// Take a group's name from its DN only after `CN=` in capitals.
    pub use_pre111_group_cn_behavior: Option<bool>,
    /// Search for groups in pages of this size. Default: no pages.
    pub max_page_size: Option<i64>,
    /// When searches follow aliases.
    pub dereference_aliases: Option<OneOf<Dereference>>,
    #[api(hidden)]
    pub deny_null_bind: Option<bool>,
    #[api(hidden)]
    pub tls_max_version: Option<OneOf<TlsVersion>>,
    #[api(hidden, duration)]
    pub rotation_period: u64,
    #[api(hidden, with = text_if_valid)]
    pub rotation_schedule: Option<String>,
}

/// Parses a timeout in seconds. `null` counts as 0.
fn timeout_s(body: &Map<String, Value>, name: &str) -> Result<Option<u64>, Invalid> {
    Ok(lenient::seconds(body, name)?.or(body.contains_key(name).then_some(0)))
}
