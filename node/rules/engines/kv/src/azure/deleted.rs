//! Key Vault's soft deletion, which is the same scheduled deletion that AWS's API uses.

use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::log::Txn;

use super::bundle::RECOVERABLE_DAYS;
use super::errors::not_deleted;
use super::secrets::{changed, existing};
use crate::cloud::{Request, Secret, reply};

pub(super) fn delete(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let mut secret = existing(ctx, request)?;
    secret.plan_deletion(ctx.now_ms, ctx.now_ms + RECOVERABLE_DAYS * DAY_MS, request.author())?;
    let txn = secret.save(ctx)?;
    answer(ctx, request, &secret, txn)
}

pub(super) fn get(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    answer(ctx, request, &deleted(ctx, request)?, Txn::default())
}

pub(super) fn recover(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let mut secret = deleted(ctx, request)?;
    secret.cancel_deletion();
    let txn = secret.save(ctx)?;
    answer(ctx, request, &secret, txn)
}

pub(super) fn purge(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    Ok(Plan { txn: deleted(ctx, request)?.purge(ctx)?, reply: Reply::no_content() })
}

fn deleted<'r>(ctx: &Context<'_>, request: &Request<'r>) -> Result<Secret<'r>, Error> {
    request.load(ctx)?.filter(|secret| secret.deletion().is_some()).ok_or_else(|| not_deleted(request.name))
}

fn answer(ctx: &Context<'_>, request: &Request<'_>, secret: &Secret<'_>, txn: Txn) -> Result<Plan, Error> {
    Ok(reply(txn, &changed(ctx, request, secret, secret.meta.current())))
}
