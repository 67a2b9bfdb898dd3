//! A service, as the record of its project lists it.

use std::collections::BTreeMap;

use conclave_api::teams::{ProjectService, ServiceMethod};
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, MountTable};
use serde::{Deserialize, Serialize};

use super::record::Project;

/// A program that reads one environment. It logs in through a role at a login mount.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub environment: String,
    pub name: String,
    pub method: ServiceMethod,
    pub mount_accessor: String,
    /// The restrictions on who may log in as this service, by the field names of the request that added it.
    pub bound: BTreeMap<String, String>,
    /// Whether the service may also create and change the environment's secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writes: bool,
    /// Whether the service gets all secrets of its environment by default, and not only the main one. Release 0.6.0
    /// neither sets nor keeps this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_all_secrets: bool,
    pub created_by: String,
    pub created_ms: u64,
}

impl Service {
    pub fn mount<'m>(&self, mounts: &'m MountTable) -> Option<&'m Mount> {
        mounts.iter().find(|mount| mount.accessor() == self.mount_accessor)
    }

    pub fn show(&self, mount: Option<&Mount>, project: &Project) -> ProjectService {
        ProjectService {
            name: self.name.clone(),
            environment: self.environment.clone(),
            method: self.method.into(),
            write: self.writes,
            all_secrets: self.has_all_secrets,
            login_path: mount.map(|mount| format!("{}login", mount.path())),
            role: project.service_role(self),
            bound: self.bound.clone(),
            created_by: self.created_by.clone(),
            creation_time: time_text(self.created_ms),
        }
    }
}

/// Returns the path and the type of a method's usual login mount.
pub fn default_login_mount(method: ServiceMethod) -> (&'static str, &'static str) {
    match method {
        ServiceMethod::AppRole => ("auth/approle/", "approle"),
        ServiceMethod::Kubernetes => ("auth/kubernetes/", "kubernetes"),
        ServiceMethod::GitHub => ("auth/github-actions/", "jwt"),
        ServiceMethod::GitLab => ("auth/gitlab-ci/", "jwt"),
    }
}

/// Whether a method's login mount has a role of this name.
pub fn has_login_role(
    ctx: &Context<'_>,
    method: ServiceMethod,
    mount: &Mount,
    role: &str,
) -> Result<bool, Error> {
    let kind = match method {
        ServiceMethod::AppRole => Kind::AppRole,
        ServiceMethod::Kubernetes => Kind::KubernetesRole,
        ServiceMethod::GitHub | ServiceMethod::GitLab => Kind::JwtRole,
    };
    Ok(ctx.view.stamp(&ctx.barrier.key(kind, [mount.uuid(), role]))?.is_some())
}
