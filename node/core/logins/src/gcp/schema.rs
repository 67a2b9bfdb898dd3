//! The fields and parameters of the method's requests.

use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, pairs, secret, text, texts,
};

pub const LOGIN: &[Field] = &[
    text("role", "The role.").required(),
    secret("jwt", "A token of an account or instance. Its audience ends in `vault/ROLE`.").required(),
];

pub const CONFIG: &[Field] = &[
    pairs("custom_endpoint", "Under `api`: the URL to use in place of `https://www.googleapis.com`."),
    choice("iam_alias", "role_id", "What names the alias of a service account."),
    choice("gce_alias", "role_id instance_id", "What names the alias of an instance. Default: `role_id`."),
    texts("iam_metadata", "Metadata of service accounts' tokens, such as `project_id`. Default: all."),
    texts("gce_metadata", "Metadata of instances' tokens, such as `zone`. Default: all."),
    ignored("credentials"),
];

pub const ROLE: &[Field] = &[
    choice("type", "iam gce", "For service accounts, or for instances. A new role needs it, and keeps it."),
    texts("bound_service_accounts", "Service accounts that may log in, or `*`."),
    texts("bound_projects", "The caller must be in one of these projects."),
    texts("bound_zones", "An instance must be in one of these zones."),
    texts("bound_regions", "An instance must be in one of these regions."),
    duration("max_jwt_exp", "How long a token that an account signs may last, up to 1h. Default: 15m."),
    boolean("allow_gce_inference", "A role of the type `iam` takes instances' tokens too. Default: true."),
    texts("service_accounts", "Older name of `bound_service_accounts`."),
    text("project_id", "Older name of `bound_projects`."),
    text("bound_zone", "Older name of `bound_zones`."),
    text("bound_region", "Older name of `bound_regions`."),
    ignored("name add_group_aliases bound_instance_groups bound_instance_group bound_labels"),
];

pub const ACCOUNTS: &[Field] = &[
    texts("add", "Service accounts that may log in from now on."),
    texts("remove", "Service accounts that no longer may."),
    ignored("name"),
];
