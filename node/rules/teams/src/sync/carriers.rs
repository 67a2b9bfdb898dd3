//! Finds the syncs that carry a key: for reviews of access, for leaks, and for rotations that must not revoke a value
//! which a platform still uses.

use std::collections::BTreeSet;

use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;

use super::source::{Source, remote_name, secret_hash};
use crate::project::sync_ledger::Ledger;
use crate::project::sync_record::{self, LiveSync, Progress};
use crate::project::{Project, resolution};

/// A sync that carries a key.
pub struct Carrier {
    /// The sync's project, which may be another than the key's.
    pub project: Project,
    pub environment: String,
    pub name: String,
    pub destination: String,
    /// The names at the platform that have, or may have, a value which comes from the key.
    pub keys: Vec<String>,
    /// Why the platform may still use an earlier value, if it may.
    pub waits_for: Option<String>,
}

impl Carrier {
    pub fn title(&self) -> String {
        sync_record::title(&self.name, &self.project.folder(&self.environment), &self.destination)
    }
}

/// Returns the syncs that carry `key` of the secret at `secret`, directly, by inheritance or through references. With
/// `None`, any key of that secret counts. `secret` is a path as `kv get` takes it. No rights are checked.
pub fn carriers(ctx: &Context<'_>, secret: &str, key: Option<&str>) -> Result<Vec<Carrier>, Error> {
    let table = MountTable::load_shared(ctx.view, ctx.barrier)?;
    let moved = table.moved_to(secret);
    let secret = moved.as_deref().unwrap_or(secret);
    let mut found = Vec::new();
    LiveSync::each(ctx, None, |sync| {
        found.extend(carrier(ctx, &table, sync, secret, key)?);
        Ok(())
    })?;
    found.sort_by_cached_key(Carrier::title);
    Ok(found)
}

/// Returns a clause about a sync that carries the key and has not delivered its current value, if there is such a sync.
pub fn undelivered(ctx: &Context<'_>, secret: &str, key: Option<&str>) -> Result<Option<String>, Error> {
    Ok(carriers(ctx, secret, key)?.iter().find_map(|carrier| {
        // The readers of a rotation's state may have no right to know another project's sync.
        let own_folder = format!("{}{}/", carrier.project.mount, carrier.project.name);
        let reason = carrier.waits_for.as_ref()?;
        Some(if secret.starts_with(&own_folder) {
            format!("{} has not delivered: {reason}", carrier.title())
        } else {
            format!("a sync of the project {} has not delivered", carrier.project.name)
        })
    }))
}

fn carrier(
    ctx: &Context<'_>,
    table: &MountTable,
    sync: LiveSync,
    secret: &str,
    key: Option<&str>,
) -> Result<Option<Carrier>, Error> {
    let target = &sync.settings.destination.target;
    let dependents = resolution::dependent_keys(ctx, table, (&sync.project, &sync.environment), secret, key)?;
    let folder = format!("{}{}", sync.project.mount, sync.place());
    let own_name = resolution::name_in_folder(&folder, secret);
    let may_refer = may_refer_to(&sync, secret);
    if dependents.is_empty() && own_name.is_none() && !may_refer {
        return Ok(None);
    }

    let source = Source::read(ctx, &sync)?;
    let ledger = sync.ledger(ctx)?;
    let mut names = BTreeSet::from_iter(dependents.iter().map(|key| remote_name(target, key)));
    names.retain(|name| match &source {
        Ok(source) => source.keys.contains_key(name) || ledger.own.contains_key(name),
        Err(_) => !sync.settings.skipped.contains(name),
    });

    // The platform may still have keys that the secret has lost.
    if let Some(own_name) = own_name {
        let hash = secret_hash(ctx, own_name);
        let wanted = key.map(|key| remote_name(target, key));
        for (name, entry) in &ledger.own {
            if entry.secret == hash && wanted.as_ref().is_none_or(|wanted| wanted == name) {
                names.insert(name.clone());
            }
        }
    }
    // A key that has left the environment, and not yet the platform, may have been a reference to the secret.
    if may_refer && let Ok(source) = &source {
        names.extend(ledger.own.keys().filter(|name| !source.keys.contains_key(*name)).cloned());
    }
    if names.is_empty() {
        return Ok(None);
    }

    let progress = Progress::require(ctx, &mut Txn::default(), &sync.id())?;
    let waits_for = waits_for(ctx, &progress, source.as_ref().ok(), &ledger, &names);
    Ok(Some(Carrier {
        destination: sync.settings.destination.shown(),
        project: sync.project,
        environment: sync.environment.name,
        name: sync.name,
        keys: names.into_iter().collect(),
        waits_for,
    }))
}

/// Whether the sync's environment is allowed to refer to a secret outside it.
fn may_refer_to(LiveSync { project, environment, .. }: &LiveSync, secret: &str) -> bool {
    let parent = project
        .parent(environment)
        .map(|parent| format!("{}{}", project.mount, project.folder(&parent.name)));
    let shared = project.shares(environment).map(|shared| shared.split().0);
    shared.chain(parent).any(|path| is_at_or_below(secret, path.trim_end_matches('/')))
}

fn waits_for(
    ctx: &Context<'_>,
    progress: &Progress,
    source: Option<&Source>,
    ledger: &Ledger,
    names: &BTreeSet<String>,
) -> Option<String> {
    let is_written = |name: &String| {
        let Some((key, entry)) = source.and_then(|source| source.keys.get(name)).zip(ledger.own.get(name))
        else {
            return false;
        };
        entry.hash == Some(ledger.hash(ctx, name, &key.value))
    };
    let is_drifted = |name: &String| ledger.own.get(name).is_some_and(|entry| entry.is_drifted);

    let reason = if !names.iter().all(is_written) {
        "it has not written the key yet"
    } else if names.iter().any(is_drifted) {
        "somebody has changed the key at the platform"
    } else if !progress.released_task.is_empty() {
        return Some("its release at Heroku has not been seen to end".to_owned());
    } else if progress.rollout.is_some() {
        "no deployment with the new values is live yet"
    } else {
        return None;
    };
    Some(if progress.failure.is_some() {
        format!("{reason}, and its last run has failed")
    } else {
        reason.to_owned()
    })
}
