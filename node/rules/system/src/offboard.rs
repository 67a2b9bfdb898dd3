//! Offboards a person by ending their credentials of all types. Also warns of the credentials that stay valid when
//! an entity is only disabled or deleted, or a token is revoked.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::review::offboard::Person;
use conclave_access::review::preview::Preview;
use conclave_access::token::credentials::TOKEN;
use conclave_access::{identity, mfa, token};
use conclave_api::review::{Belongings, PersonSummary};
use conclave_kernel::credential::{Selection, revocation};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

use crate::cloud_api::record_types::ACCESS_KEY;
use crate::credentials::{self, Credentials, Survey};
use crate::invitation::INVITATION;
use crate::lease::credential::LEASE;

pub fn selection(person: &Person<'_>) -> Selection {
    let ids: BTreeSet<_> = person.entity_ids().cloned().collect();
    Selection { holders: ids.clone(), makers: ids, everything: false }
}

/// Returns what offboarding would end, and what it would leave.
pub fn dry_run(ctx: &Context<'_>, all: Credentials<'_>, person: &Person<'_>) -> Result<Belongings, Error> {
    Ok(with_survey(person.summary(), &all.survey(ctx, &selection(person))?))
}

/// Plans the next step of an offboarding. The last step also returns the report.
pub fn plan(
    ctx: &mut Context<'_>,
    all: Credentials<'_>,
    person: &Person<'_>,
    revokes_created: bool,
) -> Result<(Txn, Option<Belongings>), Error> {
    if let Some(txn) = person.plan_lock_out(ctx)? {
        return Ok((txn, None));
    }

    let mut txn = Txn::default();
    let selection = selection(person);
    let survey = all.survey(ctx, &selection)?;
    if revokes_created && survey.made.total() > 0 {
        // Another step must follow. The holders of these credentials are not locked out, so they may make more
        // credentials until this transaction is committed.
        credentials::end(ctx, &mut txn, &survey.made.first)?;
        return Ok((txn, None));
    }

    credentials::end(ctx, &mut txn, &survey.held.first)?;
    if !survey.held.is_whole() {
        return Ok((txn, None));
    }

    let Some(summary) = person.plan_removal(ctx, &mut txn, mfa::forget_entity)? else {
        return Ok((txn, None));
    };
    for id in &selection.holders {
        // The revocation never expires, since a backup of any age may be restored.
        revocation::put(ctx, &mut txn, id, revokes_created, 0)?;
    }
    Ok((txn, Some(with_survey(summary, &survey))))
}

fn with_survey(person: PersonSummary, survey: &Survey) -> Belongings {
    Belongings {
        person,
        held: survey.held.summary(),
        created: survey.made.summary(),
        without_maker: Some(credentials::owned_counts(&survey.unknown)),
    }
}

/// The entities that a transaction disables or deletes, or else the tokens that it revokes.
pub struct Revocations<'a> {
    txn: &'a Txn,
    selection: Selection,
    /// Whether an entity with aliases is deleted, whose logins then still work.
    leaves_logins: bool,
    /// The command that lists and ends the credentials that stay valid.
    pub command: String,
}

impl<'a> Revocations<'a> {
    pub fn by(ctx: &Context<'_>, txn: &'a Txn) -> Result<Option<Self>, Error> {
        let mut selection = Selection::default();
        let mut names = BTreeSet::new();
        let preview = Preview::new(ctx.view, &txn.writes, None);
        let mut leaves_logins = false;

        for write in &txn.writes {
            let [is_entity, is_token] = [Kind::Entity, Kind::Token].map(|kind| kind.matches(&write.key));
            let record = if is_entity || is_token { ctx.view.get(&write.key)? } else { None };
            let Some(record) = record else { continue };
            let id = ctx.barrier.open(&write.key, &record.sealed)?.path;
            if is_token {
                let accessor = token::imported::accessor(ctx.view, ctx.barrier, &id)?
                    .unwrap_or_else(|| token::accessor_of(ctx.barrier, &id));
                selection.makers.insert(accessor.clone());
                names.insert(accessor);
            } else if let Some(before) = identity::entity(ctx, &id)? {
                let after = identity::ResolvedEntity::load(&preview, ctx.barrier, &id)?;
                leaves_logins |= after.is_none() && !before.value.aliases.is_empty();
                if after.is_none_or(|after| after.entity.disabled && !before.value.disabled) {
                    selection.holders.extend(before.value.ids().cloned());
                    selection.makers.extend(before.value.ids().cloned());
                    names.insert(id);
                }
            }
        }

        let Some(first) = names.first() else { return Ok(None) };
        let name = if names.len() == 1 { first } else { "ID" };
        let verb = if selection.holders.is_empty() { "leaked" } else { "identity offboard" };
        Ok(Some(Self { txn, selection, leaves_logins, command: format!("conclave {verb} {name}") }))
    }

    /// Warns of the credentials that the ended entities or tokens hold or have made, and that still work
    /// after the transaction.
    pub fn survivors_warning(
        &self,
        ctx: &mut Context<'_>,
        all: Credentials<'_>,
    ) -> Result<Option<String>, Error> {
        let before = ctx.view;
        let preview = Preview::new(ctx.view, &self.txn.writes, None);
        let ctx = &Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };

        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        all.each(ctx, &self.selection, &mut |kind, mount, credential| {
            let is_held = self.selection.holders.contains(&credential.holder);
            if !is_held && !self.selection.is_maker(&credential.maker) {
                return Ok(());
            }

            let ends = if kind.name == LEASE.name {
                let has_owner = |view| {
                    token::find(view, ctx.barrier, &credential.handle, ctx.now_ms)
                        .map(|found| found.is_some())
                };
                has_owner(before)? && !has_owner(ctx.view)?
            } else {
                // These stop working with their holder, because requests and logins look the entity up.
                is_held
                    && ([TOKEN.name, ACCESS_KEY.name, INVITATION.name].contains(&kind.name)
                        || all.methods.of(mount).is_some())
            };
            if !ends {
                *counts.entry(kind.name).or_default() += 1;
            }
            Ok(())
        })?;

        let counts: Vec<_> = counts.iter().map(|(name, count)| format!("{name}: {count}")).collect();
        let what = if self.selection.holders.is_empty() {
            "were made with this token"
        } else {
            "this entity holds or has made"
        };
        let mut facts = Vec::new();
        if !counts.is_empty() {
            facts.push(format!("Credentials that {what} are still valid ({})", counts.join(", ")));
        }
        if self.leaves_logins {
            facts.push("The entity's logins still work, and get a new entity".to_owned());
        }
        if facts.is_empty() {
            return Ok(None);
        }
        Ok(Some(format!("{}. To list or revoke them: {}", facts.join(". "), self.command)))
    }
}
