//! Tokens as credentials: how they are found by holder and maker, and ended.

use std::ops::ControlFlow;

use conclave_api::token::NARROW_TOKENS_PATH;
use conclave_kernel::Operation::Write;
use conclave_kernel::credential::{Credential, CredentialType, Selection, Tracking, Visit, revocation};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, Operation};
use conclave_proto::log::Txn;

use super::entry::{TokenEntry, TokenKind};
use super::live::{self, ACCESS_KEY_PATH};
use super::root::ROOT_PATH;
use super::{revoke, store};

const CREATED_AT: &[(Operation, &str)] =
    &[(Write, "auth/token/create/{path}"), (Write, "auth/token/create-orphan")];

pub const TOKEN: CredentialType = CredentialType {
    name: "token",
    issued_at: &[CREATED_AT[0], CREATED_AT[1], (Write, NARROW_TOKENS_PATH)],
    tracking: Tracking::Stored { each, find: |ctx, _, text, visit| find(ctx, text, is_plain, visit), end },
};

/// Batch tokens have no record, so they cannot be listed and are found only by their text. A holder's batch
/// tokens end with the entity, and a maker's by a [`revocation`].
pub const BATCH_TOKEN: CredentialType = CredentialType {
    name: "batch-token",
    issued_at: CREATED_AT,
    tracking: Tracking::Stored {
        each: |_, _, _, _| Ok(()),
        find: |ctx, _, text, visit| find(ctx, text, |entry| entry.kind == TokenKind::Batch, visit),
        end: end_batch,
    },
};

pub const WRAPPING_TOKEN: CredentialType = CredentialType {
    name: "wrapping-token",
    issued_at: &[(Write, "sys/wrapping/wrap")],
    tracking: Tracking::Stored {
        each: each_wrapping,
        find: |ctx, _, text, visit| find(ctx, text, TokenEntry::is_wrapping, visit),
        end,
    },
};

/// Whether this is an ordinary service token. Wrapping tokens have their own credential type, and the token
/// of an access key counts as that key.
fn is_plain(entry: &TokenEntry) -> bool {
    entry.kind == TokenKind::Service && !entry.is_wrapping() && entry.path != ACCESS_KEY_PATH
}

pub fn describe(hash: &str, entry: &TokenEntry, expires_ms: u64) -> Credential {
    let (holder, description) = if entry.is_wrapping() {
        (&entry.wrapped_for, format!("answer of {}", entry.path))
    } else {
        (&entry.entity_id, format!("{} from {}", entry.display_name, entry.path))
    };
    Credential {
        id: entry.public_id(hash).to_owned(),
        description,
        holder: holder.clone(),
        maker: entry.maker.clone(),
        issued_ms: entry.created_ms,
        expires_ms,
        handle: hash.to_owned(),
        ..Credential::default()
    }
}

fn each(ctx: &Context<'_>, _: &Mount, selection: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    live::each(ctx, None, |mut token| {
        let entry = &mut token.entry;
        // Skip the root tokens from `init` and from key shares, which have neither a holder nor a maker.
        if is_plain(entry) && entry.path != ROOT_PATH && selection.wants(&entry.entity_id, &entry.maker) {
            entry.accessor = store::accessor_in(ctx.barrier, &token.hash, entry);
            visit(describe(&token.hash, entry, token.expires_at_ms))?;
        }
        Ok(ControlFlow::Continue(()))
    })
    .map(drop)
}

/// Returns the token with this hash if it is one of the root tokens that no caller has made, which [`TOKEN`]
/// does not list.
pub fn root_token(ctx: &Context<'_>, hash: &str) -> Result<Option<Credential>, Error> {
    let found =
        store::find(ctx.view, ctx.barrier, hash, ctx.now_ms)?.filter(|found| found.entry.path == ROOT_PATH);
    Ok(found.map(|found| describe(hash, &found.entry, found.expires_at_ms)))
}

/// Visits all wrapping tokens. They are found by scanning the cubbyholes, of which there are far fewer than
/// tokens.
fn each_wrapping(ctx: &Context<'_>, _: &Mount, _: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    scan(ctx.view, &plain_key(Kind::Cubbyhole), None, |key, record| {
        let hash = ctx.barrier.open(key, &record.sealed)?.path;
        let found = store::find(ctx.view, ctx.barrier, &hash, ctx.now_ms)?;
        if let Some(found) = found.filter(|found| found.entry.is_wrapping()) {
            visit(describe(&hash, &found.entry, found.expires_at_ms))?;
        }
        Ok(ControlFlow::Continue(()))
    })
    .map(drop)
}

/// Visits the token that has `text` as its text or its accessor, if `is_meant` accepts it.
fn find(
    ctx: &Context<'_>,
    text: &str,
    is_meant: fn(&TokenEntry) -> bool,
    visit: Visit<'_>,
) -> Result<(), Error> {
    let Context { view, barrier, now_ms, .. } = *ctx;
    let found = store::find_token(view, barrier, text, now_ms)?
        .or(store::find_by_accessor(view, barrier, text, now_ms)?);
    let found = found.filter(|found| is_meant(&found.entry));
    found.map_or(Ok(()), |found| visit(describe(&found.hash, &found.entry, found.expires_at_ms)))
}

fn end(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, tokens: &[Credential]) -> Result<(), Error> {
    let mut found = Vec::new();
    for token in tokens {
        found.extend(store::find(ctx.view, ctx.barrier, &token.handle, ctx.now_ms)?);
    }
    revoke::end_all(ctx, txn, found.iter().map(|token| (token.hash.as_str(), &*token.entry)))
}

fn end_batch(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, tokens: &[Credential]) -> Result<(), Error> {
    tokens.iter().try_for_each(|token| revocation::put(ctx, txn, &token.id, true, 0))
}
