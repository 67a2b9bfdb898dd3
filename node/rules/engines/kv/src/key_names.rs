//! Reads the names of a secret's keys, for a warning before they are replaced. Also tells whether a name
//! still means the same key.

use conclave_access::policy::Caller;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::path::SecretPath;

use crate::reference_syntax::ALL_KEYS;
use crate::store::Secret;
use crate::v2::{Meta, value_authors};
use crate::wiped::WipedValue;
use crate::{references, rights};

/// Maximum number of versions that are searched for the loss of a key.
const VERSIONS_MAX: usize = 64;

pub enum KeyNames {
    /// The secret has no readable current version.
    NoSecret,
    /// The caller may not see the keys, or a client has encrypted the secret.
    Hidden,
    Stored {
        version: u64,
        keys: Vec<String>,
    },
}

impl KeyNames {
    pub fn read(ctx: &Context<'_>, caller: &Caller, mount: &Mount, path: SecretPath) -> Result<Self, Error> {
        let Some(secret) = Secret::find(ctx, mount, path)? else { return Ok(Self::NoSecret) };
        let Some(version) = secret.readable_version(ctx.now_ms) else { return Ok(Self::NoSecret) };

        let may_see = ["subkeys", "data"].iter().any(|endpoint| rights::may_read(caller, &secret, endpoint));
        if !may_see || secret.is_client_encrypted(ctx)? {
            return Ok(Self::Hidden);
        }

        let fields = WipedValue::parse(&secret.read(ctx, version)?)?;
        let keys = fields.0.as_object().into_iter().flatten().map(|(key, _)| key.clone()).collect();
        Ok(Self::Stored { version, keys })
    }
}

/// Whether the key was renamed or removed at or after `since_ms`, as far as the stored versions show. A key
/// that has come back with the same value does not count.
pub fn was_key_lost(
    ctx: &Context<'_>,
    table: &MountTable,
    (typed, key): (&str, &str),
    since_ms: u64,
) -> Result<bool, Error> {
    let Some(secret) = references::find(ctx, table, typed)? else { return Ok(false) };
    let Some(meta) = &secret.meta else { return Ok(false) };
    let numbers = secret.stored_versions();
    let numbers = &numbers[numbers.len().saturating_sub(VERSIONS_MAX)..];

    // A version before the searched ones may have had the key.
    let mut had_key = numbers.first().is_some_and(|first| *first > Meta::FIRST);
    let mut last_with_key = None::<WipedValue>;
    let mut is_lost = false;
    for &number in numbers {
        let fields = value_authors::peek(ctx, secret.mount, &secret.path, number)?;
        if let Some(value) = fields.0.get(key) {
            if is_lost && last_with_key.as_ref().and_then(|last| last.0.get(key)) != Some(value) {
                return Ok(true);
            }
            had_key = true;
            is_lost = false;
            last_with_key = Some(fields);
        } else if fields.0.is_object() && fields.0.get(ALL_KEYS).is_none() {
            // The version is readable and inherits nothing, so it certainly lacks the key.
            is_lost |= had_key && meta.version(number).is_some_and(|version| version.created_ms >= since_ms);
            had_key = false;
        }
    }
    Ok(is_lost)
}
