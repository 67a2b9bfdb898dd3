//! Writes a project together with the policies and groups that are generated from it.

use std::collections::BTreeSet;

use conclave_access::identity::{self, Selector};
use conclave_access::policy::store;
use conclave_access::policy::terms::Terms;
use conclave_api::teams::Role;
use conclave_kernel::{Context, Error, MountTable, stored};
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_schema::Payload;
use conclave_system::alert::outbox::project_hook;
use serde_json::{Map, json};

use super::policies::{self, has_rule};
use super::record::Project;
use super::{index, moved, narrow_tokens, sync_record};
use crate::actor::Actor;
use crate::draft::{Draft, append_planned};

/// Loads a project, and begins a draft which requires that the project stays unchanged.
pub fn begin<'a>(
    ctx: &mut Context<'_>,
    actor: &Actor<'a>,
    name: &str,
) -> Result<(Draft<'a>, Project), Error> {
    let mut draft = Draft::of(actor);
    let project = draft.step(ctx, "sys/projects", |ctx, _, txn| Project::require(ctx, txn, name))?;
    Ok((draft, project))
}

/// Writes a project. After a change of names, the caller must compare the rights at the old and the new paths.
pub fn put(ctx: &mut Context<'_>, draft: &mut Draft<'_>, project: &Project) -> Result<(), Error> {
    put_or_repair(ctx, draft, project, false)
}

/// Like [`put`]. With `repairs`, it also overwrites the policies and groups that somebody else has changed.
pub fn put_or_repair(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    repairs: bool,
) -> Result<(), Error> {
    draft.step(ctx, &project.path(), |ctx, mounts, txn| plan_write(ctx, mounts, txn, project, repairs))
}

/// Like [`put`], for a change that only removes rights. Such a change must succeed even if a generated policy
/// was edited.
pub fn put_narrower(ctx: &mut Context<'_>, draft: &mut Draft<'_>, project: &Project) -> Result<(), Error> {
    draft.step(ctx, &project.path(), |ctx, _, txn| {
        let before = Project::require_fixed(ctx, txn, project.fixed_name())?;
        put_record(ctx, txn, Some(&before), project)?;

        let mut earlier = policies::of(&before);
        // The removal of a preview keeps all edits of the policies. A developer or an expiry causes that removal,
        // and neither may undo an administrator's edit.
        let ends_preview = project.environments.len() < before.environments.len();
        for (name, new) in policies::of(project) {
            let Some(old) = earlier.remove(&name).filter(|old| *old != new) else { continue };
            let Some(present) = store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)? else { continue };
            let text = with_edits(&old, &new, &present, ends_preview).unwrap_or(new);
            append_planned(ctx, txn, |ctx| Ok(store::plan_write(ctx, &name, &text, &Terms::default())?.1))?;
        }
        delete_policies(ctx, txn, earlier.keys())
    })
}

fn put_record(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    before: Option<&Project>,
    project: &Project,
) -> Result<(), Error> {
    let key = Project::key(ctx.barrier, project.fixed_name());
    stored::put(ctx, txn, &key, project.fixed_name(), project, 0)?;
    if let Some(before) = before {
        remove_stray_deliveries(ctx, txn, before, project)?;
        narrow_tokens::follow_project(ctx, txn, before, Some(project))?;
    }
    index::plan(ctx, txn, before, Some(project))
}

/// Removes the deploy hooks and syncs of environments that go, or that are new, so that none serves a later namesake.
fn remove_stray_deliveries(
    ctx: &Context<'_>,
    txn: &mut Txn,
    before: &Project,
    after: &Project,
) -> Result<(), Error> {
    let [old, new] = [before, after]
        .map(|project| BTreeSet::from_iter(project.environments.iter().map(|one| one.fixed_name())));
    if old == new {
        return Ok(());
    }

    let stays = |environment: &str| old.contains(environment) && new.contains(environment);
    project_hook::each(ctx, Some(after.fixed_name()), |hook, _| {
        if stays(hook.environment) { Ok(()) } else { hook.plan_removal(ctx, txn) }
    })?;
    sync_record::each(ctx, Some(after.fixed_name()), |name, _| {
        if stays(name.environment) { Ok(()) } else { sync_record::plan_removal(ctx, txn, name) }
    })
}

fn delete_policies<'n>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mut names: impl Iterator<Item = &'n String>,
) -> Result<(), Error> {
    names.try_for_each(|name| append_planned(ctx, txn, |ctx| store::plan_delete(ctx, name)))
}

/// Returns the policy text `edited` without the rules that `old` has and `new` lacks. Returns `None` if
/// nothing was edited. Unless `keeps_all_edits` is set, also returns `None` if one of the rules to
/// remove was itself edited.
fn with_edits(old: &str, new: &str, edited: &str, keeps_all_edits: bool) -> Option<String> {
    let removed: Vec<_> = old.lines().filter(|rule| !has_rule(new, rule)).collect();
    let kept = edited.lines().filter(|line| !removed.contains(line)).flat_map(|line| [line, "\n"]);
    let can_keep = keeps_all_edits || removed.iter().all(|rule| has_rule(edited, rule));
    (edited != old && can_keep).then(|| kept.collect())
}

/// Returns the API paths of a project's policies and groups.
pub fn paths(project: &Project) -> Vec<String> {
    let policies = policies::of(project).into_keys().map(|name| format!("sys/policies/acl/{name}"));
    policies.chain(group_paths(project)).collect()
}

pub fn group_paths(project: &Project) -> Vec<String> {
    Role::ALL.iter().map(|&role| format!("identity/group/name/{}", project.role_name(role))).collect()
}

/// Writes a project's record, policies and groups. Unless `repairs` is set, nothing that somebody else has
/// written is overwritten, because an administrator may have restricted a role on purpose.
pub fn plan_write(
    ctx: &mut Context<'_>,
    mounts: &MountTable,
    txn: &mut Txn,
    project: &Project,
    repairs: bool,
) -> Result<(), Error> {
    for name in BTreeSet::from_iter(project.names().chain([project.fixed_name()])) {
        index::require_free(ctx, txn, name, &project.id)?;
    }

    let before = Project::find_fixed(ctx, project.fixed_name())?.map(|before| before.value);
    if let Some(before) = &before {
        check_removals(mounts, before, Some(project))?;
    }
    if before.as_ref() != Some(project) {
        put_record(ctx, txn, before.as_ref(), project)?;
        moved::plan_folders(ctx, txn, before.as_ref(), Some(project))?;
    }

    // Write the policies that change, and delete those that are no longer generated.
    let mut earlier = before.as_ref().map(policies::of).unwrap_or_default();
    for (name, text) in policies::of(project) {
        let expected = earlier.remove(&name);
        let present = store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)?;
        // Without `repairs`, an edited policy is left alone as long as its generated text stays the same.
        let baseline = if repairs { &present } else { &expected };
        if baseline.as_ref() == Some(&text) {
            continue;
        }
        if !repairs && present != expected {
            return Err(if expected.is_some() {
                needs_repair(project, "policy", &name)
            } else {
                taken("policy", &name)
            });
        }
        append_planned(ctx, txn, |ctx| Ok(store::plan_write(ctx, &name, &text, &Terms::default())?.1))?;
    }
    delete_policies(ctx, txn, earlier.keys())?;

    // The groups are written only for a new project, or to repair them.
    if before.is_some() && !repairs {
        return Ok(());
    }
    for name in Role::ALL.iter().map(|&role| project.role_name(role)) {
        let mut attached = match identity::group_by_name(ctx, &name)? {
            Some(_) if !repairs => return Err(taken("group", &name)),
            found => found.map(|found| found.value.policies).unwrap_or_default(),
        };
        if !attached.contains(&name) {
            attached.push(name.clone());
            let body = Map::from_iter([("policies".to_owned(), json!(attached))]);
            append_planned(ctx, txn, |ctx| {
                Ok(identity::group::write(ctx, Selector::Name(&name), Payload::new(&body))?.txn)
            })?;
        }
    }
    Ok(())
}

pub fn plan_delete(
    ctx: &mut Context<'_>,
    mounts: &MountTable,
    txn: &mut Txn,
    project: &Project,
) -> Result<(), Error> {
    check_removals(mounts, project, None)?;
    txn.delete(Project::key(ctx.barrier, project.fixed_name()));
    index::plan(ctx, txn, Some(project), None)?;
    narrow_tokens::follow_project(ctx, txn, project, None)?;
    moved::plan_folders(ctx, txn, Some(project), None)?;
    for &role in Role::ALL {
        let name = project.role_name(role);
        append_planned(ctx, txn, |ctx| Ok(identity::group::delete(ctx, Selector::Name(&name))?.txn))?;
    }
    delete_policies(ctx, txn, policies::of(project).keys())
}

/// Refuses to remove an environment that still has services, which would lose their secrets. Also refuses to
/// leave a folder that needs approvals with nobody to approve its changes.
fn check_removals(mounts: &MountTable, before: &Project, after: Option<&Project>) -> Result<(), Error> {
    for name in before.environments.iter().map(|one| &one.name) {
        let folder = before.folder(name);
        let kept = after.filter(|after| after.environment(name).is_ok());
        if kept.is_none()
            && let Some(service) = before.services.iter().find(|one| one.environment == *name)
        {
            return Err(Error::invalid(format!(
                "{folder} still has services. Remove each first: conclave project service remove {folder} {}",
                service.name
            )));
        }

        let leaves_folder = kept.is_none_or(|after| after.mount != before.mount);
        if leaves_folder && before.approves_changes(mounts, name) {
            return Err(Error::invalid(format!(
                "{folder} demands the approval of changes: first take it out of -approve-changes with 'conclave project update'"
            )));
        }
    }
    Ok(())
}

/// Returns the error for a policy or group that the project would generate, but that somebody else has created.
fn taken(noun: &str, name: &str) -> Error {
    Error::invalid(format!(
        "the {noun} {name} exists, and is not the project's: delete it, or choose another name"
    ))
}

pub fn needs_repair(project: &Project, noun: &str, name: &str) -> Error {
    Error::invalid(format!(
        "the {noun} {name} was changed or deleted outside the project. An administrator can put it back: conclave project update {} -repair",
        project.name
    ))
}
