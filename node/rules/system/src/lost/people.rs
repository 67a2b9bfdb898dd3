//! The lost changes of entities, and the revocations that reach credentials without a record.

use conclave_access::identity::{self, Entity, former};
use conclave_kernel::Error;
use conclave_kernel::credential::revocation;
use conclave_kernel::shell::quoted;

use super::{Category, Comparison, Guard, Loss, REPEAT, Replay};

impl Comparison<'_, '_, '_> {
    /// Returns the loss for a revocation that the present state lacks or has in a weaker form. `id` is that
    /// of an entity or of a credential.
    pub(super) fn revocation_loss(self, id: &str) -> Result<Option<Loss>, Error> {
        let [old, present] = [(self.old.view, self.old.barrier), (self.present.view, self.present.barrier)]
            .map(|(view, barrier)| {
                Ok::<_, Error>(revocation::load(view, barrier, id)?.map(|found| found.made_ms > 0))
            });

        // The revocations are ordered by strength: none, one of the holder alone, and one that also covers what
        // the holder has made.
        let with_made = old?;
        // An ID with a slash is that of a lease, from which no credential descends, or of a user or role, whose deletion is
        // a loss of its own.
        if with_made <= present? || id.contains('/') {
            return Ok(None);
        }

        let Some(person) = former::load(self.old.view, self.old.barrier, id)? else {
            let advice = format!(
                "try 'conclave leaked -revoke {id}'; for a batch token, give that command the token itself"
            );
            let loss = Loss::new(
                Category::Revocation,
                "credential",
                id.to_owned(),
                "ended, with all credentials that were created with it",
                advice,
            );
            let replay = (with_made == Some(true)).then(|| Replay::EndLeaked(id.to_owned()));
            return Ok(Some(Loss { guard: Guard::Credentials, replay, ..loss }));
        };

        let flag = if with_made == Some(true) { " -revoke-created" } else { "" };
        let advice = format!("conclave identity offboard{flag} {}", quoted(id));
        let replay =
            Some(Replay::Offboard { entity_id: id.to_owned(), revokes_created: with_made == Some(true) });
        Ok(Some(Loss {
            replay,
            ..Loss::new(Category::Revocation, "entity", entity_path(&person), "offboarded", advice)
        }))
    }

    /// Returns the loss for an entity that differs. Logins create and change entities all the time, so only
    /// fields that decide about access count.
    pub(super) fn entity_loss(self, id: &str) -> Result<Option<Loss>, Error> {
        let [old, present] = [identity::entity(self.old, id)?, identity::entity(self.present, id)?]
            .map(|found| found.map(|found| found.value));
        let by_id = quoted(&format!("identity/entity/id/{id}"));
        let ended = |entity, change: &str, advice: &str| {
            Some(Loss::new(Category::Revocation, "entity", entity_path(entity), change, advice))
        };
        let changed = |entity, change: &str| {
            Some(Loss::new(Category::Object, "entity", entity_path(entity), change, REPEAT))
        };

        Ok(match (&old, &present) {
            (None, _) if former::is_offboarded(self.old.view, self.old.barrier, id)? => None,
            (None, Some(here)) => {
                match identity::ResolvedEntity::load(self.old.view, self.old.barrier, id)? {
                    Some(_) => changed(here, "merged into another"),
                    None => ended(here, "deleted", &format!("conclave delete {by_id}")),
                }
            }
            (Some(old), Some(here)) if old.disabled && !here.disabled => {
                ended(here, "disabled", &format!("conclave write {by_id} disabled=true"))
                    .map(|loss| Loss { replay: Some(Replay::DisableEntity(id.to_owned())), ..loss })
            }
            // Deleting a user also sets this time. That is reported as the user's deletion, and not as a reset.
            (Some(old), Some(here)) if old.not_before_ms > here.not_before_ms && !old.has_lost_account() => {
                ended(here, "reset", &format!("conclave auth reset {}", quoted(id)))
            }
            (Some(old), Some(here)) if access_fields(old) != access_fields(here) => changed(here, "changed"),
            // Offboarding leaves a disabled entity behind, which has a different ID at each site. So compare the
            // aliases.
            (Some(old), None) if old.disabled => self.open_login(old)?.and_then(|name| {
                ended(
                    old,
                    &format!("blocks the login {name}"),
                    "offboard that person, or disable their entity",
                )
            }),
            (Some(old), None) if !is_from_login(old) => changed(old, "written"),
            _ => None,
        })
    }

    /// Returns the name of one of the entity's aliases that no disabled entity has here.
    fn open_login(self, entity: &Entity) -> Result<Option<String>, Error> {
        for alias in &entity.aliases {
            let owner = identity::entity_by_alias(self.present, &alias.mount_accessor, &alias.name)?;
            if owner.is_none_or(|owner| !owner.value.disabled) {
                return Ok(Some(alias.name.clone()));
            }
        }
        Ok(None)
    }
}

fn entity_path(entity: &Entity) -> String {
    format!("identity/entity/name/{}", entity.name)
}

fn access_fields(entity: &Entity) -> impl PartialEq {
    let logins: Vec<_> = entity.aliases.iter().map(|alias| (&alias.mount_accessor, &alias.name)).collect();
    (entity.disabled, &entity.name, &entity.policies, &entity.group_ids, &entity.metadata, logins)
}

/// Whether an entity has nothing but what a login gives it, so that the next login creates an equivalent one.
fn is_from_login(entity: &Entity) -> bool {
    entity.name.starts_with("entity_")
        && entity.policies.is_empty()
        && entity.group_ids.is_empty()
        && entity.metadata.is_empty()
}
