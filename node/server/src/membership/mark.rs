//! The *mark*: a Kubernetes ConfigMap with the cluster's ID. It outlives the nodes' volumes, and forbids
//! founding another cluster.
//!
//! It also gives clients the cluster's CA certificate.

use std::path::Path;

use serde_json::{Value, json};

use crate::certificates::ClusterId;
use crate::membership::kubernetes::{Kubernetes, Method};

pub struct Mark<'a> {
    name: &'a str,
    kubernetes: Kubernetes,
}

impl<'a> Mark<'a> {
    pub fn new(name: &'a str, service_account_dir: &Path) -> Result<Self, String> {
        let kubernetes = Kubernetes::in_pod(service_account_dir);
        Ok(Self { name, kubernetes: kubernetes.map_err(|error| format!("the ConfigMap {name}: {error}"))? })
    }

    /// Returns the ConfigMap's data, if the ConfigMap exists. Fails if it names any cluster other than `own`.
    pub async fn check(&self, own: Option<ClusterId>) -> Result<Option<Value>, String> {
        let name = self.name;
        let Some(mut found) = self.ask(Method::GET, None, 404).await? else { return Ok(None) };
        let marked = found["data"]["cluster_id"].as_str().and_then(|id| id.parse::<ClusterId>().ok());
        match marked {
            Some(_) if marked == own => Ok(Some(found["data"].take())),
            Some(marked) => Err(format!(
                "the ConfigMap {name} says that cluster {marked} was founded here, so no new cluster is \
                 founded. Bring that cluster's volumes back; or delete the ConfigMap, which starts an \
                 empty cluster, and restore a snapshot there"
            )),
            None => {
                Err(format!("the ConfigMap {name} has no valid cluster_id: delete it, or use another name"))
            }
        }
    }

    /// Creates the mark for this cluster if there is none, and returns its data. Fails if another cluster has
    /// the mark. Kubernetes lets only one creation succeed.
    pub async fn claim(&self, cluster_id: ClusterId) -> Result<Value, String> {
        if let Some(data) = self.check(Some(cluster_id)).await? {
            return Ok(data);
        }

        let metadata = json!({ "name": self.name });
        let data = json!({ "cluster_id": cluster_id });
        let body = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data });
        self.ask(Method::POST, Some(&body), 409).await?;

        // Read the mark back, because another node may have created it first.
        let data = self.check(Some(cluster_id)).await?;
        data.ok_or_else(|| format!("the ConfigMap {} was created and is gone again", self.name))
    }

    pub async fn publish(&self, cluster_id: ClusterId, ca_pem: &str) -> Result<(), String> {
        if self.claim(cluster_id).await?["ca.crt"] != ca_pem {
            self.ask(Method::PATCH, Some(&json!({ "data": { "ca.crt": ca_pem } })), 404).await?;
        }
        Ok(())
    }

    /// Sends a request for the ConfigMap and returns the response's body, or `None` if the response has the
    /// error status `expected`.
    async fn ask(
        &self,
        method: Method,
        body: Option<&Value>,
        expected: u16,
    ) -> Result<Option<Value>, String> {
        let name = self.name;
        let collection = format!("/api/v1/namespaces/{}/configmaps", self.kubernetes.namespace());
        let path = if method == Method::POST { collection } else { format!("{collection}/{name}") };
        match self.kubernetes.request(method.clone(), &path, body).await {
            Ok((200..300, answer)) => Ok(Some(answer)),
            Ok((status, _)) if status == expected => Ok(None),
            Ok((status, _)) => Err(format!(
                "Kubernetes answers the {method} of the ConfigMap {name} with {status}: the pod's service \
                 account must be allowed to create, get and patch it"
            )),
            Err(error) => Err(format!("the ConfigMap {name}: {error}")),
        }
    }
}
