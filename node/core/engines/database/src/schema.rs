//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, integer, object, pairs, secret, text, texts,
};

pub const CONNECTION: &[Field] = &[
    choice("plugin_name", PLUGINS, "The kind of database. A new connection needs it, and keeps it."),
    text("connection_url", "Where the database is. `{{username}}` and `{{password}}` are filled in."),
    text("username", "The user that the cluster logs in as."),
    secret("password", "The password of that user."),
    texts("allowed_roles", "Roles that may use this connection, as globs."),
    boolean("verify_connection", "Log in before the settings are stored. Default: true."),
    text("username_template", "Template for the names of new users."),
    text("password_policy", "The password policy for new passwords."),
    texts("root_rotation_statements", "How `rotate-root` sets the password. Default: the usual way."),
    texts("root_credentials_rotate_statements", "The same, under the name that a read shows."),
    boolean("skip_static_role_import_rotation", "The default of `skip_import_rotation` for static roles."),
    integer("max_open_connections", "Connections at a time, up to 100. Default: 4."),
    duration("max_connection_lifetime", "How long one connection is reused. Default: no limit."),
    boolean("disable_escaping", "Put username and password into the URL without percent-encoding."),
    text("tls_ca", "Not for Redis: authorities of the server's certificate, in PEM."),
    text("tls_certificate", "PostgreSQL: the client's certificate, in PEM."),
    secret("private_key", "PostgreSQL: the key of that certificate, in PEM."),
    choice(
        "password_authentication",
        "password scram-sha-256",
        "PostgreSQL: whether new passwords are sent as they are, or hashed. Default: `password`.",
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
];

pub const PLUGINS: &str = "postgresql-database-plugin mysql-database-plugin mysql-aurora-database-plugin \
    mysql-rds-database-plugin mysql-legacy-database-plugin mongodb-database-plugin redis-database-plugin \
    valkey-database-plugin";

pub const RECONCILE: &[Field] = &[boolean("revoke", "Drop the users too, up to 100 in one request.")];

pub const ROLE: &[Field] = &[
    text("db_name", "The connection. A new role needs it."),
    texts("creation_statements", "How a user is made, with `{{name}}`, `{{password}}` and `{{expiration}}`."),
    texts("revocation_statements", "How a user is dropped. Default: the usual way."),
    texts("renew_statements", "How a user's expiry is moved. Default: the usual way."),
    duration("default_ttl", "Lifetime of a user at first. Default: the mount's."),
    duration("max_ttl", "Its limit, with renewals. Default: the mount's."),
    choice(
        "credential_type",
        "password rsa_private_key client_certificate",
        "What users log in with. Default: `password`.",
    ),
    pairs(
        "credential_config",
        "For passwords `password_policy`; for keys `key_bits`; for certificates also `key_type`, \
         `signature_bits`, `common_name_template`, `ca_cert` and `ca_private_key`.",
    ),
    ignored("name rollback_statements"),
];

pub const STATIC_ROLE: &[Field] = &[
    text("db_name", "The connection. A new role needs it, and keeps it."),
    text("username", "The user in the database. A new role needs it, and keeps it."),
    text("alternate_username", "A second user who takes turns with the first, for a grace period."),
    boolean("skip_import_rotation", "A new role leaves the password as it is. Default: the connection's."),
    secret("password", "The user's present password, if that first rotation is skipped."),
    texts("rotation_statements", "How the password is set. Default: the usual way."),
    choice("credential_type", "password rsa_private_key", "What is rotated. Default: `password`."),
    pairs("credential_config", "For passwords `password_policy`; for keys `key_bits`."),
    boolean("verify_password", "Log in as the user to see that the password works. Default: true."),
    duration("verification_period", "Time between such logins, at least 5s. Default: 5m."),
    ignored("name self_managed_password rotation_policy disable_automated_rotation"),
];
