//! `sys/previews`: environments that inherit the secrets of a parent environment, and expire.
//!
//! The routes need no policy rule of their own, so the policies of existing projects stay as they are. Access
//! depends on the right to write the parent.

use std::collections::BTreeMap;

use conclave_access::policy::Right;
use conclave_api::teams::{PreviewName, PreviewRequest, ProjectEnvironment, Role};
use conclave_kernel::credential::Maker;
use conclave_kernel::plan::Requester;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Harm, HarmKind, MountTable, Operation, Plan, Reply};
use conclave_kv::folder::Folder;
use conclave_kv::inheritance;
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use serde_json::{Map, Value};

use crate::actor::Actor;
use crate::draft::Draft;
use crate::grant;
use crate::project::expiry::{is_due, list_dependents};
use crate::project::held::ServiceLogin;
use crate::project::settings::{self, PREVIEW_REMOVAL};
use crate::project::{self, Environment, Preview, Project, api, checked_name, index, member, startup};

/// Maximum number of previews in one project.
const PREVIEWS_MAX: usize = 32;
const DAY_S: u64 = 86_400;
const TTL_S: u64 = 7 * DAY_S;
const TTL_S_MAX: u64 = 90 * DAY_S;

/// Creates a preview. An existing preview gets a later expiry, and inherits the secrets that were added to its
/// parent since.
pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    payload: Payload<'_, PreviewRequest>,
) -> Result<Plan<ProjectEnvironment>, Error> {
    let (mut draft, mut project) = begin(ctx, actor, payload.json())?;
    let asked = payload.parse()?;
    let name = checked_name("environment", &asked.preview.name)?;
    let ttl_s = asked.ttl.get()?.unwrap_or(TTL_S);
    if !(1..=TTL_S_MAX).contains(&ttl_s) {
        return Err(Error::invalid("a preview lasts between 1s and 90 days: give a time such as 72h"));
    }
    let from = asked.from.as_deref().filter(|from| !from.is_empty());
    let from = from.map(|from| project.environment(from).cloned()).transpose()?;

    if asked.create_only && project.environment(name).is_ok() {
        return Err(Error::invalid(format!("{} exists already: choose another name", project.folder(name))));
    }

    // Create the preview if it does not exist.
    let expires_ms = ctx.now_ms + ttl_s * 1_000;
    if project.environment(name).is_err() && !asked.extend_only {
        let preview = create(ctx, actor, &project, name, from.as_ref(), expires_ms)?;
        project.environments.push(preview);
        // `create` has refused any existing secrets, except those that an earlier preview has left in the
        // trash.
        if Folder::new(project.require_mount(actor.mounts)?, &project.folder(name))?.is_in_use(ctx, "")? {
            let path = format!("{}{}", project.mount, project.folder(name));
            draft.warnings.push(format!(
                "The secrets of an earlier {name} are in the trash. A maintainer can restore one: conclave trash restore -to={path}/NAME-old {path}/NAME"
            ));
        }
    }

    // The rest applies to new and existing previews alike.
    let folder = project.folder(name);
    let preview = find(actor, &project, name)?;
    let is_being_removed = is_due(ctx, actor.mounts, &project, preview)?;
    let parent = match project.parent(preview) {
        Some(parent) if !is_being_removed => parent.clone(),
        _ => return Err(Error::invalid(format!("{folder} is being removed: create it again in a moment"))),
    };
    if from.is_some_and(|from| from != parent) {
        return Err(Error::invalid(format!(
            "{folder} exists, and inherits from {}: choose another name",
            parent.name
        )));
    }

    if let Some(preview) = &mut project.environment_mut(name)?.preview {
        if asked.shorten || expires_ms >= preview.expires_ms {
            preview.expires_ms = expires_ms;
        } else {
            let end = time_text(preview.expires_ms - preview.expires_ms % 1_000);
            draft.warnings.push(format!("{folder} already lasts until {end}, and keeps that expiry"));
        }
    }
    project::put(ctx, &mut draft, &project)?;
    inherit(ctx, actor, &mut draft, &project, name, &parent.name)?;
    let shown = api::show_environment(actor.mounts, &project, project.environment(name)?);
    Ok(draft.finish(Reply::of(&shown)).with_dry_run(asked.dry_run))
}

/// Loads the project and begins a draft, if the caller may manage the previews of any environment. The
/// refusal does not tell strangers whether the project exists.
fn begin<'a>(
    ctx: &mut Context<'_>,
    actor: &Actor<'a>,
    body: &Map<String, Value>,
) -> Result<(Draft<'a>, Project), Error> {
    let name = PreviewName::parse(body).map(|asked| asked.project);
    if !actor.is_administrator() {
        let project = Project::find(ctx, name.as_deref().unwrap_or_default())?.ok_or_else(refusal)?.value;
        if !project.environments.iter().any(|one| may_manage(actor, &project, one)) {
            return Err(refusal());
        }
    }
    project::begin(ctx, actor, &name?)
}

/// Whether the caller may create, extend and remove the previews of `parent`.
fn may_manage(actor: &Actor<'_>, project: &Project, parent: &Environment) -> bool {
    let is_denied =
        [&project.path(), "sys/previews"].iter().any(|path| actor.acl().denies(path, Operation::Write));
    if is_denied {
        return false;
    }
    if actor.is_administrator() {
        return true;
    }

    let writer = project.writer_policy(&parent.name);
    let secrets = format!("{}data/{}/*", project.mount, project.folder(&parent.name));
    let has_role = project.role_of(actor.policies()) >= Some(Role::Developer)
        || actor.policies().any(|policy| policy == writer);
    has_role && actor.acl().could(&Right::new(Operation::Write, secrets))
}

fn refusal() -> Error {
    Error::refused(
        "permission denied: previews are for the members and services that may write the parent environment. \
         'conclave project list' shows your roles",
    )
}

/// Returns the preview with this name, if the caller may manage it.
fn find<'p>(actor: &Actor<'_>, project: &'p Project, name: &str) -> Result<&'p Environment, Error> {
    let found = project.environment(name)?;
    if found.preview.is_none() {
        return Err(Error::invalid(format!("{} is no preview: choose another name", project.folder(name))));
    }
    if !may_manage(actor, project, project.parent(found).unwrap_or(found)) {
        return Err(refusal());
    }
    Ok(found)
}

/// Builds a new preview. Without `from`, its parent is the first environment that is neither production nor a
/// preview, and whose previews the caller may manage.
fn create(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    name: &str,
    from: Option<&Environment>,
    expires_ms: u64,
) -> Result<Environment, Error> {
    let is_possible = |one: &&Environment| !one.production && one.preview.is_none();
    let first =
        || project.environments.iter().filter(is_possible).find(|one| may_manage(actor, project, one));
    let parent = from.or_else(first).filter(is_possible).ok_or_else(|| {
        Error::invalid("a preview cannot inherit from production or from another preview: name another environment with -from")
    })?;

    if settings::is_production_name(name) {
        return Err(Error::invalid(format!("{name} would look like production: choose another name")));
    }
    if project.environments.iter().filter(|one| one.preview.is_some()).count() >= PREVIEWS_MAX {
        return Err(Error::invalid(format!(
            "a project has at most {PREVIEWS_MAX} previews. Remove one: conclave project preview remove {}/NAME",
            project.name
        )));
    }
    settings::check_unclaimed(ctx, project.require_mount(actor.mounts)?, &project.folder(name))?;

    let is_member = project.role_of(actor.policies()).is_some();
    let created_by = match actor.entity() {
        Some(entity) if is_member => member::display_name(entity).to_owned(),
        _ => actor.caller.requester("").name(),
    };
    let preview =
        Preview { parent: parent.fixed_name().to_owned(), expires_ms, created_by, is_confined: true };
    Ok(Environment { preview: Some(preview), ..project.new_environment(name) })
}

/// Adds an inheriting secret to the preview for each secret of the parent that the preview lacks.
fn inherit(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    name: &str,
    parent: &str,
) -> Result<(), Error> {
    let mount = project.require_mount(actor.mounts)?;
    let [folder, parent] = [name, parent].map(|name| project.folder(name));
    let own = BTreeMap::from_iter(Folder::new(mount, &folder)?.suffixes(ctx)?);
    let mut inherited = Folder::new(mount, &parent)?.suffixes(ctx)?;
    inherited.retain(|(_, has_value)| *has_value);

    if inherited.is_empty() {
        draft.warnings.push(format!(
            "{parent} has no secret to inherit yet. When it has one, run: conclave project preview extend {folder}"
        ));
    }
    if mount.check_deletable(&folder).is_err() {
        draft
            .warnings
            .push(format!("{folder} is protected from deletion, so its secrets will outlast the preview"));
    }

    draft.step(ctx, &project.path(), |ctx, _, txn| {
        for (suffix, _) in inherited.iter().filter(|(suffix, _)| !own.contains_key(suffix)) {
            let source = format!("{}{parent}{suffix}", project.mount);
            txn.append(inheritance::plan(
                ctx,
                mount,
                &format!("{folder}{suffix}"),
                &source,
                actor.caller.requester(""),
            )?);
        }
        Ok(())
    })
}

pub fn remove(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    payload: Payload<'_, PreviewName>,
) -> Result<Plan, Error> {
    let (_, project) = begin(ctx, actor, payload.json())?;
    let name = payload.parse()?.name;
    let preview = find(actor, &project, &name)?;

    let mut harms = Vec::new();
    let dependents = startup::dependents(ctx, actor.mounts, &project, preview)?;
    if !dependents.is_empty() {
        let path = format!("{}{}", project.mount, project.folder(&name));
        let text = format!(
            "This locks out the services of {}: their secrets refer to {path}. Change those references. \
             To list them: conclave kv references -recursive {path}",
            list_dependents(&project, &dependents)
        );
        harms.push(Harm::new(HarmKind::Lockout, text));
    }

    let mut txn = Txn::default();
    if plan_removal(ctx, &mut txn, actor.caller.requester(""), project.fixed_name(), &name)? {
        return Ok(Plan { txn, reply: Reply { harms, ..Reply::no_content() } });
    }

    // The server continues with the next step by itself. The client gets this response only if the request
    // runs out of time.
    let warnings = vec!["The preview is not removed yet: repeat this request".to_owned()];
    Ok(Plan { txn, reply: Reply { has_more_steps: true, warnings, harms, ..Reply::empty(202) } })
}

/// Plans the next step in the removal of an expired preview, for the leader. A damaged project does not hold
/// up the others.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    let mut outcome = Ok(None);
    for fixed_name in index::with_expired_previews(ctx)? {
        match plan_expiry(ctx, &fixed_name) {
            Ok(None) => {}
            Ok(step) => return Ok(step),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// Plans a step for one of the project's expired previews. Returns `None` if services still need
/// all of them.
fn plan_expiry(ctx: &mut Context<'_>, fixed_name: &str) -> Result<Option<Txn>, Error> {
    let mut txn = Txn::default();
    let project = Project::require_fixed(ctx, &mut txn, fixed_name)?;
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    for preview in &project.environments {
        if is_due(ctx, &table, &project, preview)? {
            let author = Requester { display_name: PREVIEW_REMOVAL, ..Requester::default() };
            plan_removal(ctx, &mut txn, author, fixed_name, &preview.name)?;
            return Ok(Some(txn));
        }
    }
    Ok(None)
}

/// Plans one step of a preview's removal: first the roles and tokens of its services, then its secrets, and
/// then the environment. Returns whether this step is the last.
fn plan_removal(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    author: Requester<'_>,
    fixed_name: &str,
    name: &str,
) -> Result<bool, Error> {
    let mut project = Project::require_fixed(ctx, txn, fixed_name)?;
    let is_last = grant::with_draft(ctx, txn, author, |ctx, draft| {
        for service in project.services.iter().filter(|service| service.environment == name) {
            if grant::end_logins(ctx, draft, &ServiceLogin::of(&project, service))? {
                return Ok(false);
            }
        }

        let has_secrets = draft.step(ctx, &project.path(), |ctx, mounts, txn| {
            if let Ok(mount) = project.require_mount(mounts) {
                Folder::new(mount, &project.folder(name))?.plan_deletions(ctx, txn, PREVIEW_REMOVAL)?;
            }
            Ok(!txn.is_empty())
        })?;

        if !has_secrets {
            project.services.retain(|service| service.environment != name);
            project.environments.retain(|one| one.name != name);
            project::put_narrower(ctx, draft, &project)?;
        }
        Ok(!has_secrets)
    })?;

    grant::track(ctx, txn, Maker::default)?;
    Ok(is_last)
}
