//! Renames a project or an environment, and releases a former name.
//!
//! One transaction moves the secrets, and rewrites the project's record, its policies and the shares of other
//! projects. The former name then stands for the new name in requests and references, and the rights at the
//! new path apply.

use std::collections::BTreeSet;

use conclave_access::policy::{Acl, Right, shared_key};
use conclave_access::review::Review;
use conclave_access::review::moved::{self as access, MovedRequest};
use conclave_access::review::preview::Preview;
use conclave_api::teams::{ProjectSummary, ReleaseNameRequest, RenameRequest};
use conclave_kernel::Operation::{Delete, List, Patch, Read, Write};
use conclave_kernel::mount::{SECRET_ROUTES, is_at_or_below};
use conclave_kernel::{Context, Error, ErrorCode, Harm, HarmKind, Mount, MountTable, Plan, Reply};
use conclave_kv::folder::Folder;
use conclave_kv::statements::Lookup;
use conclave_logins::METHODS;
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_system::undo::on_view;

use crate::actor::Actor;
use crate::draft::Draft;
use crate::project::names::ENVIRONMENT_ROUTES;
use crate::project::{self, Aliases, Project, api, checked_name, index, moved, settings};
use crate::request;

/// Maximum number of former names of a project, and of each environment.
const FORMER_NAMES_MAX: usize = 4;
/// The KV v2 endpoints at which rights are compared before and after a rename.
pub const ENDPOINTS: [&str; 8] =
    ["data", "metadata", "subkeys", "delete", "undelete", "destroy", "import", "rotation"];

/// Renames a project, or one of its environments.
///
/// A transaction cannot require that a range of keys stays unchanged. So the server plans this request again
/// after each commit, which moves the secrets and shares that were created in the meantime.
pub fn rename(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    name: &str,
    payload: Payload<'_, RenameRequest>,
) -> Result<Plan<ProjectSummary>, Error> {
    let asked = payload.parse()?;
    let (mut draft, before) = project::begin(ctx, actor, name)?;
    let mount = before.require_mount(actor.mounts)?;

    let mut project = before.clone();
    let [old, new] = match &asked.environment {
        Some(environment) => rename_environment(&mut project, environment, &asked.to)?,
        None => {
            actor.require_administrator("rename a project")?;
            index::require_free(ctx, &mut Txn::default(), checked_name("project", &asked.to)?, &project.id)?;
            set_name(&mut project.name, &mut project.aliases, &asked.to)?;
            [before.name.clone(), project.name.clone()]
        }
    };

    // The names are equal if the rename is already committed. Then only leftover contents are moved.
    if old != new {
        settings::check_unclaimed(ctx, mount, &new)?;
        project::put(ctx, &mut draft, &project)?;
        draft.step(ctx, &project.path(), |ctx, mounts, txn| {
            if asked.environment.is_none() {
                conclave_kv::leaked::follow_rename(ctx, txn, mount, [&old, &new])?;
            }
            moved::plan_safeguards(ctx, txn, mounts, &before, &project)
        })?;
    }
    let mounts = draft.read(ctx, |ctx| MountTable::load(ctx.view, ctx.barrier))?;
    move_contents(ctx, &mut draft, &mounts, &project, &new)?;

    let shown = api::summary(ctx, &Actor { mounts: &mounts, ..*actor }, &project)?;
    let mut plan = draft.finish(Reply::of(&shown));
    if old != new {
        let differences = compare_access(ctx, actor, &plan.txn, mount, [&old, &new])?;
        plan.reply.harms.extend(harms_of_differences(actor, &differences)?);
    }

    plan.reply.has_more_steps = !plan.txn.is_empty();
    Ok(plan.with_dry_run(asked.dry_run))
}

/// Renames an environment in the project's record. Returns its old folder and its new folder.
fn rename_environment(project: &mut Project, name: &str, to: &str) -> Result<[String; 2], Error> {
    let old = settings::lasting_environment(project, &project.environment(name)?.name)?.name.clone();
    if project.environment(checked_name("environment", to)?).is_ok_and(|other| other.name != old) {
        settings::lasting_environment(project, to)?;
        return Err(Error::invalid(format!("{} exists: choose another name", project.folder(to))));
    }

    let environment = project.environment_mut(&old)?;
    if !environment.production && settings::is_production_name(to) && !settings::is_production_name(&old) {
        return Err(Error::invalid(format!(
            "{to} would look like production, though all members read its values: first add {old} to -production with \
             'conclave project update'"
        )));
    }

    set_name(&mut environment.name, &mut environment.aliases, to)?;
    for service in project.services.iter_mut().filter(|service| service.environment == old) {
        to.clone_into(&mut service.environment);
    }
    Ok([project.folder(&old), project.folder(to)])
}

/// Changes `name` to `to`, and keeps the old name as a former name. The first rename also fixes the name that
/// policies, groups and roles keep.
fn set_name(name: &mut String, aliases: &mut Aliases, to: &str) -> Result<(), Error> {
    let old = std::mem::replace(name, to.to_owned());
    aliases.fixed_name.get_or_insert_with(|| old.clone());
    aliases.former_names.push(old);
    aliases.former_names.retain(|former| former != to);

    if aliases.former_names.len() <= FORMER_NAMES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "at most {FORMER_NAMES_MAX} former names are kept. Release one first: conclave project release-name NAME"
    )))
}

/// Moves the secrets and shares that are still at former paths of `folder`. `mounts` must already list those
/// former paths.
fn move_contents(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    mounts: &MountTable,
    project: &Project,
    folder: &str,
) -> Result<(), Error> {
    for mut other in draft.read(ctx, |ctx| Project::all(ctx))? {
        if moved::follow_shares(mounts, &mut other) {
            project::put(ctx, draft, &other)?;
        }
    }

    let mount = project.require_mount(mounts)?;
    for former in mount.former_paths(folder) {
        draft.step(ctx, &project.path(), |ctx, _, txn| Folder::new(mount, &former)?.plan_move(ctx, txn))?;
    }
    Ok(())
}

/// Describes how access to the new folder after `txn` would differ from access to the old folder now.
/// `folders` has the old folder first.
fn compare_access(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    txn: &Txn,
    mount: &Mount,
    folders: [&str; 2],
) -> Result<Vec<String>, Error> {
    let after = Preview::new(ctx.view, &txn.writes, None);
    let mounts_after = MountTable::load(&after, ctx.barrier)?;

    // Collect the API paths that contain the renamed name.
    let data = format!("{}data/", mount.path());
    let mut places = Vec::from(ENDPOINTS.map(|endpoint| (format!("{}{endpoint}/", mount.path()), folders)));
    places.extend(SECRET_ROUTES.map(|route| (format!("{route}{}", mount.path()), folders)));
    places.extend(shared_key::PREFIXES.map(|prefix| (format!("{prefix}{data}"), folders)));
    match folders.map(|folder| folder.split_once('/')) {
        [Some((project, old)), Some((_, new))] => places
            .extend(ENVIRONMENT_ROUTES.map(|route| (format!("sys/projects/{project}/{route}/"), [old, new]))),
        _ => places.push(("sys/projects/".to_owned(), folders)),
    }

    // Pair each possible request at an old path with the same request at the new path.
    let mut requests = Vec::<MovedRequest>::new();
    let paths_of = |prefix: &str, names: [&str; 2]| names.map(|name| format!("{prefix}{name}"));
    let all_paths: Vec<_> = places.iter().flat_map(|(prefix, names)| paths_of(prefix, *names)).collect();
    let named = access::named_suffixes(ctx, &all_paths)?;
    for (prefix, names) in places {
        let paths = paths_of(&prefix, names);
        let mut suffixes = BTreeSet::from(["/*".to_owned()]);
        suffixes.extend(paths.iter().filter_map(|path| named.get(path)).flatten().cloned());
        // Statements and templates can also name individual secrets.
        if prefix == data {
            suffixes
                .extend(Folder::new(mount, folders[0])?.suffixes(ctx)?.into_iter().map(|(suffix, _)| suffix));
        }
        for suffix in suffixes {
            for (operation, creates) in
                [(Read, false), (List, false), (Write, true), (Write, false), (Patch, false), (Delete, false)]
            {
                let scoped = |ctx: &Context<'_>, mounts: &MountTable, folder: &str| {
                    let path = format!("{folder}{suffix}");
                    let path = mounts.resolve_path(&path);
                    let right = Right { creates, ..Right::new(operation, path.present()) };
                    let lookup = Lookup::new(ctx, None, operation, &path)?;
                    let scope = lookup.into_scope(ctx, &right.access(), None)?;
                    Ok::<_, Error>((right, scope))
                };
                requests.push([
                    scoped(ctx, actor.mounts, &paths[0])?,
                    scoped(&on_view(ctx, &after), &mounts_after, &paths[1])?,
                ]);
            }
        }
    }

    let review = Review { acl: &Acl::root(), mounts: actor.mounts, methods: METHODS };
    access::differences(ctx, &after, review, &requests)
}

/// Returns the harms of a rename that changes access. Only an administrator may accept them.
fn harms_of_differences(actor: &Actor<'_>, differences: &[String]) -> Result<Vec<Harm>, Error> {
    if !differences.is_empty() {
        actor.require_administrator(
            "rename this, since other policies treat the old and the new path differently",
        )?;
    }

    let harm = |difference| {
        let text = format!(
            "This rename changes access. For {difference}. Give these policies the same rules for both paths"
        );
        Harm::new(HarmKind::LiftedSafeguard, text)
    };
    Ok(differences.iter().map(harm).collect())
}

/// Releases a former name of a project or an environment, so that it no longer leads to the present name.
pub fn release_name(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    name: &str,
    payload: Payload<'_, ReleaseNameRequest>,
) -> Result<Plan<ProjectSummary>, Error> {
    let asked = payload.parse()?;
    let (mut draft, mut project) = project::begin(ctx, actor, name)?;
    let mount = project.require_mount(actor.mounts)?;
    let former = &asked.name;
    let folders = if asked.environment {
        Vec::from_iter(project.names().map(|name| format!("{name}/{former}")))
    } else {
        actor.require_administrator("release a former name of a project")?;
        vec![former.clone()]
    };

    // Clients that still use the name would get whatever is put there next, without any approval.
    if asked.environment && project.approves_changes(actor.mounts, &project.environment(former)?.name) {
        actor.require_administrator("release a former name of an environment whose changes need approval")?;
    }

    let present_environment =
        if asked.environment { Some(project.environment(former)?.name.clone()) } else { None };
    let open = request::open_ids(ctx, &project)?;
    let aliases =
        if asked.environment { &mut project.environment_mut(former)?.aliases } else { &mut project.aliases };
    if !aliases.former_names.contains(former) {
        return Err(Error::invalid(format!(
            "that is not a former name: 'conclave project show {name}' lists them"
        )));
    }
    aliases.former_names.retain(|own| own != former);

    // Open requests store names, so they need the former name to keep working.
    let has_name = |(id, environment): &&(String, String)| match asked.environment {
        true => environment == former,
        false => id.rsplit_once('-').is_some_and(|(project, _)| project == former),
    };
    if let Some((id, _)) = open.iter().find(has_name) {
        return Err(Error::invalid(format!(
            "the request {id} still uses the name {former}. Wait until the request ends, or cancel it: conclave access cancel {id}"
        )));
    }

    // Previews may still inherit from a former path, so point them to the present one.
    draft.step(ctx, &project.path(), |ctx, _, txn| {
        for preview in project.environments.iter().filter(|environment| environment.preview.is_some()) {
            let folder = Folder::new(mount, &project.folder(&preview.name))?;
            folder.plan_present_parents(ctx, txn, actor.mounts, actor.caller.requester(""))?;
        }
        Ok(())
    })?;
    for folder in &folders {
        let harm = draft.read(ctx, |ctx| harm_to_referrers(ctx, actor, &project, mount, folder))?;
        draft.harms.extend(harm);
    }

    project::put(ctx, &mut draft, &project)?;
    if let Some(present) = &present_environment {
        draft.step(ctx, &project.path(), |ctx, mounts, txn| {
            Folder::new(project.require_mount(mounts)?, &project.name)?.plan_present_labels(
                ctx,
                txn,
                [former, present],
            )
        })?;
        draft.warnings.push(format!(
            "Audit records and backups still have the name {former}. If another environment takes it, audit queries list \
             the readers of both"
        ));
    }
    Ok(draft.finish(Reply::of(&api::summary(ctx, actor, &project)?)))
}

/// Returns the harm of releasing a former folder that a secret still refers to. Only an administrator may accept it,
/// because the secret may belong to another project.
fn harm_to_referrers(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    mount: &Mount,
    folder: &str,
) -> Result<Option<Harm>, Error> {
    let Some(referrer) = Folder::new(mount, folder)?.find_referrer(ctx, actor.mounts)? else {
        return Ok(None);
    };
    let top = mount.path();
    let is_known = actor.is_administrator() || is_at_or_below(&referrer, &format!("{top}{}", project.name));
    let text = format!(
        "{} still refers to {top}{folder}: change the reference to the new path first",
        if is_known { &referrer } else { "a secret outside the project" }
    );

    if !actor.is_administrator() {
        return Err(Error::coded(
            ErrorCode::ForceRequired,
            format!("{text}. An administrator can add -force"),
        ));
    }
    Ok(Some(Harm::new(HarmKind::Lockout, text)))
}

/// Returns the harm of a move of secrets that takes the whole folder of a project or an environment along.
/// `source` is a path as `kv mv` takes it.
pub fn harm_of_move(ctx: &Context<'_>, actor: &Actor<'_>, source: &str) -> Result<Option<Harm>, Error> {
    let Some((mount, path)) = actor.mounts.resolve(source.trim_matches('/')) else { return Ok(None) };
    let (name, environment) = path.split_once('/').unzip();
    let project = Project::find(ctx, name.unwrap_or(path))?.map(|found| found.value);
    let is_folder = project.is_some_and(|project| {
        project.mount == mount.path() && environment.is_none_or(|name| project.environment(name).is_ok())
    });
    Ok(is_folder.then(|| {
        let text = format!(
            "The members and services of {path} do not follow its secrets. To take them along, leave the secrets in {}{path} \
             or move them back, and run: conclave project rename {path} NEW",
            mount.path()
        );
        Harm::new(HarmKind::Lockout, text)
    }))
}
