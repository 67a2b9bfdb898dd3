//! The projects' rule at the gate, which every restore, rollback and import passes: a withdrawn grant stays
//! withdrawn, and the stricter of two safeguards wins.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity;
use conclave_access::policy::store;
use conclave_access::policy::terms::Terms;
use conclave_api::teams::Role;
use conclave_kernel::backend::{Kept, Replay};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, stored};
use conclave_kv::approval;
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_system::gate::writes_any;
use conclave_system::undo::on_view;

use super::end;
use crate::draft::Draft;
use crate::project::held::{self, Grant, Grants, ServiceLogin};
use crate::project::ledger::{self, Entry};
use crate::project::policies::{self, has_rule};
use crate::project::team::Team;
use crate::project::{self, Project, ShareId, emergency_rank, lockout, moved};

/// Adds the corrections that a restore, rollback or import needs to `txn`, and returns a message about each.
pub fn rule(ctx: &mut Context<'_>, txn: &mut Txn, replay: &Replay<'_>) -> Result<Vec<Kept>, Error> {
    // The restore of a whole backup has no transaction of its own, and is no new decision about grants: its
    // ledger is merged instead.
    let is_decision = !txn.is_empty() || replay.backup_mounts.is_some();
    let brings_policies = !is_decision || writes_any(txn, &[Kind::Policy]);

    let mut kept = Vec::new();
    if is_decision || !replay.is_exact {
        end::with_draft(ctx, txn, replay.author, |ctx, draft| {
            if !replay.is_exact {
                kept.extend(keep_safeguards(ctx, draft, replay)?);
            }
            kept.extend(restore_approvals(ctx, draft, replay)?);

            let mut by_project = BTreeMap::<_, Vec<_>>::new();
            stored::each(ctx.view, ctx.barrier, Kind::Grant, 0, |entry: Entry| {
                by_project.entry(entry.project.clone()).or_default().push(entry);
                Ok(())
            })?;
            for (project, entries) in &by_project {
                kept.extend(keep_withdrawals(ctx, draft, replay, project, entries)?);
            }

            if brings_policies && !replay.is_exact {
                let mounts = MountTable::load(ctx.view, ctx.barrier)?;
                for project in draft.read(ctx, |ctx| Project::all(ctx))? {
                    let entries = by_project.remove(project.fixed_name()).unwrap_or_default();
                    kept.extend(narrow_policies(ctx, draft, replay, &mounts, &project, &entries)?);
                }
            }
            if !replay.is_import {
                kept.extend(lockouts(ctx, draft, replay)?);
            }
            Ok(())
        })?;
    }

    if is_decision {
        ledger::track_replay(ctx, txn, || replay.author.maker())?;
    }
    Ok(kept)
}

/// Warns of services that are locked out because a share is lost. A share is lost if the present or the replayed
/// state has it, but the result does not.
fn lockouts(ctx: &mut Context<'_>, draft: &Draft<'_>, replay: &Replay<'_>) -> Result<Vec<Kept>, Error> {
    let mut messages = Vec::new();
    for project in draft.read(ctx, |ctx| Project::all(ctx))? {
        let name = project.fixed_name();
        let present = unless_damaged(Project::find_fixed(&on_view(ctx, replay.present), name))?;
        let earlier = Project::find_fixed(ctx, name)?;
        for one in &project.environments {
            let forms = present
                .iter()
                .chain(&earlier)
                .filter_map(|form| form.value.fixed_environment(one.fixed_name()));
            let lost = BTreeSet::from_iter(forms.flat_map(|form| form.shared.difference(&one.shared)));
            if !lost.is_empty() {
                messages.extend(draft.read(ctx, |ctx| lockout::share_warnings(ctx, &project, one, &lost))?);
            }
        }
    }
    Ok(messages.into_iter().map(|message| Kept { message, withheld: None }).collect())
}

/// Takes back each grant of one project or team that the replay would raise above both its present role and
/// the role that the ledger allows.
fn keep_withdrawals(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    replay: &Replay<'_>,
    project: &str,
    entries: &[Entry],
) -> Result<Vec<Kept>, Error> {
    let present = unless_damaged(held::of(&on_view(ctx, replay.present), project))?;
    let planned = held::of(ctx, project)?;

    let mut kept = Vec::new();
    for entry in entries {
        let grant = &entry.grant;
        let allowed = present.get(grant).copied().max(entry.valid_role(ctx)?);
        let (role, withheld) = match (planned.get(grant), grant) {
            (Some(&role), _)
                if Some(role) > allowed
                    && !replay.is_exact
                    && !names_group_of(ctx, replay, project, role)? =>
            {
                end::lower(ctx, draft, project, grant, allowed)?;
                (role, None)
            }
            // The project does not list the service, but its login role may come back by itself.
            (None, Grant::Service(login)) if allowed.is_none() => {
                let Some(path) = returning_role(ctx, replay, &planned, login)? else { continue };
                let is_asked = replay.is_exact || path.eq_ignore_ascii_case(replay.named);
                if is_asked && list_again(ctx, draft, entry, login)? {
                    continue;
                }

                let was_deleted = end::delete_role(ctx, draft, login)?;
                if !was_deleted {
                    continue;
                }
                (Role::Viewer, Some(path))
            }
            _ => continue,
        };

        let message = format!(
            "This access was withdrawn, and is not restored unless you grant it again: {}",
            grant.describe(ctx, project, role)?
        );
        kept.push(Kept { message, withheld });
    }
    Ok(kept)
}

/// Returns the API path of a removed service's login role, if the replay would bring the role back.
fn returning_role(
    ctx: &mut Context<'_>,
    replay: &Replay<'_>,
    planned: &Grants,
    login: &ServiceLogin,
) -> Result<Option<String>, Error> {
    let is_same_role =
        |other: &ServiceLogin| other.role == login.role && other.mount_accessor == login.mount_accessor;
    let has_successor =
        planned.keys().any(|grant| matches!(grant, Grant::Service(other) if is_same_role(other)));
    if has_successor || unless_damaged(login.role_path(&on_view(ctx, replay.present)))?.is_some() {
        return Ok(None);
    }
    login.role_path(ctx)
}

/// Adds a removed service to its project again, because its login role comes back. Returns `false` if the
/// project or the service's environment is gone.
fn list_again(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    entry: &Entry,
    login: &ServiceLogin,
) -> Result<bool, Error> {
    let project = draft.read(ctx, |ctx| Project::find_fixed(ctx, &entry.project))?.map(|found| found.value);
    let Some((mut project, mut service)) = project.zip(entry.service.clone()) else { return Ok(false) };
    let environment =
        login.role.split('.').nth(2).and_then(|fixed_name| project.fixed_environment(fixed_name));
    let Some(environment) = environment else { return Ok(false) };
    service.environment.clone_from(&environment.name);

    // Several removed services may have had this name.
    project
        .services
        .retain(|other| (&other.environment, &other.name) != (&service.environment, &service.name));
    project.services.push(service);
    project.services.sort_by(|one, other| one.name.cmp(&other.name));
    project::put(ctx, draft, &project)?;
    Ok(true)
}

/// Whether the request explicitly names the group of this role or team, by name or by ID.
fn names_group_of(ctx: &Context<'_>, replay: &Replay<'_>, project: &str, role: Role) -> Result<bool, Error> {
    let Some(named) = replay.named.strip_prefix("identity/group/") else { return Ok(false) };
    let name = match Team::of_scope(ctx, project)? {
        Some(team) => team.group.name,
        None => Project::require_fixed(ctx, &mut Txn::default(), project)?.role_name(role),
    };
    let id = identity::group_by_name(ctx, &name)?.map(|group| group.value.id).unwrap_or_default();
    Ok(named.eq_ignore_ascii_case(&format!("name/{name}")) || named == format!("id/{id}"))
}

/// Keeps the present settings of each project where they are stricter than the replayed settings. A project
/// that the request names comes back as it was, with a warning.
fn keep_safeguards(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    replay: &Replay<'_>,
) -> Result<Vec<Kept>, Error> {
    let mut messages = Vec::new();
    for mut project in Project::all(ctx)? {
        let Some(present) =
            unless_damaged(Project::find_fixed(&on_view(ctx, replay.present), project.fixed_name()))?
        else {
            continue;
        };
        messages.extend(follow_names(ctx, draft, &project, &present.value)?);

        let loosened = tighten(&mut project, &present.value).join(", and ");
        if loosened.is_empty() {
            continue;
        }

        if is_named(replay, &project) {
            messages.push(format!(
                "Access is gained in {}, which had stricter settings: {loosened}",
                project.name
            ));
        } else {
            project::put_narrower(ctx, draft, &project)?;
            messages.push(format!("The project {} keeps its stricter settings: {loosened}", project.name));
        }
    }
    Ok(messages.into_iter().map(|message| Kept { message, withheld: None }).collect())
}

/// Whether the request explicitly names this project. A backup may know the project only by an earlier name.
fn is_named(replay: &Replay<'_>, project: &Project) -> bool {
    let named = replay.named.strip_prefix("sys/projects/");
    project.names().chain([project.fixed_name()]).any(|name| Some(name) == named)
}

/// Moves a project's safeguards back to its earlier paths. The restore of a whole backup undoes a rename and
/// moves the secrets back, but the safeguards that it keeps still have the later paths.
fn follow_names(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    restored: &Project,
    present: &Project,
) -> Result<Vec<String>, Error> {
    let messages = Vec::from_iter(restored.environments.iter().filter_map(|one| {
        let earlier = restored.folder(&one.name);
        let later = present.folder(&present.fixed_environment(one.fixed_name())?.name);
        (earlier != later).then(|| format!("{later} is named {earlier} again, as in the backup"))
    }));
    if !messages.is_empty() {
        draft.step(ctx, &restored.path(), |ctx, mounts, txn| {
            moved::plan_safeguards(ctx, txn, mounts, present, restored)
        })?;
    }
    Ok(messages)
}

/// Turns on the approvals that the backup has, for each project that the request names or that the present
/// state lacks.
fn restore_approvals(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    replay: &Replay<'_>,
) -> Result<Vec<Kept>, Error> {
    let Some(backup_mounts) = replay.backup_mounts else { return Ok(Vec::new()) };
    let mut kept = Vec::new();
    for project in Project::all(ctx)? {
        let key = Project::key(ctx.barrier, project.fixed_name());
        if !is_named(replay, &project) && replay.present.stamp(&key)?.is_some() {
            continue;
        }

        for one in
            project.environments.iter().filter(|one| project.approves_changes(backup_mounts, &one.name))
        {
            let folder = project.folder(&one.name);
            let turned_on = draft.step(ctx, &project.path(), |ctx, mounts, txn| {
                let mount = mounts
                    .find(&project.mount)
                    .ok_or_else(|| Error::invalid(format!("restore {} first", project.mount)))?;
                txn.append(approval::plan_set(ctx, mounts, mount, &folder, true)?);
                Ok(!txn.is_empty())
            });
            let message = match turned_on {
                Ok(false) => continue,
                Ok(true) => format!("Changes in {folder} need approval again, as in the backup"),
                Err(Error::Invalid(why)) => {
                    format!("Changes in {folder} need no approval, unlike in the backup: {why}")
                }
                Err(error) => return Err(error),
            };
            kept.push(Kept { message, withheld: None });
        }
    }
    Ok(kept)
}

/// Narrows generated policies, which can come back without their project. They lose the rules for shares that
/// were removed, and for environments that have become production. Rules that an administrator has added
/// stay.
fn narrow_policies(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    replay: &Replay<'_>,
    mounts: &MountTable,
    project: &Project,
    entries: &[Entry],
) -> Result<Vec<Kept>, Error> {
    let mut kept = Vec::new();
    let widest = policies::of(&widest_form(mounts, project, entries));
    for (name, generated) in policies::of(project) {
        let planned = draft.read(ctx, |ctx| store::text(ctx.view, ctx.barrier, ctx.now_ms, &name))?;
        let Some(planned) = planned.filter(|planned| *planned != generated) else { continue };

        // A rule counts as withdrawn if the project could once have generated it, but neither generates nor
        // has it now.
        let present =
            unless_damaged(store::text(replay.present, ctx.barrier, ctx.now_ms, &name))?.unwrap_or_default();
        let (withdrawn, rest): (Vec<_>, Vec<_>) = planned.lines().partition(|rule| {
            has_rule(&widest[&name], rule) && !has_rule(&generated, rule) && !has_rule(&present, rule)
        });
        if withdrawn.is_empty() {
            continue;
        }

        draft.step(ctx, &project.path(), |ctx, _, txn| {
            txn.append(store::plan_write(ctx, &name, &(rest.join("\n") + "\n"), &Terms::default())?.1);
            Ok(())
        })?;
        let message = format!(
            "The policy {name} comes back without its rules for secrets that are no longer shared, and for \
             environments that have become production"
        );
        kept.push(Kept { message, withheld: None });
    }
    Ok(kept)
}

/// Returns the project as if no environment were production, and each had all shares that the project has
/// ever had, under all their paths.
fn widest_form(mounts: &MountTable, project: &Project, entries: &[Entry]) -> Project {
    let held = project.environments.iter().flat_map(|one| one.shared.all());
    let mut paths = BTreeSet::new();
    for share in held.chain(entries.iter().filter_map(Entry::last_share)) {
        paths.extend(share.paths().flat_map(|shared| shared.moved(mounts).into_iter().chain([shared])));
    }

    let mut widest = project.clone();
    for one in &mut widest.environments {
        one.production = false;
        for shared in &paths {
            one.shared.insert(ShareId::from(shared.clone()).into());
        }
    }
    widest
}

/// Copies the stricter settings of `present` into `project`, and returns a description of each.
fn tighten(project: &mut Project, present: &Project) -> Vec<String> {
    let mut stricter = Vec::new();
    if emergency_rank(project) > emergency_rank(present) {
        project.emergency_role = present.emergency_role;
        project.has_emergency_reads = present.has_emergency_reads;
        stricter.push(format!(
            "an emergency is only for {}s",
            present.emergency_role.map_or("administrator", Role::name)
        ));
    }

    for one in project.environments.iter_mut().filter(|one| !one.production) {
        one.production = present.fixed_environment(one.fixed_name()).is_some_and(|now| now.production);
        if one.production {
            stricter.push(format!("{} is production", one.name));
        }
    }
    stricter
}

/// Treats a damaged record as absent, because damage to the present state may be the reason for a restore.
fn unless_damaged<T: Default>(read: Result<T, Error>) -> Result<T, Error> {
    match read {
        Err(Error::Corrupt(_)) => Ok(T::default()),
        read => read,
    }
}
