//! `sys/projects/NAME/leaks`: declares a key's value leaked, in every project that the caller maintains.
//!
//! [`conclave_kv::leaked`] keeps the value out from then on. The declaration leaves the current versions as they are, so it
//! needs no approval. Replacing the value is an ordinary change.

mod readers;

use std::collections::BTreeSet;

use conclave_access::policy::{Caller, Right};
use conclave_api::kv::ValueState;
use conclave_api::teams::{LeakedValue, LeakedValueRequest, SECRET_DEFAULT, SECRET_ITSELF, WithdrawnLeak};
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, Reply};
use conclave_kv::earlier_values::EarlierValue;
use conclave_kv::leaked::{self, Leak, Origin, Reach, SecretParts, Sweep};
use conclave_kv::member::Member;
use conclave_kv::references::Rights;
use conclave_kv::{Location, WipedValue, guarded};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_schema::Payload;

use crate::actor::Actor;
use crate::project::{Environment, Project};

/// Declares a value leaked, or only lists its copies and readers.
pub fn declare(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (caller, requester): (&Caller, Requester<'_>),
    name: &str,
    payload: Payload<'_, LeakedValueRequest>,
    parts: SecretParts,
) -> Result<Plan<LeakedValue>, Error> {
    let table = actor.mounts;
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, name)?;
    project.require_mount(table)?;
    let mut asked = payload.parse()?;
    let replacement = WipedValue(asked.replacement.take().into());

    let environment = project.environment(&asked.environment)?;
    let secret = if asked.secret.is_empty() { SECRET_DEFAULT } else { asked.secret.as_str() };
    let location = Location::find(table, &path_of(&project, environment, secret))?;
    let origin = Origin {
        project_id: project.id.clone(),
        project: project.fixed_name().to_owned(),
        environment: environment.fixed_name().to_owned(),
        secret: secret.to_owned(),
        key: asked.key.clone(),
        folder: project.folder(&environment.name),
    };
    let (mut leak, version) =
        leaked::find_value(ctx, &Rights { caller, table }, &location, (origin, asked.version), parts)?;
    if leak.is_in(&asked.key, &replacement.0) {
        return Err(Error::invalid(format!(
            "the new value is what {} has in version {version}, or has the same password, so nothing was changed. If the \
             leaked value was replaced before, name a version that has it with -version",
            key_name::shown(&asked.key)
        )));
    }

    let everywhere = caller.acl().is_unlimited() && !leak.is_common();
    let projects = if leak.is_common() { vec![project] } else { maintained(ctx, table, caller)? };
    let (reaches, folders) = if everywhere { whole_cluster(table) } else { folders_of(table, &projects)? };
    if leak.declared_by.0.is_empty() {
        leak.declared_by = (requester.name(), requester.entity_id.to_owned());
    }
    leaked::declare(ctx, &mut txn, table, &leak, &reaches)?;
    let mut sweep = Sweep::new(caller, table, &leak);
    sweep.run(ctx, &mut txn, &folders)?;

    let mut warnings = Vec::new();
    if sweep.is_truncated {
        warnings.push("The value has more copies than are listed".to_owned());
    }
    let path = location.shown();
    let mut copies = sweep.copies;
    let secret_path = location.path.as_ref().ok_or(Error::NotFound)?;
    if let Some(found) = guarded::find(ctx, location.mount, secret_path, &asked.key)?
        && leak.is_guarded
        && leak.is_in(&asked.key, &WipedValue(found.value.expose().as_str().into()).0)
    {
        copies.insert(0, readers::guarded_copy(&path, &asked.key, version));
    }

    let report = LeakedValue {
        current: copies.iter().any(|copy| {
            copy.state == ValueState::Current && copy.path == path && copy.fields.contains(&asked.key)
        }),
        readers: readers::find(ctx, &Rights { caller, table }, &copies, &mut warnings)?,
        id: leak.id.clone(),
        path,
        key: asked.key,
        version,
        common: leak.is_common(),
        everywhere,
        projects: projects.iter().filter(|_| !everywhere).map(|one| one.name.clone()).collect(),
        copies,
        dry_run: asked.dry_run,
    };
    let reply = Reply { warnings, ..Reply::of(&report) };
    if asked.dry_run {
        return Ok(reply.into());
    }
    Ok(Plan { txn, reply: Reply { needs_newest_format: true, has_more_steps: sweep.has_more, ..reply } })
}

/// Returns the path of an environment's secret, as `kv get` takes it.
fn path_of(project: &Project, environment: &Environment, secret: &str) -> String {
    let folder = format!("{}{}", project.mount, project.folder(&environment.name));
    if secret == SECRET_ITSELF { folder } else { format!("{folder}/{secret}") }
}

/// Whether the caller may declare leaks in a project.
fn maintains(caller: &Caller, project: &Project) -> bool {
    caller.acl().holds(&Right::new(Operation::Write, format!("{}/leaks", project.path())))
}

fn maintained(ctx: &Context<'_>, table: &MountTable, caller: &Caller) -> Result<Vec<Project>, Error> {
    let mut projects = Project::all(ctx)?;
    projects.retain(|project| maintains(caller, project) && project.require_mount(table).is_ok());
    projects.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(projects)
}

fn whole_cluster(table: &MountTable) -> (Vec<Reach<'_>>, Vec<Location<'_>>) {
    let mounts = table.iter().filter(|mount| mount.is_versioned());
    (vec![Reach::EVERYWHERE], mounts.map(|mount| Location { mount, path: None }).collect())
}

/// Returns where a leak of these projects applies, and their folders. It applies under their former names too, because a restore
/// may undo a rename.
fn folders_of<'a>(
    table: &'a MountTable,
    projects: &'a [Project],
) -> Result<(Vec<Reach<'a>>, Vec<Location<'a>>), Error> {
    let mut reaches = Vec::new();
    let mut folders = Vec::new();
    for project in projects {
        let mount = project.require_mount(table)?;
        reaches.extend(project.names().map(|name| Reach::folder(mount, name)));
        folders.push(Location::find(table, &format!("{}{}", project.mount, project.name))?);
    }
    Ok((reaches, folders))
}

/// Withdraws a declaration that was a mistake, and responds with its value. The erased versions keep their markers.
pub fn withdraw(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    name: &str,
    id: &str,
) -> Result<Plan<WithdrawnLeak>, Error> {
    actor.require_administrator("withdraw a leak")?;
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, name)?;

    let mut found = None;
    leaked::each(ctx, |key, leak| {
        if leak.id == id && leak.origin.project_id == project.id {
            txn.delete(key.to_vec());
            found = Some(leak);
        }
        Ok(())
    })?;
    let leak = found.ok_or_else(|| {
        Error::unknown_item(format!(
            "no leak with this ID was declared in {name}: name the project whose key was declared leaked"
        ))
    })?;

    let value = if leak.is_guarded { Default::default() } else { leak.value()?.0.take() };
    let withdrawn = WithdrawnLeak { key: leak.origin.key, value };
    let reply = Reply::of(&withdrawn);
    drop(WipedValue(withdrawn.value));
    Ok(Plan { txn, reply })
}

/// Returns the leaks that were declared for keys of a project.
pub(crate) fn of_project(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
) -> Result<Vec<Leak>, Error> {
    let Ok(mount) = project.require_mount(table) else { return Ok(Vec::new()) };
    let mut leaks = Reach::folder(mount, &project.name).leaks(ctx)?;
    leaks.retain(|leak| leak.origin.project_id == project.id);
    Ok(leaks)
}

/// Calls `visit` with each leaked value of a key whose name the caller may know, even if the key's secret is gone.
pub fn each_known(
    ctx: &Context<'_>,
    table: &MountTable,
    caller: &Caller,
    mut visit: impl FnMut(EarlierValue<'_>),
) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    leaked::each(ctx, |_, leak| {
        if !seen.insert(leak.id.clone()) {
            return Ok(());
        }

        // If the environment is gone, all members of the project may know of the key.
        let Origin { project_id, project, environment, secret, key, folder } = &leak.origin;
        let project =
            Project::find_fixed(ctx, project)?.map(|found| found.value).filter(|one| one.id == *project_id);
        let mut path = format!("{folder}/{secret}");
        let mut is_readable = caller.acl().is_unlimited();
        let mut may_know = is_readable;
        if let Some(project) = &project {
            match project.fixed_environment(environment).zip(project.require_mount(table).ok()) {
                Some((environment, _)) => {
                    path = path_of(project, environment, secret);
                    let member = Member::named(ctx, &Location::find(table, &path)?, SECRET_ITSELF)?;
                    is_readable = member.may_read_values(caller);
                    may_know = member.may_read_keys(caller);
                }
                None => may_know |= caller.acl().holds(&Right::new(Operation::Read, project.path())),
            }
        }

        if may_know {
            visit(EarlierValue {
                path: &path,
                key,
                value: &leak.value()?.0,
                is_readable: is_readable && !leak.is_guarded,
            });
        }
        Ok(())
    })
}
