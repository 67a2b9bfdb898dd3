//! The parameters of a `SecretProviderClass`, as Vault's provider takes them, and what the driver says of the pod.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_client::Environment;
use serde::Deserialize;
use serde_json::{Value, json};

use super::objects::{self, Object};
use crate::cache::fingerprint;
use crate::template::Query;

/// The default audiences of tokens for Conclave. Tokens for other audiences are not sent.
const AUDIENCES: [&str; 2] = ["vault", "conclave"];
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Deserialize)]
pub struct Parameters {
    #[serde(rename = "roleName")]
    pub role: String,
    #[serde(rename = "vaultAddress", default)]
    pub address: String,
    #[serde(rename = "vaultAuthMountPath", default)]
    auth_mount: String,
    #[serde(rename = "vaultKubernetesMountPath", default)]
    kubernetes_mount: String,
    #[serde(rename = "secretProviderClass", default)]
    pub class: String,
    #[serde(rename = "vaultCACertPath", default)]
    pub ca_cert: String,
    #[serde(rename = "vaultCADirectory", default)]
    pub ca_path: String,
    #[serde(rename = "vaultTLSServerName", default)]
    pub server_name: String,
    #[serde(rename = "vaultTLSClientCertPath", default)]
    pub client_cert: String,
    #[serde(rename = "vaultTLSClientKeyPath", default)]
    pub client_key: String,
    #[serde(rename = "vaultNamespace", default)]
    cluster_namespace: String,
    #[serde(rename = "vaultSkipTLSVerify", default)]
    skip_verify: String,
    #[serde(default)]
    pub audience: String,
    objects: String,
    #[serde(rename = "csi.storage.k8s.io/pod.name", default)]
    pub pod: String,
    #[serde(rename = "csi.storage.k8s.io/pod.uid", default)]
    pub pod_uid: String,
    #[serde(rename = "csi.storage.k8s.io/pod.namespace", default)]
    pub namespace: String,
    #[serde(rename = "csi.storage.k8s.io/serviceAccount.name", default)]
    pub service_account: String,
    #[serde(rename = "csi.storage.k8s.io/serviceAccount.tokens", default)]
    tokens: String,
}

/// A mount request of the driver.
pub struct Mount {
    /// The attributes as the driver sent them, which are saved for the provider's next start.
    pub attributes: String,
    pub target_path: String,
    pub parameters: Parameters,
    pub objects: Vec<(Object, Query)>,
}

impl Mount {
    /// Parses a mount request. The error message quotes no secret.
    pub fn parse(attributes: String, target_path: String) -> Result<Self, String> {
        let parameters: Parameters =
            serde_json::from_str(&attributes).map_err(|error| format!("the SecretProviderClass: {error}"))?;
        if !matches!(parameters.cluster_namespace.trim_matches('/'), "" | "root") {
            return Err(
                "namespaces are not supported: remove vaultNamespace from the SecretProviderClass".to_owned()
            );
        }
        Ok(Self { objects: objects::parse(&parameters.objects)?, attributes, target_path, parameters })
    }

    /// Returns an ID that is the same for all calls about one volume of one pod, as long as its class names
    /// the same login.
    pub fn volume_id(&self) -> String {
        let Parameters { pod_uid, audience, client_cert, .. } = &self.parameters;
        let identity = json!([pod_uid, self.target_path, self.parameters.account(), audience, client_cert]);
        fingerprint(identity.to_string().as_bytes())
    }
}

impl Parameters {
    /// Returns the path of the auth mount at which the pod logs in.
    pub fn mount(&self) -> &str {
        [&self.auth_mount, &self.kubernetes_mount]
            .into_iter()
            .find(|path| !path.is_empty())
            .map_or("kubernetes", |path| path)
    }

    /// Returns a text that identifies the owner of the cached reads, which all pods of a service account and
    /// role share.
    pub fn account(&self) -> String {
        let Self { namespace, service_account, role, address, .. } = self;
        format!("{namespace} {service_account} {role} {} {address}", self.mount())
    }

    /// Returns the settings with which the volume reaches its cluster. `own` holds the provider's settings,
    /// which serve as defaults.
    pub fn connection(&self, own: Environment) -> Result<Environment, String> {
        let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let path = |text: &String| given(text).map(Into::into);
        let addresses = given(&self.address)
            .map(|list| list.split(',').map(|address| address.trim().to_owned()).collect());

        Ok(Environment {
            addresses: addresses.unwrap_or(own.addresses),
            token: None,
            ca_cert: path(&self.ca_cert).or(own.ca_cert),
            ca_path: path(&self.ca_path).or(own.ca_path),
            client_cert: path(&self.client_cert).or(own.client_cert),
            client_key: path(&self.client_key).or(own.client_key),
            server_name: given(&self.server_name).or(own.server_name),
            skip_verify: own.skip_verify | self.skips_verify()?,
            timeout: Some(TIMEOUT),
            ..own
        })
    }

    fn skips_verify(&self) -> Result<bool, String> {
        match self.skip_verify.to_lowercase().as_str() {
            "" | "false" | "f" | "0" => Ok(false),
            "true" | "t" | "1" => Ok(true),
            _ => Err("vaultSkipTLSVerify must be \"true\" or \"false\"".to_owned()),
        }
    }

    /// Returns the audience that the token must have, if it is known. For a project's service, the audience
    /// defaults to the name of its role.
    pub fn audience(&self) -> Option<&str> {
        if !self.audience.is_empty() {
            Some(&self.audience)
        } else if self.role.starts_with("project.") {
            Some(&self.role)
        } else {
            None
        }
    }

    /// Returns the pod's own token from the driver, or the reason why there is none.
    pub fn token(&self) -> Result<String, String> {
        #[derive(Deserialize)]
        struct Issued {
            token: String,
        }

        let wanted = self.audience().map_or(AUDIENCES.to_vec(), |audience| vec![audience]);
        let mut tokens: BTreeMap<String, Issued> = serde_json::from_str(&self.tokens).unwrap_or_default();
        wanted.iter().find_map(|audience| Some(tokens.remove(*audience)?.token)).ok_or_else(|| {
            format!(
                "the driver passes tokens for the audiences {:?}, and none for {}. Add it to tokenRequests of the CSIDriver, \
                 or let the provider request tokens (csi.requestTokens in the chart)",
                tokens.keys(),
                wanted.join(" or ")
            )
        })
    }

    /// Returns the pod's path in Kubernetes' API. Fails if a name is missing, or is not safe to use in a path.
    pub fn pod_path(&self) -> Result<String, String> {
        let is_name = |name: &String| {
            name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.'))
        };
        if ![&self.namespace, &self.service_account, &self.pod, &self.pod_uid].into_iter().all(is_name) {
            return Err("the driver names no pod: set podInfoOnMount in the CSIDriver".to_owned());
        }
        Ok(format!("/api/v1/namespaces/{}/pods/{}", self.namespace, self.pod))
    }

    pub fn pod_reference(&self) -> Value {
        json!({ "apiVersion": "v1", "kind": "Pod", "namespace": self.namespace, "name": self.pod, "uid": self.pod_uid })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(role: &str, audience: &str, namespace: &str) -> Result<Parameters, String> {
        let tokens = json!({ audience: {"token": "a.b.c", "expirationTimestamp": "x"} }).to_string();
        let attributes = json!({
            "roleName": role, "vaultNamespace": namespace, "vaultKubernetesMountPath": "", "other": "x",
            "objects": "[{objectName: a, secretPath: b}]", "csi.storage.k8s.io/serviceAccount.tokens": tokens,
        });
        Ok(Mount::parse(attributes.to_string(), String::new())?.parameters)
    }

    #[test]
    fn the_parameters_of_vaults_provider_are_understood() {
        let parameters = parse("shop", "vault", "").unwrap();
        assert_eq!(parameters.mount(), "kubernetes");
        assert!(parameters.pod_path().unwrap_err().contains("podInfoOnMount"));
        assert!(parse("shop", "vault", "team").err().unwrap().contains("vaultNamespace"));
    }

    #[test]
    fn only_a_token_that_is_meant_for_the_cluster_is_sent() {
        let token = |role, audience| parse(role, audience, "").unwrap().token();
        for (role, audience) in [("shop", "vault"), ("shop", "conclave"), ("project.a.b.c", "project.a.b.c")]
        {
            assert_eq!(token(role, audience).unwrap(), "a.b.c");
        }
        assert!(token("shop", "sts").unwrap_err().contains(r#"["sts"], and none for vault or conclave"#));
    }
}
