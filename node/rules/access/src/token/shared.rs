//! Shared token records: the tokens from the logins of one user or role have most properties in common
//! (policies, metadata, entity, origin). One record has these properties, and each token's record refers to it.
//!
//! Details of a caller's credential that may differ at each login stay in the token's record:
//! otherwise a caller could fill the cluster with shared records, which revoking the tokens does
//! not delete.
//!
//! The record's key is a keyed hash of its content, so the content never changes. Only the expiry
//! time is extended, so that it outlives all tokens that refer to it.

use std::mem;

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, View, stored};
use conclave_proto::log::Txn;

use super::entry::TokenEntry;

/// No token can begin with this prefix, because no header can contain its first byte.
const PREFIX: &[u8] = b"\0shared/";
/// The minimum time by which a shared record outlasts the token that it is written for. If the token's lifetime
/// is longer, that is used instead. So most logins find a record that they need not extend.
const BEYOND_MS_MIN: u64 = 3_600_000;

/// Splits a token's record into its own part, which is returned, and the shared one, which is
/// written unless it exists and lasts long enough.
pub fn split(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<TokenEntry, Error> {
    let Some(login) = &entry.login else { return Ok(entry.clone()) };

    let blank = TokenEntry::new(String::new(), Vec::new(), "", 0);
    let mut common = with_own(entry.clone(), &blank);

    // Metadata that may differ at each login moves back into the token's own part.
    let (meta, display_name) = if login.method.takes_metadata_from_proof(&common.meta) {
        (mem::take(&mut common.meta), mem::take(&mut common.display_name))
    } else {
        Default::default()
    };

    let content = serde_json::to_vec(&common).expect("text and numbers always become JSON");
    let name = ctx.barrier.token_hash(&[PREFIX, &content].concat());
    let key = ctx.barrier.key(Kind::TokenShared, [name.as_str()]);
    let stamp = ctx.view.stamp(&key)?;
    txn.require(key.clone(), stamp.map_or(0, |stamp| stamp.revision));

    let outlives_token = |until_ms: u64| until_ms == 0 || (expires_at_ms != 0 && expires_at_ms < until_ms);
    if !stamp.is_some_and(|stamp| outlives_token(stamp.expires_at_ms)) {
        let beyond_ms = expires_at_ms.saturating_sub(ctx.now_ms).max(BEYOND_MS_MIN);
        let until_ms = if expires_at_ms == 0 { 0 } else { expires_at_ms.saturating_add(beyond_ms) };
        stored::put(ctx, txn, &key, "", &common, until_ms)?;
    }

    Ok(with_own(TokenEntry { shared: name, meta, display_name, ..blank }, entry))
}

/// Joins a token's own record with the shared one.
pub fn join(view: &dyn View, barrier: &Barrier, own: TokenEntry) -> Result<TokenEntry, Error> {
    if own.shared.is_empty() {
        return Ok(own);
    }
    Ok(combine(load(view, barrier, &own.shared)?, own))
}

pub fn load(view: &dyn View, barrier: &Barrier, name: &str) -> Result<TokenEntry, Error> {
    let common = stored::load(view, barrier, &barrier.key(Kind::TokenShared, [name]), 0)?;
    Ok(common.ok_or_else(|| Error::Corrupt("a part of a token's record is missing".to_owned()))?.value)
}

/// Builds a token's whole record from its shared part and its own part.
pub fn combine(common: TokenEntry, own: TokenEntry) -> TokenEntry {
    let mut whole = with_own(common, &own);
    whole.meta.extend(own.meta);
    whole.display_name.push_str(&own.display_name);
    whole
}

/// Returns `entry` with the fields that are never shared taken from `own`.
fn with_own(entry: TokenEntry, own: &TokenEntry) -> TokenEntry {
    TokenEntry {
        created_ms: own.created_ms,
        renewed_ms: own.renewed_ms,
        renewed_for_ms: own.renewed_for_ms,
        uses_left: own.uses_left,
        bound_cidrs: own.bound_cidrs.clone(),
        certificate_key: own.certificate_key.clone(),
        certificate_status: own.certificate_status.clone(),
        maker: own.maker.clone(),
        login_secret: own.login_secret.clone(),
        imported: own.imported.clone(),
        ..entry
    }
}
