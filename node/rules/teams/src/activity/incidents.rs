//! The activity that calls for new values: people who have left, and values that have leaked.

use conclave_api::teams::{ActivityAction, ActivityKind};
use conclave_kernel::{Context, Error, stored};

use super::author::Author;
use super::event::{Event, Events, Reader};
use crate::leak;
use crate::review::leaver::{self, LostRole};

impl<'a> Reader<'a> {
    pub fn add_incident_events(&self, ctx: &Context<'_>, events: &mut Events<'a>) -> Result<(), Error> {
        let author = |(name, entity_id): (String, String)| Author { name, entity_id };

        let prefix = leaver::roles_prefix(ctx, self.project);
        stored::each_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms, |_, lost: LostRole| {
            let event = Event::Simple {
                kind: ActivityKind::Member,
                environment: None,
                name: lost.name,
                action: if lost.is_offboarded { ActivityAction::Offboarded } else { ActivityAction::Removed },
                author: author(lost.by),
            };
            events.add(lost.at_ms, format!("leaver:{}", lost.entity_id), event);
            Ok(())
        })?;

        for leak in leak::of_project(ctx, self.mounts, self.project)? {
            let environment = self.project.fixed_environment(&leak.origin.environment);
            let event = Event::Simple {
                kind: ActivityKind::Secret,
                environment: environment.map(|one| one.name.clone()),
                name: leak.origin.key,
                action: ActivityAction::Leaked,
                author: author(leak.declared_by),
            };
            events.add(leak.declared_ms, format!("leak:{}", leak.id), event);
        }
        Ok(())
    }
}
