//! Compares an environment, its platform's list and the ledger, and says what a run must change.

use std::collections::BTreeMap;

use conclave_api::teams::SyncPlan;
use conclave_kernel::platform::{Evidence, KeyChange, Listing, RemoteKey};
use conclave_kernel::restore::listed;
use conclave_kernel::{Context, Error};
use conclave_proto::key_name::visible;

use super::limits;
use super::source::Source;
use crate::project::sync_ledger::{Entry, Ledger};
use crate::project::sync_record::{LiveSync, Order};

pub struct Inputs<'a> {
    pub sync: &'a LiveSync,
    pub source: &'a Source,
    pub ledger: &'a Ledger,
    pub listing: &'a Listing,
    /// The order that the run serves, if a person has asked for it.
    pub order: Option<&'a Order>,
}

#[derive(Default)]
pub struct Comparison {
    /// The writes, followed by the deletions.
    pub changes: Vec<KeyChange>,
    /// The entry that each key has once all changes are made, or `None` if it then leaves the ledger.
    pub entries: BTreeMap<String, Option<Entry>>,
    pub plan: SyncPlan,
}

impl Inputs<'_> {
    /// The inner error says everything that stops the run.
    pub fn compare(&self, ctx: &Context<'_>) -> Result<Result<Comparison, String>, Error> {
        let mut comparison = Comparison::default();
        let mut problems = self.ownership_problems(ctx)?;
        self.add_carried_keys(ctx, &mut comparison);
        self.add_former_keys(ctx, &mut comparison);

        let lost = self.source.lost_keys(self.ledger);
        let accepted = self.order.and_then(|order| order.accepted_loss.as_ref());
        if !lost.is_empty() && accepted != Some(&self.source.fingerprint) {
            problems.push(format!(
                "the secret that had {} is deleted, so nothing is changed. Restore it, or delete these keys at the \
                 platform too: {} -force",
                listed(lost),
                self.sync.run_command()
            ));
        }

        let destination = &self.sync.settings.destination;
        let deleted = &comparison.plan.delete;
        problems.extend(limits::problems(&destination.target, &self.source.keys, self.listing, deleted));
        if !problems.is_empty() {
            return Ok(Err(problems.join(". Also, ")));
        }

        let is_foreign = |name: &&String| !matches!(comparison.entries.get(*name), Some(Some(_)));
        comparison.plan.foreign_count = self.listing.keys().filter(is_foreign).count() - deleted.len();
        comparison.plan.destination = destination.shown();
        comparison.plan.guarded.clone_from(&self.source.guarded);
        Ok(Ok(comparison))
    }

    /// Returns a clause for each reason why keys of the environment are not the sync's to write.
    fn ownership_problems(&self, ctx: &Context<'_>) -> Result<Vec<String>, Error> {
        let mut taken = Vec::new();
        let mut blocked = BTreeMap::<&str, Vec<String>>::new();
        let mut foreign = Vec::new();
        for name in self.source.keys.keys() {
            let remote = self.listing.get(name);
            let may_take_over = self.order.is_some_and(|order| order.take_over.contains(name));
            if self.ledger.is_taken(ctx, name)? {
                taken.push(visible(name));
            } else if let Some(obstacle) = remote.and_then(|remote| remote.obstacle) {
                blocked.entry(obstacle).or_default().push(visible(name));
            } else if remote.is_some() && !self.ledger.own.contains_key(name) && !may_take_over {
                foreign.push(visible(name));
            }
        }

        let platform = self.sync.settings.destination.target.platform_name();
        let mut problems = Vec::new();
        if !foreign.is_empty() {
            problems.push(format!(
                "{platform} already has keys that this sync has not written, so nothing is changed. To overwrite them, \
                 give -take-over={}",
                foreign.join(",")
            ));
        }
        if !taken.is_empty() {
            problems.push(format!(
                "another sync owns {} at {platform}: remove that sync, or leave these keys out with -skip",
                listed(taken)
            ));
        }
        for (obstacle, names) in blocked {
            problems.push(format!(
                "at {platform}, {obstacle} has the name {}: remove it there, or leave the key out with -skip",
                listed(names)
            ));
        }
        Ok(problems)
    }

    /// Decides about each key that the environment has.
    fn add_carried_keys(&self, ctx: &Context<'_>, comparison: &mut Comparison) {
        let owner = self.sync.id();
        for (name, key) in &self.source.keys {
            let hash = Some(self.ledger.hash(ctx, name, &key.value));
            let mut entry = Entry {
                owner: owner.clone(),
                secret: key.secret.clone(),
                hash,
                stamp: None,
                is_drifted: false,
            };
            let remote = self.listing.get(name);
            let written = self.ledger.own.get(name).filter(|known| known.hash == entry.hash);

            let needs_write = match (remote, written) {
                (Some(RemoteKey { evidence: Evidence::Value(value), .. }), _) if *value == key.value => false,
                (Some(remote), Some(written)) => {
                    entry = Entry { secret: entry.secret, ..self.observed(ctx, name, written, remote) };
                    entry.is_drifted && self.order.is_some()
                }
                (None, _) | (_, None) => true,
            };
            if needs_write {
                entry.stamp = None;
                entry.is_drifted = false;
                comparison.changes.push(KeyChange { name: name.clone(), value: Some(key.value.clone()) });
                let plan = &mut comparison.plan;
                let names = if remote.is_some() { &mut plan.update } else { &mut plan.create };
                names.push(name.clone());
            } else {
                comparison.plan.unchanged_count += 1;
            }
            comparison.entries.insert(name.clone(), Some(entry));
        }
    }

    /// Decides about each key that only the ledger has.
    fn add_former_keys(&self, ctx: &Context<'_>, comparison: &mut Comparison) {
        for (name, known) in self.ledger.own.iter().filter(|(name, _)| !self.source.keys.contains_key(*name))
        {
            let mut entry = None;
            if let Some(remote) = self.listing.get(name)
                && remote.obstacle.is_none()
                && !self.source.skips(name)
            {
                // A value that somebody else has put there goes only at a person's request.
                let observed = self.observed(ctx, name, known, remote);
                if observed.is_drifted && self.order.is_none() {
                    entry = Some(observed);
                } else {
                    comparison.changes.push(KeyChange { name: name.clone(), value: None });
                    comparison.plan.delete.push(name.clone());
                }
            }
            comparison.entries.insert(name.clone(), entry);
        }
    }

    /// Returns an entry with what the platform shows of its key.
    fn observed(&self, ctx: &Context<'_>, name: &str, known: &Entry, remote: &RemoteKey) -> Entry {
        let mut entry = known.clone();
        let Some(hash) = &known.hash else { return entry };
        match &remote.evidence {
            Evidence::Nothing => {}
            Evidence::Stamp(stamp) => {
                entry.is_drifted = entry.stamp.get_or_insert_with(|| stamp.clone()) != stamp
            }
            Evidence::Value(value) => entry.is_drifted = self.ledger.hash(ctx, name, value) != *hash,
        }
        entry
    }
}
