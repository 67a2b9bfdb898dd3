//! Keeps offboarded people out of imports. The other server still has them, perhaps under another ID or with further logins.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::backend::{Kept, Replay};
use conclave_kernel::credential::revocation;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error, MountTable, stored};
use conclave_proto::log::Txn;
use serde::Serialize;

use super::name::normal;
use super::record::{Alias, Entity, EntityRecord};
use super::{former, offboard, store};

/// All whose names are still known.
#[derive(Default, Serialize)]
pub struct Offboarded {
    entity_ids: BTreeSet<String>,
    /// Names in lower case, by the accessors of their mounts.
    logins: BTreeMap<String, BTreeSet<String>>,
}

impl Offboarded {
    pub fn load(ctx: &Context<'_>) -> Result<Self, Error> {
        let mut all = Self::default();
        stored::each(ctx.view, ctx.barrier, Kind::FormerEntity, ctx.now_ms, |entity: Entity| {
            if former::is_offboarded(ctx.view, ctx.barrier, &entity.id)? {
                all.entity_ids.extend(entity.ids().cloned());
                for alias in entity.aliases {
                    all.logins.entry(alias.mount_accessor).or_default().insert(normal(&alias.name));
                }
            }
            Ok(())
        })?;
        Ok(all)
    }

    fn has_login(&self, ctx: &Context<'_>, accessor: &str, name: &str) -> Result<bool, Error> {
        Ok(self.logins.get(accessor).is_some_and(|names| names.contains(&normal(name)))
            || store::entity_by_alias(ctx, accessor, name)?
                .is_some_and(|owner| offboard::is_blocking(&owner.value)))
    }

    /// An imported alias says that a login and an entity are one person. If either was offboarded, this locks both out, in the place of
    /// the alias. `None`: neither was.
    pub(super) fn lock_out(
        &self,
        ctx: &mut Context<'_>,
        owner_id: &str,
        alias: &Alias,
    ) -> Result<Option<Txn>, Error> {
        let is_known = self.has_login(ctx, &alias.mount_accessor, &alias.name)?;
        if !is_known && !former::is_offboarded(ctx.view, ctx.barrier, owner_id)? {
            return Ok(None);
        }
        let mut txn = Txn::default();
        let holder = store::entity_by_alias(ctx, &alias.mount_accessor, &alias.name)?;
        // An operator has let them in again.
        if holder.as_ref().is_some_and(|holder| holder.value.id == owner_id) {
            return Ok(None);
        }
        if let Some(owner) = store::entity(ctx, owner_id)? {
            offboard::plan_disable(ctx, &mut txn, &owner)?;
        }
        revocation::put(ctx, &mut txn, owner_id, false, 0)?;
        // As at the offboarding, the name of a deleted user stays free for a namesake.
        let is_user = MountTable::load(ctx.view, ctx.barrier)?
            .iter()
            .any(|mount| mount.accessor() == alias.mount_accessor && mount.engine_type() == "userpass");
        if holder.is_none() && !(is_known && is_user) {
            offboard::plan_block(ctx, &mut txn, &[alias])?;
        }
        Ok(Some(txn))
    }
}

/// The rule at the gate. It refuses the write, since each is about one person; a client splits a refused batch.
pub(super) fn rule(ctx: &mut Context<'_>, txn: &mut Txn, replay: &Replay<'_>) -> Result<Vec<Kept>, Error> {
    if !replay.is_import {
        return Ok(Vec::new());
    }
    let mut logins = Vec::new();
    let mut is_about_people = false;
    for write in &txn.writes {
        let is_of = |kind: Kind| write.key.first() == Some(&kind.byte());
        let Some(sealed) = write.value.as_ref().filter(|_| is_of(Kind::Entity) || is_of(Kind::UserpassUser))
        else {
            continue;
        };
        let opened = ctx.barrier.open(&write.key, sealed)?;
        is_about_people = true;
        if is_of(Kind::UserpassUser) {
            let (uuid, name) = opened.path.split_once('/').ok_or_else(stored::unknown)?;
            let table = MountTable::load(ctx.view, ctx.barrier)?;
            let mount = table.iter().find(|mount| mount.uuid() == uuid);
            logins.extend(mount.map(|mount| (mount.accessor().to_owned(), name.to_owned())));
        } else if let EntityRecord::Known(entity) =
            serde_json::from_slice(&opened.payload).map_err(|_| stored::unknown())?
        {
            logins.extend(
                opened_logins(ctx, entity)?.into_iter().map(|alias| (alias.mount_accessor, alias.name)),
            );
        }
    }
    let offboarded = if logins.is_empty() { Offboarded::default() } else { Offboarded::load(ctx)? };
    for (accessor, name) in &logins {
        if offboarded.has_login(ctx, accessor, name)? {
            return Err(refusal(name));
        }
    }
    if is_about_people {
        // Each offboarding writes this record.
        let newest = plain_key(Kind::Revocation);
        let revision = ctx.view.stamp(&newest)?.map_or(0, |stamp| stamp.revision);
        txn.require(newest, revision);
    }
    Ok(Vec::new())
}

/// The aliases that an entity gains, or no longer blocks. Refuses to bring an offboarded entity back.
fn opened_logins(ctx: &Context<'_>, after: Entity) -> Result<Vec<Alias>, Error> {
    let before = store::entity(ctx, &after.id)?.map(|found| found.value);
    let returns = before.as_ref().is_none_or(|before| before.disabled && !after.disabled);
    let was_blocking = before.as_ref().is_some_and(offboard::is_blocking);
    let is_blocking = offboard::is_blocking(&after);
    if (was_blocking && !is_blocking) || (returns && former::is_offboarded(ctx.view, ctx.barrier, &after.id)?)
    {
        return Err(refusal(&after.name));
    }
    let earlier = before.map(|before| before.aliases).unwrap_or_default();
    let (mut aliases, others) = if is_blocking { (earlier, after.aliases) } else { (after.aliases, earlier) };
    aliases.retain(|alias| !others.iter().any(|other| other.is_same_login(alias)));
    Ok(aliases)
}

fn refusal(name: &str) -> Error {
    Error::invalid(format!("{name:?} was offboarded here, and no import lets them in again"))
}
