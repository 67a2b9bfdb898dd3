//! Dispatches to the sources of events: secrets, settings, members, services and incidents.

use conclave_api::teams::ActivityEntry;
use conclave_kernel::{Context, Error};

use super::author::Author;
use super::event::{Event, Events, Reader, entry};

impl<'a> Reader<'a> {
    /// Adds all events but those of secrets.
    pub fn add_other_events(&self, ctx: &Context<'_>, events: &mut Events<'a>) -> Result<(), Error> {
        self.add_settings_events(ctx, events)?;
        self.add_member_events(ctx, events)?;
        self.add_incident_events(ctx, events)?;
        self.add_service_events(ctx, events)
    }

    /// Opens the versions that an event is about, and returns its entries.
    pub fn entries(
        &self,
        ctx: &Context<'_>,
        at_ms: u64,
        event: &Event<'_>,
    ) -> Result<Vec<ActivityEntry>, Error> {
        let (mut entries, author) = match event {
            Event::Secret { environment, history, event } => {
                let (name, entity_id) = history.author(*event);
                (
                    vec![self.secret_entry(ctx, at_ms, environment, history, *event)?],
                    Author { name, entity_id },
                )
            }
            Event::Settings(change) => (self.settings_entries(ctx, change)?, change.author()),
            Event::Receiver { project, change } => {
                (self.share_entries(ctx, project, change)?, change.author())
            }
            Event::Roles(changes) => {
                let author = changes.first().map(|(_, change)| change.author());
                (self.role_entries(ctx, at_ms, changes)?, author.unwrap_or_default())
            }
            Event::Team { name, change } => (self.team_entries(ctx, name, change)?, change.author()),
            Event::Simple { kind, environment, name, action, author } => {
                let mut entry = entry(at_ms, *kind, *action, name);
                entry.environment.clone_from(environment);
                (vec![entry], author.clone())
            }
        };

        let by = author.shown(ctx, self.mounts)?;
        for entry in &mut entries {
            entry.by.clone_from(&by);
        }
        Ok(entries)
    }
}
