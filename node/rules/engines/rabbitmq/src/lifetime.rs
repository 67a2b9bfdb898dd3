//! `config/lease`: how long users last.

use conclave_kernel::object::{self, Object, ObjectType};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, Stored, stored};
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};

use crate::LIFETIME_RECORDS;

pub const NAME: &str = "lease";

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config/lease"],
    read: |_, source| {
        let lifetime: Lifetime = source.parse()?;
        Ok(vec![Object::new("configuration", "config/lease".to_owned(), &lifetime, lifetime)])
    },
    put_back: object::put_unchanged,
};

/// The initial and maximum lifetime of users, in seconds. 0 means that the mount's setting applies.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, Request, Response)]
pub struct Lifetime {
    /// Initial lifetime of a user. Default: the mount's.
    #[api(duration)]
    pub ttl: u64,
    /// Maximum lifetime of a user, including renewals. Default: the mount's.
    #[api(duration)]
    pub max_ttl: u64,
}

pub fn load(ctx: &Context<'_>, mount_uuid: &str) -> Result<Option<Stored<Lifetime>>, Error> {
    stored::load(ctx.view, ctx.barrier, &LIFETIME_RECORDS.key(ctx.barrier, mount_uuid, &[]), 0)
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<Lifetime>, Error> {
    let found = load(ctx, mount.uuid())?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&found.value))
}

/// Replaces both lifetimes. An omitted lifetime becomes 0.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, Lifetime>,
) -> Result<Plan, Error> {
    let lifetime = payload.parse()?;
    let mut txn = mount.guarded_txn(ctx);
    let key = LIFETIME_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    stored::put(ctx, &mut txn, &key, NAME, &lifetime, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
