//! The fields and parameters of the method's requests.

use conclave_kernel::backend::schema::{Field, boolean, choice, ignored, secret, text, texts};

pub const LOGIN: &[Field] = &[
    text("role", "The role. Default: the one with the name of the IAM user or role."),
    choice("iam_http_request_method", "POST", "Method of the signed `GetCallerIdentity` request.").required(),
    text("iam_request_url", "Its URL, in base64.").required(),
    text("iam_request_body", "Its body, in base64.").required(),
    secret("iam_request_headers", "Its headers: a JSON object, in base64.").required(),
];

pub const CLIENT: &[Field] = &[
    text("access_key", "ID of the access key with which principals are looked up in IAM."),
    secret("secret_key", "The secret of that key."),
    text("iam_endpoint", "URL of IAM. Default: that of the principal's partition."),
    text("sts_endpoint", "URL of STS. Default: the global endpoint."),
    text("sts_region", "The region of `sts_endpoint`. Logins must be signed for it."),
    boolean("use_sts_region_from_client", "Ask STS in the region that each login is signed for."),
    text("iam_server_id_header_value", "Logins must sign `X-Vault-AWS-IAM-Server-ID` with this value."),
    texts("allowed_sts_header_values", "Further `X-Amz-` headers that a signed request may have."),
    ignored("endpoint identity_token_audience identity_token_ttl max_retries role_arn"),
    ignored("rotation_period rotation_schedule rotation_window rotation_policy disable_automated_rotation"),
];

pub const IDENTITY: &[Field] = &[
    choice(
        "iam_alias",
        "role_id unique_id canonical_arn full_arn",
        "What names the alias. Default: `role_id`.",
    ),
    texts(
        "iam_metadata",
        "Metadata of tokens: `default` (`account_id`, `auth_type`), or a choice of these, `canonical_arn`, \
         `client_arn` and `client_user_id`.",
    ),
    ignored("ec2_alias ec2_metadata"),
];

pub const ROLE: &[Field] = &[
    texts("bound_iam_principal_arn", "ARNs that may log in; a new role needs one. Each may end in `*`."),
    boolean("resolve_aws_unique_ids", "Bind to unique IDs, so that a reused name fails. Default: true."),
    choice("auth_type", "iam", "The type of logins."),
    ignored("role allow_instance_migration bound_account_id bound_ami_id bound_ec2_instance_id"),
    ignored("bound_iam_instance_profile_arn bound_iam_role_arn bound_region bound_subnet_id bound_vpc_id"),
    ignored("disallow_reauthentication inferred_aws_region inferred_entity_type role_tag"),
];
