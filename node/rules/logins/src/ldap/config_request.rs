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
    /// The CAs to trust for TLS to the directory, in PEM. Default: the system's.
    pub certificate: Option<String>,
    /// Do not verify the directory's certificate.
    pub insecure_tls: Option<bool>,
    /// The oldest version of TLS to accept. Versions before 1.2 are never used, whatever this says.
    pub tls_min_version: Option<OneOf<TlsVersion>>,
    /// A certificate to show to the directory, in PEM.
    pub client_tls_cert: Option<String>,
    /// The private key of `client_tls_cert`, in PEM.
    #[api(secret)]
    pub client_tls_key: Option<String>,
    /// The time limit for connecting to one server. The time limit of the login request applies too.
    #[api(duration, with = timeout_s)]
    pub connection_timeout: Option<u64>,
    /// The time limit for one server's answers. The time limit of the login request applies too.
    #[api(duration, with = timeout_s)]
    pub request_timeout: Option<u64>,
    /// The account that searches for users and groups. Without it or `discoverdn`, a login binds more than
    /// once, so one-time passwords do not work.
    pub binddn: Option<String>,
    /// The password of the account `binddn`.
    #[api(secret)]
    pub bindpass: Option<String>,
    /// Whether to search for the user anonymously if `binddn` and `bindpass` are not set.
    pub discoverdn: Option<bool>,
    /// Where the users are, such as `ou=people,dc=example,dc=com`.
    pub userdn: Option<String>,
    /// The attribute with a user's name, such as `uid` or `sAMAccountName`. Default: `cn`.
    pub userattr: Option<String>,
    /// The search filter that finds exactly one user. Default: `({{.UserAttr}}={{.Username}})`.
    pub userfilter: Option<String>,
    /// For Active Directory: the domain in the users' names, which have the form `NAME@DOMAIN`.
    pub upndomain: Option<String>,
    /// With `upndomain`: also find users by `sAMAccountName`.
    pub enable_samaccountname_login: Option<bool>,
    /// Name the alias after the login's name, and not after `userattr`. A filter that accepts two names for
    /// one person then gives them two entities.
    pub username_as_alias: Option<bool>,
    /// Whether the names below `users/` and `groups/` are case-sensitive.
    pub case_sensitive_names: Option<bool>,
    /// Where the groups are. Without it, none are searched for.
    pub groupdn: Option<String>,
    /// The search filter for a user's groups. It may use `{{.Username}}` and `{{.UserDN}}`. Default: the usual attributes.
    pub groupfilter: Option<String>,
    /// The attribute that names groups in the entries that `groupfilter` finds, such as `memberOf`. Default: `cn`.
    pub groupattr: Option<String>,
    /// For Active Directory: whether to read all security groups, nested ones too, from `tokenGroups`.
    pub use_token_groups: Option<bool>,
    /// Search for groups anonymously.
    pub anonymous_group_search: Option<bool>,
    /// Whether a group's name is taken from its DN only if `CN=` is written in capitals there.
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
