//! `sys/projects/PROJECT/hooks`: the deploy hooks that a project's maintainers manage.
//!
//! A hook is removed with its environment. It stays stored when its whole project is deleted, so that it works again if
//! the project comes back from the trash. Until then it is neither called nor listed.

use std::collections::BTreeMap;

use conclave_access::policy::{Acl, Right};
use conclave_api::system::{ReceiverStatus, WebhookKey};
use conclave_kernel::credential::Maker;
use conclave_kernel::finding::Finding;
use conclave_kernel::outbound::Outbound;
use conclave_kernel::{Context, Error, Operation, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::payload::Payload;
use conclave_system::alert::WebhookRequest;
use conclave_system::alert::outbox::deployment::{self, Step};
use conclave_system::alert::outbox::project_hook::{self, HookName, require_receiver};
use conclave_system::alert::outbox::{DeliveryRequest, Receiver, Selection, Subscription, api};

use super::comparison::PROJECTS;
use super::notice;
use crate::project::{Environment, Project};
use crate::sync::status::is_about_to_write;

/// Maximum number of hooks of one project.
const HOOKS_MAX: usize = 64;
/// How often a hook that waits for a sync looks again.
const SYNC_PAUSE_MS: u64 = 1_000;

/// Returns the environment of a stored hook, unless that is gone or the hook is of an earlier project of this name.
fn environment_of<'p>(project: &'p Project, name: HookName<'_>, hook: &Receiver) -> Option<&'p Environment> {
    if hook.project_id.as_ref() != Some(&project.id) {
        return None;
    }
    project.fixed_environment(name.environment)
}

/// Lists a project's hooks, each as `ENV/NAME`.
pub fn list(ctx: &Context<'_>, project: &str) -> Result<Reply<KeysWithInfo<ReceiverStatus>>, Error> {
    let project = Project::require(ctx, &mut Txn::default(), project)?;
    let mut all = BTreeMap::new();
    project_hook::each(ctx, Some(project.fixed_name()), |name, hook| {
        if let Some(environment) = environment_of(&project, name, &hook) {
            let status = api::describe(ctx, PROJECTS, &name.id(), &hook)?;
            all.insert(format!("{}/{}", environment.name, name.name), status);
        }
        Ok(())
    })?;
    Ok(Reply::of(&KeysWithInfo::from_iter(all)))
}

/// A hook as the path of a request names it.
pub struct HookPath<'a> {
    pub project: &'a str,
    pub environment: &'a str,
    pub name: &'a str,
}

impl HookPath<'_> {
    fn name_in<'n>(&'n self, project: &'n Project) -> Result<HookName<'n>, Error> {
        api::check_name(self.name)?;
        let environment = project.environment(self.environment)?.fixed_name();
        Ok(HookName { project: project.fixed_name(), environment, name: self.name })
    }

    /// Creates or changes the hook, without calling it. Fields that the body omits keep their values.
    pub fn write(
        &self,
        ctx: &mut Context<'_>,
        caller: &Maker,
        payload: Payload<'_, (WebhookRequest, DeliveryRequest)>,
    ) -> Result<Plan<WebhookKey>, Error> {
        let mut txn = Txn::default();
        let project = Project::require(ctx, &mut txn, self.project)?;
        let name = self.name_in(&project)?;
        let before = require_hook(ctx, &mut txn, &project, name)?;
        if before.is_none() {
            make_room(ctx, &mut txn, &project)?;
        }

        let (mut hook, mut reply) = Receiver::configured(ctx, caller, before.as_ref(), payload.split(), &[])?;
        Outbound::load(ctx)?.check_url(&hook.webhook.url)?;

        let subscription = before.and_then(|before| before.subscription).unwrap_or_else(|| {
            let environment = Some(name.environment.to_owned());
            let selection = Selection { project: name.project.to_owned(), environment };
            Subscription { selections: vec![selection], since_ms: ctx.now_ms }
        });
        (PROJECTS.note_values)(ctx, &mut txn, &name.id(), &subscription)?;
        hook.subscription = Some(subscription);
        hook.project_id = Some(project.id.clone());
        name.plan_save(ctx, &mut txn, &hook)?;

        reply.needs_newest_format = true;
        Ok(Plan { txn, reply })
    }

    pub fn delete(&self, ctx: &Context<'_>) -> Result<Plan, Error> {
        let mut txn = Txn::default();
        let id = self.require_id(ctx, &mut txn)?;
        HookName::parse(&id).ok_or(Error::NotFound)?.plan_removal(ctx, &mut txn)?;
        Ok(Plan { txn, reply: Reply::no_content() })
    }

    /// Returns the hook's ID, or fails if there is no such hook.
    pub fn require_id(&self, ctx: &Context<'_>, txn: &mut Txn) -> Result<String, Error> {
        let project = Project::require(ctx, txn, self.project)?;
        let name = self.name_in(&project)?;
        match require_hook(ctx, txn, &project, name)? {
            Some(_) => Ok(name.id()),
            None => Err(Error::unknown_item(format!(
                "there is no such hook: 'conclave project hook list {}' shows them",
                project.name
            ))),
        }
    }
}

fn require_hook(
    ctx: &Context<'_>,
    txn: &mut Txn,
    project: &Project,
    name: HookName<'_>,
) -> Result<Option<Receiver>, Error> {
    let hook = require_receiver(ctx, txn, &name.id())?;
    Ok(hook.filter(|hook| environment_of(project, name, hook).is_some()))
}

/// Removes the hooks that an earlier project of this name has left. Fails if the project still has no
/// room for another hook.
fn make_room(ctx: &Context<'_>, txn: &mut Txn, project: &Project) -> Result<(), Error> {
    let mut count = 0;
    project_hook::each(ctx, Some(project.fixed_name()), |name, hook| {
        if environment_of(project, name, &hook).is_none() {
            return name.plan_removal(ctx, txn);
        }
        count += 1;
        Ok(())
    })?;

    if count >= HOOKS_MAX {
        return Err(Error::invalid(format!("a project has at most {HOOKS_MAX} hooks: remove one")));
    }
    Ok(())
}

/// Plans the next step for a project's or an administrator's deploy hook, by the name of its queue.
pub fn plan_step(ctx: &mut Context<'_>, id: &str, console: Option<&str>) -> Result<Step, Error> {
    let mut txn = Txn::default();
    let Some(hook) = require_receiver(ctx, &mut txn, id)?.filter(Receiver::is_deploy_hook) else {
        return Ok(Step::Rest);
    };
    if let Some(name) = HookName::parse(id) {
        let project = Project::find_fixed(ctx, name.project)?;
        if project.is_none_or(|project| environment_of(&project.value, name, &hook).is_none()) {
            return Ok(Step::Rest);
        }
    }

    // A deployment that begins before a sync has written the new values would get the old ones.
    let step = deployment::plan_step(ctx, txn, (id, &hook), notice::merge, console)?;
    if matches!(step, Step::Commit(_, Some(_))) && waits_for_sync(ctx, &hook)? {
        return Ok(Step::Wait(SYNC_PAUSE_MS));
    }
    Ok(step)
}

fn waits_for_sync(ctx: &Context<'_>, hook: &Receiver) -> Result<bool, Error> {
    for selection in hook.subscription.iter().flat_map(|subscription| &subscription.selections) {
        if is_about_to_write(ctx, &selection.project, selection.environment.as_deref())? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a finding for each failing hook of the projects that the caller may read.
pub fn findings(ctx: &Context<'_>, acl: &Acl) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    project_hook::each(ctx, None, |name, hook| {
        let Some(project) = Project::find_fixed(ctx, name.project)?.map(|found| found.value) else {
            return Ok(());
        };
        if let Some(environment) = environment_of(&project, name, &hook)
            && acl.could(&Right::new(Operation::Read, project.path()))
        {
            let place = project.folder(&environment.name);
            let title = format!("{} of {place}", name.name);
            let test_command = format!("conclave project hook test {place} {}", name.name);
            findings.extend(deployment::finding(ctx, &name.id(), &title, &test_command)?);
        }
        Ok(())
    })?;
    Ok(findings)
}
