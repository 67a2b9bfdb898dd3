//! The activity of a project's settings, environments and shares, from the history of its record.

use conclave_api::teams::ActivityAction::{Added, Changed, Removed, Restored};
use conclave_api::teams::{ActivityAction, ActivityEntry, ActivityKind};
use conclave_kernel::{Context, Error};
use conclave_system::undo::VersionCause;

use super::event::{Event, Events, ObjectChange, Reader, entry};
use crate::project::{Environment, Project};

/// The setting whose changes are broken down into entries of single environments.
pub(super) const ENVIRONMENTS: &str = "environments";

impl<'a> Reader<'a> {
    pub fn add_settings_events(&self, ctx: &Context<'_>, events: &mut Events<'a>) -> Result<(), Error> {
        for change in self.versions(ctx, &format!("sys/projects/{}", self.project.fixed_name()))? {
            events.add(
                change.at_ms(),
                format!("project:{:020}", change.version().number),
                Event::Settings(change),
            );
        }
        Ok(())
    }

    pub fn settings_entries(
        &self,
        ctx: &Context<'_>,
        change: &ObjectChange<'_>,
    ) -> Result<Vec<ActivityEntry>, Error> {
        let at_ms = change.at_ms();
        let version = change.version();
        let of_project = |action| entry(at_ms, ActivityKind::Project, action, &self.project.name);
        if version.authorship.cause == VersionCause::Restore {
            return Ok(vec![of_project(Restored)]);
        }
        if change.is_creation() {
            return Ok(vec![of_project(Added)]);
        }

        let mut settings = version.changed.clone();
        let Some(previous) = change.previous() else {
            return Ok(vec![ActivityEntry { settings, ..of_project(Changed) }]);
        };

        let old: Project = change.history.parse(ctx, previous)?;
        let new: Project = change.history.parse(ctx, version)?;

        // Each environment gets its own entries below. The list itself counts as changed only if it was reordered.
        if common_environments(&old, &new).eq(common_environments(&new, &old)) {
            settings.retain(|name| name != ENVIRONMENTS);
        }
        let mut entries = Vec::new();
        if !settings.is_empty() {
            entries.push(ActivityEntry { settings, ..of_project(Changed) });
        }

        for environment in &new.environments {
            match old.fixed_environment(environment.fixed_name()) {
                Some(earlier) => entries.extend(self.environment_changes(at_ms, earlier, environment)),
                None => entries.push(self.environment_entry(at_ms, Added, environment)),
            }
        }
        for environment in &old.environments {
            if new.fixed_environment(environment.fixed_name()).is_none() {
                entries.push(self.environment_entry(at_ms, Removed, environment));
            }
        }
        Ok(entries)
    }

    /// Returns an entry about an environment, under its present name if it still exists.
    fn environment_entry(
        &self,
        at_ms: u64,
        action: ActivityAction,
        environment: &Environment,
    ) -> ActivityEntry {
        let name = &self.project.fixed_environment(environment.fixed_name()).unwrap_or(environment).name;
        ActivityEntry {
            environment: Some(name.clone()),
            ..entry(at_ms, ActivityKind::Environment, action, name)
        }
    }

    fn environment_changes(&self, at_ms: u64, old: &Environment, new: &Environment) -> Vec<ActivityEntry> {
        let mut changed = self.environment_entry(at_ms, Changed, new);
        let mut entries = Vec::new();

        for (action, shared) in self.changed_shares(self.project, old, new) {
            let entry = entry(at_ms, ActivityKind::Share, action, &shared.shown());
            entries.push(ActivityEntry { environment: changed.environment.clone(), ..entry });
        }

        if old.name != new.name {
            changed.settings.push("name".to_owned());
        }
        if old.production != new.production {
            changed.settings.push("production".to_owned());
        }
        if !changed.settings.is_empty() {
            entries.push(changed);
        }
        entries
    }
}

/// Returns the fixed names of the environments that both projects have, in the order of `project`.
fn common_environments<'p>(project: &'p Project, other: &'p Project) -> impl Iterator<Item = &'p str> {
    let names = project.environments.iter().map(Environment::fixed_name);
    names.filter(|name| other.fixed_environment(name).is_some())
}
