//! Objects: configuration and key material that has a path in the API, such as a policy, a role or an issuer.
//!
//! An [`ObjectType`] says which objects a record holds, and how one is put back. History, trash, protection and the restore of a
//! single object follow from that (`conclave_core::undo`), so handlers write and delete records without knowing of them.

use conclave_proto::log::Txn;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::error::Error;
use crate::mount::{Mount, MountTable};
use crate::stored;

/// The objects in the records of one type. Paths are below the mount; those of the cluster's own objects are whole.
#[derive(Clone, Copy)]
pub struct ObjectType {
    /// The paths of its objects, aliases included, as the patterns of endpoints: `roles/{name}`.
    pub patterns: &'static [&'static str],
    /// The objects in one record. The view may be that of a backup, or of a transaction that is not committed yet.
    pub read: fn(&Context<'_>, &Source<'_>) -> Result<Vec<Object>, Error>,
    /// Writes an earlier form of an object, with all that a request would check and update. Secrets and keys that the object has
    /// now are kept, and nothing that was revoked comes back.
    pub put_back: fn(&mut Context<'_>, &Earlier<'_>) -> Result<PutBack, Error>,
}

/// An opened record.
pub struct Source<'a> {
    /// Empty for the cluster's own records.
    pub mount_uuid: &'a str,
    /// What the record was sealed with.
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
    /// For operators: "role", "issuer".
    pub noun: &'static str,
    /// Stays the same for all its life. The rights to read, write and delete the object are those at this path.
    pub path: String,
    /// Its other paths, such as that by name if `path` has an ID.
    pub aliases: Vec<String>,
    /// What a read shows: no secret, and nothing that changes by itself. A change of it makes a new version.
    pub shown: Value,
    /// All of it as JSON, for the trash.
    pub whole: Zeroizing<Vec<u8>>,
    pub secrets: Secrets,
    /// The [`fingerprint`] of a password that only the cluster knows. If a write to the object replaces it, the trash keeps it.
    pub rotated_password: Option<[u8; 32]>,
    /// Objects without which it does not work, and which come back with it.
    pub requires: Vec<String>,
    /// Its own count of versions; 0: the history counts.
    pub version: u64,
    /// What was in force before anybody wrote it: version 0 of its history.
    pub built_in: Option<Box<Self>>,
}

/// What an object has that no read shows. A protected mount refuses to lose it.
pub enum Secrets {
    None,
    /// A password, or the like. The history keeps this JSON, which has none.
    Password {
        settings: Zeroizing<Vec<u8>>,
    },
    /// Keys, by their [`fingerprint`]s. It has no history, and goes to the trash whenever it loses one.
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

    /// `settings`: the object with its secrets taken out.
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

    /// Its path, and then its aliases.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.path).chain(&self.aliases).map(String::as_str)
    }
}

/// Tells keys apart, by their material or by an ID that no other key gets. It is only compared in memory.
pub fn fingerprint(key: &impl Serialize) -> [u8; 32] {
    blake3::hash(&encode(key)).into()
}

/// An object as the history, the trash or a backup has it.
pub struct Earlier<'a> {
    pub mounts: &'a MountTable,
    /// `None`: it is the cluster's own.
    pub mount: Option<&'a Mount>,
    /// [`Object::path`].
    pub path: &'a str,
    /// [`Object::whole`]. If the object exists and has a password, it may be its settings alone.
    pub stored: &'a [u8],
    /// The key of the record that held it, and what that was sealed with.
    pub record_key: &'a [u8],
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

    /// What its record holds now.
    pub fn present<T: DeserializeOwned>(&self, ctx: &Context<'_>) -> Result<Option<T>, Error> {
        Ok(stored::load(ctx.view, ctx.barrier, self.record_key, ctx.now_ms)?.map(|found| found.value))
    }

    /// Replaces its record.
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
    /// What did not come back, and what to do about it.
    pub warnings: Vec<String>,
    /// Other paths that requests would have to write for the same effect: the caller needs these rights too.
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
