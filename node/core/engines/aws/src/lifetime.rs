//! `config/lease`: how long IAM users last.

use conclave_credentials::named::record_key;
use conclave_kernel::object::{self, Object, ObjectType};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, fields, stored};
use conclave_proto::duration;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub const NAME: &str = "lease";

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config/lease"],
    read: |_, source| {
        let lifetime: Lifetime = source.parse()?;
        Ok(vec![Object::new("configuration", "config/lease".to_owned(), &lifetime, shown(&lifetime))])
    },
    put_back: object::put_unchanged,
};

/// In seconds; 0: as the mount says.
#[derive(Default, Serialize, Deserialize)]
pub struct Lifetime {
    pub ttl_s: u64,
    pub max_ttl_s: u64,
}

fn key(ctx: &Context<'_>, mount: &Mount) -> Vec<u8> {
    record_key(ctx.barrier, mount.uuid(), "config", NAME)
}

pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<Option<Lifetime>, Error> {
    Ok(stored::load(ctx.view, ctx.barrier, &key(ctx, mount), 0)?.map(|found| found.value))
}

pub fn read(ctx: &Context<'_>, mount: &Mount) -> Result<Plan, Error> {
    Ok(Reply::json(&shown(&load(ctx, mount)?.ok_or(Error::NotFound)?)).into())
}

fn shown(lifetime: &Lifetime) -> Value {
    let text = |seconds: u64| duration::format_s(seconds.cast_signed());
    json!({ "lease": text(lifetime.ttl_s), "lease_max": text(lifetime.max_ttl_s) })
}

pub fn write(ctx: &mut Context<'_>, mount: &Mount, body: &Map<String, Value>) -> Result<Plan, Error> {
    let seconds = |name| {
        fields::seconds(body, name)?
            .ok_or_else(|| Error::invalid(format!("'{name}' is a required parameter")))
    };
    let lifetime = Lifetime { ttl_s: seconds("lease")?, max_ttl_s: seconds("lease_max")? };
    let (mut txn, key) = (mount.guarded_txn(ctx), key(ctx, mount));
    stored::put(ctx, &mut txn, &key, NAME, &lifetime, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
