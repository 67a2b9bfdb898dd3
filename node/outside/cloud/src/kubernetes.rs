//! Requests to the API server of Kubernetes.

use crate::http::{Client, Method, Request, Settings, parse_url};
use crate::{Error, Variables};

/// The largest response. Kubernetes stores no larger object, even after Base64 encoding.
const OBJECT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Returns the URL of the API server of the cluster in which this pod runs, or `None` outside a pod.
pub fn in_cluster_url(variables: &Variables) -> Option<String> {
    let host = variables.get("KUBERNETES_SERVICE_HOST")?;
    let port: u16 = variables.get("KUBERNETES_SERVICE_PORT")?.parse().ok()?;
    Some(if host.contains(':') {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    })
}

/// Builds a client for a service account's token, which must reach only the cluster whose CA is in `pem`.
pub fn client(pem: &str) -> Result<Client, Error> {
    if pem.is_empty() {
        Err(Error::invalid("it is empty"))
    } else {
        Client::trusting(pem, Settings::default())
    }
}

/// Builds a request to the API. `body` is JSON, or empty. The body of a PATCH is a merge patch.
pub fn request(method: Method, url: &str, token: &str, body: String) -> Result<Request, Error> {
    let content_type =
        if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    Ok(Request::new("Kubernetes' API", method, parse_url(url)?)
        .bearer(token)
        .header("accept", "application/json")
        .header("content-type", content_type)
        .secret_body(body.into())
        .answer_bytes_max(OBJECT_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_comes_from_the_pods_variables() {
        let url = |host, port| {
            in_cluster_url(&Variables::only(&[
                ("KUBERNETES_SERVICE_HOST", host),
                ("KUBERNETES_SERVICE_PORT", port),
            ]))
        };
        assert_eq!(url("127.0.0.1", "443").unwrap(), "https://127.0.0.1:443");
        assert_eq!(url("::1", "6443").unwrap(), "https://[::1]:6443");
        assert_eq!((url("", "443"), url("127.0.0.1", "https")), (None, None));
    }
}
