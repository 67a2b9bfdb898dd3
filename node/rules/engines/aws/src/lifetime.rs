//! `config/lease`: how long IAM users last.

use conclave_kernel::object::{self, Object, ObjectType};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, stored};
use conclave_proto::duration;
use conclave_schema::{Encode, Payload, Request, Response};
use serde::{Deserialize, Serialize};

use crate::LIFETIME_RECORDS;

pub const NAME: &str = "lease";

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config/lease"],
    read: |_, source| {
        let lifetime: Lifetime = source.parse()?;
        Ok(vec![Object::new(
            "configuration",
            "config/lease".to_owned(),
            &lifetime,
            to_response(&lifetime).to_json(),
        )])
    },
    put_back: object::put_unchanged,
};

/// The initial and maximum lifetime of IAM users, in seconds. 0 means that the mount's setting applies.
#[derive(Default, Serialize, Deserialize)]
pub struct Lifetime {
    pub ttl_s: u64,
    pub max_ttl_s: u64,
}

#[derive(Request)]
pub struct LifetimeRequest {
    /// Initial lifetime of an IAM user. With 0, the mount's default applies.
    #[api(required, duration)]
    lease: Option<u64>,
    /// Maximum lifetime of an IAM user, including renewals. With 0, the mount's maximum applies.
    #[api(required, duration)]
    lease_max: Option<u64>,
}

#[derive(Response)]
pub struct LifetimeResponse {
    /// A duration, such as `1h0m0s`.
    lease: String,
    lease_max: String,
}

fn key(ctx: &Context<'_>, mount: &Mount) -> Vec<u8> {
    LIFETIME_RECORDS.key(ctx.barrier, mount.uuid(), &[])
}

pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<Option<Lifetime>, Error> {
    Ok(stored::load(ctx.view, ctx.barrier, &key(ctx, mount), 0)?.map(|found| found.value))
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<LifetimeResponse>, Error> {
    Ok(Reply::of(&to_response(&load(ctx, mount)?.ok_or(Error::NotFound)?)))
}

fn to_response(lifetime: &Lifetime) -> LifetimeResponse {
    let text = |seconds: u64| duration::format_s(seconds.cast_signed());
    LifetimeResponse { lease: text(lifetime.ttl_s), lease_max: text(lifetime.max_ttl_s) }
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, LifetimeRequest>,
) -> Result<Plan, Error> {
    let given = payload.parse()?;
    let missing = |name| Error::invalid(format!("'{name}' is a required parameter"));
    let lifetime = Lifetime {
        ttl_s: given.lease.ok_or_else(|| missing("lease"))?,
        max_ttl_s: given.lease_max.ok_or_else(|| missing("lease_max"))?,
    };

    let mut txn = mount.guarded_txn(ctx);
    let key = key(ctx, mount);
    stored::put(ctx, &mut txn, &key, NAME, &lifetime, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
