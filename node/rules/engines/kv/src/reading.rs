//! Tries to read a secret as its readers would, and finds the secrets whose readers a transaction may affect. Both
//! serve the check of whether a change would lock a service out of its secrets. No result contains a value.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::Continue;

use conclave_access::policy::Acl;
use conclave_access::review::preview::Preview;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, stored};
use conclave_proto::log::Txn;
use conclave_proto::variable::{self, Unfit};
use serde_json::Value as Json;

use crate::envelope;
use crate::records::Address;
use crate::reference_syntax::{self, ALL_KEYS};
use crate::references::{Referrers, Rights, find};
use crate::store::{Location, Secret};
use crate::transfer::Selection;
use crate::v2::expansion::{self, BYTES_PER_STEP, Origin, Targets};
use crate::v2::reference_target::present_path;
pub use crate::v2::referrers::has_referrers;
use crate::v2::replacing::Writing;
use crate::wiped::WipedValue;

/// The outcome of a trial read of a secret's current version.
pub enum Reading {
    /// The secret does not exist, or its current version is deleted.
    Missing,
    /// One of its references cannot be resolved.
    Broken,
    Readable(Box<Readable>),
}

#[derive(Default)]
pub struct Readable {
    /// The other secrets and their keys that the read needs.
    pub targets: Vec<TargetRead>,
    /// All keys, with the inherited ones. `None` if a client has encrypted the secret.
    pub keys: Option<BTreeSet<String>>,
    /// The keys whose value is empty or blank.
    pub empty: BTreeSet<String>,
    /// The keys that have references.
    pub expanded: BTreeSet<String>,
    /// The keys with a URL whose name or password is taken for percent-encoded, and probably is not.
    pub doubtful_urls: BTreeSet<String>,
    /// Whether a program such as Terraform keeps the secret, and has only ever written it whole.
    pub is_always_written_whole: bool,
    /// The text of the secret's resource policy, which is empty if it has none.
    pub resource_policy: String,
    /// The keys that cannot be environment variables, once their references are expanded.
    pub unfit: BTreeMap<String, Unfit>,
    /// The keys that a Kubernetes Secret cannot have.
    pub unfit_for_kubernetes: BTreeSet<String>,
    /// When this version, or the version of one of its targets, is first deleted automatically.
    pub deletion_ms: Option<u64>,
    /// Whether the secret or one of its targets expires, or would expire after its next write.
    pub expires: bool,
    /// Like `expires`, without the targets.
    pub expires_itself: bool,
}

impl Reading {
    /// Tries to read the secret at a path as `kv get` takes it.
    pub fn of(ctx: &Context<'_>, table: &MountTable, typed: &str) -> Result<Self, Error> {
        Self::as_caller(ctx, &Rights { caller: &Acl::root().into(), table }, typed)
    }

    /// Like [`Reading::of`], but a reference that these rights do not allow is broken too. The caller must be allowed to read
    /// the secret itself.
    pub fn as_caller(ctx: &Context<'_>, rights: &Rights<'_>, typed: &str) -> Result<Self, Error> {
        let table = rights.table;
        let Some(secret) = find(ctx, table, typed)? else { return Ok(Self::Missing) };
        let Some(number) = secret.readable_version(ctx.now_ms) else { return Ok(Self::Missing) };

        let mut value = secret.value(ctx, &secret.details()?, number)?;
        ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
        let mut read = Readable::default();
        if value.has_references {
            let stored = WipedValue::parse(&value.json)?;
            read.expanded = keys_where(&stored.0, |value| !reference_syntax::references(value).is_empty());
        }

        let origin = Origin { mount: secret.mount, path: &secret.path, is_current: true };
        (Targets(read.targets), read.doubtful_urls) =
            match expansion::read_with_doubts(ctx, Some(rights), origin, &mut value) {
                Err(Error::Invalid(_) | Error::Refused(_)) => return Ok(Self::Broken),
                expanded => expanded?,
            };

        // Only the client knows the keys of a secret that it has encrypted.
        let fields = WipedValue::parse(&value.json)?;
        if !envelope::has_marks(&fields.0) {
            read.note_keys(&fields.0);
        }
        if let Some(meta) = &secret.meta {
            read.is_always_written_whole = meta.writing() == Writing::AlwaysWhole;
            read.resource_policy.clone_from(&meta.resource_policy);
        }

        read.note_expiry(ctx, &secret);
        read.expires_itself = read.expires;
        for path in Vec::from_iter(read.targets.iter().map(|target| target.path.clone())) {
            if let Some(target) = find(ctx, table, &path)? {
                read.note_expiry(ctx, &target);
            }
        }
        Ok(Self::Readable(Box::new(read)))
    }
}

impl Readable {
    fn note_keys(&mut self, fields: &Json) {
        self.keys = Some(keys_where(fields, |_| true));
        self.empty = keys_where(fields, |value| value.is_null() || variable::is_blank(value));
        for (key, value) in fields.as_object().into_iter().flatten() {
            if let Err(reason) = variable::check_field(key, value) {
                self.unfit.insert(key.clone(), reason);
            } else if !conclave_proto::key_name::suits_kubernetes(key) {
                self.unfit_for_kubernetes.insert(key.clone());
            }
        }
    }

    /// Notes when `secret`, which the read needs, is deleted automatically.
    fn note_expiry(&mut self, ctx: &Context<'_>, secret: &Secret<'_>) {
        let Some(meta) = &secret.meta else { return };
        let of_version = meta.version(meta.current()).and_then(|version| version.deletion_ms);
        self.deletion_ms = [self.deletion_ms, of_version, meta.removal_ms()].into_iter().flatten().min();

        let next_version_expires = meta.automatic_deletion_ms(ctx.now_ms, secret.mount.kv_config()).is_some();
        self.expires |= self.deletion_ms.is_some() || next_version_expires;
    }
}

fn keys_where(fields: &Json, is_wanted: impl Fn(&Json) -> bool) -> BTreeSet<String> {
    let wanted = fields.as_object().into_iter().flatten().filter(|(_, value)| is_wanted(value));
    wanted.map(|(key, _)| key.clone()).collect()
}

/// Returns the own keys of a secret's newest version that still has its data, even if that version is deleted.
pub fn last_keys(ctx: &Context<'_>, table: &MountTable, typed: &str) -> Result<BTreeSet<String>, Error> {
    let Some(secret) = find(ctx, table, typed)? else { return Ok(BTreeSet::new()) };
    let Some(number) = secret.stored_versions().pop() else { return Ok(BTreeSet::new()) };
    let fields = WipedValue::parse(&secret.read(ctx, number)?)?;
    if envelope::has_marks(&fields.0) {
        return Ok(BTreeSet::new());
    }

    let mut keys = keys_where(&fields.0, |value| !value.is_null());
    keys.remove(ALL_KEYS);
    Ok(keys)
}

/// Returns a transaction after which the selected secrets at `typed` are missing. It serves to judge a removal that takes
/// many transactions before the first of them, and is too incomplete to be committed.
pub fn trial_removal(
    ctx: &Context<'_>,
    table: &MountTable,
    typed: &str,
    selection: Selection,
) -> Result<Txn, Error> {
    let location = Location::find(table, typed)?;
    let mut txn = Txn::default();
    location.each(ctx, None, |secret| {
        let is_own = Some(&secret.path) == location.path.as_ref();
        let is_selected = match selection {
            Selection::Secret => is_own,
            Selection::Folder => !is_own,
            Selection::Tree => true,
        };
        if is_selected {
            for kind in [Kind::KvMeta, Kind::KvV1] {
                txn.delete(Address::new(ctx.barrier, kind, secret.mount.uuid(), &secret.path).key);
            }
        }
        Ok(Continue(()))
    })?;
    Ok(txn)
}

/// The secrets whose readers a transaction may affect.
#[derive(Default)]
pub struct Reach {
    /// Maps the path of each secret after the transaction to its path before. The two differ in a rename.
    pub secrets: BTreeMap<String, String>,
    /// The secrets that the transaction itself writes or removes.
    pub written: BTreeSet<String>,
    /// The written secrets that have references. If there is none, no reader needs a key that it did not need
    /// before.
    pub written_referrers: BTreeSet<String>,
}

impl Reach {
    /// Finds the secrets that `txn` writes or removes. Adds the secrets that refer into a mount, or to a folder's
    /// former name, that `txn` removes. Then adds the referrers of all these. `before` and `after` are the mount tables
    /// before and after `txn`.
    pub fn of(ctx: &mut Context<'_>, [before, after]: [&MountTable; 2], txn: &Txn) -> Result<Self, Error> {
        let writes = Vec::from_iter(txn.writes.iter().filter(|write| is_secret_key(&write.key)));
        let lost_folders = lost_folders(before, after);
        let mut reach = Self::default();
        if writes.is_empty() && lost_folders.is_empty() {
            return Ok(reach);
        }

        // The secrets that exist before the transaction are found in the present state.
        for write in &writes {
            if let Some(path) = secret_path_at(ctx, before, &write.key)? {
                reach.secrets.insert(present_path(after, &path).into_owned(), path);
            }
        }

        // New secrets and all referrers are found in the state after the transaction.
        let preview = Preview::new(ctx.view, &txn.writes, None);
        let ctx = &Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
        let mut reached = BTreeSet::from_iter(reach.secrets.keys().cloned());
        for path in written_secrets(ctx, after, txn)? {
            let meta = find(ctx, after, &path)?.and_then(|secret| secret.meta);
            if meta.is_some_and(|meta| meta.has_references(meta.current())) {
                reach.written_referrers.insert(path.clone());
            }
            reached.insert(path);
        }

        reach.written.clone_from(&reached);
        for path in with_referrers(ctx, after, reached, &lost_folders)? {
            reach.secrets.entry(path.clone()).or_insert(path);
        }
        Ok(reach)
    }
}

/// Whether the record at `key` is the one by which a secret exists.
pub fn is_secret_key(key: &[u8]) -> bool {
    Kind::KvMeta.matches(key) || Kind::KvV1.matches(key)
}

/// Returns the secrets that `txn` writes and does not remove. `ctx` and `table` must show the state after `txn`.
pub fn written_secrets(ctx: &Context<'_>, table: &MountTable, txn: &Txn) -> Result<BTreeSet<String>, Error> {
    let mut secrets = BTreeSet::new();
    for write in txn.writes.iter().filter(|write| is_secret_key(&write.key)) {
        secrets.extend(secret_path_at(ctx, table, &write.key)?);
    }
    Ok(secrets)
}

/// Returns the mounts and the former names of folders that references can use in `before`, but not in
/// `after`.
fn lost_folders(before: &MountTable, after: &MountTable) -> Vec<String> {
    let mut lost = Vec::new();
    // A transaction that leaves the table alone must not cost a comparison of all mounts.
    if std::ptr::eq(before, after) {
        return lost;
    }

    for mount in before.iter().filter(|mount| mount.is_kv()) {
        let Some(kept) = after.find(mount.path()) else {
            lost.push(mount.path().to_owned());
            continue;
        };
        let formers = mount.record.moved_folders.keys();
        let released = formers.filter(|former| !kept.record.moved_folders.contains_key(*former));
        lost.extend(released.map(|former| format!("{}{former}", mount.path())));
    }
    lost
}

/// Returns `secrets` together with all secrets that refer to them or into `folders`, directly or through
/// others.
pub fn with_referrers(
    ctx: &Context<'_>,
    table: &MountTable,
    mut secrets: BTreeSet<String>,
    folders: &[String],
) -> Result<BTreeSet<String>, Error> {
    let index = Referrers::load(ctx, table)?;
    let mut to_visit = Vec::from_iter(secrets.iter().map(|secret| (secret.clone(), false)));
    to_visit.extend(folders.iter().map(|folder| (folder.clone(), true)));

    while let Some((target, is_folder)) = to_visit.pop() {
        index.each(ctx, (&target, is_folder), |referrer, _| {
            if secrets.insert(referrer.shown()) {
                to_visit.push((referrer.shown(), false));
            }
            Ok(Continue(()))
        })?;
    }
    Ok(secrets)
}

/// Makes `txn` conflict with every simultaneous change of a secret that `txn` gives a new referrer.
///
/// Such a change was judged without that referrer, and no precondition can name a record that nobody knows of yet. So
/// `txn` writes a record again, unchanged, that every change of the target requires.
pub fn pin_new_targets(ctx: &mut Context<'_>, table: &MountTable, txn: &mut Txn) -> Result<(), Error> {
    let mut pinned = BTreeSet::new();
    for write in txn.writes.iter().filter(|write| Kind::KvReference.matches(&write.key)) {
        let Some(entry) = &write.value else { continue };
        let target = ctx.barrier.open(&write.key, entry)?.payload;
        let target = str::from_utf8(&target).map_err(|_| stored::unknown())?;
        let Some(Secret { mount, path, .. }) = find(ctx, table, target)? else { continue };

        // A target without versions has no record that could be written without telling its watchers.
        pinned.insert(if mount.is_versioned() {
            Address::new(ctx.barrier, Kind::KvMeta, mount.uuid(), &path).key
        } else {
            MountTable::record_key(ctx.barrier)
        });
    }

    for write in &txn.writes {
        pinned.remove(&write.key[..]);
    }
    for key in pinned {
        let Some(record) = ctx.view.get(&key)? else { continue };
        let opened = ctx.barrier.open(&key, &record.sealed)?;
        let sealed = ctx.barrier.seal(&key, &opened.path, &opened.payload, ctx.rng)?;
        txn.require(key.clone(), record.revision);
        txn.put(key, sealed);
    }
    Ok(())
}

/// Returns the path, as `kv get` takes it, of the secret whose record is stored at `key`.
fn secret_path_at(ctx: &Context<'_>, table: &MountTable, key: &[u8]) -> Result<Option<String>, Error> {
    let Some(record) = ctx.view.get(key)? else { return Ok(None) };
    let sealed_path = ctx.barrier.open(key, &record.sealed)?.path;
    let (uuid, path) = sealed_path.split_once('/').unwrap_or_default();
    Ok(table.iter().find(|mount| mount.uuid() == uuid).map(|mount| [mount.path(), path].concat()))
}
