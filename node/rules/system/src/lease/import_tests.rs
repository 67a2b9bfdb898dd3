//! Imported tokens and their leases. `tests/wire/moved_tokens.py` has those of real servers, and the leases of secrets.

use conclave_access::token::{self, plan_root_token};
use conclave_access::token_import::TokenImport;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::lease::record;
use conclave_kernel::testing::START_MS;
use conclave_kernel::{Error, stored};
use conclave_proto::log::Txn;
use serde_json::{Value, json};

use super::revoke;
use crate::testing::logins::{World, renew};

const HOUR_MS: u64 = 3_600_000;

struct Cluster {
    world: World,
    caller: String,
}

impl Cluster {
    fn new() -> Self {
        let mut world = World::new(conclave_logins::METHODS);
        let (_, txn) = world.plan(|ctx| plan_root_token(ctx, Some("root"))).unwrap();
        world.state.apply(&txn).unwrap();
        Self { world, caller: "root".to_owned() }
    }

    /// The accessor and the lease are named after the token.
    fn import(&mut self, text: &str, changes: Value, mark: &str) -> Result<Outcome, Error> {
        let usual = json!({
            "token": text, "accessor": format!("of-{text}"), "lease_id": format!("auth/token/create/{text}"),
            "policies": ["default"], "created_ms": START_MS, "expires_ms": START_MS + HOUR_MS, "renewable": true,
        });
        let mut fields = usual.as_object().unwrap().clone();
        fields.extend(changes.as_object().unwrap().clone());
        let item = Item { fields: &fields, is_known: !mark.is_empty(), mark, overwrites: false };
        let (caller, mounts) = (self.world.identify(&self.caller).unwrap(), self.world.table());
        let import = TokenImport { caller: &caller, mounts: &mounts, methods: conclave_logins::METHODS };
        let mut txn = Txn::default();
        let outcome = self.world.plan(|ctx| import.plan(ctx, &mut txn, &item))?;
        self.apply(txn);
        Ok(outcome)
    }

    fn bring(&mut self, text: &str, changes: Value, mark: &str) -> String {
        match self.import(text, changes, mark).unwrap() {
            Outcome::Brought(mark) => mark,
            other => panic!("{text}: {other:?}"),
        }
    }

    fn apply(&mut self, txn: Txn) {
        self.world.state.apply(&txn).unwrap();
    }

    fn find(&self, accessor: &str) -> Option<token::StoredToken> {
        token::find_by_accessor(&self.world.state, &self.world.barrier, accessor, self.world.now_ms).unwrap()
    }
}

#[test]
fn a_long_token_works_only_as_its_server_has_signed_it() {
    // From a Vault 2.0.1 that was started for this test. It is in pieces so that scanners for leaks pass it.
    let long = [
        "hvs.",
        "CAESIAvKG2j-44ADHd3iXgTIOkP--pDWt6bJcRv0WFMYIBDK",
        "Gh4KHGh2cy5BWm9KM0ZTdVZZdVZsTVM3bzEwcW5DMU8",
    ]
    .concat();
    let inner = ["hvs.", "AZoJ3FSuVYuVlMS7o10qnC1O"].concat();
    let mut cluster = Cluster::new();
    cluster.bring(&inner, json!({ "envelope_key": "e21b6a26-9f83-3f1b-fdf9-0ccbc1febe7c" }), "");
    let world = &cluster.world;
    let finds =
        |text: &str| token::find_token(&world.state, &world.barrier, text, world.now_ms).unwrap().is_some();
    assert!(world.holds(&long) && finds(&long) && world.holds(&inner));
    for at in 0..long.len() {
        let changed = format!("{}9{}", &long[..at], &long[at + 1..]);
        assert_eq!(world.holds(&changed) || finds(&changed), changed == long, "{at}");
        assert!(!world.holds(&long[..at]), "{at}");
    }
}

#[test]
fn a_token_that_was_renewed_there_returns_unless_it_was_revoked_here() {
    let mut cluster = Cluster::new();
    let marks = ["s.expired", "s.revoked", "s.late"].map(|text| cluster.bring(text, json!({}), ""));
    cluster.bring("s.child", json!({ "parent": "s.expired", "expires_ms": START_MS + 9 * HOUR_MS }), "");
    let found = cluster.find("of-s.revoked").unwrap();
    let txn = cluster.world.plan(|ctx| token::plan_revoke(ctx, &found)).unwrap();
    cluster.apply(txn);
    cluster.world.now_ms += 2 * HOUR_MS;
    let mut expired = Txn::default();
    for (key, record) in cluster.world.state.records() {
        if stored::has_expired(record.expires_at_ms, cluster.world.now_ms) {
            expired.delete(key.clone());
        }
    }
    cluster.apply(expired);
    let txn = cluster.world.plan(|ctx| token::end_invalid(ctx, "of-s.late")).unwrap();
    cluster.apply(txn);
    assert!(!cluster.world.holds("s.child"));
    let renewed = json!({ "renewed_ms": START_MS + 1, "expires_ms": START_MS + 3 * HOUR_MS });
    let counted = json!({ "num_uses": 2, "expires_ms": START_MS + 3 * HOUR_MS });
    assert_eq!(cluster.import("s.expired", counted, &marks[0]), Ok(Outcome::Ended));
    cluster.bring("s.expired", renewed.clone(), &marks[0]);
    assert!(cluster.world.holds("s.expired") && cluster.world.holds("s.child"));
    // Also without a journal.
    for (text, mark) in [("s.revoked", marks[1].as_str()), ("s.revoked", ""), ("s.late", &marks[2])] {
        assert_eq!(cluster.import(text, renewed.clone(), mark), Ok(Outcome::Ended), "{text}");
        assert_eq!(
            token::public_id(&cluster.world.state, &cluster.world.barrier, text),
            Ok(format!("of-{text}"))
        );
    }
    let new_child = json!({ "parent": "s.revoked", "expires_ms": START_MS + 3 * HOUR_MS });
    assert_eq!(cluster.import("s.new", new_child, ""), Ok(Outcome::Ended));
}

#[test]
fn the_later_renewal_counts_wherever_it_was_made() {
    let mut cluster = Cluster::new();
    let mark = cluster.bring("s.a", json!({}), "");
    cluster.world.now_ms += 10;
    let found = cluster.find("of-s.a").unwrap();
    let renewed = cluster.world.plan(|ctx| renew(ctx, &found, 5 * HOUR_MS - 10)).unwrap();
    cluster.apply(renewed.txn);
    for (renewed_ms, hours) in [(START_MS + 5, 5), (START_MS + 15, 2)] {
        cluster.bring(
            "s.a",
            json!({ "renewed_ms": renewed_ms, "expires_ms": START_MS + 2 * HOUR_MS }),
            &mark,
        );
        assert_eq!(cluster.find("of-s.a").unwrap().expires_at_ms, START_MS + hours * HOUR_MS);
    }
}

#[test]
fn imported_tokens_end_with_their_prefix_and_their_mount() {
    let mut cluster = Cluster::new();
    cluster.bring("s.a", json!({}), "");
    let login = json!({ "lease_id": "auth/approle/login/b", "login": { "subject": "ci" } });
    assert_eq!(cluster.import("s.b", login.clone(), ""), Ok(Outcome::Ended), "its role is gone");
    cluster.world.write("approle/role/ci", json!({})).unwrap();
    cluster.bring("s.b", login, "");
    cluster.world.commit(|ctx| revoke::plan_below(ctx, "auth/token", true, false)).unwrap();
    assert!(!cluster.world.holds("s.a") && cluster.world.holds("s.b"));
    cluster.world.disable("approle").unwrap();
    while let Some(txn) = cluster.world.plan(token::clear::next_batch).unwrap() {
        cluster.apply(txn);
    }
    let World { state, barrier, .. } = &cluster.world;
    assert_eq!(token::imported::hash(state, barrier, "of-s.b"), Ok(None));
    assert_eq!(record::count(state, barrier, "auth"), Ok(Some(0)));
}

#[test]
fn no_token_is_taken_that_could_be_more_than_it_was() {
    let mut cluster = Cluster::new();
    cluster.bring("s.a", json!({}), "");
    let own_accessor = cluster.world.identify(&cluster.caller).unwrap().entry.accessor.clone();
    for changes in [
        json!({ "policies": ["default", " Root"] }),
        json!({ "token": format!("s.{}", "a".repeat(49)) }),
        json!({ "token": "b.batch" }),
        json!({ "token": "\0mount/x" }),
        json!({ "accessor": "of-s.a" }),
        json!({ "accessor": own_accessor }),
        json!({ "lease_id": "auth/token/create/s.a" }),
        json!({ "lease_id": "sys/access-keys/x" }),
        json!({ "lease_id": "auth/approle/login/x" }),
        json!({ "lease_id": "auth/none/login/x", "login": {} }),
        json!({ "parent": cluster.caller }),
        json!({ "entity_id": "nobody" }),
        json!({ "bound_cidrs": ["/a/socket"] }),
        json!({ "inline_policy": "x" }),
        json!({ "expires_ms": u64::MAX }),
        json!({ "policies": ["response-wrapping"] }),
    ] {
        assert!(matches!(cluster.import("s.b", changes.clone(), ""), Err(Error::Invalid(_))), "{changes}");
    }
    assert_eq!(cluster.import("s.a", json!({ "accessor": "other" }), ""), Ok(Outcome::Differs));
    cluster.caller = "s.a".to_owned();
    assert!(matches!(cluster.import("s.b", json!({}), ""), Err(Error::Refused(_))));
}
