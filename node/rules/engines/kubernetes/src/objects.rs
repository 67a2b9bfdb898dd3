//! Builds requests to the API server as statements for the driver: for a lease's objects, and for its token.

use conclave_kernel::{Context, Error};
use serde_json::{Value, json};

use crate::manifest;
use crate::role::{Role, RoleKind};

const RBAC: &str = "rbac.authorization.k8s.io";

/// A Kubernetes object that is to be created.
pub struct Object {
    /// The statement that creates the object.
    pub creation: String,
    /// The API path that the object will have.
    pub path: String,
}

/// Returns the API version of a kind of object, and the API path of its collection.
pub fn collection(kind: &str, namespace: &str) -> (String, String) {
    let (root, version) =
        if kind == "ServiceAccount" { ("api", "v1".into()) } else { ("apis", format!("{RBAC}/v1")) };
    let scope = if kind.starts_with("Cluster") { String::new() } else { format!("/namespaces/{namespace}") };
    let path = format!("/{root}/{version}{scope}/{}s", kind.to_ascii_lowercase());
    (version, path)
}

/// Returns the objects that a lease needs, in the order of their creation: a service account, a role unless
/// an existing role is bound, and a binding. All are named `name`. An existing service account needs no
/// objects.
pub fn for_lease(
    ctx: &Context<'_>,
    role: &Role,
    namespace: &str,
    name: &str,
    is_cluster_wide: bool,
) -> Result<Vec<Object>, Error> {
    let mut labels = role.extra_labels.clone();
    labels.insert("app.kubernetes.io/managed-by".to_owned(), "Conclave".to_owned());
    let object = |kind: &str, mut body: Value| {
        let (version, collection) = collection(kind, namespace);
        body["apiVersion"] = json!(version);
        body["kind"] = json!(kind);
        body["metadata"] = json!({ "name": name, "labels": labels, "annotations": role.extra_annotations });
        Object { creation: format!("POST {collection} {body}"), path: format!("{collection}/{name}") }
    };

    if is_cluster_wide && role.kubernetes_role_type != RoleKind::ClusterRole {
        return Err(Error::invalid("a ClusterRoleBinding cannot ref a Role"));
    }
    if !role.service_account_name.is_empty() {
        return Ok(Vec::new());
    }

    // The account comes first. If an account of that name already exists, the change then fails before that account is
    // granted any permissions.
    let mut objects = vec![object("ServiceAccount", json!({}))];

    let kind = role.kubernetes_role_type.as_str();
    let mut role_name = role.kubernetes_role_name.as_str();
    if role_name.is_empty() {
        objects.push(object(kind, json!({ "rules": manifest::rules(ctx, &role.generated_role_rules)? })));
        role_name = name;
    }

    let binding = json!({
        "subjects": [{ "kind": "ServiceAccount", "name": name, "namespace": namespace }],
        "roleRef": { "apiGroup": RBAC, "kind": kind, "name": role_name },
    });
    objects.push(object(if is_cluster_wide { "ClusterRoleBinding" } else { "RoleBinding" }, binding));
    Ok(objects)
}

pub fn token_request(namespace: &str, account: &str, ttl_s: u64, audiences: &[String]) -> String {
    let spec = json!({ "expirationSeconds": ttl_s, "audiences": audiences });
    let body = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec });
    format!("POST /api/v1/namespaces/{namespace}/serviceaccounts/{account}/token {body}")
}

pub fn namespace_request(namespace: &str) -> String {
    format!("GET /api/v1/namespaces/{namespace}")
}

/// Returns the statement that deletes a lease's objects. The binding is deleted first, because the API server
/// caches a valid token for some seconds, but not its permissions.
pub fn deletion(paths: &[String]) -> String {
    let mut words = vec!["DELETE"];
    words.extend(paths.iter().rev().map(String::as_str));
    words.join(" ")
}
