//! The fields and parameters of the method's requests.

use conclave_kernel::Operation::Delete;
use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, integer, secret, text, texts,
};

pub const LOGIN: &[Field] = &[
    text("role_id", "The ID of the role.").required(),
    secret("secret_id", "One of the role's secret IDs, unless the role needs none."),
];

pub const ROLE: &[Field] = &[
    text("role_id", "What clients name the role by. Default: a random ID."),
    boolean("bind_secret_id", "Logins need a secret ID. Default: true."),
    texts("secret_id_bound_cidrs", "Networks from which clients may log in."),
    integer("secret_id_num_uses", "How many logins a secret ID is good for. Default: any number."),
    duration("secret_id_ttl", "Lifetime of a secret ID. Default: no end."),
    texts("bound_cidr_list", "Older name of `secret_id_bound_cidrs`."),
    ignored("role_name local_secret_ids"),
];

pub const SETTING: &[Field] = &[
    texts("token_policies", "At `policies`: the policies of the tokens."),
    texts("policies", "Older name of `token_policies`."),
    duration("token_period", "At `period`: how long each renewal of a token gives."),
    duration("token_ttl", "At `token-ttl`: the lifetime of a token at first."),
    duration("token_max_ttl", "At `token-max-ttl`: the limit of a token's lifetime."),
    integer("token_num_uses", "At `token-num-uses`: how many requests a token is good for."),
    texts("token_bound_cidrs", "At `token-bound-cidrs`: networks from which tokens work."),
];

pub const SETTING_IN_PATH: &[Field] =
    &[choice("field", SETTINGS, "The setting. A write has only the field for this one.")];

const SETTINGS: &str = "role-id policies period bind-secret-id secret-id-bound-cidrs secret-id-num-uses \
    secret-id-ttl token-bound-cidrs token-num-uses token-ttl token-max-ttl bound-cidr-list local-secret-ids";

pub const NEW_SECRET_ID: &[Field] = &[
    text("metadata", "A JSON object of strings, as text. Tokens get it as their metadata."),
    texts("cidr_list", "Networks from which it logs in, within those of the role."),
    texts("token_bound_cidrs", "Networks from which its tokens work, within those of the role."),
    integer("num_uses", "How many logins it is good for. Default and limit: the role's."),
    duration("ttl", "Its lifetime. Default and limit: the role's."),
    ignored("secret_id"),
];

pub const SECRET_ID: &[Field] = &[secret("secret_id", "The secret ID.").required()];

pub const ACCESSOR: &[Field] = &[text("secret_id_accessor", "The accessor of the secret ID.").required()];

pub const SECRET_ID_IN_QUERY: &[Field] =
    &[secret("secret_id", "The secret ID, if there is no body.").only_for(Delete)];

pub const ACCESSOR_IN_QUERY: &[Field] =
    &[text("secret_id_accessor", "The accessor, if there is no body.").only_for(Delete)];
