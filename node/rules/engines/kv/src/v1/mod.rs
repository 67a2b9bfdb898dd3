//! KV v1: one unversioned map per path. Numbers are returned exactly as they were written.
//!
//! ```text
//! payload = [format: 1][lease in seconds: 8, big endian][JSON text of the map]
//! ```

pub(crate) mod purged;
pub(crate) mod replaced;

use conclave_kernel::Operation::{Delete, List, Read, Scan, Write};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::crypto::Kind;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::listing::{Listing, keys_reply};
use conclave_kernel::paging::Page;
use conclave_kernel::plan::{ReplyLease, Requester};
use conclave_kernel::trash::{DELETION, Deletion};
use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply, Request, fields};
use conclave_proto::duration;
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_schema::{AnyFields, Object, Payload};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::envelope;
use crate::records::{self, Address};
use crate::whole::WholeSecret;
use crate::wiped::WipedValue;
use crate::{last_read, trashed};

const FORMAT: u8 = 1;
const LEASE_BYTES: usize = 8;
/// Stored in place of a lease duration to mean the mount's default. No real duration is this long.
const LEASE_OF_MOUNT: u64 = u64::MAX;

pub(crate) const ENDPOINTS: &[Endpoint] = &[Endpoint::new(
    "{path}",
    "Read, write, delete or list secrets.",
    &[on(Read, &read), with_payload(Write, &write), on(Delete, &delete), on(List, &list), on(Scan, &list)],
)
.parameters(&[PAGE, DELETION])
.returns_secret()];

/// A secret as it is stored.
pub(crate) struct Secret {
    payload: Zeroizing<Vec<u8>>,
    /// The secret's own lease duration, or `None` if the mount's default applies.
    lease_s: Option<u64>,
}

impl Secret {
    pub(crate) fn decode(payload: Zeroizing<Vec<u8>>) -> Result<Self, Error> {
        let header = payload.strip_prefix(&[FORMAT]).and_then(<[u8]>::first_chunk::<LEASE_BYTES>);
        let Some(lease_bytes) = header else {
            return Err(Error::Corrupt("a KV v1 record has an unknown format".to_owned()));
        };

        let lease_s = match u64::from_be_bytes(*lease_bytes) {
            LEASE_OF_MOUNT => None,
            lease_s => Some(lease_s),
        };
        Ok(Self { payload, lease_s })
    }

    fn encode(body: &Map<String, Value>) -> Zeroizing<Vec<u8>> {
        let mut text = JsonText::with_capacity(64);
        text.push(&[FORMAT]);
        text.push(&lease_s(body).unwrap_or(LEASE_OF_MOUNT).to_be_bytes());
        text.push_json(body);
        text.into_bytes()
    }

    pub(crate) fn json_text(&self) -> &[u8] {
        &self.payload[1 + LEASE_BYTES..]
    }

    fn into_reply(self, mount: &Mount) -> Reply<Object> {
        let mut data = self.payload;
        // The header is removed in place, so that no copy of the secret stays in memory.
        data.drain(..1 + LEASE_BYTES);
        Reply {
            data: Some(data),
            lease: ReplyLease::lasting_s(self.lease_s.unwrap_or_else(|| mount.effective_default_lease_s())),
            ..Reply::empty(200)
        }
    }
}

/// Returns a secret's lease duration from its own field `ttl` or `lease`, as in Vault. Malformed values are
/// ignored.
fn lease_s(body: &Map<String, Value>) -> Option<u64> {
    let value = body.get("ttl").or_else(|| body.get("lease"))?;
    let seconds = if value.is_null() { Ok(0) } else { duration::from_json_s(value) };
    seconds.ok().map(|seconds| u64::try_from(seconds).unwrap_or(0))
}

fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Object>, Error> {
    let address = address(ctx, mount, &crate::path_to_read(request.path)?);
    let stored = records::read(ctx, &address.key)?.ok_or(Error::NotFound)?;
    let mut reply = Secret::decode(stored.payload)?.into_reply(mount);
    reply.warnings = fields::unknown_warning(request.query.names(), &[]);
    Ok(reply)
}

fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, AnyFields>,
) -> Result<Plan, Error> {
    if request.path.is_empty() {
        return Err(Error::invalid("missing path"));
    }
    let path = crate::path_to_change(request.path)?;
    let fields = payload.json();
    if fields.is_empty() {
        return Err(Error::invalid("missing data fields"));
    }

    let mut txn = mount.guarded_txn(ctx);
    let replaced = overwrite(ctx, &mut txn, (mount, &path), fields, request.requester)?;
    let mut reply = Reply::no_content();
    if replaced.is_some_and(|old| envelope::is_envelope(old.json_text())) && !envelope::is_in(fields) {
        reply.harms.push(envelope::decryption_harm(mount, &path));
    }
    Ok(Plan { txn, reply })
}

/// Writes a secret, and moves the value that this replaces to the trash. Returns that value, if there is one.
/// Writing the present value again replaces nothing, so that a repeated write can still be undone.
pub(crate) fn overwrite(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    fields: &Map<String, Value>,
    requester: Requester<'_>,
) -> Result<Option<Secret>, Error> {
    let address = address(ctx, mount, path);
    let payload = Secret::encode(fields);
    records::put(ctx, txn, &address, &payload).map_err(crate::reword_too_large)?;

    let present = records::read(ctx, &address.key)?;
    txn.require(address.key, present.as_ref().map_or(0, |present| present.revision));
    let Some(present) = present.filter(|present| present.payload != payload) else { return Ok(None) };
    let present = Secret::decode(present.payload)?;
    if mount.trash_retention_s > 0 {
        replaced::keep(ctx, txn, (mount, path), requester, present.json_text())?;
    }
    Ok(Some(present))
}

fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let path = crate::path_to_change(request.path)?;
    let mut txn = mount.guarded_txn(ctx);
    if !remove_value(ctx, &mut txn, mount, &path)? {
        return Ok(Reply::no_content().into());
    }

    // A final deletion must not leave the secret's previous value in the trash.
    let deletion = Deletion::of(request.query, request.requester)?;
    if deletion.skips_trash {
        purged::note_present(ctx, &mut txn, (mount, &path))?;
    }
    if deletion.purge_ms(ctx, mount.trash_retention_s).is_none() {
        replaced::purge(ctx, &mut txn, mount, &path)?;
    }

    let load = |ctx: &Context<'_>| export(ctx, mount, &path)?.ok_or(Error::NotFound);
    let reply = trashed::keep_as(ctx, &mut txn, (mount, &path), deletion, load)?;
    Ok(Plan { txn, reply })
}

/// Permanently deletes a secret, and the value that its last write has replaced. Returns whether it existed.
pub(crate) fn remove(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
) -> Result<bool, Error> {
    replaced::purge(ctx, txn, mount, path)?;
    remove_value(ctx, txn, mount, path)
}

/// Permanently deletes the present value of a secret. Returns whether it existed.
fn remove_value(ctx: &Context<'_>, txn: &mut Txn, mount: &Mount, path: &SecretPath) -> Result<bool, Error> {
    let key = address(ctx, mount, path).key;
    let Some(stamp) = ctx.view.stamp(&key)? else { return Ok(false) };
    mount.check_deletable(path.as_str())?;

    txn.require(key.clone(), stamp.revision);
    txn.delete(key);
    last_read::forget(ctx, txn, mount, path)?;
    Ok(true)
}

/// Reads a secret in the form that copies and the trash use, with its value as version 1.
pub(crate) fn export(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
) -> Result<Option<WholeSecret>, Error> {
    let Some(stored) = records::read(ctx, &address(ctx, mount, path).key)? else {
        return Ok(None);
    };
    let mut whole = WholeSecret::default();
    whole.add(ctx, 1, Zeroizing::new(Secret::decode(stored.payload)?.json_text().to_vec()))?;
    Ok(Some(whole))
}

/// Writes a secret at a path that must be free.
pub(crate) fn create(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    json_text: &[u8],
) -> Result<(), Error> {
    let parsed = WipedValue::parse(json_text)?;
    let Some(fields) = parsed.0.as_object().filter(|fields| !fields.is_empty()) else {
        return Err(Error::invalid("a mount without versions cannot have a secret without fields"));
    };

    let address = address(ctx, mount, path);
    txn.require(address.key.clone(), 0);
    records::put(ctx, txn, &address, &Secret::encode(fields)).map_err(crate::reword_too_large)
}

/// Writes a secret, and requires that the record at its path is still as the view has it.
pub(crate) fn replace(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    fields: &Map<String, Value>,
) -> Result<(), Error> {
    if fields.is_empty() {
        return Err(Error::invalid("missing data fields"));
    }

    let address = address(ctx, mount, path);
    let revision = ctx.view.stamp(&address.key)?.map_or(0, |stamp| stamp.revision);
    txn.require(address.key.clone(), revision);
    records::put(ctx, txn, &address, &Secret::encode(fields)).map_err(crate::reword_too_large)
}

fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let listing = Listing {
        kind: Kind::KvV1,
        root: &[mount.uuid()],
        prefix: crate::prefix_to_list(request.path)?,
        page: Page::of(request.query)?,
        with_payloads: false,
    };
    let scan = request.operation == Operation::Scan;
    let names = if scan { listing.descendants(ctx)? } else { listing.children(ctx)? };

    if names.is_empty() {
        return crate::nothing_listed(scan);
    }
    let mut reply = keys_reply(&names);
    reply.warnings = fields::unknown_warning(request.query.names(), &Page::PARAMETERS);
    Ok(reply)
}

fn address(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Address {
    Address::new(ctx.barrier, Kind::KvV1, mount.uuid(), path)
}

#[cfg(test)]
mod tests;
