//! The stored versions of one object. They move into the trash with it, so a new object at its path begins a history of its own.
//!
//! ```text
//! [owner, "history", name]                the list of versions; name: the object's path, or the ID of its entry in the trash
//! [owner, "history", name, "N shown"]     what a read showed
//! [owner, "history", name, "N stored"]    what a rollback puts back. Neither has a secret
//! ```

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::kv::FieldChange;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Object, Secrets};
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::realm::{Home, Realm};
use super::track::VersionCause;

const AREA: &str = "history";
const PARTS: [&str; 2] = ["shown", "stored"];
/// The limits of one object's history. `BYTES_MAX` is large enough for two versions of the largest object.
const VERSIONS_MAX: usize = 20;
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of changed fields that the list names for one version.
const CHANGED_MAX: usize = 32;

#[derive(Default, Serialize, Deserialize)]
struct Index {
    home: Option<Home>,
    versions: Vec<Version>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Version {
    pub number: u64,
    /// The highest version number that stands for this version. If an object counts its own versions, a write that
    /// changes nothing only raises this number, and so pushes no version out of the history.
    pub last_number: u64,
    pub authorship: Authorship,
    pub changed: Vec<String>,
    bytes: usize,
}

/// Who made a version, when and how. The default means that this is unknown.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Authorship {
    pub cause: VersionCause,
    pub at_ms: u64,
    pub by: String,
    pub entity_id: String,
}

/// The payloads of one version, in the order of [`PARTS`].
type Content = [Zeroizing<Vec<u8>>; 2];

pub(super) struct History<'a> {
    realm: Realm<'a>,
    kind: Kind,
    name: String,
    revision: u64,
    expires_at_ms: u64,
    /// The versions that have records.
    saved: Vec<u64>,
    unsaved: BTreeMap<u64, Content>,
    pub home: Option<Home>,
    /// The oldest first.
    pub versions: Vec<Version>,
}

impl<'a> History<'a> {
    pub fn of_object(ctx: &Context<'_>, realm: Realm<'a>, path: &str) -> Result<Self, Error> {
        Self::load(ctx, realm, Kind::ObjectVersion, path)
    }

    pub fn of_entry(ctx: &Context<'_>, realm: Realm<'a>, id: &str) -> Result<Self, Error> {
        Self::load(ctx, realm, Kind::TrashedObject, id)
    }

    fn load(ctx: &Context<'_>, realm: Realm<'a>, kind: Kind, name: &str) -> Result<Self, Error> {
        let found = stored::load::<Index>(
            ctx.view,
            ctx.barrier,
            &realm.key(ctx.barrier, kind, &[AREA, name]),
            ctx.now_ms,
        )?;
        let (revision, expires_at_ms, Index { home, versions }) =
            found.map(|found| (found.revision, found.expires_at_ms, found.value)).unwrap_or_default();
        let name = name.to_owned();
        let saved = versions.iter().map(|version| version.number).collect();
        Ok(Self {
            realm,
            kind,
            name,
            revision,
            expires_at_ms,
            saved,
            unsaved: BTreeMap::new(),
            home,
            versions,
        })
    }

    fn keys(&self, ctx: &Context<'_>, number: u64) -> [Vec<u8>; 2] {
        PARTS.map(|part| {
            self.realm.key(ctx.barrier, self.kind, &[AREA, &self.name, &format!("{number} {part}")])
        })
    }

    fn part(&self, ctx: &Context<'_>, version: &Version, part: usize) -> Result<Zeroizing<Vec<u8>>, Error> {
        match self.unsaved.get(&version.number) {
            Some(content) => Ok(content[part].clone()),
            None => load_payload(ctx, &self.keys(ctx, version.number)[part]),
        }
    }

    pub fn shown(&self, ctx: &Context<'_>, version: &Version) -> Result<Value, Error> {
        serde_json::from_slice(&self.part(ctx, version, 0)?).map_err(|_| stored::unknown())
    }

    pub fn stored(&self, ctx: &Context<'_>, version: &Version) -> Result<Zeroizing<Vec<u8>>, Error> {
        self.part(ctx, version, 1)
    }

    pub fn newest_number(&self) -> u64 {
        self.versions.last().map_or(0, |version| version.last_number)
    }

    pub fn find(&self, number: u64) -> Option<&Version> {
        self.versions.iter().find(|version| (version.number..=version.last_number).contains(&number))
    }

    /// Adds the object's current form as a version of unknown authorship, unless it is the newest version
    /// already. The object may be older than its history, or may have been changed by something other than a
    /// request for it.
    pub fn catch_up(&mut self, ctx: &Context<'_>, object: &Object) -> Result<(), Error> {
        self.add(ctx, object, Authorship::default())
    }

    pub fn add(&mut self, ctx: &Context<'_>, object: &Object, authorship: Authorship) -> Result<(), Error> {
        // The history of a built-in object starts with its built-in form.
        if self.versions.is_empty()
            && let Some(built_in) = object.built_in.as_deref()
        {
            self.push(built_in, Version::default());
        }

        let before = self.versions.last().map(|newest| self.shown(ctx, newest)).transpose()?;
        let is_same = before.as_ref() == Some(&object.shown) && authorship.cause != VersionCause::Restore;
        if is_same && let Some(newest) = self.versions.last_mut() {
            newest.last_number = newest.last_number.max(object.version);
            return Ok(());
        }

        let number = if object.version > 0 { object.version } else { self.newest_number() + 1 };
        // An object's own version number can decrease. Drop the versions from that number on, so that no number
        // stands for two versions.
        self.versions.retain(|version| version.last_number < number);
        let changed =
            before.iter().flat_map(|before| changes(before, &object.shown)).map(|change| change.field);
        let changed = changed.take(CHANGED_MAX).collect();
        self.push(object, Version { number, last_number: number, authorship, changed, bytes: 0 });
        Ok(())
    }

    /// Appends a version, without the object's password, and drops the oldest versions that exceed the
    /// limits.
    fn push(&mut self, object: &Object, version: Version) {
        let stored = match &object.secrets {
            Secrets::Password { settings } => settings,
            Secrets::None | Secrets::Keys(_) => &object.whole,
        };
        let shown = Zeroizing::new(object.shown.to_string().into_bytes());
        let bytes = shown.len() + stored.len();
        self.unsaved.insert(version.number, [shown, stored.clone()]);
        self.versions.push(Version { bytes, ..version });

        while self.versions.len() > VERSIONS_MAX || self.bytes() > BYTES_MAX {
            self.versions.remove(0);
        }
    }

    fn bytes(&self) -> usize {
        self.versions.iter().map(|version| version.bytes).sum()
    }

    fn contents(&self, ctx: &Context<'_>) -> Result<BTreeMap<u64, Content>, Error> {
        let content = |version: &Version| {
            Ok((version.number, [self.part(ctx, version, 0)?, self.part(ctx, version, 1)?]))
        };
        self.versions.iter().map(content).collect()
    }

    /// Replaces this history's versions by those of `other`.
    pub fn copy_from(&mut self, ctx: &Context<'_>, other: &Self) -> Result<(), Error> {
        self.unsaved = other.contents(ctx)?;
        self.versions = other.versions.clone();
        Ok(())
    }

    pub fn save(
        mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        home: &Home,
        expires_at_ms: u64,
    ) -> Result<(), Error> {
        // A new expiry must be written to the records of all versions.
        if expires_at_ms != self.expires_at_ms {
            self.unsaved = self.contents(ctx)?;
        }

        let is_kept = |number: &u64| self.versions.iter().any(|version| version.number == *number);
        for number in self.saved.iter().filter(|number| !is_kept(number)) {
            self.keys(ctx, *number).into_iter().for_each(|key| txn.delete(key));
        }
        for (number, content) in self.unsaved.iter().filter(|(number, _)| is_kept(number)) {
            for (key, payload) in self.keys(ctx, *number).into_iter().zip(content) {
                put_payload(ctx, txn, key, payload, expires_at_ms)?;
            }
        }

        let key = self.guarded_index(ctx, txn);
        let index = Index { home: Some(home.clone()), versions: self.versions };
        stored::put(ctx, txn, &key, &self.name, &index, expires_at_ms)
    }

    pub fn delete(self, ctx: &Context<'_>, txn: &mut Txn) {
        if self.revision == 0 {
            return;
        }

        let index = self.guarded_index(ctx, txn);
        for key in self.saved.iter().flat_map(|number| self.keys(ctx, *number)) {
            txn.delete(key);
        }
        txn.delete(index);
    }

    /// Returns the key of the list of versions, and makes `txn` require that this list is unchanged.
    fn guarded_index(&self, ctx: &Context<'_>, txn: &mut Txn) -> Vec<u8> {
        let key = self.realm.key(ctx.barrier, self.kind, &[AREA, &self.name]);
        txn.require(key.clone(), self.revision);
        key
    }
}

pub fn load_payload(ctx: &Context<'_>, key: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
    let missing = || Error::Corrupt("a record of the history or the trash is missing".to_owned());
    Ok(ctx.barrier.open(key, &ctx.view.get(key)?.ok_or_else(missing)?.sealed)?.payload)
}

/// Seals a payload without a path, so that anything that fitted into its original record fits again.
pub fn put_payload(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    key: Vec<u8>,
    payload: &[u8],
    expires_at_ms: u64,
) -> Result<(), Error> {
    let sealed = ctx.barrier.seal(&key, "", payload, ctx.rng)?;
    txn.put_until(key, sealed, expires_at_ms);
    Ok(())
}

/// Lists the fields that differ between two JSON objects. The fields of nested maps are named with dots.
pub fn changes(from: &Value, to: &Value) -> Vec<FieldChange> {
    let names: BTreeSet<&String> =
        [from, to].into_iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    let mut found = Vec::new();
    for name in names {
        let from = &from[name];
        let to = &to[name];
        if from.is_object() && to.is_object() {
            let nested = changes(from, to).into_iter();
            found.extend(
                nested.map(|change| FieldChange { field: format!("{name}.{}", change.field), ..change }),
            );
        } else if from != to {
            found.push(FieldChange { field: name.clone(), from: from.clone(), to: to.clone() });
        }
    }
    found
}
