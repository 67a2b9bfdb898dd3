//! Projects, with their members, groups and shares.

use std::collections::BTreeSet;

use conclave_schema::list::KeysWithInfo;
use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use serde::{Deserialize, Serialize};

use super::{ChangeOutcome, ProjectService, ProjectTeam};

const DESCRIPTION_BYTES_MAX: usize = 500;
const GROUP_NAME_BYTES_MAX: usize = 400;

#[derive(Clone, Request)]
#[api(client)]
pub struct ProjectRequest {
    /// With `adopt`, the project is created from a folder that already has secrets. Default: create or update.
    pub mode: OneOf<ProjectMode>,
    /// What the project is for.
    #[api(bytes_max = DESCRIPTION_BYTES_MAX)]
    pub description: Option<String>,
    /// The KV v2 mount that has the project's folder. Default: `secret`.
    pub mount: String,
    /// All environments except previews, in the order of promotion. Default: `dev`, `staging` and `prod`, or those of an adopted folder.
    pub environments: Deferred<Option<Vec<String>>>,
    /// Environments to add. Those that are not production are placed before the first production environment.
    pub add_environments: Deferred<Option<Vec<String>>>,
    /// The environments whose values only maintainers read. Default: all but those with a test name, such as `dev`, `qa` or `staging`.
    pub production: Deferred<Option<Vec<String>>>,
    /// The environments in which changes need approval. Default: none.
    pub approve_changes: Deferred<Option<Vec<String>>>,
    /// Who may skip an approval. With `developers-read`, developers may too, but only to read. Default: `maintainers`.
    pub emergency: Option<OneOf<EmergencyRule>>,
    /// Generate the project's policies and groups again, even those that were edited.
    #[api(default = false.into())]
    pub repair: Deferred<bool>,
    /// Show the result, and change nothing.
    #[api(default = false)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ProjectMode {
    Create,
    /// Creates the project from a folder that already has secrets.
    Adopt,
    Update,
}

/// Who may skip an approval in an emergency, apart from administrators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum EmergencyRule {
    Maintainers,
    /// Maintainers may, and so may developers who only want to read.
    #[api(rename = "developers-read")]
    DevelopersRead,
    Developers,
    Nobody,
}

#[derive(Request)]
#[api(client)]
pub struct RenameRequest {
    /// The new name.
    #[api(required)]
    pub to: String,
    /// The environment to rename. Default: the project itself.
    pub environment: Option<String>,
    /// Rename even if that changes somebody's access. For administrators.
    #[api(default = false)]
    pub force: bool,
    /// Show the result, and change nothing.
    #[api(default = false)]
    pub dry_run: bool,
}

#[derive(Request)]
#[api(client)]
pub struct ReleaseNameRequest {
    /// The former name.
    #[api(required)]
    pub name: String,
    /// Whether the name belonged to an environment, and not to the project.
    #[api(default = false)]
    pub environment: bool,
    /// Release the name even if that breaks references. For administrators.
    #[api(default = false)]
    pub force: bool,
}

/// Names a preview: an environment that inherits from another, and expires.
#[derive(Request)]
#[api(client)]
pub struct PreviewName {
    /// The project's name.
    #[api(required)]
    pub project: String,
    /// The preview's name, such as `pr-12`.
    #[api(required)]
    pub name: String,
}

#[derive(Request)]
#[api(client)]
pub struct PreviewRequest {
    #[api(flatten)]
    pub preview: PreviewName,
    /// The environment to inherit from. Default: the first that is not production, and that the caller may write.
    pub from: Option<String>,
    /// How long the preview lasts from now, up to 90 days. Default: 7 days.
    #[api(duration)]
    pub ttl: Deferred<Option<u64>>,
    /// Fail if the preview does not exist.
    #[api(default = false)]
    pub extend_only: bool,
    /// Fail if the preview exists.
    pub create_only: bool,
    /// Let `ttl` bring the expiry of an existing preview forward. Without this, the later expiry stays.
    pub shorten: bool,
    /// Show the result, and change nothing.
    pub dry_run: bool,
}

#[derive(Request)]
pub struct ProjectQuery {
    /// Return only the project's summary, which is much faster if it has many members.
    #[api(default = false)]
    pub summary: bool,
}

#[derive(Response)]
pub struct ProjectList {
    #[api(flatten)]
    pub projects: KeysWithInfo<ProjectSummary>,
    pub can_create: bool,
}

#[derive(Response)]
pub struct ProjectSummary {
    pub name: String,
    /// The project's former names, which still lead to it.
    pub former_names: Vec<String>,
    pub description: String,
    pub mount: String,
    /// The environments in the order of promotion, and then the previews.
    pub environments: Vec<ProjectEnvironment>,
    /// Who may skip an approval.
    pub emergency: Option<OneOf<EmergencyRule>>,
    /// The caller's role, or `administrator`.
    pub role: Option<String>,
    pub member_count: usize,
    pub service_count: usize,
    pub creation_time: String,
}

#[derive(Response)]
pub struct ProjectEnvironment {
    pub name: String,
    /// The environment's former names, which still lead to it.
    pub former_names: Vec<String>,
    pub production: bool,
    pub approve_changes: bool,
    /// The secrets and folders elsewhere that the environment's readers may read too.
    pub shared: Vec<String>,
    /// The details of a preview. Null if the environment is not one.
    pub preview: Option<ProjectPreview>,
}

#[derive(Response)]
pub struct ProjectPreview {
    /// The environment that the preview inherits from.
    pub parent: String,
    pub expire_time: String,
    pub created_by: String,
}

#[derive(Response)]
pub struct ProjectDetails {
    #[api(flatten)]
    pub summary: ProjectSummary,
    pub members: Vec<ListedMember>,
    pub groups: Vec<ProjectGroup>,
    pub teams: Vec<ProjectTeam>,
    pub services: Vec<ProjectService>,
    pub shared_with: BTreeSet<OutgoingShare>,
    /// Descriptions of the mounts, policies, groups and roles that no longer match what the project has generated.
    pub drift: Vec<String>,
}

#[derive(Request)]
#[api(client)]
pub struct ProjectMemberRequest {
    /// The member's role.
    #[api(required)]
    pub role: OneOf<Role>,
    #[api(flatten)]
    pub options: RoleOptions,
}

/// How a person, a team or a group gets a role.
#[derive(Default, Request)]
#[api(client)]
pub struct RoleOptions {
    /// Keep the present role if it is higher.
    pub add_only: bool,
    /// Show the result, and change nothing.
    pub dry_run: bool,
}

/// A member's role. Each role can do everything that the role before it can. Stored in records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Viewer,
    Developer,
    Maintainer,
}

#[derive(Response)]
pub struct ProjectMember {
    pub name: String,
    pub entity_id: String,
    pub role: OneOf<Role>,
    pub disabled: bool,
    /// The maintainers who gave the member their account or role, and so might be the same person.
    pub sponsors: BTreeSet<String>,
    /// The group that gives the member their role. Null if they were added by name.
    pub via: Option<String>,
}

#[derive(Response)]
pub struct ListedMember {
    #[api(flatten)]
    pub member: ProjectMember,
    /// Who gave the member their present role. Null if that is not recorded.
    pub granted_by: Option<String>,
}

/// A group of another system, and the role that its members have in a project.
#[derive(Request, Response)]
#[api(client)]
pub struct ProjectGroup {
    /// The path of the login method, such as `oidc`.
    #[api(required)]
    pub mount: String,
    /// The group's name, as the login method reports it.
    #[api(required, bytes_max = GROUP_NAME_BYTES_MAX)]
    pub name: String,
    /// The role of its members.
    #[api(required)]
    pub role: OneOf<GroupRole>,
}

/// The [`Role`] of a group of another system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum GroupRole {
    Viewer,
    Developer,
    Maintainer,
    /// In a request, this removes the group's role.
    None,
}

impl From<Role> for GroupRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Viewer => Self::Viewer,
            Role::Developer => Self::Developer,
            Role::Maintainer => Self::Maintainer,
        }
    }
}

#[derive(Request)]
#[api(client)]
pub struct ShareRequest {
    /// A secret with its mount, one of its keys as `PATH#KEY`, or a folder with a slash at its end.
    #[api(required)]
    pub path: String,
    /// Stop sharing the path.
    #[api(default = false)]
    pub remove: bool,
    #[api(flatten)]
    pub grounds: ShareGrounds,
}

#[derive(Request)]
#[api(client)]
pub struct UnshareRequest {
    #[api(flatten)]
    pub share: OutgoingShare,
    #[api(flatten)]
    pub grounds: ShareGrounds,
}

/// The options for adding or removing a share: its reason, and which checks to skip.
#[derive(Request)]
#[api(client)]
pub struct ShareGrounds {
    /// The reason for proposing the change, if changes need approval in the environment. The answer then has the request's `id`.
    pub reason: Deferred<String>,
    /// With `reason`: skip the approval, and raise an alert.
    pub emergency: Deferred<bool>,
    /// Accept the harms of the change, as the header `X-Conclave-Force` does.
    pub force: Option<bool>,
}

/// A secret or folder of a project that is shared with the readers of an environment.
#[derive(PartialEq, Eq, PartialOrd, Ord, Request, Response)]
#[api(client)]
pub struct OutgoingShare {
    /// The secret or folder, as `shared_with` has it.
    #[api(required)]
    pub path: String,
    /// The environment that the path is shared with, as `PROJECT/ENV`.
    #[api(required)]
    pub environment: String,
}

#[derive(Response)]
pub struct SharedPaths {
    /// All that is now shared with the environment.
    pub shared: Vec<String>,
}

/// The response to a change of a share that waits for approval.
#[derive(Response)]
pub struct ProposedShare {
    /// Always `proposed`.
    pub outcome: OneOf<ChangeOutcome>,
    /// The ID of the request for approval.
    pub id: String,
}
