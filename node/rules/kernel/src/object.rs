//! Objects: configuration and key material that has a path in the API, such as a policy, a role or an issuer.
//!
//! An [`ObjectType`] says which objects a record holds, and how one is put back. History, trash, protection
//! and the restore of a single object are built on that (`conclave_system::undo`), so handlers can write and
//! delete records without knowing about these features.

use conclave_proto::log::Txn;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::error::Error;
use crate::mount::{Mount, MountTable};
use crate::stored;

/// Describes the objects in the records of one type. Paths are relative to the mount, except that the
/// cluster's own objects have full API paths.
#[derive(Clone, Copy)]
pub struct ObjectType {
    /// The objects' paths, including aliases, as endpoint patterns such as `roles/{name}`.
    pub patterns: &'static [&'static str],
    /// Returns the objects in one record. The view may show a backup, or a transaction that is not committed
    /// yet.
    pub read: fn(&Context<'_>, &Source<'_>) -> Result<Vec<Object>, Error>,
    /// Plans the write of an earlier form of an object, with all the checks and updates that a request would
    /// make. The object keeps its current secrets and keys, and nothing that was revoked comes back.
    pub put_back: fn(&mut Context<'_>, &Earlier<'_>) -> Result<PutBack, Error>,
}

/// An opened record.
pub struct Source<'a> {
    /// Empty for the cluster's own records.
    pub mount_uuid: &'a str,
    /// The path that the record was sealed with.
    pub sealed_path: &'a str,
    pub payload: &'a [u8],
    pub expires_at_ms: u64,
}

impl Source<'_> {
    pub fn name(&self) -> &str {
        last_segment(self.sealed_path)
    }

    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(self.payload).map_err(|_| stored::unknown())
    }
}

pub struct Object {
    /// The word for this kind of object in messages, such as "role" or "issuer".
    pub noun: &'static str,
    /// The object's path, which never changes. The rights at this path decide who may read, write and delete
    /// the object.
    pub path: String,
    /// The object's other paths, such as its path by name if `path` contains an ID.
    pub aliases: Vec<String>,
    /// The object as a read shows it, without secrets and without values that change by themselves. A change
    /// to this value makes a new version.
    pub shown: Value,
    /// The complete object as JSON, for the trash.
    pub whole: Zeroizing<Vec<u8>>,
    pub secrets: Secrets,
    /// The [`fingerprint`] of a password that only the cluster knows. If a write replaces that password, the
    /// previous object is kept in the trash.
    pub rotated_password: Option<[u8; 32]>,
    /// Paths of the objects that this object needs in order to work. They are restored together with it.
    pub requires: Vec<String>,
    /// The object's own version number, or 0 if the history numbers its versions.
    pub version: u64,
    /// The built-in default that applied before this object was first written. It becomes version 0 of the history.
    pub built_in: Option<Box<Self>>,
}

/// The secrets of an object, which no read shows. A protected mount refuses to lose them.
pub enum Secrets {
    None,
    /// A password or a similar secret. The history keeps `settings`, the object's JSON without the password.
    Password {
        settings: Zeroizing<Vec<u8>>,
    },
    /// Keys, identified by their [`fingerprint`]s. Such an object has no history, and is copied to the trash
    /// whenever it loses a key.
    Keys(Vec<[u8; 32]>),
}

impl Object {
    pub fn new(noun: &'static str, path: String, whole: &impl Serialize, shown: impl Serialize) -> Self {
        Self {
            noun,
            path,
            aliases: Vec::new(),
            shown: json!(shown),
            whole: encode(whole),
            secrets: Secrets::None,
            rotated_password: None,
            requires: Vec::new(),
            version: 0,
            built_in: None,
        }
    }

    /// Marks the object as having a password. `settings` is the object without its secrets.
    #[must_use]
    pub fn with_password(self, settings: &impl Serialize) -> Self {
        Self { secrets: Secrets::Password { settings: encode(settings) }, ..self }
    }

    #[must_use]
    pub fn with_keys(self, fingerprints: Vec<[u8; 32]>) -> Self {
        Self { secrets: Secrets::Keys(fingerprints), ..self }
    }

    #[must_use]
    pub fn also_at(mut self, alias: String) -> Self {
        self.aliases.push(alias);
        self
    }

    #[must_use]
    pub fn requiring(mut self, path: String) -> Self {
        self.requires.push(path);
        self
    }

    /// Returns the object's path, followed by its aliases.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.path).chain(&self.aliases).map(String::as_str)
    }
}

/// Returns a hash that tells keys apart. `key` is the key material, or an ID that no other key gets.
/// Fingerprints are only compared in memory.
pub fn fingerprint(key: &impl Serialize) -> [u8; 32] {
    blake3::hash(&encode(key)).into()
}

/// An object as the history, the trash or a backup has it.
pub struct Earlier<'a> {
    pub mounts: &'a MountTable,
    /// The object's mount, or `None` for one of the cluster's own objects.
    pub mount: Option<&'a Mount>,
    /// The object's [`Object::path`].
    pub path: &'a str,
    /// The earlier [`Object::whole`]. If the object still exists and has a password, this may be its settings
    /// alone.
    pub stored: &'a [u8],
    /// The key of the record that held the object.
    pub record_key: &'a [u8],
    /// The path that the record was sealed with.
    pub sealed_path: &'a str,
}

impl<'a> Earlier<'a> {
    pub fn name(&self) -> &'a str {
        last_segment(self.path)
    }

    pub fn mount(&self) -> Result<&'a Mount, Error> {
        self.mount.ok_or_else(stored::unknown)
    }

    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(self.stored).map_err(|_| stored::unknown())
    }

    /// Loads the current value of the object's record.
    pub fn present<T: DeserializeOwned>(&self, ctx: &Context<'_>) -> Result<Option<T>, Error> {
        Ok(stored::load(ctx.view, ctx.barrier, self.record_key, ctx.now_ms)?.map(|found| found.value))
    }

    /// Plans to replace the object's record with `value`.
    pub fn put(&self, ctx: &mut Context<'_>, value: &impl Serialize) -> Result<PutBack, Error> {
        self.put_json(ctx, &encode(value))
    }

    fn put_json(&self, ctx: &mut Context<'_>, json: &[u8]) -> Result<PutBack, Error> {
        let mut txn = Txn::default();
        txn.put(
            self.record_key.to_vec(),
            ctx.barrier.seal(self.record_key, self.sealed_path, json, ctx.rng)?,
        );
        Ok(txn.into())
    }
}

/// The [`ObjectType::put_back`] of an object that is one record, without secrets, indexes or due work.
pub fn put_unchanged(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    earlier.put_json(ctx, earlier.stored)
}

/// The plan to put an object back. The caller adds the preconditions on the mount table and on the object's record.
#[derive(Default)]
pub struct PutBack {
    pub txn: Txn,
    /// Messages about the parts that were not restored, and what to do about them.
    pub warnings: Vec<String>,
    /// Other paths that ordinary requests would have to write for the same effect. The client's token must be
    /// allowed to write these too.
    pub also_writes: Vec<String>,
}

impl From<Txn> for PutBack {
    fn from(txn: Txn) -> Self {
        Self { txn, ..Self::default() }
    }
}

fn encode(value: &impl Serialize) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(serde_json::to_vec(value).expect("text and numbers always become JSON"))
}

fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}
