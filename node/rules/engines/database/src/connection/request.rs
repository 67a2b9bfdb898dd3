//! The fields of `config/NAME`. The database's own details are described here, but not parsed: they are
//! stored as given, and the dialect interprets them.

use conclave_schema::field::{Field, boolean, choice, duration, ignored, integer, object, secret, text};
use conclave_schema::payload::FieldGroup;
use conclave_schema::{Choice, Deferred, OneOf, Request};

use crate::dialect::PluginName;
use crate::statement::statements;

pub type ConnectionRequest = (Plugin, LoginDetails, Usage, UsernameTemplate, PasswordSettings, OtherDetails);

/// The values of `password_authentication`: the form in which PostgreSQL is sent a new password.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum PasswordAuthentication {
    Password,
    #[api(rename = "scram-sha-256")]
    ScramSha256,
}

#[derive(Request)]
pub struct Plugin {
    /// The kind of database. Required for a new connection, and cannot be changed.
    pub plugin_name: OneOf<PluginName>,
}

#[derive(Request)]
pub struct Usage {
    /// Roles that may use this connection, as globs.
    pub allowed_roles: Option<Vec<String>>,
    /// Whether to test the login before the settings are stored. Default: true.
    pub verify_connection: Deferred<Option<bool>>,
}

#[derive(Request)]
pub struct PasswordSettings {
    /// The password policy for new passwords.
    pub password_policy: Option<String>,
    /// Statements with which `rotate-root` sets the password. Default: the built-in ones.
    #[api(with = statements)]
    pub root_rotation_statements: Option<Vec<String>>,
    /// Another name for `root_rotation_statements`, under which a read returns them.
    #[api(with = statements)]
    pub root_credentials_rotate_statements: Option<Vec<String>>,
    /// The default of `skip_import_rotation` for static roles.
    pub skip_static_role_import_rotation: Option<bool>,
    #[api(hidden)]
    pub disable_automated_rotation: bool,
}

/// The details that say where the database is, and how the cluster logs in.
pub struct LoginDetails;

impl FieldGroup for LoginDetails {
    const FIELDS: &'static [Field] = &[
        text("connection_url", "Where the database is. `{{username}}` and `{{password}}` are filled in."),
        text("username", "The user that the cluster logs in as."),
        secret("password", "The password of that user."),
    ];
}

pub struct UsernameTemplate;

impl FieldGroup for UsernameTemplate {
    const FIELDS: &'static [Field] = &[text("username_template", "Template for the names of new users.")];
}

/// The details for the connection pool, for TLS, and for single kinds of databases.
pub struct OtherDetails;

impl FieldGroup for OtherDetails {
    const FIELDS: &'static [Field] = &[
        integer("max_open_connections", "Connections at a time, up to 100. Default: 4."),
        duration("max_connection_lifetime", "How long one connection is reused. Default: a minute."),
        boolean("disable_escaping", "Put username and password into the URL without percent-encoding."),
        text("tls_ca", "Not for Redis: authorities of the server's certificate, in PEM."),
        text("tls_certificate", "PostgreSQL: the client's certificate, in PEM."),
        secret("private_key", "PostgreSQL: the key of that certificate, in PEM."),
        choice(
            "password_authentication",
            PasswordAuthentication::NAMES,
            "PostgreSQL: `scram-sha-256` hashes every `{{password}}`. With `password`, the default, a role's password is hashed if the server stores SCRAM.",
        ),
        secret("tls_certificate_key", "MySQL, MongoDB: the client's certificate and its key, in PEM."),
        text("tls_server_name", "MySQL: the name that the server's certificate must have."),
        boolean("tls_skip_verify", "MySQL: accept any certificate of the server."),
        text("write_concern", "MongoDB: JSON text with `wmode`, `w`, `wtimeout` or `j`."),
        text("host", "Redis: the host, in place of `connection_url`."),
        integer("port", "Redis: the port. Default: 6379."),
        boolean("tls", "Redis: connect with TLS."),
        boolean("insecure_tls", "Redis: accept any certificate of the server."),
        text("ca_cert", "Redis: authorities of the server's certificate, in PEM."),
        object("connection_details", "The database's own settings in one object, as a read shows them."),
        ignored(
            "max_idle_connections plugin_version rotation_period rotation_schedule rotation_window rotation_policy",
        ),
        ignored("self_managed auth_type service_account_json use_private_ip use_psc"),
    ];
}
