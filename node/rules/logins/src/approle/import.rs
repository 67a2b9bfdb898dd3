//! Imports secret IDs from the storage of Vault or OpenBao, which has only their HMACs. The role keeps the
//! HMAC key, so that logins can compute the same HMACs.

use std::collections::BTreeMap;

use conclave_access::params::nets;
use conclave_access::token::Method;
use conclave_kernel::credential::Maker;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;
use conclave_schema::{Request, lenient};
use serde_json::{Map, Value};

use super::role::Role;
use super::secret_id::{self, SecretId, SecretIdEntry};
use super::secret_id_api::check_metadata;
use crate::{import, named};

const MS_PER_S: u64 = 1_000;

#[derive(Request)]
struct Owner {
    /// The path of the role.
    role: String,
}

#[derive(Request)]
struct Hmac {
    #[api(with = lenient::required_id)]
    hmac_key: String,
    #[api(with = lenient::required_id)]
    secret_id_hmac: String,
}

#[derive(Request)]
struct Limits {
    secret_id_num_uses: u64,
    #[api(time)]
    creation_time: Option<u64>,
    #[api(time)]
    expiration_time: Option<u64>,
}

/// The fields that are parsed only if the secret ID has not expired.
#[derive(Request)]
struct Details {
    #[api(with = lenient::required_id)]
    secret_id_accessor: String,
    #[api(time)]
    last_updated_time: Option<u64>,
    metadata: BTreeMap<String, String>,
    cidr_list: Vec<String>,
    token_bound_cidrs: Vec<String>,
}

/// Imports one item of `sys/import/secret-ids`. The item's `mark`, which the import's journal keeps for the next
/// run, is the number of uses that the secret ID had left on the other server.
pub fn import_secret_id(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    table: &MountTable,
    maker: &Maker,
    item: &Item<'_>,
) -> Result<Outcome, Error> {
    let path = Owner::parse(item.fields)?.role;
    let (mount, name) = import::resolve(table, &path, Method::AppRole, "role/")?;
    let found = named::load::<Role>(ctx, mount.uuid(), &name)?
        .ok_or_else(|| Error::invalid("its role is not here"))?;
    let mut role = found.value;

    let Hmac { hmac_key, secret_id_hmac } = Hmac::parse(item.fields)?;
    let imported_key = Some(hmac_key);
    let hash = secret_id::imported_hash(ctx.barrier, &role, &secret_id_hmac);
    let Some(given) = parse_item(ctx, item.fields, maker)? else { return Ok(Outcome::Ended) };
    let outcome = Outcome::Brought(given.uses_left.to_string());

    match secret_id::by_accessor(ctx, mount, &role, &given.accessor)? {
        Some(present) if present.hash != hash => Err(Error::invalid("another secret ID has this accessor")),
        // The secret ID is already here. Subtract the logins that it has made on the other server since the last
        // import.
        Some(present) => {
            let uses_before = item.mark.parse().unwrap_or(present.stored.value.uses_left);
            subtract_uses(ctx, txn, mount, &role, &present, uses_before.saturating_sub(given.uses_left))?;
            Ok(outcome)
        }
        // The secret ID was imported before, and has ended here since. It must not come back.
        None if item.is_known => Ok(Outcome::Ended),
        None => {
            // A record with the same hash but another accessor means that a custom secret ID was destroyed on
            // the other server, and registered again.
            let replaced = secret_id::load(ctx, mount, &role, &hash)?;
            if let Some(replaced) = &replaced {
                secret_id::delete(ctx, txn, mount, &role, replaced);
            }
            secret_id::put_new(ctx, txn, mount, &role, &hash, &given)?;

            // Logins need the other server's HMAC key to find the secret ID, so the role must have it.
            if role.imported_key == imported_key {
                txn.append(mount.guarded_txn(ctx));
                txn.require(named::key::<Role>(ctx, mount.uuid(), &name), found.revision);
            } else {
                role.imported_key = imported_key;
                txn.append(named::put(ctx, mount, &name, found.revision, &role)?);
            }
            Ok(outcome)
        }
    }
}

/// Subtracts the uses on the other server from an imported secret ID, so that logins at both servers count
/// against its limit.
fn subtract_uses(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    role: &Role,
    present: &SecretIdEntry,
    uses: u64,
) -> Result<(), Error> {
    if uses == 0 {
        return Ok(());
    }
    txn.append(mount.guarded_txn(ctx));
    secret_id::plan_uses(ctx, txn, mount, role, present, uses)
}

/// Parses an item into the record of a secret ID. Returns `None` if the secret ID has expired.
fn parse_item(
    ctx: &mut Context<'_>,
    body: &Map<String, Value>,
    maker: &Maker,
) -> Result<Option<SecretId>, Error> {
    let limits = Limits::parse(body)?;
    let created_ms = limits.creation_time.ok_or_else(|| Error::invalid("missing creation_time"))?;

    // The lifetime is computed from the expiry time. Vault's `secret_id_ttl` can be longer, because it is not
    // capped at the mount's limit.
    let ttl_s = match limits.expiration_time {
        None => 0,
        Some(ends_ms) if ends_ms <= ctx.agreed_ms || ends_ms < created_ms + MS_PER_S => return Ok(None),
        Some(ends_ms) => (ends_ms - created_ms) / MS_PER_S,
    };

    // Convert the other server's times to the cluster's time, which may be ahead of the wall clocks. The
    // offset is rounded down to whole seconds, so that the times usually stay as they were.
    let ahead_ms = ctx.now_ms.saturating_sub(ctx.agreed_ms) / MS_PER_S * MS_PER_S;

    let details = Details::parse(body)?;
    check_metadata(&details.metadata)?;
    Ok(Some(SecretId {
        accessor: details.secret_id_accessor,
        created_ms: created_ms + ahead_ms,
        updated_ms: details.last_updated_time.unwrap_or(created_ms) + ahead_ms,
        metadata: details.metadata,
        cidr_list: nets(&details.cidr_list, "cidr_list")?,
        token_bound_cidrs: nets(&details.token_bound_cidrs, "token_bound_cidrs")?,
        maker: maker.clone(),
        ..SecretId::new(ctx, limits.secret_id_num_uses, ttl_s)
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{World, changed};

    /// RFC 4231, case 2.
    const SECRET: &str = "what do ya want for nothing?";
    const HMAC: &str = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";

    fn world() -> World {
        let mut world = World::new();
        world.write("approle/role/app", json!({ "role_id": "app" })).unwrap();
        world
    }

    fn bring(world: &mut World, changes: &Value, mark: Option<&str>) -> Result<Outcome, Error> {
        let body = json!({
            "role": "auth/approle/role/app", "hmac_key": "Jefe", "secret_id_hmac": HMAC, "secret_id_accessor": "a-1",
            "creation_time": 1_000,
        });
        let (body, table, mut txn) = (changed(body, changes), world.table(), Txn::default());
        let item = Item {
            fields: body.as_object().unwrap(),
            is_known: mark.is_some(),
            mark: mark.unwrap_or(""),
            overwrites: true,
        };
        let outcome = world.plan(|ctx| import_secret_id(ctx, &mut txn, &table, &Maker::default(), &item))?;
        world.state.apply(&txn).unwrap();
        Ok(outcome)
    }

    fn logs_in(world: &mut World, secret_id: &str) -> bool {
        world.write("approle/login", json!({ "role_id": "app", "secret_id": secret_id })).is_ok()
    }

    #[test]
    fn uses_at_both_servers_count_and_the_hmac_is_no_secret_id() {
        let mut world = world();
        bring(&mut world, &json!({ "secret_id_num_uses": 4 }), None).unwrap();
        assert!(!logs_in(&mut world, HMAC) && logs_in(&mut world, SECRET));
        bring(&mut world, &json!({ "secret_id_num_uses": 2 }), Some("4")).unwrap();
        assert!(logs_in(&mut world, SECRET));
        assert_eq!(bring(&mut world, &json!({ "secret_id_num_uses": 1 }), Some("2")), Ok(Outcome::Ended));
        assert!(!logs_in(&mut world, SECRET));
    }

    #[test]
    fn it_ends_when_it_would_have_and_keeps_its_networks() {
        let mut world = world();
        let now_s = world.now_ms / MS_PER_S;
        assert_eq!(bring(&mut world, &json!({ "expiration_time": now_s }), None), Ok(Outcome::Ended));
        bring(&mut world, &json!({ "expiration_time": now_s + 60, "cidr_list": "10.1.0.0/16" }), None)
            .unwrap();
        assert!(!logs_in(world.from("10.2.0.1"), SECRET) && logs_in(world.from("10.1.0.1"), SECRET));
        world.now_ms += 61_000;
        assert!(!logs_in(&mut world, SECRET));
    }

    #[test]
    fn one_that_was_also_registered_by_hand_is_destroyed_as_one() {
        let (mut world, body) = (world(), json!({ "secret_id": SECRET }));
        world.write("approle/role/app/custom-secret-id", body.clone()).unwrap();
        bring(&mut world, &json!({}), None).unwrap();
        world.write("approle/role/app/secret-id/destroy", body.clone()).unwrap();
        assert!(!logs_in(&mut world, SECRET));

        for accessor in ["a-2", "a-3"] {
            bring(&mut world, &json!({ "secret_id_accessor": accessor }), None).unwrap();
        }
        assert_eq!(world.list("approle/role/app/secret-id").unwrap().to_string().matches("a-").count(), 1);
        assert!(
            logs_in(&mut world, SECRET) && world.write("approle/role/app/custom-secret-id", body).is_err()
        );
    }

    #[test]
    fn malformed_items_are_refused() {
        let mut world = world();
        for changes in [
            json!({ "role": "auth/approle/role/App" }),
            json!({ "role": "auth/userpass/role/app" }),
            json!({ "hmac_key": null }),
            json!({ "secret_id_num_uses": -1 }),
            json!({ "cidr_list": "nowhere" }),
            json!({ "expiration_time": "soon" }),
        ] {
            assert!(matches!(bring(&mut world, &changes, None), Err(Error::Invalid(_))), "{changes}");
        }
    }
}
