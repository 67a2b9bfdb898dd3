//! Messages about a project's changes, for the receivers of the topic `changes`. No message contains a secret's value.
//!
//! Writes do not queue these messages. Instead, the leader compares the project with a `Progress` record of
//! what the receiver has been told. One transaction queues the message and saves the new progress, so each
//! change is queued once, whichever node leads.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::policy::{Acl, Caller};
use conclave_api::teams::{ActivityAction, ActivityEntry, ActivityKind};
use conclave_kernel::backend::RecordTypes;
use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, hold, stored};
use conclave_proto::log::Txn;
use conclave_schema::{Encode as _, Response};
use conclave_system::alert::Settings;
use conclave_system::alert::outbox::{
    CHANGES_TYPE, Message, ProjectNames, Queue, Selection, Subscription, quoted,
};
use serde::{Deserialize, Serialize};

use super::event::{Event, Events, Position, Reader, entry};
use super::members::Groups;
use crate::project::{Environment, Project};

/// How far each comparison looks back before the previous comparison. An event carries the time at which it was
/// planned, so it can be committed after a comparison that has a later time.
const OVERLAP_MS: u64 = 60_000;
/// Maximum number of entries in a message's data.
const ENTRIES_MAX: usize = 50;
/// Maximum number of entries that a message's text describes.
const LINES_MAX: usize = 10;
/// Maximum number of added, of changed and of removed keys that an entry of a message names.
const KEYS_MAX: usize = 50;

pub const PROJECT_NAMES: ProjectNames = ProjectNames { parse: parse_selection, show: show_selection };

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

/// Returns the fixed name of each project that a receiver has selected, with the key prefixes of the records
/// whose changes can make a message about it.
pub fn watched_projects(ctx: &Context<'_>) -> Result<BTreeMap<String, Vec<Vec<u8>>>, Error> {
    let settings = Settings::load(ctx.view, ctx.barrier)?;
    let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
    let mut watched = BTreeMap::new();
    Project::each(ctx, |project| {
        if !settings.subscriptions().any(|(_, subscription)| subscription.concerns(project.fixed_name())) {
            return Ok(());
        }

        let mut prefixes = vec![Project::key(ctx.barrier, project.fixed_name())];
        if let Ok(mount) = project.require_mount(&mounts) {
            prefixes.push(ctx.barrier.key(Kind::KvMeta, [mount.uuid(), &project.name]));
        }
        let Groups { of_roles, teams } = Groups::load(ctx, &project)?;
        let groups = of_roles.iter().map(|(_, group)| group).chain(&teams);
        prefixes.extend(groups.map(|group| ctx.barrier.key(Kind::Group, [group.id.as_str()])));
        watched.insert(project.fixed_name().to_owned(), prefixes);
        Ok(())
    })?;
    Ok(watched)
}

/// The number and the creation time of each readable secret's current version, by the fixed name of its
/// environment and by its name.
type Versions = BTreeMap<String, BTreeMap<String, (u64, u64)>>;

/// What a receiver has been told about a project.
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    /// When the subscription began or the project was created, whichever is later. Earlier events are not sent.
    start_ms: u64,
    /// The time of the comparison that produced this record.
    compared_ms: u64,
    /// The positions of the events within [`OVERLAP_MS`] before `compared_ms`, so that they are not sent again.
    recent: BTreeSet<String>,
    /// The secrets' versions at `compared_ms`. Comparing them reveals changes that leave no event, such as a restore.
    versions: Versions,
}

#[derive(Response)]
struct Notice {
    project: String,
    /// All environments that have changed. An entry that is left out adds its environment even if it wrote the same
    /// values again, because its versions are not opened.
    environments: BTreeSet<String>,
    /// The changes that have events, newest first, followed by the changes that left no event.
    entries: Vec<ActivityEntry>,
    /// Whether entries or keys are left out.
    truncated: bool,
}

/// Queues a message for a receiver if the project with this fixed name has changed since the last message.
///
/// # Errors
/// [`Error::Invalid`]: the receiver's queue is full. A later message then includes these changes.
pub fn plan(
    ctx: &mut Context<'_>,
    types: RecordTypes,
    receiver: &str,
    fixed_name: &str,
) -> Result<Option<Txn>, Error> {
    let settings = Settings::load(ctx.view, ctx.barrier)?;
    let subscription = settings.subscriptions().find(|(name, _)| *name == receiver);
    let Some((_, subscription)) = subscription.filter(|(_, one)| one.concerns(fixed_name)) else {
        return Ok(None);
    };
    let Some(project) = Project::find_fixed(ctx, fixed_name)?.map(|found| found.value) else {
        return Ok(None);
    };
    // A held cluster may be a copy, which must not start a deployment.
    if hold::is_cluster_held(ctx.view, ctx.barrier)? {
        return Ok(None);
    }

    let queue = Queue(receiver);
    let key = queue.progress_key(ctx, fixed_name);
    let found = stored::load::<Progress>(ctx.view, ctx.barrier, &key, 0)?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let start_ms = subscription.since_ms.max(project.created_ms);
    let before = match found {
        Some(found) if found.value.start_ms == start_ms => found.value,
        // Progress from an earlier subscription, or for an earlier project of this name, does not count.
        _ => Progress { start_ms, ..Progress::default() },
    };

    let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
    let reader = Reader { project: &project, mounts: &mounts, types, caller: &Caller::from(Acl::root()) };
    let (notice, after) = compare(ctx, &reader, subscription, &before)?;
    if notice.entries.is_empty() && after.versions == before.versions {
        return Ok(None);
    }

    let mut txn = Txn::default();
    settings.require_unchanged(&mut txn);
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, "changes", &after, 0)?;
    if !notice.entries.is_empty() {
        let id = format!("changes-{}", new_uuid(ctx));
        let message = Message::new(id, CHANGES_TYPE, ctx.now_ms, &notice.text(), &notice.to_json());
        queue.push_unless_full(ctx, &mut txn, &message)?;
    }
    Ok(Some(txn))
}

/// Returns the changes that the receiver has not been told of, and the progress to save with their message.
fn compare(
    ctx: &Context<'_>,
    reader: &Reader<'_>,
    subscription: &Subscription,
    before: &Progress,
) -> Result<(Notice, Progress), Error> {
    let project = reader.project;
    let mut events = Events::new(before.compared_ms.saturating_sub(OVERLAP_MS).max(before.start_ms), None);
    let versions = scan_secrets(ctx, reader, subscription, &mut events)?;
    reader.add_other_events(ctx, &mut events)?;

    let is_selected = |entry: &ActivityEntry| {
        let environment = entry.environment.as_ref().and_then(|name| project.environment(name).ok());
        selects(subscription, project, environment)
    };
    let mut notice = Notice {
        project: project.name.clone(),
        environments: BTreeSet::new(),
        entries: Vec::new(),
        truncated: false,
    };

    // An event that a restore has undone stays in `recent`, because another restore can bring the event back.
    let is_recent = |position: &Position| position.at_ms + OVERLAP_MS >= ctx.now_ms;
    let mut recent = before.recent.clone();
    recent.retain(|text| Position::parse(text).is_ok_and(|position| is_recent(&position)));

    let mut secrets_with_events = BTreeSet::new();
    for (position, event) in events.newest_first() {
        if is_recent(position) {
            recent.insert(position.to_string());
        }
        if before.recent.contains(&position.to_string()) {
            continue;
        }

        if let Event::Secret { environment, history, .. } = event {
            secrets_with_events.insert((environment.fixed_name(), history.name.as_str()));
            // The versions of an entry that would be left out need not be opened.
            if notice.entries.len() >= ENTRIES_MAX {
                notice.environments.insert(environment.name.clone());
                notice.truncated = true;
                continue;
            }
        }
        for entry in reader.entries(ctx, position.at_ms, event)?.into_iter().filter(is_selected) {
            notice.add(entry);
        }
    }

    // Report the secrets whose current version has changed without an event.
    for (fixed_name, new) in &versions {
        let Some(old) = before.versions.get(fixed_name) else { continue };
        for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            if old.get(name) != new.get(name)
                && !secrets_with_events.contains(&(fixed_name.as_str(), name.as_str()))
            {
                notice.add(entry_without_event(ctx, project, (fixed_name, name), new.get(name)));
            }
        }
    }
    Ok((notice, Progress { start_ms: before.start_ms, compared_ms: ctx.now_ms, recent, versions }))
}

/// Whether a receiver gets the changes of an environment, or with `None`, those of the project itself. Selecting a
/// preview also selects its parent, whose changes it inherits.
fn selects(subscription: &Subscription, project: &Project, environment: Option<&Environment>) -> bool {
    let is_named = |one: Option<&Environment>| {
        subscription.selects(project.fixed_name(), one.map(Environment::fixed_name))
    };
    if is_named(environment) {
        return true;
    }

    let Some(parent) = environment else { return false };
    project.environments.iter().any(|one| project.parent(one) == Some(parent) && is_named(Some(one)))
}

/// Adds the events of the secrets in the selected environments, and returns their current versions.
fn scan_secrets<'a>(
    ctx: &Context<'_>,
    reader: &Reader<'a>,
    subscription: &Subscription,
    events: &mut Events<'a>,
) -> Result<Versions, Error> {
    let project = reader.project;
    let mut versions = Versions::new();
    for environment in &project.environments {
        if !selects(subscription, project, Some(environment)) {
            continue;
        }
        let of_environment = versions.entry(environment.fixed_name().to_owned()).or_default();
        reader.each_secret(ctx, environment, |history| {
            if let Some(version) = history.current_version(ctx.now_ms) {
                of_environment.insert(history.name.clone(), version);
            }
            events.add_secret(ctx, environment, history, usize::MAX);
        })?;
    }
    Ok(versions)
}

/// Returns the entry for a secret whose current version has changed at an unknown time, by an unknown author.
fn entry_without_event(
    ctx: &Context<'_>,
    project: &Project,
    (fixed_environment, name): (&str, &str),
    current: Option<&(u64, u64)>,
) -> ActivityEntry {
    let environment = project.fixed_environment(fixed_environment).map_or(fixed_environment, |one| &one.name);
    let path = format!("{}{}/{name}", project.mount, project.folder(environment));
    let action = if current.is_some() { ActivityAction::Restored } else { ActivityAction::Removed };
    ActivityEntry {
        environment: Some(environment.to_owned()),
        path: Some(path.trim_end_matches('/').to_owned()),
        version: current.map(|(number, _)| *number),
        ..entry(ctx.now_ms, ActivityKind::Secret, action, name)
    }
}

impl Notice {
    fn add(&mut self, mut entry: ActivityEntry) {
        if let Some(keys) = &mut entry.keys {
            let lists = [&mut keys.added, &mut keys.changed, &mut keys.removed];
            // A deployment that writes the same values again must not start the next deployment.
            if lists.iter().all(|names| names.is_empty()) {
                return;
            }
            for names in lists {
                self.truncated |= names.len() > KEYS_MAX;
                names.truncate(KEYS_MAX);
            }
        }

        self.environments.extend(entry.environment.clone());
        if self.entries.len() < ENTRIES_MAX {
            self.entries.push(entry);
        } else {
            self.truncated = true;
        }
    }

    /// Returns the text that a chat shows.
    fn text(&self) -> String {
        let mut lines = vec![format!("Changes in {}", quoted(&self.project))];
        for entry in self.entries.iter().take(LINES_MAX) {
            let place =
                entry.environment.as_ref().map(|name| format!("{}: ", quoted(name))).unwrap_or_default();
            let author = entry.by.as_deref().map_or_else(|| "somebody".to_owned(), quoted);
            lines.push(format!("{place}{author} {}", entry.describe(quoted)));
        }
        if self.truncated || self.entries.len() > LINES_MAX {
            lines.push(format!("For the rest: `conclave project activity {}`", self.project));
        }
        lines.join("\n")
    }
}
