//! Values that were declared leaked, and that must not come back.
//!
//! ```text
//! Leak []                        exists once any value was declared, so that other clusters pay one lookup for a write
//! Leak [mount uuid, folder, id]  a leaked value that is kept out of one top folder
//! Leak [*, *, id]                a leaked value that is kept out of all mounts with versions
//! ```
//!
//! Only a secret's current version may have a leaked value, and only until it is replaced: services keep running
//! meanwhile, and the replacement can wait for an approval or a rotation. In every other version a *marker* stands in
//! the value's place. So no reader needs a filter, and the other keys keep their history.
//!
//! `writes` keeps this true for every write, and `restores` for what arrives without one. A declaration reaches only the
//! folders of its author. Otherwise it would confirm guesses at the values of others, and could erase those.

mod harms;
mod leak;
mod restores;
mod writes;

use std::ops::ControlFlow::Continue;

use conclave_api::guarded::is_placeholder;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::Value as Json;

pub(crate) use self::harms::{harm_of_copy, harms_of_return};
pub use self::leak::{Leak, Origin, SecretParts, is_erased};
pub(crate) use self::restores::{clean, merge_secret, put_versions};
pub(crate) use self::writes::{enforce, for_arrival, has_guarded_leak, held_keys, refuse_copy, refuse_value};
use super::Meta;
use crate::guarded_value;
use crate::wiped::WipedValue;

/// Maximum number of leaks of one reach, because each write there decrypts them all.
const LEAKS_MAX: usize = 1_000;

/// Where a leak applies: a mount's UUID, and a folder at the top of that mount.
#[derive(Clone, Copy)]
pub struct Reach<'a>([&'a str; 2]);

impl<'a> Reach<'a> {
    pub const EVERYWHERE: Self = Self(["*", "*"]);

    pub fn folder(mount: &'a Mount, name: &'a str) -> Self {
        Self([mount.uuid(), name])
    }

    fn key(self, ctx: &Context<'_>, id: Option<&str>) -> Vec<u8> {
        ctx.barrier.key(Kind::Leak, self.0.into_iter().chain(id))
    }

    fn load(self, ctx: &Context<'_>) -> Result<Vec<Leak>, Error> {
        let mut leaks = Vec::new();
        stored::each_below(ctx.view, ctx.barrier, &self.key(ctx, None), 0, |_, leak| {
            leaks.push(leak);
            Ok(())
        })?;
        Ok(leaks)
    }

    /// Returns the leaks of this reach and those that apply everywhere, each once.
    pub fn leaks(self, ctx: &Context<'_>) -> Result<Vec<Leak>, Error> {
        if !has_any(ctx)? {
            return Ok(Vec::new());
        }
        let mut leaks = self.load(ctx)?;
        leaks.append(&mut Self::EVERYWHERE.load(ctx)?);
        leaks.sort_by(|one, other| one.id.cmp(&other.id));
        leaks.dedup_by(|later, first| later.id == first.id);
        Ok(leaks)
    }
}

pub(crate) fn has_any(ctx: &Context<'_>) -> Result<bool, Error> {
    Ok(ctx.view.stamp(&plain_key(Kind::Leak))?.is_some())
}

/// A secret with versions.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub mount: &'a Mount,
    pub path: &'a SecretPath,
    pub meta: &'a Meta,
}

/// The leaks that apply to one secret.
pub(crate) struct Leaks(pub Vec<Leak>);

impl Leaks {
    fn at(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Self, Error> {
        Self::in_mount(ctx, mount, mount.uuid(), path)
    }

    /// Like [`Leaks::at`], but a replica gets the leaks of its primary.
    pub fn of(ctx: &Context<'_>, Holder { mount, path, meta }: Holder<'_>) -> Result<Self, Error> {
        let uuid = meta.primary.as_ref().map_or(mount.uuid(), |link| link.mount_uuid.as_str());
        Self::in_mount(ctx, mount, uuid, path)
    }

    fn in_mount(ctx: &Context<'_>, mount: &Mount, uuid: &str, path: &SecretPath) -> Result<Self, Error> {
        let mut leaks = Reach([uuid, path.segments().next().unwrap_or_default()]).leaks(ctx)?;
        leaks.retain(|leak| leak.applies_to(mount, path));
        Ok(Self(leaks))
    }

    /// Returns the leak of the guarded value that `value` stands for, if it is a placeholder.
    fn behind(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        key: &str,
        value: &Json,
    ) -> Result<Option<&Leak>, Error> {
        let placeholder = value.as_str().filter(|text| !self.0.is_empty() && is_placeholder(text));
        let Some(placeholder) = placeholder else { return Ok(None) };
        let Some(found) = guarded_value::load(ctx, mount, placeholder)? else { return Ok(None) };
        let guarded = WipedValue(found.value.value.expose().as_str().into());
        Ok(self.0.iter().find(|leak| leak.is_in(key, &guarded.0)))
    }

    /// Replaces each leaked value in `fields` by its marker. Returns the keys that had one.
    fn erase(&self, ctx: &Context<'_>, path: &SecretPath, fields: &mut Json) -> Vec<String> {
        let mut erased = Vec::new();
        for (key, value) in fields.as_object_mut().into_iter().flatten() {
            let mut had_any = false;
            for leak in &self.0 {
                had_any |= leak.erase(ctx, path, key, value);
            }
            if had_any {
                erased.push(key.clone());
            }
        }
        erased
    }
}

/// Stores a leak for each reach that does not have it yet.
pub fn declare(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    table: &MountTable,
    leak: &Leak,
    reaches: &[Reach<'_>],
) -> Result<(), Error> {
    let mut is_new = false;
    for reach in reaches {
        let key = reach.key(ctx, Some(&leak.id));
        if ctx.view.stamp(&key)?.is_some() {
            continue;
        }
        if reach.load(ctx)?.len() >= LEAKS_MAX {
            return Err(Error::invalid(format!(
                "at most {LEAKS_MAX} leaked values are kept: ask an administrator to withdraw one that is long revoked"
            )));
        }
        stored::put(ctx, txn, &key, "leak", leak, 0)?;
        is_new = true;
    }
    if !is_new {
        return Ok(());
    }
    stored::put(ctx, txn, &plain_key(Kind::Leak), "any", &true, 0)?;

    // Every write of a secret requires the mount table. Writing the table again makes those that were planned without
    // this leak conflict.
    let key = MountTable::record_key(ctx.barrier);
    let opened = ctx.barrier.open(&key, &ctx.view.get(&key)?.ok_or_else(stored::unknown)?.sealed)?;
    let sealed = ctx.barrier.seal(&key, &opened.path, &opened.payload, ctx.rng)?;
    txn.require(key.clone(), table.revision());
    txn.put(key, sealed);
    Ok(())
}

/// Calls `visit` with the key and the content of each record of a leak. A leak has one for each reach.
pub fn each(ctx: &Context<'_>, mut visit: impl FnMut(&[u8], Leak) -> Result<(), Error>) -> Result<(), Error> {
    let prefix = plain_key(Kind::Leak);
    scan(ctx.view, &prefix, None, |key, _| {
        if key.len() > prefix.len()
            && let Some(found) = stored::load(ctx.view, ctx.barrier, key, 0)?
        {
            visit(key, found.value)?;
        }
        Ok(Continue(()))
    })?;
    Ok(())
}

/// Gives a renamed top folder the leaks of its old name. The old name keeps them, because a restore may undo the rename.
pub fn follow_rename(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    [old, new]: [&str; 2],
) -> Result<(), Error> {
    for leak in Reach::folder(mount, old).load(ctx)? {
        let key = Reach::folder(mount, new).key(ctx, Some(&leak.id));
        stored::put(ctx, txn, &key, "leak", &leak, 0)?;
    }
    Ok(())
}
