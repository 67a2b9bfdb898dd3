//! The keys of an environment, as a sync carries them.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::platform::Target;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::key_name::visible;
use conclave_proto::variable::describe_erased;
use zeroize::Zeroizing;

use crate::project::resolution::{self, Values};
use crate::project::sync_ledger::{Entry, Ledger};
use crate::project::sync_record::LiveSync;

pub struct Source {
    /// Changes whenever the environment's digest does, and whenever a key moves to another secret.
    pub fingerprint: String,
    /// The keys to carry, by their names at the platform.
    pub keys: BTreeMap<String, SourceKey>,
    pub guarded: Vec<String>,
    /// The secrets that the values come from, for the audit log.
    pub reads: Vec<TargetRead>,
    /// The keyed hashes of the names of the environment's secrets.
    secrets: BTreeSet<String>,
    /// The keys that are left alone, by their names at the platform.
    skipped: BTreeSet<String>,
}

pub struct SourceKey {
    pub value: Zeroizing<String>,
    /// The keyed hash of the name of the secret that has the key.
    pub secret: String,
}

/// Returns the name that a key has at a platform.
pub fn remote_name(target: &Target, key: &str) -> String {
    match target {
        Target::GitHub { .. } => key.to_ascii_uppercase(),
        _ => key.to_owned(),
    }
}

/// Returns the keyed hash of a secret's name in its environment. The name itself can have some kilobytes.
pub fn secret_hash(ctx: &Context<'_>, name: &str) -> String {
    ctx.barrier.content_digest(["synced secret", name])
}

impl Source {
    /// Reads a sync's environment. The inner error is a clause that says why it cannot be read, or may not be sent.
    pub fn read(ctx: &Context<'_>, sync: &LiveSync) -> Result<Result<Self, String>, Error> {
        if let Some(reason) = sync.check_chooser(ctx)? {
            return Ok(Err(reason));
        }
        let table = MountTable::load_shared(ctx.view, ctx.barrier)?;
        match resolution::service_values(ctx, &table, &sync.project, &sync.environment) {
            Ok(values) => Ok(Self::of(ctx, sync, values)),
            Err(error @ (Error::Invalid(_) | Error::Refused(_) | Error::TooLarge(_) | Error::Corrupt(_))) => {
                Ok(Err(format!("the environment cannot be read, so nothing is changed: {error}")))
            }
            Err(error) => Err(error),
        }
    }

    fn of(ctx: &Context<'_>, sync: &LiveSync, values: Values) -> Result<Self, String> {
        let target = &sync.settings.destination.target;
        let mut keys = BTreeMap::new();
        for (key, (secret, value)) in values.keys {
            if sync.settings.skipped.contains(&key) {
                continue;
            }
            // The marker of a leak would replace a value that works at the platform. But a rotation that ends a leak
            // may leave one in KEY_PREVIOUS, and its new value must get through.
            if let Some(problem) = describe_erased(&key, &value)
                && !key.to_ascii_uppercase().ends_with("_PREVIOUS")
            {
                return Err(format!("{problem}, so nothing is changed"));
            }
            let carried = SourceKey { value, secret: secret_hash(ctx, &secret) };
            if keys.insert(remote_name(target, &key), carried).is_some() {
                return Err(format!(
                    "{} differs from another key only in case, which {} ignores: rename one, or leave it out with -skip",
                    visible(&key),
                    target.platform_name()
                ));
            }
        }

        let secrets = BTreeSet::from_iter(values.secrets.iter().map(|name| secret_hash(ctx, name)));
        let holders = keys.values().map(|key| &key.secret);
        let parts = std::iter::once(&values.digest).chain(&secrets).chain(holders).chain(&values.guarded);
        Ok(Self {
            fingerprint: ctx.barrier.content_digest(parts.map(String::as_str)),
            keys,
            guarded: values.guarded.into_iter().collect(),
            reads: values.reads,
            secrets,
            skipped: sync.settings.skipped.iter().map(|key| remote_name(target, key)).collect(),
        })
    }

    pub fn skips(&self, name: &str) -> bool {
        self.skipped.contains(name)
    }

    /// Returns the sync's keys that the environment lacks because their whole secret is deleted.
    pub fn lost_keys(&self, ledger: &Ledger) -> Vec<String> {
        let is_lost = |(name, entry): &(&String, &Entry)| {
            !self.keys.contains_key(*name) && !self.skips(name) && !self.secrets.contains(&entry.secret)
        };
        ledger.own.iter().filter(is_lost).map(|(name, _)| name.clone()).collect()
    }
}

/// Returns a text that changes whenever the outcome of [`Source::read`] does.
pub fn fingerprint(ctx: &Context<'_>, source: &Result<Source, String>) -> String {
    match source {
        Ok(source) => source.fingerprint.clone(),
        Err(reason) => ctx.barrier.content_digest([reason.as_str()]),
    }
}
