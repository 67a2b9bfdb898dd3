//! The programs that read an environment of a project.

use std::collections::BTreeMap;

use conclave_schema::{Choice, OneOf, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

const BOUND_BYTES_MAX: usize = 253;
const ADDRESS_BYTES_MAX: usize = 1_024;

#[derive(Request)]
#[api(client)]
pub struct AddServiceRequest {
    /// How the service logs in. Default: `approle`.
    pub method: OneOf<ServiceMethod>,
    /// The path of the login method. Default: `approle`, `kubernetes`, `github-actions` or `gitlab-ci`.
    pub mount: String,
    /// Whether the service may also create and change the secrets of its environment.
    pub write: bool,
    /// For `kubernetes`: the namespace of its service account.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub namespace: Option<String>,
    /// For `kubernetes`: the name of its service account. Default: the service's name.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub service_account: Option<String>,
    /// For `github`: `OWNER/NAME`.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub repository: Option<String>,
    /// For `github`: the repository's number. Default: the number that the first login has.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub repository_id: Option<String>,
    /// For `github`: the number of the repository's owner. Default: the number that the first login has.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub repository_owner_id: Option<String>,
    /// Further events whose jobs may log in, separated by commas. For `github`: `workflow_run`, `issue_comment`. For `gitlab`: `merge_request_event`, `parent_pipeline`.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub allow_events: Option<String>,
    /// For `github` and `gitlab`: only jobs of this branch. Production needs this, a tag, or the platform's environment.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub branch: Option<String>,
    /// For `github` and `gitlab`: only jobs of this tag, in which `*` stands for any text.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub tag: Option<String>,
    /// For `github`: only jobs in this environment of the repository.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub github_environment: Option<String>,
    /// For `gitlab`: the project's number.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub gitlab_project_id: Option<String>,
    /// For `gitlab`: the URL of a self-managed GitLab. Default: `https://gitlab.com`.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub gitlab_url: Option<String>,
    /// For `gitlab`: only jobs in this environment of the project.
    #[api(bytes_max = BOUND_BYTES_MAX)]
    pub gitlab_environment: Option<String>,
    #[api(flatten)]
    pub cluster: ClusterAddress,
}

/// How a service logs in. Stored in the project's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceMethod {
    #[api(rename = "approle")]
    AppRole,
    Kubernetes,
    #[api(rename = "github")]
    GitHub,
    #[api(rename = "gitlab")]
    GitLab,
}

#[derive(Request)]
#[api(client)]
pub struct ServiceSecretRequest {
    /// Keep the service's earlier secret IDs and their tokens valid.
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
    /// `approle`, `kubernetes`, `github` or `gitlab`.
    pub method: OneOf<ServiceMethod>,
    /// Whether the service may also create and change secrets.
    pub write: bool,
    /// Whether the service gets all secrets of its environment. One that 0.6.0 or earlier has added gets only the main secret, unless it names others.
    #[api(omit_empty)]
    pub all_secrets: bool,
    /// The path at which the service logs in. Null if its auth mount is gone.
    pub login_path: Option<String>,
    /// The service's role at the auth mount.
    pub role: String,
    /// The conditions for logging in as the service, named like the fields of the request that added it.
    pub bound: BTreeMap<String, String>,
    pub created_by: String,
    pub creation_time: String,
}

/// A service, with all that is needed to start it.
#[derive(Response)]
pub struct ServiceSetup {
    #[api(flatten)]
    pub service: ProjectService,
    /// The role ID. Only for `approle`.
    #[api(omit_empty)]
    pub role_id: Option<String>,
    /// The secret ID. Only in the response to the request that creates it.
    #[api(omit_empty)]
    pub secret_id: Option<Zeroizing<String>>,
    /// The ID under which `secret_id` appears in the list of credentials.
    #[api(omit_empty)]
    pub credential_id: Option<String>,
    pub instructions: Vec<ServiceInstruction>,
}

/// How to start a service with one tool.
#[derive(Response)]
pub struct ServiceInstruction {
    pub tool: String,
    pub title: String,
    /// Commands or a manifest. The text may contain the secret ID.
    pub text: Zeroizing<String>,
}

/// The environment that the calling service belongs to.
#[derive(Response)]
pub struct ServiceEnvironment {
    pub project: String,
    pub environment: String,
    /// The path of the environment's main secret, with the mount.
    pub path: String,
    /// Earlier names of the project that still lead to it.
    #[api(omit_empty)]
    pub former_projects: Vec<String>,
    /// Earlier names of the environment, and its previews.
    #[api(omit_empty)]
    pub other_environments: Vec<String>,
}

#[derive(Response)]
pub struct ServiceCredentials {
    /// The credentials, the oldest first.
    pub credentials: Vec<ServiceCredential>,
}

#[derive(Response)]
pub struct ServiceCredential {
    /// The accessor of the credential's secret ID.
    pub id: String,
    pub creation_time: String,
    /// Who has created the credential. Null if that is not recorded.
    pub created_by: Option<String>,
    /// `in-use`, `idle`, `unused`, `unknown` or `retiring`.
    pub state: OneOf<CredentialState>,
    /// The time of the last login, or of the last renewal of a valid token. Null if the credential is `unused`, or the time is not known.
    pub last_used_time: Option<String>,
    /// The number of valid tokens from the credential's logins.
    pub token_count: usize,
    /// When the last of these tokens expires, unless it is renewed.
    pub tokens_expire_time: Option<String>,
}

/// Whether a service still uses a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum CredentialState {
    /// Tokens from its logins are still valid.
    #[api(rename = "in-use")]
    InUse,
    /// It has logged in, but none of its tokens is valid any more.
    Idle,
    /// It has never logged in.
    Unused,
    /// It has no valid token, and whether it has ever logged in was not recorded.
    Unknown,
    Retiring,
}

#[derive(Request)]
#[api(client)]
pub struct RetireRequest {
    /// Retire the credential even if it is in use, or is the last one.
    #[api(default = false)]
    pub force: bool,
}
