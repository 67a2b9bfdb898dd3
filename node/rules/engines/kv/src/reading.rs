//! Tries to read a secret as its readers would, and finds the secrets whose readers a transaction may affect. Both
//! serve the check of whether a change would lock a service out of its secrets. Nothing here checks rights, and no
//! result contains a value.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::Continue;

use conclave_access::policy::Acl;
use conclave_access::review::preview::Preview;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;
use conclave_proto::variable::{self, Unfit};

use crate::references::{Referrers, Rights, find};
use crate::store::Secret;
use crate::v2::envelope;
use crate::v2::expansion::{self, BYTES_PER_STEP, Origin};
use crate::v2::reference_target::present_path;
use crate::wiped::WipedValue;

/// The outcome of a trial read of a secret's current version.
pub enum Reading {
    /// The secret does not exist, or its current version is deleted.
    Missing,
    /// One of its references cannot be resolved.
    Broken,
    Readable(Readable),
}

#[derive(Default)]
pub struct Readable {
    /// The other secrets and their keys that the read needs.
    pub targets: Vec<TargetRead>,
    /// The keys that cannot be environment variables, once their references are expanded.
    pub unfit: BTreeMap<String, Unfit>,
    /// The keys that a Kubernetes Secret cannot have.
    pub unfit_for_kubernetes: BTreeSet<String>,
    /// When `delete_version_after` first deletes this version, or the version of one of its targets.
    pub deletion_ms: Option<u64>,
}

impl Reading {
    /// Tries to read the secret at a path as `kv get` takes it.
    pub fn of(ctx: &Context<'_>, table: &MountTable, typed: &str) -> Result<Self, Error> {
        let Some(secret) = find(ctx, table, typed)? else { return Ok(Self::Missing) };
        let Some(number) = secret.readable_version(ctx.now_ms) else { return Ok(Self::Missing) };

        let mut value = secret.value(ctx, &secret.details()?, number)?;
        ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
        let root = Rights { caller: &Acl::root().into(), table };
        let origin = Origin { mount: secret.mount, path: &secret.path, is_current: true };
        let targets = match expansion::read(ctx, Some(&root), origin, &mut value) {
            Err(Error::Invalid(_)) => return Ok(Self::Broken),
            read => read?.0,
        };

        // Only the client knows the keys of a secret that it has encrypted.
        let mut unfit = BTreeMap::new();
        let mut unfit_for_kubernetes = BTreeSet::new();
        if !envelope::is_envelope(&value.json) {
            let fields = WipedValue::parse(&value.json)?;
            for (key, value) in fields.0.as_object().into_iter().flatten() {
                if let Err(reason) = variable::check_field(key, value) {
                    unfit.insert(key.clone(), reason);
                } else if !conclave_proto::key_name::suits_kubernetes(key) {
                    unfit_for_kubernetes.insert(key.clone());
                }
            }
        }

        let mut deletions = Vec::from_iter(deletion_ms(&secret));
        for target in &targets {
            deletions.extend(find(ctx, table, &target.path)?.as_ref().and_then(deletion_ms));
        }
        Ok(Self::Readable(Readable {
            targets,
            unfit,
            unfit_for_kubernetes,
            deletion_ms: deletions.into_iter().min(),
        }))
    }
}

fn deletion_ms(secret: &Secret<'_>) -> Option<u64> {
    let meta = secret.meta.as_ref()?;
    meta.version(meta.current())?.deletion_ms
}

/// The secrets whose readers a transaction may affect.
pub struct Reach {
    /// Maps the path of each secret after the transaction to its path before. The two differ in a rename.
    pub secrets: BTreeMap<String, String>,
    /// The written secrets that have references. If there is none, no reader needs a key that it did not need
    /// before.
    pub written_referrers: BTreeSet<String>,
}

impl Reach {
    /// Finds the secrets that `txn` writes or removes. Adds the secrets that refer into a mount, or to a folder's
    /// former name, that `txn` removes. Then adds the referrers of all these. `before` and `after` are the mount tables
    /// before and after `txn`.
    pub fn of(ctx: &mut Context<'_>, [before, after]: [&MountTable; 2], txn: &Txn) -> Result<Self, Error> {
        let is_secret = |key: &[u8]| Kind::KvMeta.matches(key) || Kind::KvV1.matches(key);
        let writes = Vec::from_iter(txn.writes.iter().filter(|write| is_secret(&write.key)));
        let lost_folders = lost_folders(before, after);
        let mut reach = Self { secrets: BTreeMap::new(), written_referrers: BTreeSet::new() };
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
        for write in &writes {
            if let Some(path) = secret_path_at(ctx, after, &write.key)? {
                let meta = find(ctx, after, &path)?.and_then(|secret| secret.meta);
                if meta.is_some_and(|meta| meta.has_references(meta.current())) {
                    reach.written_referrers.insert(path.clone());
                }
                reached.insert(path);
            }
        }

        for path in with_referrers(ctx, after, reached, &lost_folders)? {
            reach.secrets.entry(path.clone()).or_insert(path);
        }
        Ok(reach)
    }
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

/// Returns the path, as `kv get` takes it, of the secret whose record is stored at `key`.
fn secret_path_at(ctx: &Context<'_>, table: &MountTable, key: &[u8]) -> Result<Option<String>, Error> {
    let Some(record) = ctx.view.get(key)? else { return Ok(None) };
    let sealed_path = ctx.barrier.open(key, &record.sealed)?.path;
    let (uuid, path) = sealed_path.split_once('/').unwrap_or_default();
    Ok(table.iter().find(|mount| mount.uuid() == uuid).map(|mount| [mount.path(), path].concat()))
}
