//! The API server of the Kubernetes cluster in which this node's pod runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_cloud::http::Client;
pub use conclave_cloud::http::Method;
use conclave_cloud::{Variables, kubernetes};
use serde_json::Value;
use zeroize::Zeroizing;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    #[error(
        "KUBERNETES_SERVICE_HOST or its port is not set or not valid: this node does not seem to run in a Kubernetes pod"
    )]
    NoPod,
    #[error(
        "{} cannot be used ({reason}): the pod needs its service account (automountServiceAccountToken)",
        file.display()
    )]
    ServiceAccount { file: PathBuf, reason: String },
    #[error("{url}: {error}")]
    Request { url: String, error: conclave_cloud::Error },
}

/// A client with the rights of the pod's service account.
#[derive(Clone)]
pub struct Kubernetes {
    url: String,
    namespace: String,
    token_file: PathBuf,
    client: Client,
}

impl Kubernetes {
    /// Creates a client from the variables and files that Kubernetes gives every pod.
    pub fn in_pod(service_account_dir: &Path) -> Result<Self, KubernetesError> {
        let url = kubernetes::in_cluster_url(&Variables::of_process()).ok_or(KubernetesError::NoPod)?;
        let read = |name: &str| {
            let file = service_account_dir.join(name);
            std::fs::read_to_string(&file).map_err(|error| unusable(&file, &error))
        };
        let client = kubernetes::client(&read("ca.crt")?)
            .map_err(|error| unusable(&service_account_dir.join("ca.crt"), &error))?;
        let namespace = read("namespace")?.trim().to_owned();
        Ok(Self { url, namespace, token_file: service_account_dir.join("token"), client })
    }

    /// The namespace of this pod.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Sends a request to a path such as `/api/v1/namespaces/a/pods/b`. The body of a PATCH is a merge patch.
    /// Returns the status, even of an error, and the response's body, which is null if it is not JSON.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), KubernetesError> {
        // Read the token for each request, because Kubernetes replaces it long before it expires.
        let token = tokio::fs::read_to_string(&self.token_file).await;
        let token = Zeroizing::new(token.map_err(|error| unusable(&self.token_file, &error))?);

        let failed = |error| KubernetesError::Request { url: self.url.clone(), error };
        let url = format!("{}/{}", self.url, path.trim_start_matches('/'));
        let body = body.map(Value::to_string).unwrap_or_default();
        let request = kubernetes::request(method, &url, token.trim(), body).map_err(failed)?;
        let answer = self.client.send(&request.limit(REQUEST_TIMEOUT)).await.map_err(failed)?;
        Ok((answer.status, answer.json().unwrap_or_default()))
    }
}

fn unusable(file: &Path, reason: &dyn std::fmt::Display) -> KubernetesError {
    KubernetesError::ServiceAccount { file: file.to_owned(), reason: reason.to_string() }
}
