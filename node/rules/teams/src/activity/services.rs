//! The activity of a project's services. The project's record lists the present services, and the ledger has those
//! that were removed.

use conclave_api::teams::{ActivityAction, ActivityKind};
use conclave_kernel::{Context, Error};

use super::author::Author;
use super::event::{Event, Events, Reader};
use crate::project::held::{Grant, ServiceLogin};
use crate::project::{Service, ledger};

impl<'a> Reader<'a> {
    pub fn add_service_events(&self, ctx: &Context<'_>, events: &mut Events<'a>) -> Result<(), Error> {
        let mut add = |login: &ServiceLogin, service: &Service, at_ms, action, author| {
            // A removed service keeps the name that its environment had at the time. The login role contains the
            // environment's fixed name, which leads to the present name.
            let fixed_name = login.role.rsplit('.').nth(1).unwrap_or_default();
            let environment =
                self.project.fixed_environment(fixed_name).map_or(&service.environment, |one| &one.name);
            let event = Event::Simple {
                kind: ActivityKind::Service,
                environment: Some(environment.clone()),
                name: service.name.clone(),
                action,
                author,
            };
            events.add(at_ms, format!("service:{}:{action}", login.role), event);
        };
        let creator =
            |service: &Service| Author { name: service.created_by.clone(), entity_id: String::new() };

        let entries = ledger::of_project(ctx, self.project.fixed_name())?;
        for service in &self.project.services {
            let login = ServiceLogin::of(self.project, service);
            let grant = Grant::Service(login.clone());
            let raise =
                entries.iter().find(|entry| entry.grant == grant).and_then(|entry| entry.raises.first());
            let author = raise.map_or_else(|| creator(service), |raise| Author::from(&raise.maker));
            add(&login, service, service.created_ms, ActivityAction::Added, author);
        }

        // The ledger outlives a project, so it may have the services of an earlier project of this name.
        for entry in entries.iter().filter(|entry| entry.role.is_none()) {
            if let (Grant::Service(login), Some(service)) = (&entry.grant, &entry.service)
                && service.created_ms >= self.project.created_ms
            {
                let remover = entry.withdrawn_by.as_ref().map(Author::from).unwrap_or_default();
                add(login, service, service.created_ms, ActivityAction::Added, creator(service));
                add(login, service, entry.changed_ms, ActivityAction::Removed, remover);
            }
        }
        Ok(())
    }
}
