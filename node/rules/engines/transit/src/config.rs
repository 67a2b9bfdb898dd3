//! `config/keys` and `cache-config`: settings for all keys of a mount.

use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, stored};
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};

use crate::{CACHE_RECORDS, CONFIG_RECORDS};

pub const CONFIG: &str = "config";
pub const CACHE: &str = "cache";
/// The smallest cache size that Vault accepts, apart from 0, which means no limit.
const CACHE_SIZE_MIN: i64 = 10;

#[derive(Default, Serialize, Deserialize, Request, Response)]
#[api(settings)]
pub struct Config {
    /// Whether to forbid `encrypt` to create missing keys.
    #[serde(default)]
    pub disable_upsert: bool,
}

pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<Config, Error> {
    let storage_key = CONFIG_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    Ok(stored::load(ctx.view, ctx.barrier, &storage_key, 0)?.map(|found| found.value).unwrap_or_default())
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<Config>, Error> {
    Ok(Reply::of(&load(ctx, mount)?))
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, Config>,
) -> Result<Plan<Config>, Error> {
    let config = payload.update(load(ctx, mount)?)?;

    let mut txn = mount.guarded_txn(ctx);
    let storage_key = CONFIG_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    stored::put(ctx, &mut txn, &storage_key, CONFIG, &config, 0)?;
    Ok(Plan { txn, reply: Reply::of(&config) })
}

/// Vault's cache size, which is stored only for tools that set it and read it back, such as Terraform. It has
/// a record of its own, so that older releases do not drop it when they write [`Config`].
#[derive(Default, Serialize, Deserialize, Request, Response)]
pub struct Cache {
    /// The cache size: 0, or at least 10. It is stored, but has no effect.
    size: i64,
}

pub fn read_cache(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<Cache>, Error> {
    let storage_key = CACHE_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    let cache = stored::load::<Cache>(ctx.view, ctx.barrier, &storage_key, 0)?;
    Ok(Reply::of(&cache.map(|found| found.value).unwrap_or_default()))
}

pub fn write_cache(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, Cache>,
) -> Result<Plan<Cache>, Error> {
    let cache = payload.parse()?;
    if cache.size != 0 && cache.size < CACHE_SIZE_MIN {
        return Err(Error::invalid(format!(
            "size must be 0 or a value greater or equal to {CACHE_SIZE_MIN}"
        )));
    }

    let mut txn = mount.guarded_txn(ctx);
    let storage_key = CACHE_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    stored::put(ctx, &mut txn, &storage_key, CACHE, &cache, 0)?;

    let mut reply = Reply::of(&cache);
    if cache.size != 0 {
        reply.warnings.push(
            "size is stored, but has no effect: each node has one cache of a fixed size for all mounts"
                .to_owned(),
        );
    }
    Ok(Plan { txn, reply })
}
