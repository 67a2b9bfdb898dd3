//! The programs that read an environment of a project.

use std::collections::BTreeMap;

use conclave_schema::{Request, Response};
use zeroize::Zeroizing;

const BOUND_BYTES_MAX: usize = 253;
const ADDRESS_BYTES_MAX: usize = 1_024;

#[derive(Request)]
#[api(client)]
pub struct AddServiceRequest {
    /// How it logs in. Default: `approle`.
    #[api(choice = "approle kubernetes github")]
    pub method: String,
    /// The path of the login method. Default: `approle`, `kubernetes` or `github-actions`.
    pub mount: String,
    /// For `kubernetes`: the namespace of its service account.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub namespace: Option<String>,
    /// For `kubernetes`. Default: the service's name.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub service_account: Option<String>,
    /// For `github`: `OWNER/NAME`.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub repository: Option<String>,
    /// For `github`: the repository's number. Default: that of the first login.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub repository_id: Option<String>,
    /// For `github`: its owner's number. Default: that of the first login.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub repository_owner_id: Option<String>,
    /// For `github`: `workflow_run` or `issue_comment`, or both with a comma.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub allow_events: Option<String>,
    /// For `github`: only workflows of this branch. Production needs this or one of the next two.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub branch: Option<String>,
    /// For `github`: only workflows of this tag, in which `*` stands for any text.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub tag: Option<String>,
    /// For `github`: only jobs in this environment of the repository.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub github_environment: Option<String>,
    #[api(flatten)]
    pub cluster: ClusterAddress,
}

#[derive(Request)]
#[api(client)]
pub struct ServiceSecretRequest {
    /// Its earlier secrets and their tokens stay valid.
    #[api(default = false)]
    pub keep_old: bool,
    #[api(flatten)]
    pub cluster: ClusterAddress,
}

#[derive(Request)]
#[api(client)]
pub struct ClusterAddress {
    /// The cluster's URL, for the lines that start the service.
    #[api(bytes_max = ADDRESS_BYTES_MAX)]
    pub address: String,
}

#[derive(Response)]
pub struct ProjectService {
    pub name: String,
    pub environment: String,
    /// `approle`, `kubernetes` or `github`.
    pub method: String,
    /// Null: its auth mount is gone.
    pub login_path: Option<String>,
    /// Its role at the auth mount.
    pub role: String,
    /// Who may log in as it, by the fields of the request that added it.
    pub bound: BTreeMap<String, String>,
    pub created_by: String,
    pub creation_time: String,
}

#[derive(Response)]
pub struct ServiceSetup {
    #[api(flatten)]
    pub service: ProjectService,
    /// Only for `approle`.
    #[api(omit_empty)]
    pub role_id: Option<String>,
    /// Only in the answer that makes it.
    #[api(omit_empty)]
    pub secret_id: Option<Zeroizing<String>>,
    pub instructions: Vec<ServiceInstruction>,
}

#[derive(Response)]
pub struct ServiceInstruction {
    pub tool: String,
    pub title: String,
    /// Commands or a manifest. It may have the secret ID.
    pub text: Zeroizing<String>,
}

#[derive(Response)]
pub struct ServiceEnvironment {
    pub project: String,
    pub environment: String,
    /// Its main secret, with the mount.
    pub path: String,
}
