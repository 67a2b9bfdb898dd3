//! `sys/projects`: lists, shows, creates, adopts, updates and deletes projects.

use std::collections::BTreeMap;

use conclave_access::policy::Right;
use conclave_api::teams::{
    ListedMember, OutgoingShare, ProjectDetails, ProjectEnvironment, ProjectList, ProjectMode,
    ProjectPreview, ProjectRequest, ProjectSummary, Role, ServiceMethod,
};
use conclave_kernel::context::new_uuid;
use conclave_kernel::mount::{is_at_or_below, with_slash};
use conclave_kernel::shell::quoted;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, Operation, Plan, Reply};
use conclave_kv::{approval, unguarded};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_schema::{Choice as _, OneOf};

use super::member::{Roster, Rosters};
use super::record::{Aliases, Environment, Project, Shared, checked_name};
use super::service_record::default_login_mount;
use super::{drift, generated, group, index, member, moved, policies, settings, share};
use crate::actor::Actor;
use crate::draft::Draft;

const MOUNT_DEFAULT: &str = "secret/";
/// Maximum number of names in one warning.
const NAMED_MAX: usize = 10;

/// Lists the projects that the caller may read.
pub fn list(ctx: &Context<'_>, actor: &Actor<'_>) -> Result<Reply<ProjectList>, Error> {
    let is_administrator = actor.is_administrator();
    let mut rosters = Rosters::default();
    let mut all = BTreeMap::new();
    Project::each(ctx, |project| {
        if actor.acl().holds(&Right::new(Operation::Read, project.path())) {
            let roster = rosters.of(ctx, &project)?;
            all.insert(project.name.clone(), summary_of(actor, is_administrator, &project, &roster));
        }
        Ok(())
    })?;
    Ok(Reply::of(&ProjectList { projects: all.into_iter().collect(), can_create: is_administrator }))
}

pub(crate) fn show_environment(
    mounts: &MountTable,
    project: &Project,
    one: &Environment,
) -> ProjectEnvironment {
    let preview = one.preview.as_ref().map(|preview| ProjectPreview {
        parent: project
            .fixed_environment(&preview.parent)
            .map_or(&preview.parent, |parent| &parent.name)
            .clone(),
        expire_time: time_text(preview.expires_ms),
        created_by: preview.created_by.clone(),
    });
    ProjectEnvironment {
        name: one.name.clone(),
        former_names: one.aliases.former_names.clone(),
        production: one.production,
        approve_changes: project.approves_changes(mounts, &one.name),
        shared: one.shared.iter().map(Shared::shown).collect(),
        preview,
    }
}

/// Returns the environments of a project, or none if the caller may not read the project.
pub fn visible_environments(actor: &Actor<'_>, project: &Project) -> Vec<ProjectEnvironment> {
    if !actor.acl().holds(&Right::new(Operation::Read, project.path())) {
        return Vec::new();
    }
    project.environments.iter().map(|one| show_environment(actor.mounts, project, one)).collect()
}

pub(crate) fn summary(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
) -> Result<ProjectSummary, Error> {
    Ok(summary_of(actor, actor.is_administrator(), project, &member::roster(ctx, project)?))
}

fn summary_of(
    actor: &Actor<'_>,
    is_administrator: bool,
    project: &Project,
    roster: &Roster,
) -> ProjectSummary {
    let environment = |one| show_environment(actor.mounts, project, one);
    let role = project.role_of(actor.policies()).map(Role::name);
    ProjectSummary {
        name: project.name.clone(),
        former_names: project.aliases.former_names.clone(),
        description: project.description.clone(),
        mount: project.mount.clone(),
        environments: project.environments.iter().map(environment).collect(),
        emergency: settings::emergency_rule(project).map(OneOf::from),
        role: is_administrator.then_some("administrator").or(role).map(str::to_owned),
        member_count: roster.by_id.len(),
        service_count: project.services.len(),
        creation_time: time_text(project.created_ms),
    }
}

/// Reads a project without its members, services and shares, which take long to collect in a large company.
pub fn read_summary(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    name: &str,
) -> Result<Reply<ProjectSummary>, Error> {
    let project = Project::find(ctx, name)?.ok_or(Error::NotFound)?.value;
    Ok(Reply::of(&summary(ctx, actor, &project)?))
}

pub fn read(ctx: &Context<'_>, actor: &Actor<'_>, name: &str) -> Result<Reply<ProjectDetails>, Error> {
    let project = Project::find(ctx, name)?.ok_or(Error::NotFound)?.value;
    let mounts = actor.mounts;
    let roster = member::roster(ctx, &project)?;
    let summary = summary_of(actor, actor.is_administrator(), &project, &roster);
    let is_cut = roster.is_cut;

    let mut sponsors = super::sponsor::Lookup::new(&project);
    let mut members = Vec::new();
    for one in roster.into_members(ctx)? {
        members.push(ListedMember {
            member: one.show(ctx, mounts, &mut sponsors)?,
            granted_by: one.granted_by(ctx, &project)?,
        });
    }

    let shown = ProjectDetails {
        summary,
        members,
        groups: group::show_all(ctx, mounts, &project)?,
        teams: group::show_teams(ctx, &project)?,
        services: project.services.iter().map(|one| one.show(one.mount(mounts), &project)).collect(),
        shared_with: share::outgoing(ctx, &project)?,
        drift: drift::of(ctx, mounts, &project)?.into_iter().map(|(problem, _)| problem).collect(),
    };

    let waiting = super::expiry::waiting(ctx, mounts, &project)?;
    let mut warnings = Vec::from_iter(waiting.into_iter().map(|finding| finding.problem));
    if is_cut {
        warnings.push(format!("Only {} members of each group are shown", member::MEMBERS_MAX));
    }
    Ok(Reply { warnings, ..Reply::of(&shown) })
}

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    name: &str,
    payload: Payload<'_, ProjectRequest>,
) -> Result<Plan<ProjectDetails>, Error> {
    check_present_name(ctx, name)?;
    let before = Project::find(ctx, name)?.map(|found| found.value);
    let request = payload.parse()?;
    let mode = request
        .mode
        .known_or(if before.is_some() { ProjectMode::Update } else { ProjectMode::Create })
        .ok_or_else(|| Error::invalid("mode must be create, adopt or update"))?;

    let mut project = match (mode, &before) {
        (ProjectMode::Update, _) => Project::require(ctx, &mut Txn::default(), name)?,
        (ProjectMode::Create | ProjectMode::Adopt, None) => fresh(ctx, name),
        (ProjectMode::Create | ProjectMode::Adopt, Some(_)) => {
            return Err(Error::invalid(format!(
                "the project {name} exists: update it, or choose another name"
            )));
        }
    };
    if !request.mount.is_empty() {
        policies::check_literal(&request.mount)?;
        project.mount = with_slash(request.mount.trim_matches('/'));
    }

    // Creating, moving and repairing grant rights anew, so they need an administrator.
    let repairs = before.is_some() && request.repair.get()?;
    let grants_anew = repairs || before.as_ref().is_none_or(|before| before.mount != project.mount);
    if grants_anew {
        actor.require_administrator("create, adopt, move or repair a project")?;
    }

    // Find or enable the mounts, and apply the request to the project's record.
    let mut draft = Draft::of(actor);
    let adopts = mode == ProjectMode::Adopt;
    let mount = mount_of(ctx, actor, &mut draft, &project, before.is_none() && !adopts)?;
    let mut names = request.environments.get()?;
    if before.is_none() {
        names = Some(first_environments(ctx, actor, &mut draft, (&mount, name), names, adopts)?);
        // Enable AppRole now, because a maintainer could not. If this caller cannot either, the error is
        // reported when the first service is added.
        let (path, kind) = default_login_mount(ServiceMethod::AppRole);
        match draft.ensure_mount(ctx, actor, path, kind) {
            Ok(_) | Err(Error::Refused(_) | Error::Invalid(_)) => {}
            Err(error) => return Err(error),
        }
    }
    if let Some(names) = names {
        settings::set_environments(&mut project, &names)?;
    }
    for name in request.add_environments.get()?.unwrap_or_default() {
        settings::add_environment(&mut project, &name)?;
    }
    settings::apply(&mut project, &request)?;

    // Check the caller's rights for the result, and plan the writes.
    if let Some(before) = &before {
        settings::check_change(ctx, actor, &mount, before, &project)?;
    }
    if grants_anew {
        for path in generated::paths(&project) {
            actor.acl().require(&Right::new(Operation::Write, path))?;
        }
        draft.warnings.extend(moved::release_used_names(ctx, actor.mounts, &mut project)?);
    }
    generated::put_or_repair(ctx, &mut draft, &project, repairs)?;
    if let Some(names) = request.approve_changes.get()? {
        settings::require_environments(&project, &names)?;
        set_approvals(ctx, actor, &mut draft, &project, &names)?;
        let warnings = draft.read(ctx, |ctx| unguarded_warnings(ctx, &project))?;
        draft.warnings.extend(warnings);
    }

    // Report the effects on shares and previews.
    draft.warnings.extend(share::earlier_warning(ctx, before.as_ref(), &project)?);
    if let Some(before) = before.as_ref().filter(|before| before.mount != project.mount) {
        draft.warnings.extend(share::mount_warnings(ctx, before, &project.mount)?);
    }
    if let Some(before) = &before {
        draft.harms.extend(harms_to_previews(ctx, before, &project));
    }

    // Respond with the project as it will be after the commit.
    let reply = draft.read(ctx, |ctx| {
        let mounts = MountTable::load(ctx.view, ctx.barrier)?;
        read(ctx, &Actor { mounts: &mounts, ..*actor }, name)
    })?;
    Ok(draft.finish(reply).with_dry_run(request.dry_run))
}

/// Refuses a former name, so that a request that creates or deletes a project by that name does not reach the
/// renamed project.
fn check_present_name(ctx: &Context<'_>, name: &str) -> Result<(), Error> {
    match index::owner(ctx, checked_name("project", name)?)? {
        Some(owner) if owner.name != name => Err(index::name_taken(name, &owner)),
        _ => Ok(()),
    }
}

/// Returns a harm for each preview that would be removed before its time, because it loses its parent.
fn harms_to_previews(ctx: &Context<'_>, before: &Project, after: &Project) -> Vec<Harm> {
    let mut harms = Vec::new();
    for one in &after.environments {
        let has_time_left = before.expiry_ms(one).is_some_and(|at_ms| at_ms > ctx.now_ms);
        if has_time_left
            && after.parent(one).is_none()
            && let Some(parent) = before.parent(one)
        {
            let text = format!(
                "This removes the preview {} with its secrets and services, because {} can no longer have previews. \
                 Remove the preview first",
                after.folder(&one.name),
                parent.name
            );
            harms.push(Harm::new(HarmKind::LostKeys, text));
        }
    }
    harms
}

fn fresh(ctx: &mut Context<'_>, name: &str) -> Project {
    Project {
        id: new_uuid(ctx),
        name: name.to_owned(),
        aliases: Aliases::default(),
        description: String::new(),
        mount: MOUNT_DEFAULT.to_owned(),
        environments: Vec::new(),
        emergency_role: Some(Role::Maintainer),
        has_emergency_reads: false,
        services: Vec::new(),
        created_ms: ctx.now_ms,
    }
}

/// Returns the project's KV v2 mount. A missing mount is enabled only with `may_enable`.
fn mount_of(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    may_enable: bool,
) -> Result<Mount, Error> {
    let path = &project.mount;
    match actor.mounts.find(path) {
        None if !may_enable => {
            Err(Error::unknown_item(format!("there is no mount {path}: name the one that has the secrets")))
        }
        Some(found) if found.is_kv() && !found.is_versioned() => Err(Error::invalid(format!(
            "{path} keeps no versions, which a project needs: name another mount, or see 'conclave kv enable-versioning'"
        ))),
        _ => draft.ensure_mount(ctx, actor, path, "kv-v2"),
    }
}

/// Returns the environments of a new project. Existing secrets get new readers only if the caller explicitly
/// adopts them.
fn first_environments(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    (mount, name): (&Mount, &str),
    given: Option<Vec<String>>,
    adopts: bool,
) -> Result<Vec<String>, Error> {
    let found = settings::names_in_folder(ctx, actor, mount, name)?;
    let folder = format!("{}{name}/", mount.path());
    if adopts && found.is_empty() {
        return Err(Error::invalid(format!(
            "{folder} has no secrets to adopt: check the name and the mount, or create the project"
        )));
    }
    if !adopts && !found.is_empty() {
        return Err(Error::invalid(format!(
            "{folder} has secrets already: adopt the folder, or choose another name"
        )));
    }

    let names = given.unwrap_or_else(|| match adopts {
        true => found.iter().filter(|name| checked_name("environment", name).is_ok()).cloned().collect(),
        false => settings::ENVIRONMENTS_DEFAULT.map(str::to_owned).into(),
    });

    let outside = Vec::from_iter(found.into_iter().filter(|name| !names.contains(name)));
    if !outside.is_empty() {
        let count = outside.len();
        let first = outside[..outside.len().min(NAMED_MAX)].join(", ");
        draft.warnings.push(format!(
            "Names in {folder} that belong to no environment, so that no member can read them ({count}): {first}"
        ));
    }
    Ok(names)
}

/// Makes changes need approval in exactly the `wanted` environments. Only an administrator can turn approval
/// off.
fn set_approvals(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    wanted: &[String],
) -> Result<(), Error> {
    for name in project.environments.iter().map(|one| &one.name) {
        let is_wanted = wanted.contains(name);
        if !is_wanted && project.approves_changes(actor.mounts, name) {
            actor.require_administrator(&format!(
                "turn off the approval of changes: keep {name} in the list"
            ))?;
        }
        draft.step(ctx, &project.path(), |ctx, mounts, txn| {
            let mount = mounts.find(&project.mount).ok_or(Error::NotFound)?;
            txn.append(approval::plan_set(ctx, mounts, mount, &project.folder(name), is_wanted)?);
            Ok(())
        })?;
    }
    Ok(())
}

/// Returns warnings about the references and shares that bypass an approval, and that begin or end in this
/// project. The secrets of other projects are only counted.
fn unguarded_warnings(ctx: &Context<'_>, project: &Project) -> Result<Vec<String>, Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let own = format!("{}{}", project.mount, project.name);
    let mut warnings = Vec::new();
    let mut count = 0;
    for mount in table.iter() {
        unguarded::each(ctx, &table, mount, |secret, target| {
            count += usize::from(is_at_or_below(secret, &own) || is_at_or_below(target, &own));
            if is_at_or_below(secret, &own) && warnings.len() < NAMED_MAX {
                warnings.push(unguarded::problem(secret, target));
            }
        })?;
    }
    if count > 0 {
        warnings.push(format!(
            "References that bypass an approval, which 'conclave doctor' lists: {count}. {}",
            unguarded::REMEDY
        ));
    }

    for one in &project.environments {
        let shares = one
            .shared
            .iter()
            .filter_map(|shared| share::unguarded_warning(&table, project, &one.name, shared));
        warnings.extend(shares.take(NAMED_MAX));
    }
    Ok(warnings)
}

/// Deletes a project, but not its secrets. The project, its policies and its groups are one deletion in the
/// trash.
pub fn delete(ctx: &mut Context<'_>, actor: &Actor<'_>, name: &str) -> Result<Plan, Error> {
    actor.require_administrator("delete a project")?;
    check_present_name(ctx, name)?;
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, name)?;
    generated::plan_delete(ctx, actor.mounts, &mut txn, &project)?;

    let shares = share::outgoing(ctx, &project)?.into_iter();
    let remaining = shares.filter(|one| !is_at_or_below(&one.environment, name));
    let mut warnings = Vec::from_iter(remaining.map(|OutgoingShare { path, environment }| {
        let path = quoted(&path);
        format!("{environment} still reads {path}. To remove that share: conclave project share -remove {environment} {path}")
    }));

    for (former, present) in moved::folders(&project) {
        warnings.push(format!(
            "{0}{former} no longer leads to {0}{present}, which locks out services whose secrets refer to the former path. \
             To undo that: conclave trash restore sys/projects/{1}",
            project.mount,
            project.fixed_name()
        ));
    }
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::no_content() } })
}
