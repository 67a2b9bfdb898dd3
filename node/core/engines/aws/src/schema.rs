//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{
    Field, choice, duration, ignored, integer, pairs, secret, text, texts,
};

pub const ROOT: &[Field] = &[
    text("access_key", "ID of the access key. Default: the credentials in the node's environment."),
    secret("secret_key", "The secret of that key."),
    text("region", "The region that requests go to."),
    text("iam_endpoint", "URL to use in place of AWS's IAM."),
    text("sts_endpoint", "URL to use in place of AWS's STS."),
    text("sts_region", "The region that requests to STS are signed for."),
    integer("max_retries", "Retries after transient errors. Default, or if negative: 3."),
    text("username_template", "Template for the names of users and sessions."),
    ignored("disable_automated_rotation"),
    ignored(crate::root::UNSUPPORTED),
];

pub const LEASE: &[Field] = &[
    duration("lease", "Lifetime of an IAM user at first. 0: the mount's.").required(),
    duration("lease_max", "Its limit, with renewals. 0: the mount's.").required(),
];

pub const ROLE: &[Field] = &[
    choice(
        "credential_type",
        "iam_user assumed_role federation_token session_token",
        "What is made. A new role needs it.",
    ),
    texts("policy_arns", "Managed policies that a user gets, or that limit a session."),
    text("policy_document", "An inline policy for the same purpose, as JSON text."),
    texts("iam_groups", "Groups that a user joins, or whose policies limit a session."),
    pairs("iam_tags", "For `iam_user`: the tags of users."),
    text("user_path", "For `iam_user`: the path of users in IAM."),
    text("permissions_boundary_arn", "For `iam_user`: the policy that bounds their rights."),
    texts("role_arns", "For `assumed_role`: the IAM roles that callers may choose from."),
    pairs("session_tags", "For `assumed_role`: the tags of sessions."),
    text("external_id", "For `assumed_role`: the external ID that the IAM role expects."),
    text("mfa_serial_number", "For `session_token`: the MFA device whose code callers send."),
    duration("default_sts_ttl", "Lifetime of a session whose request names none. Default: 1h."),
    duration("max_sts_ttl", "Limit of a session's lifetime. Default: the mount's."),
    ignored("name arn policy"),
];

pub const SESSION: &[Field] = &[
    duration("ttl", "Lifetime of a session. Default: the role's."),
    text("role_arn", "The IAM role to assume, if the role has several."),
    text("role_session_name", "Name of the assumed role's session. Default: by `username_template`."),
    secret("mfa_code", "For `session_token`: the current code of the role's MFA device."),
    ignored("name"),
];
