//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, integer, object, pairs, secret, text, texts,
};

pub const CERTIFICATE: &[Field] = &[
    choice("cert_type", "user host", "Whose certificate it is. Default: `user`."),
    texts("valid_principals", "User or host names. Default for users: `default_user` of the role."),
    duration("ttl", "Its lifetime. Default: the role's."),
    text("key_id", "The ID that sshd logs, if the role lets callers choose it."),
    pairs("critical_options", "Options such as `force-command`, added to those of the role."),
    pairs("extensions", "Extensions such as `permit-pty`, in place of those of the role."),
];

pub const PUBLIC_KEY: &[Field] = &[text("public_key", "The key, as a line of a `.pub` file.").required()];

pub const NEW_KEY: &[Field] = &[
    text("key_type", "`rsa`, `ec`, `ed25519`, or OpenSSH's name of one of them. Default: `rsa`."),
    integer("key_bits", "For RSA 2048, 3072 or 4096 (default); for EC 256 (default), 384 or 521."),
];

pub const ISSUER: &[Field] = &[
    boolean("generate_signing_key", "Make a new key. Default: true, unless one is given."),
    secret("private_key", "The key to import, unencrypted, in OpenSSH's format or PEM."),
    text("public_key", "Its public key, as a line of a `.pub` file."),
    boolean("set_default", "Make it the default issuer. `config/ca` always does."),
];

pub const ISSUER_NAME: &[Field] = &[text("issuer_name", "A name to use in place of the issuer's ID.")];

pub const ISSUER_IN_PATH: &[Field] = &[text("issuer_ref", "The issuer's name or ID, or `default`.")];

pub const DEFAULT_ISSUER: &[Field] = &[text("default", "The issuer's name or ID.").required()];

pub const REVOCATION: &[Field] = &[
    text("serial_number", "The serial number of the certificate, in hex."),
    text("signed_key", "Or the certificate itself."),
    text("entity_id", "Or the entity whose certificates all end."),
];

pub const ADDRESS: &[Field] = &[text("ip", "The IP address of the host.").required()];

pub const USERNAME: &[Field] = &[text("username", "The user at the host. Default: the role's.")];

pub const OTP: &[Field] = &[secret("otp", "The one-time password.").required()];

pub const ZERO_ADDRESS: &[Field] = &[texts("roles", "The roles, in place of those so far.").required()];

pub const ROLE: &[Field] = &[
    choice("key_type", "ca otp", "For certificates, or for one-time passwords.").required(),
    text("default_user", "The user of requests that name none. The type `otp` needs it."),
    text("allowed_users", "Users that callers may ask for, with commas, or `*`."),
    text("cidr_list", "For `otp`: networks of the hosts, with commas."),
    text("exclude_cidr_list", "For `otp`: networks to leave out of those."),
    integer("port", "For `otp`: the port that clients should connect to. Default: 22."),
    text("issuer_ref", "The issuer that signs. Default: `default`."),
    choice("algorithm_signer", "default rsa-sha2-256 rsa-sha2-512", "How an RSA issuer signs."),
    duration("ttl", "Lifetime of a certificate whose request names none. Default: the mount's."),
    duration("max_ttl", "Limit of a certificate's lifetime. Default: the mount's."),
    duration("not_before_duration", "How far certificates are dated back. Default: 30s."),
    boolean("allow_user_certificates", "Sign for users. The type `ca` must allow users or hosts."),
    boolean("allow_host_certificates", "Sign for hosts."),
    text("allowed_domains", "Domains of hosts, with commas, or `*`."),
    boolean("allow_bare_domains", "Allow these domains themselves."),
    boolean("allow_subdomains", "Allow the names below them."),
    boolean("allow_empty_principals", "Allow certificates without a name, which may count for all names."),
    text("allowed_critical_options", "Options that callers may set, with commas. Default: they may add any."),
    pairs("default_critical_options", "Options that all certificates start with."),
    text("allowed_extensions", "Extensions that callers may ask for, with commas, or `*`."),
    pairs("default_extensions", "Extensions of a certificate whose request names none."),
    boolean("default_user_template", "Fill identity templates in `default_user`."),
    boolean("allowed_users_template", "Fill identity templates in `allowed_users`."),
    boolean("allowed_domains_template", "Fill identity templates in `allowed_domains`."),
    boolean("default_extensions_template", "Fill identity templates in the values of `default_extensions`."),
    boolean("allow_commas_in_identity_templates", "A filled value may be a list of names."),
    boolean("allow_wildcards_in_identity_templates", "A filled value may have wildcards."),
    boolean("allow_user_key_ids", "Callers may choose `key_id`."),
    text(
        "key_id_format",
        "Key IDs, with `{{role_name}}`, `{{token_display_name}}` or `{{public_key_hash}}`.",
    ),
    object("allowed_user_key_lengths", "The types of keys that are signed, each with its sizes in bits."),
];
