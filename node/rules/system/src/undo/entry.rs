//! An object in the trash: a small record that describes it, a record with the whole object, and its history.
//! They expire together.

use std::ops::ControlFlow;

use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Stored, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::history::{Authorship, History, load_payload, put_payload};
use super::realm::{Home, Realm};

const ENTRIES: &str = "entries";
const OBJECTS: &str = "objects";

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub id: String,
    pub noun: String,
    pub path: String,
    pub aliases: Vec<String>,
    pub requires: Vec<String>,
    pub home: Home,
    pub has_keys: bool,
    /// Whether the object has keys or a password.
    pub has_secrets: bool,
    /// Whether the object still exists, and only its keys or password were replaced.
    pub was_overwritten: bool,
    /// The path of the request that deleted the object. All objects that it deleted have the same
    /// `deletion_id`.
    pub request_path: String,
    pub deletion_id: String,
    pub deletion: Authorship,
}

impl Entry {
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.path).chain(&self.aliases).map(String::as_str)
    }

    /// Returns the path whose rights count for a request to `named`. For a key that is always its own path,
    /// because an alias such as `default` passes from one key to the next.
    pub fn path_for_rights<'p>(&'p self, named: &'p str) -> &'p str {
        if !self.has_keys && self.paths().any(|own| own == named) { named } else { &self.path }
    }

    fn key(&self, ctx: &Context<'_>, realm: Realm<'_>, area: &str) -> Vec<u8> {
        realm.key(ctx.barrier, Kind::TrashedObject, &[area, &self.id])
    }

    pub fn put(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        realm: Realm<'_>,
        whole: &[u8],
        purge_ms: u64,
    ) -> Result<(), Error> {
        let [entry, object] = [ENTRIES, OBJECTS].map(|area| self.key(ctx, realm, area));
        stored::put(ctx, txn, &entry, &self.id, self, purge_ms)?;
        put_payload(ctx, txn, object, whole, purge_ms)
    }

    pub fn whole(&self, ctx: &Context<'_>, realm: Realm<'_>) -> Result<Zeroizing<Vec<u8>>, Error> {
        load_payload(ctx, &self.key(ctx, realm, OBJECTS))
    }
}

pub(super) fn remove(
    ctx: &Context<'_>,
    txn: &mut Txn,
    realm: Realm<'_>,
    entry: &Stored<Entry>,
) -> Result<(), Error> {
    txn.require(entry.value.key(ctx, realm, ENTRIES), entry.revision);
    for area in [ENTRIES, OBJECTS] {
        txn.delete(entry.value.key(ctx, realm, area));
    }
    History::of_entry(ctx, realm, &entry.value.id)?.delete(ctx, txn);
    Ok(())
}

pub(super) fn each(
    ctx: &Context<'_>,
    realm: Realm<'_>,
    visit: &mut dyn FnMut(Stored<Entry>),
) -> Result<(), Error> {
    scan(ctx.view, &realm.key(ctx.barrier, Kind::TrashedObject, &[ENTRIES]), None, |key, _| {
        stored::load(ctx.view, ctx.barrier, key, ctx.now_ms)?.into_iter().for_each(&mut *visit);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}

/// Whether `one` was deleted after `other`. Revisions alone cannot tell, because a restore writes all records
/// anew.
pub(super) fn is_newer(one: &Stored<Entry>, other: &Stored<Entry>) -> bool {
    (one.value.deletion.at_ms, one.revision) > (other.value.deletion.at_ms, other.revision)
}

pub(super) fn newest(
    ctx: &Context<'_>,
    realm: Realm<'_>,
    is_meant: &dyn Fn(&Entry) -> bool,
) -> Result<Option<Stored<Entry>>, Error> {
    let mut newest = None;
    each(ctx, realm, &mut |entry| {
        if is_meant(&entry.value) && newest.as_ref().is_none_or(|other| is_newer(&entry, other)) {
            newest = Some(entry);
        }
    })?;
    Ok(newest)
}

/// Returns the object that was last deleted from the record `key`, if that was at `since_ms` or later.
pub fn last_deleted(
    ctx: &Context<'_>,
    realm: Realm<'_>,
    key: &[u8],
    since_ms: u64,
) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
    let is_meant =
        |entry: &Entry| entry.home.key == key && !entry.was_overwritten && entry.deletion.at_ms >= since_ms;
    newest(ctx, realm, &is_meant)?.map(|entry| entry.value.whole(ctx, realm)).transpose()
}
