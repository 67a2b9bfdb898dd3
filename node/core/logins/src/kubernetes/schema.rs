//! The fields and parameters of the method's requests.

use conclave_kernel::backend::schema::{Field, boolean, choice, ignored, secret, text, texts};

pub const LOGIN: &[Field] =
    &[text("role", "The role.").required(), secret("jwt", "The token of a service account.").required()];

pub const CONFIG: &[Field] = &[
    text("kubernetes_host", "The API server: a URL, a host, or `HOST:PORT`.").required(),
    text("kubernetes_ca_cert", "Its authorities, in PEM. Default: those of the node's pod."),
    secret(
        "token_reviewer_jwt",
        "The token that asks for reviews. Default: the pod's, or else the caller's.",
    ),
    boolean("disable_local_ca_jwt", "Take neither authorities nor a token from the node's pod."),
    texts("pem_keys", "Public keys that tokens must be signed by, each in PEM."),
    text("jwks_url", "Where Kubernetes publishes these keys."),
    boolean("disable_token_review", "Trust a valid signature alone. Default: true with `jwks_url`."),
    text("issuer", "The claim `iss` that tokens must have, if that is checked."),
    boolean("disable_iss_validation", "Do not check it. Default: true if tokens are reviewed."),
    boolean(
        "use_annotations_as_alias_metadata",
        "The alias gets the account's annotations `vault.hashicorp.com/alias-metadata-NAME`.",
    ),
];

pub const ROLE: &[Field] = &[
    texts("bound_service_account_names", "Accounts that may log in, or `*`. A new role needs it."),
    texts("bound_service_account_namespaces", "Their namespaces, or `*`. A new role needs it."),
    text("audience", "The audience that tokens must have. Default: any."),
    choice(
        "alias_name_source",
        "serviceaccount_uid serviceaccount_name",
        "What names the alias. Default: `serviceaccount_uid`.",
    ),
    ignored("name bound_service_account_namespace_selector"),
];
