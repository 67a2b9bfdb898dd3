//! The grants that a project has now, read from the ordinary objects that give the rights.
//!
//! Here and in the ledger, projects and environments are identified by their fixed names. A team's scope can
//! take the place of a project's name.

use std::collections::BTreeMap;

use conclave_access::identity;
use conclave_api::teams::{Role, ServiceMethod};
use conclave_kernel::{Context, Error, MountTable};
use conclave_schema::Choice as _;
use serde::{Deserialize, Serialize};

use crate::project::team::Team;
use crate::project::{Environment, Project, Service, Share, ShareId, has_login_role, member};

/// Maximum number of members that are read from a role's group. It exceeds the limit of the project's own routes,
/// because the group can also be filled through `identity/`.
const MEMBERS_MAX: usize = 100_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grant {
    Member {
        entity_id: String,
    },
    Group {
        group_id: String,
    },
    Service(ServiceLogin),
    Share {
        environment: String,
        #[serde(rename = "shared")]
        id: ShareId,
    },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceLogin {
    pub role: String,
    pub method: ServiceMethod,
    pub mount_accessor: String,
    /// Distinguishes the service from an earlier service of the same name.
    pub created_ms: u64,
}

/// Grants with their roles. Services and shares count as viewers.
pub type Grants = BTreeMap<Grant, Role>;

/// Returns the present grants of a project or a team. The result is empty if that project or team does not exist.
pub fn of(ctx: &Context<'_>, project: &str) -> Result<Grants, Error> {
    if let Some(team) = Team::of_scope(ctx, project)? {
        return team.grants(ctx);
    }

    let mut grants = Grants::new();
    let Some(project) = Project::find_fixed(ctx, project)?.map(|found| found.value) else {
        return Ok(grants);
    };
    for &role in Role::ALL {
        let Some(group) = identity::group_by_name(ctx, &project.role_name(role))? else { continue };
        let members = identity::member_ids(ctx, &group.value.id, MEMBERS_MAX)?.into_iter();
        grants.extend(members.map(|entity_id| (Grant::Member { entity_id }, role)));
        grants.extend(
            group.value.member_group_ids.into_iter().map(|group_id| (Grant::Group { group_id }, role)),
        );
    }

    for service in &project.services {
        grants.insert(Grant::Service(ServiceLogin::of(&project, service)), Role::Viewer);
    }
    for one in &project.environments {
        grants.extend(one.shared.all().map(|share| (Grant::of_share(one, &share), Role::Viewer)));
    }
    Ok(grants)
}

/// Returns the service that a grant stands for, if the project lists it.
pub fn service(ctx: &Context<'_>, project: &str, grant: &Grant) -> Result<Option<Service>, Error> {
    let Grant::Service(login) = grant else { return Ok(None) };
    let Some(project) = Project::find_fixed(ctx, project)?.map(|found| found.value) else { return Ok(None) };
    Ok(project.services.iter().find(|service| ServiceLogin::of(&project, service) == *login).cloned())
}

/// Returns the share that a grant stands for, if the project lists it.
pub fn share(ctx: &Context<'_>, project: &str, grant: &Grant) -> Result<Option<Share>, Error> {
    let Grant::Share { environment, id } = grant else { return Ok(None) };
    let Some(project) = Project::find_fixed(ctx, project)?.map(|found| found.value) else { return Ok(None) };
    Ok(project.fixed_environment(environment).and_then(|one| one.shared.by_id(id)))
}

impl ServiceLogin {
    pub fn of(project: &Project, service: &Service) -> Self {
        let &Service { method, created_ms, .. } = service;
        Self {
            role: project.service_role(service),
            method,
            mount_accessor: service.mount_accessor.clone(),
            created_ms,
        }
    }

    /// Returns the API path of the service's login role, if the role exists.
    pub fn role_path(&self, ctx: &Context<'_>) -> Result<Option<String>, Error> {
        let mounts = MountTable::load(ctx.view, ctx.barrier)?;
        let Some(mount) = mounts.iter().find(|mount| mount.accessor() == self.mount_accessor) else {
            return Ok(None);
        };
        Ok(has_login_role(ctx, self.method, mount, &self.role)?
            .then(|| format!("{}role/{}", mount.path(), self.role)))
    }
}

impl Grant {
    pub fn of_share(environment: &Environment, share: &Share) -> Self {
        Self::Share { environment: environment.fixed_name().to_owned(), id: share.id.clone() }
    }

    /// Describes the grant for messages to people.
    pub fn describe(&self, ctx: &Context<'_>, project: &str, role: Role) -> Result<String, Error> {
        if let Some(team) = Team::of_scope(ctx, project)? {
            return team.describe(ctx, self);
        }

        let found = Project::find_fixed(ctx, project)?.map(|found| found.value);
        let project = found.as_ref().map_or(project, |found| &found.name);
        let find = |fixed_name: &str| found.as_ref()?.fixed_environment(fixed_name);
        let folder =
            |fixed_name: &str| format!("{project}/{}", find(fixed_name).map_or(fixed_name, |one| &one.name));
        Ok(match self {
            Self::Member { entity_id } => {
                let entity = identity::entity(ctx, entity_id)?;
                let name =
                    entity.as_ref().map_or(entity_id.as_str(), |found| member::display_name(&found.value));
                format!("{name:?} as {role} of {project}")
            }
            Self::Group { group_id } => {
                let mounts = MountTable::load(ctx.view, ctx.barrier)?;
                let group = identity::group_by_id(ctx.view, ctx.barrier, group_id)?;
                let name = group
                    .map_or_else(|| group_id.clone(), |found| member::origin(&mounts, &found.value).concat());
                format!("the group {name:?} as {role} of {project}")
            }
            Self::Service(login) => {
                let mut parts = login.role.rsplit('.');
                let name = parts.next().unwrap_or_default();
                let environment = parts.next().unwrap_or_default();
                format!("the service {name} of {}", folder(environment))
            }
            Self::Share { environment, id } => {
                let present = find(environment).and_then(|one| one.shared.by_id(id));
                let share = present.unwrap_or_else(|| id.clone().into());
                format!("{} shared with {}", share.shared.shown(), folder(environment))
            }
        })
    }

    /// Whether everything that the grant connects still exists. If not, the grant has ended with a deletion
    /// that may be undone, and does not count as withdrawn.
    pub fn is_possible(&self, ctx: &Context<'_>, project: &str, role: Role) -> Result<bool, Error> {
        if let (Some(_), Self::Member { entity_id }) = (Team::of_scope(ctx, project)?, self) {
            return identity::is_entity(ctx, entity_id);
        }

        let Some(project) = Project::find_fixed(ctx, project)?.map(|found| found.value) else {
            return Ok(false);
        };
        let has_role = identity::group_by_name(ctx, &project.role_name(role))?.is_some();
        Ok(match self {
            Self::Member { entity_id } => has_role && identity::entity(ctx, entity_id)?.is_some(),
            Self::Group { group_id } => {
                has_role && identity::group_by_id(ctx.view, ctx.barrier, group_id)?.is_some()
            }
            Self::Service(_) => true,
            Self::Share { environment, .. } => project.fixed_environment(environment).is_some(),
        })
    }
}
