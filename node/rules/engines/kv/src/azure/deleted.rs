//! Key Vault's soft deletion, which is the same scheduled deletion that AWS's API uses.

use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::log::Txn;

use super::bundle::RECOVERABLE_DAYS;
use super::errors::not_deleted;
use super::secrets::{describe_for_caller, existing};
use crate::cloud::{Request, Secret, reply};

pub(super) fn delete(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let mut secret = existing(ctx, request)?;
    secret.plan_deletion(ctx.now_ms, ctx.now_ms + RECOVERABLE_DAYS * DAY_MS, request.author())?;
    let txn = secret.save(ctx)?;
    respond(ctx, request, &secret, txn)
}

pub(super) fn get(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    respond(ctx, request, &find_deleted(ctx, request)?, Txn::default())
}

pub(super) fn recover(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let mut secret = find_deleted(ctx, request)?;
    secret.cancel_deletion();
    let txn = secret.save(ctx)?;
    respond(ctx, request, &secret, txn)
}

pub(super) fn purge(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    Ok(Plan { txn: find_deleted(ctx, request)?.purge(ctx)?, reply: Reply::no_content() })
}

/// Loads the secret that the request names, which must be scheduled for deletion.
fn find_deleted<'r>(ctx: &Context<'_>, request: &Request<'r>) -> Result<Secret<'r>, Error> {
    request.load(ctx)?.filter(|secret| secret.deletion().is_some()).ok_or_else(|| not_deleted(request.name))
}

fn respond(ctx: &Context<'_>, request: &Request<'_>, secret: &Secret<'_>, txn: Txn) -> Result<Plan, Error> {
    Ok(reply(txn, &describe_for_caller(ctx, request, secret, secret.meta.current())))
}
