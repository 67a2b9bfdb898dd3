//! PostgreSQL.

use conclave_kernel::external_change::Protocol;
use conclave_kernel::external_change::connection_url::{ConnectionUrl, POSTGRESQL_PARAMETERS, Parameter};

use super::{PluginName, Sql};

pub static POSTGRESQL: Sql = Sql {
    plugins: &[PluginName::PostgreSql],
    protocol: Protocol::PostgreSql,
    details: &["password_authentication", "tls_ca", "tls_certificate", "private_key"],
    username_template: USERNAME_TEMPLATE,
    set_password: r#"ALTER ROLE "{{username}}" WITH PASSWORD '{{password}}';"#,
    set_expiration: r#"ALTER ROLE "{{name}}" VALID UNTIL '{{expiration}}';"#,
};

/// The default template for usernames. PostgreSQL's names have at most 63 bytes.
pub const USERNAME_TEMPLATE: &str = r#"{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time) | truncate 63 }}"#;

/// Whether a URL is PostgreSQL's, and has a parameter that releases before storage format 7 cannot connect with.
pub fn has_newer_parameters(url: &str) -> bool {
    let is_newer = |parameter: &Parameter<'_>| match parameter.name {
        "sslmode" | "options" => false,
        "sslnegotiation" => *parameter.value == "direct",
        "target_session_attrs" => !["any", "read-write", "read-only"].contains(&parameter.value.as_str()),
        name => !POSTGRESQL_PARAMETERS.contains(&name),
    };

    let has_postgres_scheme = url.starts_with("postgres://") || url.starts_with("postgresql://");
    let url = ConnectionUrl::parse(url);
    (has_postgres_scheme || url.is_list()) && url.parameters.iter().any(is_newer)
}
