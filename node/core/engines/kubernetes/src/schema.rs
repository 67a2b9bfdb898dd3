//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, pairs, secret, text, texts,
};

pub const CONFIG: &[Field] = &[
    text("kubernetes_host", "URL of the API server. Default: that of the node's pod."),
    text("kubernetes_ca_cert", "Its authorities, in PEM. Default: those of the node's pod."),
    secret("service_account_jwt", "The token that the cluster acts with. Default: that of the node's pod."),
    boolean("disable_local_ca_jwt", "Take neither authorities nor a token from the node's pod."),
];

pub const ROLE: &[Field] = &[
    texts("allowed_kubernetes_namespaces", "Namespaces that callers may choose from, or `*`."),
    text("allowed_kubernetes_namespace_selector", "A label selector for further ones, as JSON or YAML."),
    text("service_account_name", "Make tokens for this existing account."),
    text("kubernetes_role_name", "Or make an account for each lease, bound to this existing role."),
    text("generated_role_rules", "Or make the role too, with these rules, as JSON or YAML."),
    choice("kubernetes_role_type", "Role ClusterRole", "The kind of that role. Default: `Role`."),
    text("name_template", "Template for the names of new objects."),
    pairs("extra_labels", "Labels of new objects."),
    pairs("extra_annotations", "Annotations of new objects."),
    texts("token_default_audiences", "Audiences of a token whose request names none."),
    duration("token_default_ttl", "Lifetime of a token whose request names none. Default: the mount's."),
    duration("token_max_ttl", "Limit of a token's lifetime. Default: the mount's."),
    ignored("name"),
];

pub const CREDENTIALS: &[Field] = &[
    text("kubernetes_namespace", "The namespace, unless the role allows only one."),
    boolean("cluster_role_binding", "Grant the `ClusterRole` in all namespaces."),
    texts("audiences", "Audiences of the token. Default: the role's."),
    duration("ttl", "Its lifetime; for an existing account at least 10m. Default: the role's."),
    ignored("name"),
];
