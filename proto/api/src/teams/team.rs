//! Teams, and the projects that a person is in.

use conclave_schema::list::KeysWithInfo;
use conclave_schema::{Choice, OneOf, Request, Response};

use super::Role;

#[derive(Request)]
#[api(client)]
pub struct TeamRequest {
    /// Default: create or update.
    pub mode: OneOf<TeamMode>,
    /// People to add, each by login name, `MOUNT/NAME` or entity ID.
    pub add: Vec<String>,
    /// People to remove.
    pub remove: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum TeamMode {
    Create,
    Update,
}

#[derive(Response)]
pub struct TeamList {
    #[api(flatten)]
    pub teams: KeysWithInfo<TeamDetails>,
    /// Whether the caller may create teams and change their members.
    pub can_manage: bool,
}

#[derive(Response)]
pub struct TeamDetails {
    pub name: String,
    pub members: Vec<TeamMember>,
    /// The team's roles, in those projects that the caller may read.
    pub projects: Vec<TeamRole>,
}

#[derive(Response)]
pub struct TeamMember {
    pub name: String,
    pub entity_id: String,
    pub disabled: bool,
}

/// A team's role in one project, as the team lists it.
#[derive(Response)]
pub struct TeamRole {
    pub project: String,
    pub role: OneOf<Role>,
}

/// A team's role in one project, as the project lists it.
#[derive(Response)]
pub struct ProjectTeam {
    pub name: String,
    pub role: OneOf<Role>,
}

/// A person's teams, and their roles in projects.
#[derive(Response)]
pub struct Memberships {
    pub name: String,
    /// The ID of the person's entity. Empty if they have never logged in, and were never added anywhere.
    pub entity_id: String,
    pub teams: Vec<String>,
    /// One entry for each way in which the person has a role. Within a project, the highest role counts.
    pub projects: Vec<Membership>,
}

#[derive(Response)]
pub struct Membership {
    pub project: String,
    pub role: OneOf<Role>,
    /// The team that gives the role. If this and `group` are null, the person was added by name.
    pub team: Option<String>,
    /// Another group that gives the role, such as `oidc/support`.
    pub group: Option<String>,
}
