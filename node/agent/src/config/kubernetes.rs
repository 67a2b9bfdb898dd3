//! The blocks `kubernetes_secret` and `kubernetes`: Secrets of Kubernetes that the agent keeps.

use std::path::PathBuf;

use conclave_toolkit::failure::Failure;

use super::Content;
use super::section::Section;

const KIND: &str = "Opaque";

#[derive(Default)]
pub struct Kubernetes {
    /// The address and the credentials of the API; `None`: those of the pod.
    pub host: Option<String>,
    pub ca_cert: Option<PathBuf>,
    pub token_path: Option<PathBuf>,
    pub secrets: Vec<KubernetesSecret>,
}

pub struct KubernetesSecret {
    pub name: String,
    pub namespace: Option<String>,
    pub kind: String,
    /// Such as `deployment/shop`.
    pub owner: Option<String>,
    /// A secret whose fields are all copied.
    pub path: Option<String>,
    /// Further values, by their keys.
    pub data: Vec<(String, Content)>,
}

pub fn read(root: &mut Section) -> Result<Kubernetes, Failure> {
    let mut kubernetes = Kubernetes::default();
    if let Some(mut section) = root.section("kubernetes")? {
        kubernetes.host = section.text("host")?;
        kubernetes.ca_cert = section.path("ca_cert")?;
        kubernetes.token_path = section.path("token_path")?;
        section.end_strictly()?;
    }
    for (name, mut section) in root.labelled("kubernetes_secret")? {
        let data = section.section("data")?.map(Section::rest).transpose()?.unwrap_or_default();
        let data = data.into_iter().filter_map(|(key, text)| {
            let text = text.as_str()?.to_owned();
            Some((key.clone(), Content::new(format!("{name}, {key}"), text)))
        });
        let secret = KubernetesSecret {
            namespace: section.text("namespace")?,
            kind: section.text("type")?.unwrap_or_else(|| KIND.to_owned()),
            owner: section.text("owner")?,
            path: section.text("path")?,
            data: data.collect(),
            name,
        };
        section.end_strictly()?;
        if secret.path.is_none() && secret.data.is_empty() {
            return Err(Failure::usage(format!("kubernetes_secret {:?} needs a path, or data", secret.name)));
        }
        kubernetes.secrets.push(secret);
    }
    Ok(kubernetes)
}
