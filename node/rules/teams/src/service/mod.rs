//! A project's services. Each is a role at a login mount, with the policy that reads one environment, and
//! optionally the policy that writes it.

mod admission;
mod ci;
mod credential;
mod github;
mod gitlab;
mod instructions;
mod login;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use conclave_access::token::{self, TokenEntry, live};
use conclave_api::auth::NewSecretId;
use conclave_api::teams::{
    AddServiceRequest, ClusterAddress, ServiceEnvironment, ServiceMethod, ServiceSecretRequest, ServiceSetup,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, Plan, Reply};
use conclave_logins::service_role;
use conclave_schema::Response;
use conclave_schema::list::Keys;
use conclave_schema::payload::Payload;
use serde_json::{Map, Value, json};

use self::admission::Admission;
pub use self::admission::finding;
use self::instructions::Instructions;
use crate::actor::Actor;
use crate::draft::{Draft, decode};
use crate::project::resolution::{duplicates, has_further_secrets, secret_paths};
use crate::project::startup::main_secret;
use crate::project::{self, PassedOn, Project, Service, checked_name, confinement, has_login_role};

/// Maximum number of services in one project.
const SERVICES_MAX: usize = 256;
/// Maximum number of secret IDs that one service has at a time.
const SECRET_IDS_MAX: usize = 16;
/// Maximum number of tokens that one transaction revokes.
const TOKENS_MAX: usize = 2_048;

/// The reply of AppRole's `role/NAME/role-id`.
#[derive(Response)]
struct RoleId {
    role_id: String,
}

/// A request about one service.
pub struct ServiceRequest<'a> {
    pub actor: Actor<'a>,
    pub project: &'a str,
    pub environment: &'a str,
    pub name: &'a str,
}

impl ServiceRequest<'_> {
    pub fn add(
        &self,
        ctx: &mut Context<'_>,
        payload: Payload<'_, AddServiceRequest>,
    ) -> Result<Plan<ServiceSetup>, Error> {
        let (mut draft, mut project) = project::begin(ctx, &self.actor, self.project)?;
        let environment = project.environment(self.environment)?;
        PassedOn::by_service(ctx, self.actor.mounts, &project, environment)?.check(ctx, &self.actor)?;
        let name = checked_name("service", self.name)?;
        if self.find(&project).is_ok() {
            return Err(Error::invalid(format!(
                "{} has a service {name}: give it a new secret, remove it, or choose another name",
                project.folder(self.environment)
            )));
        }
        if project.services.len() >= SERVICES_MAX {
            return Err(Error::invalid(format!("a project has at most {SERVICES_MAX} services")));
        }

        let request = payload.parse()?;
        let method = login::method(&request.method)?;
        let bound = login::bound(method, environment, name, &request)?;
        let mount = login::mount(ctx, &self.actor, &mut draft, &project, method, &bound, &request.mount)?;

        if method == ServiceMethod::GitHub {
            draft.warnings.extend(github::branch_warning(&bound, environment));
        }
        if request.write && project.approves_changes(self.actor.mounts, &environment.name) {
            draft.warnings.push(format!(
                "The service's writes are refused while changes in {} need approval: only people can propose changes",
                project.folder(&environment.name)
            ));
        }

        let service = Service {
            environment: environment.name.clone(),
            name: name.to_owned(),
            method,
            mount_accessor: mount.accessor().to_owned(),
            bound,
            writes: request.write,
            has_all_secrets: true,
            created_by: self.actor.caller.requester("").name(),
            created_ms: ctx.now_ms,
        };

        // Create the login role.
        let path = role_path(&mount, &project, &service);
        if has_login_role(ctx, method, &mount, &project.service_role(&service))? {
            return Err(Error::invalid(format!(
                "{path} exists, and is not the project's: choose another name"
            )));
        }
        match (method, login::role(&project, environment, &service)) {
            (ServiceMethod::GitHub, Value::Object(role)) => draft.plan(ctx, &path, |ctx, _| {
                let checks = github::checks(&service.bound);
                service_role::create(ctx, &mount, &project.service_role(&service), &role, checks)
            })?,
            (_, role) => draft.login_method(ctx, Write, &path, &role)?,
        };

        draft.warnings.extend(confinement::before_new_service(&mut project, self.environment)?);
        project.services.push(service);
        project.services.sort_by(|one, other| one.name.cmp(&other.name));
        project::put(ctx, &mut draft, &project)?;

        let environment = project.environment(self.environment)?;
        let has_several = has_further_secrets(ctx, self.actor.mounts, &project, environment)?;
        if has_several {
            draft.warnings.extend(self.duplicates_problem(ctx, &project)?);
        }
        let mut plan = self.answer(ctx, draft, &mount, &project, &request.cluster, true)?;
        // A node of the earlier release would give the service only the main secret.
        plan.reply.needs_newest_format |= has_several;
        Ok(plan)
    }

    /// Gives a service that an earlier release has added all secrets of its environment.
    pub fn use_all_secrets(&self, ctx: &mut Context<'_>) -> Result<Plan, Error> {
        let (mut draft, mut project) = project::begin(ctx, &self.actor, self.project)?;
        let service = self.find(&project)?.clone();
        if service.has_all_secrets {
            return Ok(Reply::no_content().into());
        }
        PassedOn::by_service(ctx, self.actor.mounts, &project, project.environment(self.environment)?)?
            .check(ctx, &self.actor)?;

        draft
            .harms
            .extend(self.duplicates_problem(ctx, &project)?.map(|text| Harm::new(HarmKind::Lockout, text)));
        for one in project.services.iter_mut().filter(|one| **one == service) {
            one.has_all_secrets = true;
        }
        project::put(ctx, &mut draft, &project)?;
        Ok(draft.finish(Reply { needs_newest_format: true, ..Reply::no_content() }))
    }

    /// Says that the service cannot start with all secrets, if two of them have the same key.
    fn duplicates_problem(&self, ctx: &Context<'_>, project: &Project) -> Result<Option<String>, Error> {
        let environment = project.environment(self.environment)?;
        match duplicates(ctx, self.actor.mounts, project, environment) {
            Ok(keys) if !keys.is_empty() => Ok(Some(format!(
                "Two secrets of {} have the same key, so the service cannot start unless it names its secrets. To see the \
                 key: conclave keys -project={} -env={}",
                project.folder(&environment.name),
                project.name,
                environment.name
            ))),
            // A damaged secret must not hold up a service, and `doctor` reports it.
            Ok(_) | Err(Error::Corrupt(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub fn read(
        &self,
        ctx: &mut Context<'_>,
        query: &Map<String, Value>,
    ) -> Result<Reply<ServiceSetup>, Error> {
        let (draft, project) = project::begin(ctx, &self.actor, self.project)?;
        let mount = self.working_mount(ctx, &project)?;
        let cluster = ClusterAddress::parse(query)?;
        Ok(self.answer(ctx, draft, mount, &project, &cluster, false)?.reply)
    }

    /// Gives an AppRole service a new secret ID. Unless `keep_old` is set, the earlier secret IDs are
    /// destroyed first, and then their tokens are revoked, so that no login slips through in between.
    pub fn renew_secret(
        &self,
        ctx: &mut Context<'_>,
        payload: Payload<'_, ServiceSecretRequest>,
    ) -> Result<Plan<ServiceSetup>, Error> {
        let (mut draft, project) = project::begin(ctx, &self.actor, self.project)?;
        let service = self.find(&project)?;
        let mount = self.approle_mount(ctx, &project)?;
        PassedOn::by_service(ctx, self.actor.mounts, &project, project.environment(self.environment)?)?
            .check(ctx, &self.actor)?;
        let request = payload.parse()?;
        // An invalid address must fail before the earlier secret IDs are destroyed.
        instructions::address(&request.cluster)?;

        let path = role_path(mount, &project, service);
        let earlier = match draft.login_method(ctx, List, &format!("{path}/secret-id"), &Value::Null) {
            Err(Error::NotFound) => Vec::new(),
            listed => decode::<Keys>(&listed?)?.keys,
        };
        if !request.keep_old {
            for accessor in earlier.iter().take(SECRET_IDS_MAX) {
                destroy_secret(ctx, &mut draft, &path, accessor)?;
            }
            if !earlier.is_empty() || end_tokens(ctx, &mut draft, mount, &project.service_role(service))? {
                return Ok(unfinished(draft));
            }
        } else if earlier.len() >= SECRET_IDS_MAX {
            return Err(Error::invalid(format!(
                "a service has at most {SECRET_IDS_MAX} secrets: retire one, or replace them all"
            )));
        }

        self.answer(ctx, draft, mount, &project, &request.cluster, true)
    }

    /// Removes a service: first its login role, and then its tokens. The project lists the service until both
    /// are gone.
    pub fn remove(&self, ctx: &mut Context<'_>) -> Result<Plan, Error> {
        let (mut draft, mut project) = project::begin(ctx, &self.actor, self.project)?;
        let service = self.find(&project)?.clone();
        let mounts = self.actor.mounts;
        let role = project.service_role(&service);

        if let Some(mount) = service.mount(mounts) {
            if has_login_role(ctx, service.method, mount, &role)? {
                draft.login_method(ctx, Delete, &role_path(mount, &project, &service), &Value::Null)?;
                return Ok(unfinished(draft));
            }
            if end_tokens(ctx, &mut draft, mount, &role)? {
                return Ok(unfinished(draft));
            }
        } else if let Some(trashed) =
            mounts.trashed.iter().find(|one| one.record.accessor == service.mount_accessor)
        {
            return Err(Error::invalid(format!(
                "the service would come back with {}, which is in the trash: ask an administrator to restore or purge that first",
                trashed.record.path
            )));
        }

        project.services.retain(|other| *other != service);
        project::put(ctx, &mut draft, &project)?;
        Ok(draft.finish(Reply::no_content()))
    }

    fn find<'p>(&self, project: &'p Project) -> Result<&'p Service, Error> {
        let environment = &project.environment(self.environment)?.name;
        let folder = project.folder(environment);
        let found =
            project.services.iter().find(|one| one.environment == *environment && one.name == self.name);
        found.ok_or_else(|| {
            Error::invalid(format!(
                "{folder} has no such service: 'conclave project show {}' lists them",
                project.name
            ))
        })
    }

    /// Returns the service's login mount. Fails if the mount or the service's login role is gone.
    fn working_mount(&self, ctx: &Context<'_>, project: &Project) -> Result<&Mount, Error> {
        let service = self.find(project)?;
        match service.mount(self.actor.mounts) {
            Some(mount) if has_login_role(ctx, service.method, mount, &project.service_role(service))? => {
                Ok(mount)
            }
            _ => Err(Error::invalid("this service cannot log in any more: remove it, and add it again")),
        }
    }

    fn approle_mount(&self, ctx: &Context<'_>, project: &Project) -> Result<&Mount, Error> {
        match self.find(project)?.method {
            ServiceMethod::AppRole => self.working_mount(ctx, project),
            _ => Err(Error::invalid("this service has no secret: it logs in with a token from its platform")),
        }
    }

    /// Returns the paths of the secrets that a service gets, the main one first. In an empty environment,
    /// that is the path of the main secret.
    fn secrets(&self, ctx: &Context<'_>, project: &Project, service: &Service) -> Result<Vec<String>, Error> {
        let main = main_secret(ctx, self.actor.mounts, project, &service.environment)?;
        if !service.has_all_secrets {
            return Ok(vec![main]);
        }
        let mut others =
            secret_paths(ctx, self.actor.mounts, project, project.environment(&service.environment)?)?;
        let has_main = others.remove(&main) || others.is_empty();
        Ok(has_main.then_some(main).into_iter().chain(others).collect())
    }

    /// Finishes the draft with the response that describes the service, and how to start it. With
    /// `with_secret`, an AppRole service also gets a new secret ID.
    fn answer(
        &self,
        ctx: &mut Context<'_>,
        mut draft: Draft<'_>,
        mount: &Mount,
        project: &Project,
        cluster: &ClusterAddress,
        with_secret: bool,
    ) -> Result<Plan<ServiceSetup>, Error> {
        let service = self.find(project)?;
        let path = role_path(mount, project, service);
        let mut shown = service.show(Some(mount), project);

        let mut role_id = None;
        let mut secret_id = None;
        let mut credential_id = None;
        if service.method == ServiceMethod::AppRole {
            let mut ask = |operation, below| {
                draft.login_method(ctx, operation, &format!("{path}/{below}"), &Value::Null)
            };
            role_id = Some(decode::<RoleId>(&ask(Read, "role-id")?)?.role_id);
            if with_secret {
                let made = decode::<NewSecretId>(&ask(Write, "secret-id")?)?;
                secret_id = Some(made.secret_id);
                credential_id = Some(made.secret_id_accessor);
            }
        }

        if let Some(admission) = draft.read(ctx, |ctx| Admission::of(ctx, mount, project, service))? {
            shown.bound = admission.bound();
            draft.warnings.extend(admission.warnings());
        }

        let instructions = Instructions {
            project,
            service,
            login_mount: mount.own_path().trim_end_matches('/'),
            address: &instructions::address(cluster)?,
            secrets: &self.secrets(ctx, project, service)?,
            role_id: role_id.as_deref().unwrap_or_default(),
            secret_id: secret_id.as_deref().map(String::as_str),
        };
        let instructions = instructions.all();
        Ok(draft.finish(Reply::of(&ServiceSetup {
            service: shown,
            role_id,
            secret_id,
            credential_id,
            instructions,
        })))
    }
}

/// Returns the service whose token makes the request, with its project.
pub fn own_service(ctx: &Context<'_>, actor: &Actor<'_>) -> Result<Option<(Project, Service)>, Error> {
    let Some(login) = &actor.caller.entry.login else { return Ok(None) };
    let Some(name) = login.subject.split('.').nth(1) else { return Ok(None) };
    let Some(project) = Project::find_fixed(ctx, name)?.map(|found| found.value) else { return Ok(None) };
    let is_caller = |service: &&Service| {
        project.service_role(service) == login.subject
            && service.mount(actor.mounts).is_some_and(|mount| mount.uuid() == login.mount_uuid)
    };
    let service = project.services.iter().find(is_caller).cloned();
    Ok(service.map(|service| (project, service)))
}

/// Responds with the environment and the main secret of the service whose token makes the request.
pub fn own_environment(ctx: &Context<'_>, actor: &Actor<'_>) -> Result<Reply<ServiceEnvironment>, Error> {
    let (project, service) = own_service(ctx, actor)?.ok_or(Error::NotFound)?;
    let environment = &service.environment;
    let path = project.mount.clone() + &main_secret(ctx, actor.mounts, &project, environment)?;
    let own = project.environment(environment)?;
    let previews = project.environments.iter().filter(|one| project.parent(one) == Some(own));
    let other_names = own.aliases.former_names.iter().chain(previews.map(|one| &one.name));
    Ok(Reply::of(&ServiceEnvironment {
        project: project.name.clone(),
        environment: environment.clone(),
        path,
        former_projects: project.aliases.former_names.clone(),
        other_environments: other_names.cloned().collect(),
    }))
}

fn role_path(mount: &Mount, project: &Project, service: &Service) -> String {
    format!("{}role/{}", mount.path(), project.service_role(service))
}

fn destroy_secret(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    role_path: &str,
    accessor: &str,
) -> Result<(), Error> {
    let body = json!({ "secret_id_accessor": accessor });
    draft.login_method(ctx, Write, &format!("{role_path}/secret-id-accessor/destroy"), &body).map(drop)
}

fn is_login_of(token: &TokenEntry, mount: &Mount, role: &str) -> bool {
    token.login.as_ref().is_some_and(|login| login.mount_uuid == mount.uuid() && login.subject == role)
}

/// Revokes a batch of the tokens that were issued by logins with a role. Returns whether there were any.
pub(crate) fn end_tokens(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    mount: &Mount,
    role: &str,
) -> Result<bool, Error> {
    end_tokens_if(ctx, draft, |token| is_login_of(token, mount, role))
}

fn end_tokens_if(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    is_meant: impl Fn(&TokenEntry) -> bool,
) -> Result<bool, Error> {
    let mut found = Vec::new();
    live::each(ctx, None, |token| {
        if is_meant(&token.entry) {
            found.push(token);
        }
        Ok(if found.len() < TOKENS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;

    let tokens = found.iter().map(|token| (token.hash.as_str(), &token.entry));
    draft.step(ctx, "auth/token", |ctx, _, txn| token::end_all(ctx, txn, tokens))?;
    Ok(!found.is_empty())
}

/// Commits the draft as one step of a request. The server continues with the next step by itself, so the
/// client gets this response only if the request runs out of time.
fn unfinished<T>(draft: Draft<'_>) -> Plan<T> {
    let warnings = vec!["Not all of the service's tokens are revoked yet: repeat this request".to_owned()];
    draft.finish(Reply { has_more_steps: true, warnings, ..Reply::empty(202) })
}
