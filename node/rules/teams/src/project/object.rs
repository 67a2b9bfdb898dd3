//! Projects in the history and the trash. Only a project's settings are kept there, so a service or preview
//! that was removed stays removed. A rollback keeps the present names, because the secrets are stored under
//! those names.

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::key_names::was_key_lost;

use super::held::Grant;
use super::record::Project;
use super::{Share, generated, index, ledger, moved, settings};

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::Project, "projects", Class::Configuration(&PROJECT, Merge::Backup))
        .with_restore_warnings(super::startup::restore_warnings),
    RecordType::new(Kind::Sponsors, "sponsors of members", Class::Derived(Merge::Union)),
    RecordType::new(Kind::ProjectIndex, "names and previews of projects", Class::Derived(Merge::Backup)),
];

const PROJECT: ObjectType = ObjectType {
    patterns: &["sys/projects/{project}"],
    read: |_, source| {
        let mut project = Project { services: Vec::new(), ..source.parse()? };
        project.environments.retain(|one| one.preview.is_none());
        let path = format!("sys/projects/{}", project.fixed_name());
        let mut object = Object::new("project", path, &project, settings::show(&project));
        if object.path != project.path() {
            object = object.also_at(project.path());
        }
        // Requiring the groups makes a project come back from a backup with its members.
        Ok(vec![Object { requires: generated::group_paths(&project), ..object }])
    },
    put_back,
};

fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mut project: Project = earlier.parse()?;
    let present = earlier.present::<Project>(ctx)?;
    let mut warnings = follow_shares(ctx, earlier.mounts, &mut project, present.as_ref())?;
    if let Some(present) = present {
        project = with_present_names(project, present)?;
    }

    // Drop the former names that another project has taken, or whose folders now have secrets of their own.
    for name in project.aliases.former_names.clone() {
        if index::owner(ctx, &name)?.is_some_and(|owner| owner.id != project.id) {
            project.aliases.former_names.retain(|former| *former != name);
        }
    }
    warnings.extend(moved::release_used_names(ctx, earlier.mounts, &mut project)?);

    // The caller also needs the rights to write the policies and groups. A maintainer may write the project,
    // but must not get back what an administrator has removed from it.
    let mut plan = PutBack { also_writes: generated::paths(&project), warnings, ..PutBack::default() };
    generated::plan_write(ctx, earlier.mounts, &mut plan.txn, &project, true)?;
    Ok(plan)
}

/// Gives the shares of an earlier form of a project the present paths of their secrets and keys. Returns a
/// warning for each share that is left out, because its present path is not known.
fn follow_shares(
    ctx: &Context<'_>,
    mounts: &MountTable,
    earlier: &mut Project,
    present: Option<&Project>,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    let fixed_name = earlier.fixed_name().to_owned();
    for one in &mut earlier.environments {
        let now = present.and_then(|present| present.fixed_environment(one.fixed_name()));
        let held = now.map(|now| now.shared.clone()).unwrap_or_default();
        for share in std::mem::take(&mut one.shared).all() {
            let stored_path = share.shared.shown();
            if let Some(same) = held.by_id(&share.id) {
                one.shared.insert(same);
            } else if let Some(share) = share.with_present_path(ctx, mounts)? {
                if let Some(same) = held.at(&share.shared) {
                    one.shared.insert(same);
                } else if has_lost_key(ctx, mounts, (&fixed_name, &Grant::of_share(one, &share)), &share)? {
                    warnings.push(format!(
                        "The share of {stored_path} with {} does not come back, since that key was renamed or removed. \
                         If it is needed, share the present key with 'conclave project share'",
                        one.name
                    ));
                } else {
                    one.shared.insert(share);
                }
            } else {
                warnings.push(format!(
                    "The share of {stored_path} with {} does not come back, since a name in that path was released. \
                     If it is needed, share the present path with 'conclave project share'",
                    one.name
                ));
            }
        }
    }
    Ok(warnings)
}

/// Whether the shared key was renamed or removed after the share was granted. A rename does not update a share
/// in the trash or the history, so restoring that share would expose any later key with the old name.
fn has_lost_key(
    ctx: &Context<'_>,
    mounts: &MountTable,
    (project, grant): (&str, &Grant),
    share: &Share,
) -> Result<bool, Error> {
    let (secret, Some(key)) = share.shared.split() else { return Ok(false) };
    let granted_ms = ledger::load(ctx, project, grant)?.map_or(0, |entry| entry.changed_ms);
    was_key_lost(ctx, mounts, (&secret, key), granted_ms)
}

/// Returns the earlier settings, with the identity, names, previews and services that the project has now.
fn with_present_names(mut earlier: Project, present: Project) -> Result<Project, Error> {
    for one in &mut earlier.environments {
        if let Some(now) = present.fixed_environment(one.fixed_name()).filter(|now| now.preview.is_none()) {
            one.name.clone_from(&now.name);
            one.aliases.clone_from(&now.aliases);
        } else if let Some(other) =
            present.environment(&one.name).ok().or(present.fixed_environment(one.fixed_name()))
        {
            return Err(Error::invalid(format!(
                "the environment {} cannot come back, since {} has taken its name: choose a later version",
                one.name,
                present.folder(&other.name)
            )));
        } else {
            one.aliases.former_names.clear();
        }
    }

    let Project { id, name, aliases, environments, services, created_ms, .. } = present;
    earlier.environments.extend(environments.into_iter().filter(|one| one.preview.is_some()));
    Ok(Project { id, name, aliases, services, created_ms, ..earlier })
}
