//! Requests to Kubernetes' API, as a pod's service account.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_toolkit::failure::Failure;
use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::Value;

use crate::config::Kubernetes;

/// Where a pod finds its token, its namespace and the CA certificate of the API.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Api {
    http: Client,
    host: String,
    /// Read for each request, because Kubernetes rotates the token.
    token_path: PathBuf,
    /// The namespace of the agent's pod.
    pub namespace: String,
}

impl Api {
    pub fn new(settings: &Kubernetes) -> Result<Self, Failure> {
        let host = match &settings.host {
            Some(host) => host.trim_end_matches('/').to_owned(),
            None => {
                let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
                let address = variable("KUBERNETES_SERVICE_HOST").zip(variable("KUBERNETES_SERVICE_PORT"));
                let (host, port) = address.ok_or_else(|| {
                    Failure::usage(
                        "this is no pod of Kubernetes: set kubernetes.host, ca_cert and token_path",
                    )
                })?;
                let host = if host.contains(':') { format!("[{host}]") } else { host };
                format!("https://{host}:{port}")
            }
        };
        let of_pod = |path: &Option<PathBuf>, name: &str| {
            path.clone().unwrap_or_else(|| Path::new(ACCOUNT).join(name))
        };
        let ca_cert = of_pod(&settings.ca_cert, "ca.crt");
        let fault =
            |reason: &dyn std::fmt::Display| Failure::local(format!("{}: {reason}", ca_cert.display()));
        let authorities = std::fs::read(&ca_cert).map_err(|error| fault(&error))?;
        let authorities =
            Certificate::from_pem_bundle(&authorities).map_err(|_| fault(&"it has no certificate"))?;
        conclave_tls::install();
        let mut http =
            Client::builder().timeout(TIMEOUT).redirect(reqwest::redirect::Policy::none()).no_proxy();
        for authority in authorities {
            http = http.add_root_certificate(authority);
        }
        let namespace = std::fs::read_to_string(Path::new(ACCOUNT).join("namespace"));
        Ok(Self {
            http: http.build().map_err(|error| fault(&error))?,
            host,
            token_path: of_pod(&settings.token_path, "token"),
            namespace: namespace.map_or_else(|_| "default".to_owned(), |name| name.trim().to_owned()),
        })
    }

    /// `None`: there is no object at this path.
    pub async fn find(&self, path: &str) -> Result<Option<Value>, Failure> {
        match self.exchange(Method::GET, path, None).await? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (status, answer) => accepted(path, status, answer).map(Some),
        }
    }

    /// Makes a change, and returns the object in the answer.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, Failure> {
        let (status, answer) = self.exchange(method, path, body).await?;
        accepted(path, status, answer)
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Value), Failure> {
        let token = std::fs::read_to_string(&self.token_path)
            .map_err(|error| Failure::local(format!("{}: {error}", self.token_path.display())))?;
        let is_patch = method == Method::PATCH;
        let mut request = self.http.request(method, format!("{}{path}", self.host)).bearer_auth(token.trim());
        if is_patch {
            request = request.header(reqwest::header::CONTENT_TYPE, "application/merge-patch+json");
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let fault = |error: reqwest::Error| {
            Failure::local(format!("Kubernetes' API does not respond: {}", error.without_url()))
        };
        let response = request.send().await.map_err(fault)?;
        let status = response.status();
        // A proxy in front of the API may respond with something that is not JSON.
        Ok((status, serde_json::from_slice(&response.bytes().await.map_err(fault)?).unwrap_or_default()))
    }
}

fn accepted(path: &str, status: StatusCode, answer: Value) -> Result<Value, Failure> {
    if status.is_success() && answer.is_object() {
        return Ok(answer);
    }
    let reason = answer["message"].as_str().unwrap_or("its answer is not one of the API");
    Err(Failure::refused(format!("Kubernetes refuses {path}: {reason} (status {})", status.as_u16())))
}
