//! The API server of the Kubernetes cluster in which this node's pod runs.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_drivers::outbound::{ANSWER_BYTES_MAX, Outbound, OutboundError, Settings, Trust};
pub use http::Method;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use serde_json::Value;
use zeroize::Zeroizing;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const MERGE_PATCH: HeaderValue = HeaderValue::from_static("application/merge-patch+json");

#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    #[error("{0} is not set or not valid: this node does not seem to run in a Kubernetes pod")]
    NoPod(&'static str),
    #[error(
        "{} cannot be used ({reason}): the pod needs its service account (automountServiceAccountToken)",
        file.display()
    )]
    ServiceAccount { file: PathBuf, reason: String },
    #[error("the Kubernetes API at {url}: {error}")]
    Request { url: String, error: OutboundError },
}

/// A client with the rights of the pod's service account.
#[derive(Debug, Clone)]
pub struct Kubernetes {
    url: String,
    namespace: String,
    token_file: PathBuf,
    outbound: Outbound,
}

impl Kubernetes {
    /// By the variables and files that Kubernetes gives every pod.
    pub fn in_pod(service_account_dir: &Path) -> Result<Self, KubernetesError> {
        let url = url_of(|name| std::env::var(name).ok())?;
        let read = |name: &str| {
            let file = service_account_dir.join(name);
            std::fs::read_to_string(&file).map_err(|error| unusable(&file, &error))
        };
        let authorities = read("ca.crt")?;
        let trust = Trust::Authorities(authorities.as_bytes());
        let outbound = Outbound::new(&Settings { trust, limit: REQUEST_TIMEOUT, redirects_max: 0 })
            .map_err(|error| unusable(&service_account_dir.join("ca.crt"), &error))?;
        let namespace = read("namespace")?.trim().to_owned();
        Ok(Self { url, namespace, token_file: service_account_dir.join("token"), outbound })
    }

    /// The namespace of this pod.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Asks once, at a path such as `/api/v1/namespaces/a/pods/b`. The body of a PATCH is a merge patch. Returns any status,
    /// with the answer's body, which is null if it is no JSON.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), KubernetesError> {
        let mut headers =
            HeaderMap::from_iter([(AUTHORIZATION, self.authorization().await?), (ACCEPT, JSON)]);
        if body.is_some() {
            headers.insert(CONTENT_TYPE, if method == Method::PATCH { MERGE_PATCH } else { JSON });
        }
        let url = format!("{}/{}", self.url, path.trim_start_matches('/'));
        let body = body.map(Value::to_string).unwrap_or_default().into_bytes();
        let answer = self.outbound.send(method, &url, headers, body, ANSWER_BYTES_MAX).await;
        let answer = answer.map_err(|error| KubernetesError::Request { url: self.url.clone(), error })?;
        Ok((answer.status, serde_json::from_slice(&answer.body).unwrap_or_default()))
    }

    /// Read each time: Kubernetes replaces the token long before it ends.
    async fn authorization(&self) -> Result<HeaderValue, KubernetesError> {
        let token = tokio::fs::read_to_string(&self.token_file).await;
        let token = Zeroizing::new(token.map_err(|error| unusable(&self.token_file, &error))?);
        let mut value = HeaderValue::try_from(format!("Bearer {}", token.trim()))
            .map_err(|_| unusable(&self.token_file, &"it is not a token"))?;
        value.set_sensitive(true);
        Ok(value)
    }
}

fn unusable(file: &Path, reason: &dyn std::fmt::Display) -> KubernetesError {
    KubernetesError::ServiceAccount { file: file.to_owned(), reason: reason.to_string() }
}

fn url_of(variable: impl Fn(&str) -> Option<String>) -> Result<String, KubernetesError> {
    const HOST: &str = "KUBERNETES_SERVICE_HOST";
    const PORT: &str = "KUBERNETES_SERVICE_PORT";
    let host = variable(HOST).filter(|host| !host.is_empty()).ok_or(KubernetesError::NoPod(HOST))?;
    let port =
        variable(PORT).and_then(|port| port.parse::<u16>().ok()).ok_or(KubernetesError::NoPod(PORT))?;
    Ok(match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("https://[{host}]:{port}"),
        Err(_) => format!("https://{host}:{port}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_comes_from_the_pods_variables() {
        let url = |host: &str, port: &str| {
            url_of(|name| Some(if name.ends_with("HOST") { host } else { port }.to_owned()))
                .map_err(|error| error.to_string())
        };
        assert_eq!(url("127.0.0.1", "443").unwrap(), "https://127.0.0.1:443");
        assert_eq!(url("::1", "6443").unwrap(), "https://[::1]:6443");
        assert!(url("", "443").unwrap_err().starts_with("KUBERNETES_SERVICE_HOST"));
        assert!(url("127.0.0.1", "https").unwrap_err().starts_with("KUBERNETES_SERVICE_PORT"));
    }
}
