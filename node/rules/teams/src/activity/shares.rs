//! The activity of shares. A share is stored in the project that gets it, so the project that owns the secret finds it in
//! the histories of the others.

use std::rc::Rc;

use conclave_api::teams::ActivityAction::{Added, Removed};
use conclave_api::teams::{ActivityAction, ActivityEntry, ActivityKind};
use conclave_kernel::{Context, Error};

use super::event::{Event, Events, ObjectChange, Reader, entry};
use super::settings::ENVIRONMENTS;
use crate::project::{Environment, Project, Shared, Shares};

impl<'a> Reader<'a> {
    /// Returns what `receiver` has gained and lost between two states of one of its environments, under the present paths.
    pub fn changed_shares(
        &self,
        receiver: &Project,
        old: &Environment,
        new: &Environment,
    ) -> Vec<(ActivityAction, Shared)> {
        // Shares are compared by their IDs, because a rename of a shared secret is no change of a share.
        let present = receiver.fixed_environment(new.fixed_name());
        let mut changes = Vec::new();
        for (action, holder, other) in [(Added, new, old), (Removed, old, new)] {
            for share in holder.shared.all().filter(|share| other.shared.by_id(&share.id).is_none()) {
                let shared = match present.and_then(|present| present.shared.by_id(&share.id)) {
                    Some(held) => held.shared,
                    None => share.shared.moved(self.mounts).unwrap_or(share.shared),
                };
                changes.push((action, shared));
            }
        }
        changes
    }

    /// Adds an event for each change of another project's environments. Most of these turn out to have no entry.
    pub fn add_share_events(&self, ctx: &Context<'_>, events: &mut Events<'a>) -> Result<(), Error> {
        for project in Project::all(ctx)?.into_iter().filter(|other| other.id != self.project.id).map(Rc::new)
        {
            for change in self.versions(ctx, &format!("sys/projects/{}", project.fixed_name()))? {
                if change.version().changed.iter().any(|name| name == ENVIRONMENTS) {
                    let id = format!("receiver:{}:{:020}", project.id, change.version().number);
                    events.add(change.at_ms(), id, Event::Receiver { project: Rc::clone(&project), change });
                }
            }
        }
        Ok(())
    }

    /// Returns an entry for each share of this project's secrets that `receiver` has gained or lost by `change`.
    pub fn share_entries(
        &self,
        ctx: &Context<'_>,
        receiver: &Project,
        change: &ObjectChange<'_>,
    ) -> Result<Vec<ActivityEntry>, Error> {
        let mut entries = Vec::new();
        let Some(previous) = change.previous() else { return Ok(entries) };
        let old: Project = change.history.parse(ctx, previous)?;
        let new: Project = change.history.parse(ctx, change.version())?;
        let own_folder = format!("{}{}/", self.project.mount, self.project.name);

        for earlier in &old.environments {
            // The shares of an environment end with it.
            let removed = Environment { shared: Shares::default(), ..earlier.clone() };
            let later = new.fixed_environment(earlier.fixed_name()).unwrap_or(&removed);
            let name = &receiver.fixed_environment(later.fixed_name()).unwrap_or(later).name;
            for (action, shared) in self.changed_shares(receiver, earlier, later) {
                let path = shared.shown();
                let Some(below) = path.strip_prefix(&own_folder) else { continue };
                let source = self.project.environment(below.split(['/', '#']).next().unwrap_or_default());
                entries.push(ActivityEntry {
                    environment: source.ok().map(|source| source.name.clone()),
                    shared_with: Some(receiver.folder(name)),
                    ..entry(change.at_ms(), ActivityKind::Share, action, &path)
                });
            }
        }
        Ok(entries)
    }
}
