//! Finds what the receivers of a project's changes have not been told yet.
//!
//! Writes do not queue messages. Instead, the leader compares the project with each receiver's `Progress`. One
//! transaction queues the message and saves the new progress, so each change is queued once, whichever node leads.
//!
//! A chat hears of every event. A deploy hook hears only that the digest of an environment's values has changed,
//! and the events merely explain that.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::policy::{Acl, Caller};
use conclave_api::teams::{ActivityAction, ActivityEntry, ActivityKind};
use conclave_kernel::backend::RecordTypes;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, hold};
use conclave_proto::log::Txn;
use conclave_system::alert::Settings;
use conclave_system::alert::outbox::project_hook::{self, HookName, require_receiver};
use conclave_system::alert::outbox::{Projects, Queue, Selection, Subscription, Topic};

use super::event::{Event, Events, Reader, entry};
use super::members::Groups;
use super::notice::Notice;
use super::progress::{Digests, Progress};
use crate::project::{Environment, Project, resolution, sync_record};

pub const PROJECTS: Projects = Projects { parse: parse_selection, show: show_selection, note_values };

fn parse_selection(ctx: &Context<'_>, typed: &str) -> Result<Selection, Error> {
    let (name, environment) = typed.split_once('/').unzip();
    let project = Project::require(ctx, &mut Txn::default(), name.unwrap_or(typed))?;
    let environment = environment.map(|name| project.environment(name)).transpose()?;
    Ok(Selection {
        project: project.fixed_name().to_owned(),
        environment: environment.map(|environment| environment.fixed_name().to_owned()),
    })
}

fn show_selection(ctx: &Context<'_>, selection: &Selection) -> Result<String, Error> {
    let project = Project::find_fixed(ctx, &selection.project)?.map(|found| found.value);
    let name = project.as_ref().map_or(&selection.project, |project| &project.name);
    let Some(fixed_name) = &selection.environment else { return Ok(name.clone()) };
    let environment = project.as_ref().and_then(|project| project.fixed_environment(fixed_name));
    Ok(format!("{name}/{}", environment.map_or(fixed_name, |environment| &environment.name)))
}

/// Saves the present digests with a new subscription, so that even a change right afterwards is noticed. A
/// subscription to all projects gets them with its first comparison instead.
fn note_values(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    receiver: &str,
    subscription: &Subscription,
) -> Result<(), Error> {
    let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
    for fixed_name in BTreeSet::from_iter(subscription.selections.iter().map(|selection| &selection.project))
    {
        let Some(project) = Project::find_fixed(ctx, fixed_name)?.map(|found| found.value) else { continue };
        let mut noting = Txn::default();
        if Progress::require(ctx, &mut noting, (receiver, subscription), &project)?.is_some() {
            continue;
        }

        let mut progress = Progress::new(subscription, &project);
        for environment in project.environments.iter().filter(|one| watches(subscription, &project, one)) {
            let digest = resolution::summary(ctx, &mounts, &project, environment)?.digest;
            progress.digests.insert(environment.fixed_name().to_owned(), digest);
        }
        progress.put(ctx, &mut noting, receiver, &project)?;
        txn.append(noting);
    }
    Ok(())
}

/// Returns the fixed names of the projects that may have a receiver or a sync.
pub fn watched_projects(ctx: &Context<'_>) -> Result<BTreeSet<String>, Error> {
    let mut projects = BTreeSet::new();
    project_hook::each(ctx, None, |hook, _| {
        projects.insert(hook.project.to_owned());
        Ok(())
    })?;
    sync_record::each(ctx, None, |sync, _| {
        projects.insert(sync.project.to_owned());
        Ok(())
    })?;

    let settings = Settings::load(ctx.view, ctx.barrier)?;
    let subscriptions =
        Vec::from_iter(settings.receivers().filter_map(|(_, receiver)| receiver.subscription));
    if subscriptions.iter().any(|subscription| subscription.selections.is_empty()) {
        Project::each(ctx, |project| {
            projects.insert(project.fixed_name().to_owned());
            Ok(())
        })?;
    }
    projects
        .extend(subscriptions.into_iter().flat_map(|one| one.selections).map(|selection| selection.project));
    Ok(projects)
}

/// Returns the fixed name of the project that the record of a project, a hook or a sync belongs to, if that record exists.
pub fn project_of_record(ctx: &Context<'_>, key: &[u8]) -> Result<Option<String>, Error> {
    let Some(record) = ctx.view.get(key)? else { return Ok(None) };
    let path = ctx.barrier.open(key, &record.sealed)?.path;
    Ok(Some(HookName::parse(&path).map_or(path.as_str(), |hook| hook.project).to_owned()))
}

/// The result of comparing one project. It is empty if the project is gone, or has neither a receiver nor a sync.
#[derive(Default)]
pub struct Comparison {
    /// One transaction for each receiver that has something to note. A receiver whose queue is full has an error
    /// instead, and a later comparison includes its changes.
    pub plans: Vec<Result<Txn, Error>>,
    /// The names of the queues of the project's deploy hooks.
    pub hooks: Vec<String>,
    /// The IDs of the syncs of the environments that were compared.
    pub syncs: Vec<String>,
    /// The keys whose records, or any below them, can cause the next message. They are listed by the fixed name of
    /// each environment that was compared, and under `None` for the project itself.
    pub inputs: BTreeMap<Option<String>, Vec<Vec<u8>>>,
}

/// Compares the project with this fixed name. Only the secrets of the environments in `only` are read, or with
/// `None`, those of all that a receiver watches.
pub fn compare(
    ctx: &mut Context<'_>,
    types: RecordTypes,
    fixed_name: &str,
    only: Option<&BTreeSet<String>>,
) -> Result<Comparison, Error> {
    let mut comparison = Comparison::default();
    let Some(project) = Project::find_fixed(ctx, fixed_name)?.map(|found| found.value) else {
        return Ok(comparison);
    };
    let listeners = listeners(ctx, &project)?;
    let is_wanted = |environment: &str| only.is_none_or(|only| only.contains(environment));
    let mut synced = BTreeSet::new();
    sync_record::each(ctx, Some(fixed_name), |sync, _| {
        synced.insert(sync.environment.to_owned());
        if is_wanted(sync.environment) {
            comparison.syncs.push(sync.id());
        }
        Ok(())
    })?;
    if listeners.is_empty() && synced.is_empty() {
        return Ok(comparison);
    }

    // Without its mount, a project has no values to deploy. Its digests stay as they are until the mount is back.
    let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
    let has_mount = project.require_mount(&mounts).is_ok();
    let mut digests = Digests::new();
    for environment in &project.environments {
        let is_watched = synced.contains(environment.fixed_name())
            || listeners.iter().any(|one| watches(&one.subscription, &project, environment));
        if has_mount && is_watched && is_wanted(environment.fixed_name()) {
            let summary = resolution::summary(ctx, &mounts, &project, environment)?;
            let folder = format!("{}{}", project.mount, project.folder(&environment.name));
            let inputs = secret_keys(ctx, &mounts, &folder, &summary.dependencies);
            comparison.inputs.insert(Some(environment.fixed_name().to_owned()), inputs);
            digests.insert(environment.fixed_name().to_owned(), summary.digest);
        }
    }
    comparison.inputs.insert(None, own_keys(ctx, &project)?);

    let reader = Reader { project: &project, mounts: &mounts, types, caller: &Caller::from(Acl::root()) };
    for listener in listeners {
        comparison.plans.extend(listener.plan(ctx, &reader, &digests).transpose());
        if listener.is_hook {
            comparison.hooks.push(listener.name);
        }
    }
    Ok(comparison)
}

/// Returns the keys of the project's record, its hooks, its syncs, its leavers and its groups.
fn own_keys(ctx: &Context<'_>, project: &Project) -> Result<Vec<Vec<u8>>, Error> {
    let fixed_name = project.fixed_name();
    let mut keys = vec![
        Project::key(ctx.barrier, fixed_name),
        project_hook::prefix(ctx, Some(fixed_name)),
        sync_record::prefix(ctx, Some(fixed_name)),
    ];
    keys.push(crate::review::leaver::roles_prefix(ctx, project));
    let Groups { of_roles, teams } = Groups::load(ctx, project)?;
    let groups = of_roles.iter().map(|(_, group)| group).chain(&teams);
    keys.extend(groups.map(|group| ctx.barrier.key(Kind::Group, [group.id.as_str()])));
    Ok(keys)
}

/// Returns the keys of an environment's folder, and of the secrets elsewhere that its values depend on.
fn secret_keys(
    ctx: &Context<'_>,
    mounts: &MountTable,
    folder: &str,
    dependencies: &BTreeSet<String>,
) -> Vec<Vec<u8>> {
    let inside = format!("{folder}/");
    let elsewhere = dependencies.iter().map(String::as_str).filter(|path| !path.starts_with(&inside));

    let mut keys = Vec::new();
    for (mount, path) in elsewhere.chain([folder]).filter_map(|typed| mounts.resolve(typed)) {
        let moved = mount.moved_to(path);
        let segments = [mount.uuid()].into_iter().chain(moved.as_deref().unwrap_or(path).split('/'));
        let kind = if mount.is_versioned() { Kind::KvMeta } else { Kind::KvV1 };
        keys.push(ctx.barrier.key(kind, segments));
    }
    keys
}

/// A receiver of one project's changes.
struct Listener {
    /// The name of the receiver's queue.
    name: String,
    subscription: Subscription,
    is_hook: bool,
}

fn listeners(ctx: &Context<'_>, project: &Project) -> Result<Vec<Listener>, Error> {
    let settings = Settings::load(ctx.view, ctx.barrier)?;
    let mut receivers = Vec::from_iter(
        settings.receivers_of(Topic::Changes).map(|(name, receiver)| (name.to_owned(), receiver)),
    );
    project_hook::each(ctx, Some(project.fixed_name()), |name, hook| {
        if hook.project_id.as_ref() == Some(&project.id) {
            receivers.push((name.id(), hook));
        }
        Ok(())
    })?;

    let mut listeners = Vec::new();
    for (name, receiver) in receivers {
        let is_hook = receiver.is_deploy_hook();
        if let Some(subscription) = receiver.subscription.filter(|one| one.concerns(project.fixed_name())) {
            listeners.push(Listener { name, subscription, is_hook });
        }
    }
    Ok(listeners)
}

fn selects(subscription: &Subscription, project: &Project, environment: Option<&Environment>) -> bool {
    subscription.selects(project.fixed_name(), environment.map(Environment::fixed_name))
}

/// Whether a receiver's messages have the events of an environment. That includes the parent of a selected preview,
/// whose changes the preview inherits.
fn watches(subscription: &Subscription, project: &Project, environment: &Environment) -> bool {
    let is_selected = |one: &Environment| selects(subscription, project, Some(one));
    let is_its_preview = |one: &Environment| project.parent(one) == Some(environment);
    is_selected(environment) || project.environments.iter().any(|one| is_selected(one) && is_its_preview(one))
}

impl Listener {
    /// Plans to save the receiver's progress, and to queue its message. `digests` has the environments to compare.
    fn plan(
        &self,
        ctx: &mut Context<'_>,
        reader: &Reader<'_>,
        digests: &Digests,
    ) -> Result<Option<Txn>, Error> {
        let project = reader.project;
        let mut txn = Txn::default();
        require_receiver(ctx, &mut txn, &self.name)?;
        let saved = Progress::require(ctx, &mut txn, (&self.name, &self.subscription), project)?;

        // A held cluster may be a copy, so its changes wait for the activation. A hook that has come from a backup
        // has no progress, and starts from the restored values.
        let is_held = hold::is_cluster_held(ctx.view, ctx.barrier)?;
        if is_held && (saved.is_some() || !self.is_hook) {
            return Ok(None);
        }
        let before = saved.unwrap_or_else(|| {
            let mut progress = Progress::new(&self.subscription, project);
            if self.is_hook {
                progress.compared_ms = ctx.now_ms;
            }
            progress
        });

        let (notice, Some(after)) = self.find_changes(ctx, reader, &before, digests)? else {
            return Ok(None);
        };
        after.put(ctx, &mut txn, &self.name, project)?;
        let is_due = if self.is_hook {
            self.has_new_values(ctx, project, &notice, (&before, &after))
        } else {
            !notice.is_empty()
        };
        if is_due && !is_held {
            let message = notice.to_message(ctx);
            Queue(&self.name).push_unless_full(ctx, &mut txn, &message)?;
        }
        Ok(Some(txn))
    }

    /// Returns the changes that the receiver has not been told of, and the new progress if there is any.
    fn find_changes(
        &self,
        ctx: &Context<'_>,
        reader: &Reader<'_>,
        before: &Progress,
        digests: &Digests,
    ) -> Result<(Notice, Option<Progress>), Error> {
        let project = reader.project;
        let is_watched = |one: &Environment| watches(&self.subscription, project, one);
        let mut after = before.clone();
        after.digests.retain(|fixed_name, _| project.fixed_environment(fixed_name).is_some());

        let mut events = Events::new(before.since_ms(), None);
        for environment in &project.environments {
            if let Some(digest) = digests.get(environment.fixed_name())
                && is_watched(environment)
            {
                after.digests.insert(environment.fixed_name().to_owned(), digest.clone());
                reader.each_secret(ctx, environment, |history| {
                    events.add_secret(ctx, environment, history, usize::MAX);
                })?;
            }
        }
        if !self.is_hook {
            reader.add_other_events(ctx, &mut events)?;
        }

        let mut notice = Notice::new(&project.name);
        let untold = Vec::from_iter(events.newest_first().filter(|(position, _)| !before.has_told(position)));
        for (position, event) in &untold {
            if let Event::Secret { environment, .. } = event {
                if self.is_hook && differs(environment, (before, &after)) == Some(false) {
                    continue;
                }
                // The versions of an entry that would be left out need not be opened.
                if notice.is_full() {
                    notice.leave_out(&environment.name);
                    continue;
                }
            }
            for entry in reader.entries(ctx, position.at_ms, event)? {
                let environment = entry.environment.as_ref().and_then(|name| project.environment(name).ok());
                if environment.map_or_else(|| selects(&self.subscription, project, None), is_watched) {
                    notice.add(entry);
                }
            }
        }

        // Values also change without an event in their environment: through a reference, or by a restore. Parents
        // come before their previews.
        for environment in
            project.environments.iter().filter(|one| differs(one, (before, &after)) == Some(true))
        {
            if has_entries(&notice, project, environment) {
                notice.add_environment(&environment.name);
            } else {
                notice.add(entry_without_event(ctx, environment));
            }
        }

        if untold.is_empty() && after.digests == before.digests {
            return Ok((notice, None));
        }
        after.advance(ctx.now_ms, untold.into_iter().map(|(position, _)| position.clone()));
        Ok((notice, Some(after)))
    }

    /// Whether the values of an environment that the hook has selected have changed.
    fn has_new_values(
        &self,
        ctx: &Context<'_>,
        project: &Project,
        notice: &Notice,
        progress: (&Progress, &Progress),
    ) -> bool {
        project.environments.iter().any(|one| {
            // An expired preview loses its secrets in several steps, none of which is worth a deployment.
            let has_expired = project.expiry_ms(one).is_some_and(|expiry_ms| expiry_ms <= ctx.now_ms);
            // Without an earlier digest, as after an upgrade, only events can tell.
            let has_changed = differs(one, progress).unwrap_or_else(|| has_entries(notice, project, one));
            has_changed && !has_expired && selects(&self.subscription, project, Some(one))
        })
    }
}

/// Whether an environment's digest has changed. Returns `None` if it had none.
fn differs(environment: &Environment, (before, after): (&Progress, &Progress)) -> Option<bool> {
    let old = before.digests.get(environment.fixed_name())?;
    Some(after.digests.get(environment.fixed_name()) != Some(old))
}

/// Whether a notice tells of an environment, or of the parent that it inherits from.
fn has_entries(notice: &Notice, project: &Project, environment: &Environment) -> bool {
    project.parent(environment).into_iter().chain([environment]).any(|one| notice.has_environment(&one.name))
}

/// Returns the entry for values that have changed at an unknown time, by an unknown author.
fn entry_without_event(ctx: &Context<'_>, environment: &Environment) -> ActivityEntry {
    ActivityEntry {
        environment: Some(environment.name.clone()),
        settings: vec!["values".to_owned()],
        ..entry(ctx.now_ms, ActivityKind::Environment, ActivityAction::Changed, &environment.name)
    }
}
