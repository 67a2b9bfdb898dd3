//! Keeps Kubernetes' Secrets equal to what templates and paths give.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::http::Method;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::api::Api;
use crate::config::{Kubernetes, KubernetesSecret};

const LABEL: &str = "app.kubernetes.io/managed-by";
const MANAGER: &str = "conclave";
/// After this time a Secret is read back, because another client may have changed it.
const CHECK_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The values of a Secret, by their keys.
pub type Data = BTreeMap<String, Vec<u8>>;

pub struct SecretWriter {
    api: Api,
    /// The data written last, and when it was last verified.
    written: HashMap<String, (Data, Instant)>,
}

impl SecretWriter {
    pub fn new(settings: &Kubernetes) -> Result<Self, Failure> {
        Ok(Self { api: Api::new(settings)?, written: HashMap::new() })
    }

    /// `NAMESPACE/NAME`
    pub fn qualified_name(&self, secret: &KubernetesSecret) -> String {
        format!("{}/{}", secret.namespace.as_ref().unwrap_or(&self.api.namespace), secret.name)
    }

    /// Creates or updates a Secret, and returns whether it had to.
    pub async fn put(&mut self, secret: &KubernetesSecret, data: &Data) -> Result<bool, Failure> {
        let namespace = secret.namespace.as_ref().unwrap_or(&self.api.namespace).clone();
        let qualified_name = self.qualified_name(secret);
        if let Some((written, at)) = self.written.get(&qualified_name)
            && written == data
            && at.elapsed() < CHECK_INTERVAL
        {
            return Ok(false);
        }
        // If the write below fails, the state of the Secret is unknown.
        self.written.remove(&qualified_name);
        let folder = format!("/api/v1/namespaces/{namespace}/secrets");
        let path = format!("{folder}/{}", secret.name);
        let owner = match &secret.owner {
            Some(owner) => Some(self.owner(&namespace, owner).await?),
            None => None,
        };
        let present = self.api.find(&path).await?;
        let desired = desired(secret, &namespace, data, owner, present.as_ref());
        let is_new = match &present {
            Some(present) if *present == desired => false,
            Some(present) if present["metadata"]["labels"][LABEL] != MANAGER => {
                return Err(Failure::refused(format!(
                    "the Secret {qualified_name} exists, and is not the agent's: delete it, or give it the label {LABEL}={MANAGER}"
                )));
            }
            Some(present) if present["type"] != desired["type"] => {
                // The type of a Secret is immutable.
                self.api.send(Method::DELETE, &path, None).await?;
                self.api.send(Method::POST, &folder, Some(&without_identity(desired))).await?;
                true
            }
            Some(_) => {
                self.api.send(Method::PUT, &path, Some(&desired)).await?;
                true
            }
            None => {
                self.api.send(Method::POST, &folder, Some(&desired)).await?;
                true
            }
        };
        self.written.insert(qualified_name, (data.clone(), Instant::now()));
        Ok(is_new)
    }

    /// An owner reference to an object such as `deployment/shop`. Kubernetes deletes the Secret with its owner.
    async fn owner(&self, namespace: &str, owner: &str) -> Result<Value, Failure> {
        let unknown = || {
            Failure::usage(format!(
                "kubernetes_secret.owner {owner:?} must be like deployment/NAME; also statefulset, daemonset, configmap, serviceaccount"
            ))
        };
        let (kind, name) = owner.split_once('/').ok_or_else(unknown)?;
        let (version, kind, folder) = match kind.to_lowercase().as_str() {
            "deployment" => ("apps/v1", "Deployment", "deployments"),
            "statefulset" => ("apps/v1", "StatefulSet", "statefulsets"),
            "daemonset" => ("apps/v1", "DaemonSet", "daemonsets"),
            "configmap" => ("v1", "ConfigMap", "configmaps"),
            "serviceaccount" => ("v1", "ServiceAccount", "serviceaccounts"),
            _ => return Err(unknown()),
        };
        let group = if version == "v1" { "api" } else { "apis" };
        let path = format!("/{group}/{version}/namespaces/{namespace}/{folder}/{name}");
        let found = self.api.find(&path).await?;
        let found = found.ok_or_else(|| {
            Failure::refused(format!("{owner} does not exist in the namespace {namespace}"))
        })?;
        Ok(json!({ "apiVersion": version, "kind": kind, "name": name, "uid": found["metadata"]["uid"] }))
    }
}

/// The desired Secret. Labels and annotations that others have added are kept.
fn desired(
    secret: &KubernetesSecret,
    namespace: &str,
    data: &Data,
    owner: Option<Value>,
    present: Option<&Value>,
) -> Value {
    let mut desired = present.cloned().unwrap_or_else(|| {
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": secret.name, "namespace": namespace, "labels": { LABEL: MANAGER } } })
    });
    desired["type"] = secret.kind.as_str().into();
    desired["data"] =
        data.iter().map(|(key, value)| (key.clone(), Value::from(STANDARD.encode(value)))).collect();
    if let Some(owner) = owner {
        desired["metadata"]["ownerReferences"] = json!([owner]);
    }
    desired
}

/// Removes the metadata that identified the deleted Secret.
fn without_identity(mut desired: Value) -> Value {
    if let Some(metadata) = desired["metadata"].as_object_mut() {
        for field in ["uid", "resourceVersion", "creationTimestamp", "managedFields"] {
            metadata.remove(field);
        }
    }
    desired
}
