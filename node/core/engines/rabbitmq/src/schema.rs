//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{Field, boolean, duration, ignored, secret, text};

pub const CONNECTION: &[Field] = &[
    text("connection_uri", "URL of the broker's management API.").required(),
    text("username", "The administrator that the cluster logs in as.").required(),
    secret("password", "The password of that user.").required(),
    text("tls_ca", "Authorities of the broker's certificate, in PEM. Default: the system's."),
    text("password_policy", "The password policy for new users."),
    text("username_template", "Template for the names of new users."),
    boolean("verify_connection", "Log in before the settings are stored. Default: true."),
];

pub const LEASE: &[Field] = &[
    duration("ttl", "Lifetime of a user at first. Default: the mount's."),
    duration("max_ttl", "Its limit, with renewals. Default: the mount's."),
];

pub const ROLE: &[Field] = &[
    text("tags", "Tags of the users, with commas. A role needs these or `vhosts`."),
    text("vhosts", "JSON text: for each virtual host, the patterns `configure`, `write` and `read`."),
    text("vhost_topics", "JSON text: for each virtual host and exchange, the patterns `write` and `read`."),
    ignored("name"),
];
