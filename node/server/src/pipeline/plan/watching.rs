//! Turns changes into events, and checks who may see them, on this node's current state.

use std::sync::Arc;

use conclave_access::token::load_caller;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{MountTable, Operation, ResolvedPath, View};
use conclave_kv::{references, statements};
use conclave_proto::secret::Secret;
use conclave_runtime::blocking::run_blocking;
use conclave_storage::Change;
use conclave_system::event::{Event, SealedChange};

use super::{LoadedMounts, identify_token, mounts, moved, with_fresh_keys};
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::long_read::{STEPS_MAX, StepLimitedView};
use crate::cluster::watchers::{Notification, event_id};
use crate::failure::Failure;
use crate::pipeline::access::permit_read;
use crate::registry::ENGINES;
use crate::seal::Unsealed;

/// The credentials of a subscription, kept to check its rights again for each event.
pub struct Subscriber {
    pub token: Secret<String>,
    pub origin: conclave_access::policy::iam::Origin,
    /// The path of the subscription itself.
    pub path: String,
}

/// Decrypts a change into its notification; `None` if it concerns no watcher.
///
/// # Errors
/// The node is sealed, or the change cannot be read.
pub fn notification(cluster: &Cluster, change: &Change) -> Result<Option<Notification>, Failure> {
    if change.key.first() == Some(&(Kind::RestoreMarker as u8)) {
        return Ok((change.key == plain_key(Kind::RestoreMarker)).then_some(Notification::All));
    }

    let name = cluster.name();
    let id = event_id(cluster.epoch_number(), change.at);
    with_mounts(cluster, |view, unsealed, table| {
        let Some(key) = RestoreMarker::load(view)?.slot.key_at(&change.key) else { return Ok(None) };
        let sealed = SealedChange {
            key: &key,
            before: change.before.as_deref(),
            after: change.after.as_deref(),
            time_ms: change.time_ms,
        };
        let Some(event) = Event::of(&unsealed.barrier, ENGINES, table, &sealed, (&*name, &*id))? else {
            return Ok(None);
        };

        // A renamed secret is not deleted, and no tool that mirrors it must think so.
        if table.resolve_path(&event.data_path).is_former() {
            return Ok(None);
        }

        // The change also causes events at the secrets that refer to this one, and at all former paths.
        let follow = |view: &dyn View| {
            let found = cluster.plan_on(view, change.time_ms, &unsealed.barrier, |ctx| {
                references::events(ctx, table, &event.event_type, &event.data_path)
            })?;
            let Some(found) = found else { return Ok(None) };
            let events = found.into_iter().enumerate().map(|(number, (mount, told))| {
                Event::new(
                    mount,
                    told,
                    Some("reference"),
                    change.time_ms,
                    (&*name, &format!("{id}-{number}")),
                )
            });
            let mut events: Vec<_> = events.collect();
            let former = events.iter().chain([&event]).flat_map(|event| moved::former_events(table, event));
            events.extend(Vec::from_iter(former));
            events.sort_unstable_by(|one, other| one.data_path.cmp(&other.data_path));
            Ok::<_, Failure>(Some(events))
        };

        // Most secrets have few referrers. A long search is repeated as blocking work.
        let limited = StepLimitedView::new(view, STEPS_MAX);
        let followed = match follow(&limited) {
            Err(_) if limited.excess().is_some() => run_blocking(|| follow(view)),
            followed => followed,
        };
        Ok(Some(Notification::Event { event, of_referrers: followed? }))
    })
}

/// Returns whether the subscriber may see `event`. Without an event, only checks that they may still watch.
///
/// # Errors
/// The subscriber has lost the right to watch, the node is sealed, or its state cannot be read.
pub fn may_see(cluster: &Cluster, subscriber: &Subscriber, event: Option<&Event>) -> Result<bool, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        cluster.optimistic_now(|view, now_ms| {
            let token = subscriber.token.expose();
            let caller = identify_token(view, unsealed, now_ms, token, subscriber.origin.address)?;
            permit_read(&caller.identity, &ResolvedPath::without_secret(&subscriber.path))?;
            let acl = caller.identity.acl();
            let Some(event) = event else { return Ok(true) };

            let table = mounts(view, unsealed, &LoadedMounts::default())?;
            let path = table.resolve_path(&event.data_path);
            if acl.is_root() || !(acl.has_statements() || event.has_resource_policies) {
                return Ok(acl.may_subscribe(path.present(), &event.event_type));
            }

            Ok(cluster.plan_on(view, now_ms, &unsealed.barrier, |ctx| {
                let caller = load_caller(ctx, &caller, &table, subscriber.origin)?;
                let metadata = event.metadata.as_deref().map(Vec::as_slice);
                statements::may_subscribe(ctx, &caller, &path, &event.event_type, metadata)
            })?)
        })
    })
}

/// Converts the path of a secret as people type it into the API path at which the secret is read.
///
/// # Errors
/// The node is sealed, or its state cannot be read.
pub fn watched_path(cluster: &Cluster, typed: &str) -> Result<String, Failure> {
    with_mounts(cluster, |_, _, table| {
        let known = ENGINES.api_path(table, Operation::Read, typed);
        Ok(known.map_or_else(|| typed.to_owned(), |(_, path)| path))
    })
}

/// Returns the mount table of this node's current state.
///
/// # Errors
/// The node is sealed, or its state cannot be read.
pub fn current_mounts(cluster: &Cluster) -> Result<Arc<MountTable>, Failure> {
    with_mounts(cluster, |_, _, table| Ok(Arc::clone(table)))
}

/// Calls `read` with this node's current view and its mount table, and caches a table that had to be loaded.
fn with_mounts<T>(
    cluster: &Cluster,
    read: impl Fn(&dyn View, &Unsealed, &Arc<MountTable>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        let loaded_mounts = LoadedMounts::default();
        let seen = cluster.optimistic_now(|view, _| {
            loaded_mounts.take();
            let table = mounts(view, unsealed, &loaded_mounts)?;
            read(view, unsealed, &table)
        });
        if let Some(table) = loaded_mounts.take() {
            unsealed.caches.mounts.store(Some(table));
        }
        seen
    })
}
