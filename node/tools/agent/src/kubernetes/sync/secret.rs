//! Reads and writes one Kubernetes Secret. A Secret that the agent does not manage is refused.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::http::Method;
use conclave_toolkit::failure::Failure;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::kubernetes::api::Api;

const LABEL: &str = "app.kubernetes.io/managed-by";
const MANAGER: &str = "conclave";
/// The type of the state Secret. It marks that Secret as the agent's even if Helm has created it, and so has
/// put its own name into the manager's label.
pub const STATE_TYPE: &str = "conclave/sync-state";

/// The values of a Secret, by their keys.
pub type Data = BTreeMap<String, Vec<u8>>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretName {
    pub namespace: String,
    pub name: String,
}

impl std::fmt::Display for SecretName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Secret {}/{}", self.namespace, self.name)
    }
}

impl SecretName {
    fn folder(&self) -> String {
        format!("/api/v1/namespaces/{}/secrets", self.namespace)
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.folder(), self.name)
    }

    pub fn reference(&self) -> Value {
        json!({ "apiVersion": "v1", "kind": "Secret", "namespace": self.namespace, "name": self.name })
    }

    /// Reads the Secret, and fails if it exists but is not managed by the agent.
    pub async fn read(&self, api: &Api) -> Result<Option<Value>, Failure> {
        let Some(present) = api.find(&self.path()).await? else { return Ok(None) };

        let is_managed = present["metadata"]["labels"][LABEL] == MANAGER || present["type"] == STATE_TYPE;
        if !is_managed {
            return Err(Failure::refused(format!(
                "the {self} exists, and is not the agent's: delete it, or give it the label {LABEL}={MANAGER}"
            )));
        }
        Ok(Some(present))
    }

    /// Returns the Secret object with these values. Labels and annotations that others have added are kept.
    pub fn desired_object(&self, present: Option<&Value>, kind: &str, data: &Data) -> Value {
        let mut desired = present.cloned().unwrap_or_else(|| {
            let metadata =
                json!({ "name": self.name, "namespace": self.namespace, "labels": { LABEL: MANAGER } });
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata })
        });
        desired["type"] = kind.into();
        if decode_data(&desired) != *data {
            desired["data"] = data.iter().map(|(key, value)| (key.clone(), STANDARD.encode(value))).collect();
        }
        desired
    }

    /// Creates, updates or replaces the Secret, and returns the resulting object.
    pub async fn write(
        &self,
        api: &Api,
        present: Option<&Value>,
        mut desired: Value,
    ) -> Result<Value, Failure> {
        match present {
            Some(present) if *present == desired => return Ok(desired),
            Some(present) if present["type"] == desired["type"] => {
                return api.send(Method::PUT, &self.path(), Some(&desired)).await;
            }
            // The type of a Secret is immutable. The old Secret is deleted only if a dry run shows that
            // Kubernetes would accept the new one.
            Some(_) => {
                for field in ["uid", "resourceVersion", "creationTimestamp", "managedFields"] {
                    desired["metadata"][field].take();
                }
                let mut trial = desired.clone();
                trial["metadata"] = json!({ "generateName": "conclave-" });
                api.send(Method::POST, &format!("{}?dryRun=All", self.folder()), Some(&trial)).await?;
                api.send(Method::DELETE, &self.path(), None).await?;
            }
            None => {}
        }
        api.send(Method::POST, &self.folder(), Some(&desired)).await
    }
}

/// Returns the values of a Secret object, decoded from Base64.
pub fn decode_data(secret: &Value) -> Data {
    let values = secret["data"].as_object().into_iter().flatten();
    values.filter_map(|(key, value)| Some((key.clone(), STANDARD.decode(value.as_str()?).ok()?))).collect()
}
