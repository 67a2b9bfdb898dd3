//! The fields of operators' requests about ACME.

use conclave_kernel::backend::schema::{Field, boolean, choice, duration, text, texts};

pub const SETTINGS: &[Field] = &[
    boolean("enabled", "Answer ACME clients. Needs `path` in `config/cluster`."),
    texts("allowed_issuers", "Issuers that may sign. Default: `*`."),
    texts("allowed_roles", "Roles that have a directory. Default: `*`."),
    boolean("allow_role_ext_key_usage", "Use the role's extended key usages, not only that of TLS servers."),
    text("default_directory_policy", "Without a role: `sign-verbatim` (default), `forbid` or `role:NAME`."),
    choice(
        "eab_policy",
        "not-required new-account-required always-required",
        "Which accounts need a key from `new-eab`. Default: `not-required`.",
    ),
    duration("max_ttl", "Limit of a certificate's lifetime. Default: 90 days."),
    text("dns_resolver", "`IP:PORT` of the resolver for challenges. Default: the system's."),
    texts("challenge_permitted_ip_ranges", "The only networks that challenges may connect to."),
    texts("challenge_excluded_ip_ranges", "Networks that challenges must not connect to."),
];

pub const ACCOUNT: &[Field] =
    &[choice("status", "valid revoked", "The new status of the account.").required()];
