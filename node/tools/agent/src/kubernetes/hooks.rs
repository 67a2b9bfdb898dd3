//! The Kubernetes requests that the hooks of the Helm chart make. They are part of this binary because the
//! image has no other program that speaks TLS.

use std::io::Write as _;

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use conclave_cloud::http::Method;
use conclave_toolkit::failure::Failure;
use serde_json::json;

use super::api::Api;
use crate::config::Kubernetes;

#[derive(Subcommand)]
pub enum Hook {
    /// Create a Secret with a random seal key as its field `key`, unless the Secret exists
    SealKey {
        /// Name of the Secret
        secret: String,
        /// Name of the ConfigMap that a founded cluster leaves. If that exists, no key is drawn
        config_map: String,
    },
    /// Print how many pods a StatefulSet is meant to have; 0 if there is none of this name
    Replicas {
        /// Name of the StatefulSet
        stateful_set: String,
    },
    /// Take a label off a pod, if there is such a pod
    Unlabel {
        /// Name of the pod
        pod: String,
        /// Key of the label
        label: String,
    },
}

pub async fn run(hook: Hook) -> Result<(), Failure> {
    let api = Api::new(&Kubernetes::default())?;
    let line = match hook {
        Hook::SealKey { secret, config_map } => ensure_seal_key(&api, &secret, &config_map).await?,
        Hook::Replicas { stateful_set } => {
            let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{stateful_set}", api.namespace);
            let found = api.find(&path).await?;
            found.and_then(|set| set["spec"]["replicas"].as_u64()).unwrap_or(0).to_string()
        }
        Hook::Unlabel { pod, label } => {
            let path = format!("/api/v1/namespaces/{}/pods/{pod}", api.namespace);
            if api.find(&path).await?.is_some() {
                let patch = json!({ "metadata": { "labels": { &label: null } } });
                api.send(Method::PATCH, &path, Some(&patch)).await?;
            }
            format!("No pod {pod} has the label {label}.")
        }
    };
    writeln!(std::io::stdout(), "{line}").map_err(|error| Failure::local(format!("cannot print: {error}")))
}

/// Creates the Secret with a random seal key, unless it exists. Kubernetes creates an object only once, so if
/// two hooks race, one fails and no key is replaced.
async fn ensure_seal_key(api: &Api, secret: &str, config_map: &str) -> Result<String, Failure> {
    let namespace = format!("/api/v1/namespaces/{}", api.namespace);
    if api.find(&format!("{namespace}/secrets/{secret}")).await?.is_some() {
        return Ok(format!("The Secret {secret} exists, and stays as it is."));
    }
    if api.find(&format!("{namespace}/configmaps/{config_map}")).await?.is_some() {
        return Err(Failure::refused(format!(
            "the Secret {secret} is missing, but the ConfigMap {config_map} shows that a cluster was founded, and a \
             new key would not open it. Restore the Secret. To start a new, empty cluster, delete the ConfigMap \
             and the volumes"
        )));
    }

    let mut key = [0; 32];
    SystemRandom::new()
        .fill(&mut key)
        .map_err(|_| Failure::local("the system's random number generator has failed"))?;
    // The Secret has no owner and none of a release's labels, so that neither Helm nor Argo CD deletes it.
    let object = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": secret },
        "immutable": true,
        "data": { "key": STANDARD.encode(key) },
    });
    api.send(Method::POST, &format!("{namespace}/secrets"), Some(&object)).await?;
    Ok(format!(
        "Created the Secret {secret}. Keep a copy: the data and the backups cannot be decrypted without it."
    ))
}
