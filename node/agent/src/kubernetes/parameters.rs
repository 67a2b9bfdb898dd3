//! The parameters of a `SecretProviderClass`, as Vault's provider takes them, and what the driver says of the pod.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};

/// The audience of the pod's token, unless another is configured.
const AUDIENCE: &str = "vault";
/// The lifetime of a requested token. It is used at once, and this is the minimum that Kubernetes allows.
const TOKEN_SECONDS: u32 = 600;

#[derive(Deserialize)]
pub struct Parameters {
    #[serde(rename = "roleName")]
    pub role: String,
    #[serde(rename = "vaultAddress", default)]
    pub address: String,
    #[serde(rename = "vaultAuthMountPath", alias = "vaultKubernetesMountPath", default = "mount")]
    pub mount: String,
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
    pod: String,
    #[serde(rename = "csi.storage.k8s.io/pod.uid", default)]
    pod_uid: String,
    #[serde(rename = "csi.storage.k8s.io/pod.namespace", default)]
    pub namespace: String,
    #[serde(rename = "csi.storage.k8s.io/serviceAccount.name", default)]
    pub service_account: String,
    #[serde(rename = "csi.storage.k8s.io/serviceAccount.tokens", default)]
    tokens: String,
}

/// A file of the volume.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Object {
    pub object_name: String,
    pub secret_path: String,
    #[serde(default)]
    pub secret_key: String,
    #[serde(default)]
    pub method: String,
    #[serde(default)]
    pub secret_args: Option<Map<String, Value>>,
    #[serde(default, deserialize_with = "mode")]
    pub file_permission: Option<i32>,
    #[serde(default)]
    pub encoding: String,
}

/// `0400`, which is an octal number in YAML 1.1 and a text in YAML 1.2.
fn mode<'d, D: Deserializer<'d>>(deserializer: D) -> Result<Option<i32>, D::Error> {
    let (number, text) = match Value::deserialize(deserializer)? {
        Value::Number(number) => {
            (number.as_i64().and_then(|number| i32::try_from(number).ok()), String::new())
        }
        Value::String(text) => (i32::from_str_radix(text.trim_start_matches("0o"), 8).ok(), text),
        other => (None, other.to_string()),
    };
    let mode = number.filter(|mode| (0..=0o777).contains(mode));
    mode.map(Some)
        .ok_or_else(|| D::Error::custom(format!("filePermission {text:?} must be a mode, such as 0400")))
}

fn mount() -> String {
    "kubernetes".to_owned()
}

impl Parameters {
    /// The error message quotes no secret.
    pub fn parse(text: &str) -> Result<(Self, Vec<Object>), String> {
        let parameters: Self =
            serde_json::from_str(text).map_err(|error| format!("the SecretProviderClass: {error}"))?;
        if !matches!(parameters.cluster_namespace.trim_matches('/'), "" | "root") {
            return Err(
                "namespaces are not supported: remove vaultNamespace from the SecretProviderClass".to_owned()
            );
        }
        let objects: Vec<Object> = yaml_serde::from_str(&parameters.objects)
            .map_err(|error| format!("objects in the SecretProviderClass: {error}"))?;
        if objects.is_empty() {
            return Err("objects in the SecretProviderClass is empty".to_owned());
        }
        for object in &objects {
            let is_inside = !object.object_name.starts_with('/')
                && object.object_name.split(['/', '\\']).all(|part| !matches!(part, "" | "." | ".."));
            if !is_inside {
                return Err(format!("objectName {:?} must be a path inside the volume", object.object_name));
            }
        }
        Ok((parameters, objects))
    }

    pub fn skips_verify(&self) -> Result<bool, String> {
        match self.skip_verify.to_lowercase().as_str() {
            "" | "false" | "f" | "0" => Ok(false),
            "true" | "t" | "1" => Ok(true),
            _ => Err("vaultSkipTLSVerify must be \"true\" or \"false\"".to_owned()),
        }
    }

    /// The pod's own token, if the driver passes one.
    pub fn token(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Issued {
            token: String,
        }
        let audience = if self.audience.is_empty() { AUDIENCE } else { &self.audience };
        let mut tokens: BTreeMap<String, Issued> = serde_json::from_str(&self.tokens).unwrap_or_default();
        tokens.remove(audience).map(|issued| issued.token)
    }

    /// The path and the body of a request to Kubernetes for a token that ends with the pod.
    pub fn token_request(&self) -> Result<(String, Value), String> {
        let Self { namespace, service_account, .. } = self;
        let is_name = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.'))
        };
        if ![namespace, service_account, &self.pod].into_iter().all(|name| is_name(name)) {
            return Err("the driver names no pod: set podInfoOnMount in the CSIDriver".to_owned());
        }
        let audiences: Vec<_> =
            [&self.audience].into_iter().filter(|audience| !audience.is_empty()).collect();
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "name": self.pod, "uid": self.pod_uid });
        let spec =
            json!({ "audiences": audiences, "expirationSeconds": TOKEN_SECONDS, "boundObjectRef": pod });
        let body = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec });
        Ok((format!("/api/v1/namespaces/{namespace}/serviceaccounts/{service_account}/token"), body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(objects: &str) -> Result<(Parameters, Vec<Object>), String> {
        let tokens = json!({"vault": {"token": "a.b.c", "expirationTimestamp": "x"}}).to_string();
        Parameters::parse(
            &json!({
                "roleName": "shop", "vaultAddress": "https://h", "objects": objects, "other": "x",
                "csi.storage.k8s.io/serviceAccount.tokens": tokens,
            })
            .to_string(),
        )
    }

    #[test]
    fn the_parameters_of_vaults_provider_are_understood() {
        let objects = "- objectName: \"db/password\"\n  secretPath: \"secret/data/db\"\n  secretKey: \"password\"\n  filePermission: 0400\n- objectName: all\n  secretPath: secret/data/db\n";
        let (parameters, objects) = parse(objects).unwrap();
        assert_eq!(
            (parameters.mount.as_str(), parameters.token().unwrap().as_str()),
            ("kubernetes", "a.b.c")
        );
        assert_eq!(objects[0].file_permission, Some(0o400));
        assert_eq!(objects.len(), 2);
        assert!(parameters.token_request().unwrap_err().contains("podInfoOnMount"));
        let in_namespace = json!({ "roleName": "shop", "objects": "", "vaultNamespace": "team" }).to_string();
        assert!(Parameters::parse(&in_namespace).err().unwrap().contains("vaultNamespace"));
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (objects, reason) in [
            ("", "objects"),
            ("- objectName: ../x\n  secretPath: a", "../x"),
            ("- objectName: /etc/x\n  secretPath: a", "/etc/x"),
            ("- objectName: x", "secretPath"),
            ("- objectName: x\n  secretPath: a\n  secretKeys: b", "secretKeys"),
        ] {
            let message = parse(objects).err().unwrap();
            assert!(message.contains(reason), "{objects}: {message}");
        }
    }
}
