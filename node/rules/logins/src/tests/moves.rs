//! Moving an auth mount: the new path has all of its records, and tokens from the old path are
//! revoked.

use conclave_access::token::{clear, store};
use conclave_kernel::{Error, Operation};
use serde_json::{Value, json};

use super::{aws_login, aws_says, bob};
use crate::testing::World;

impl World {
    fn clear(&mut self) {
        while let Some(txn) = self.plan(clear::next_batch).unwrap() {
            self.state.apply(&txn).unwrap();
        }
    }
}

/// One login at each of some methods, with whatever they keep, at mounts that begin with `place`.
fn logins(world: &mut World, place: &str) -> Vec<String> {
    world.elsewhere = aws_says("arn:aws:sts::123456789012:assumed-role/web/i-1");
    let proofs: [(&str, Value); 3] = [
        ("userpass/login/bob", json!({ "password": "x" })),
        ("approle/login", json!({ "role_id": "r", "secret_id": "s" })),
        ("aws/login", aws_login()),
    ];
    proofs
        .into_iter()
        .map(|(path, proof)| world.write(&format!("{place}{path}"), proof).unwrap().token().to_owned())
        .collect()
}

#[test]
fn a_mount_that_moves_keeps_its_users_and_ends_their_tokens() {
    let mut world = World::new();
    bob(&mut world, json!({ "password": "x" }));
    world.write("approle/role/r", json!({ "role_id": "r" })).unwrap();
    world.write("approle/role/r/custom-secret-id", json!({ "secret_id": "s" })).unwrap();
    let arn = "arn:aws:iam::123456789012:role/web";
    let role = json!({ "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false });
    world.write("aws/role/web", role).unwrap();
    world.write("aws/config/client", json!({ "sts_endpoint": "https://sts.example" })).unwrap();
    let earlier = logins(&mut world, "");
    let accessor = world.table().find("auth/userpass").unwrap().accessor().to_owned();
    for method in ["userpass", "approle", "aws"] {
        let answer = world.remount(&format!("auth/{method}"), &format!("auth/new/{method}/")).unwrap();
        assert!(answer.harms[0].text.contains("tokens"), "{:?}", answer.harms);
    }
    assert!(earlier.iter().all(|token| !world.holds(token)));
    assert_eq!(world.read("userpass/users/bob").unwrap_err(), Error::NotFound);
    assert_eq!(world.table().find("auth/new/userpass").unwrap().accessor(), accessor, "identities stay");
    let later = logins(&mut world, "new/");
    assert!(later.iter().all(|token| world.holds(token)));
    world.clear();
    assert!(later.iter().all(|token| world.holds(token)), "only what hung on the old path is cleared away");
    for token in &earlier {
        let hash = world.barrier.token_hash(token.as_bytes());
        let left = store::load(&world.state, &world.barrier, &store::token_key(&world.barrier, &hash), 0);
        assert!(left.unwrap().is_none());
    }
    // Moving the mount back does not make the old tokens valid again, and revokes those of the new
    // path.
    world.remount("auth/new/userpass", "auth/userpass").unwrap();
    assert!(!world.holds(&earlier[0]) && !world.holds(&later[0]) && world.holds(&later[1]));
    let (token, ..) = bob(&mut world, json!({ "password": "x" }));
    assert!(world.holds(&token));
    world.disable("userpass").unwrap();
    assert!(!world.holds(&token));
}

#[test]
fn batch_tokens_end_too() {
    let mut world = World::new();
    let (token, ..) = bob(&mut world, json!({ "password": "x", "token_type": "batch", "token_ttl": "5m" }));
    assert!(world.holds(&token));
    world.remount("auth/userpass", "auth/people").unwrap();
    assert!(!world.holds(&token));
}

#[test]
fn a_login_that_was_decided_before_the_move_does_not_land() {
    let mut world = World::new();
    world.write("approle/role/r", json!({ "role_id": "r" })).unwrap();
    world.write("approle/role/r/custom-secret-id", json!({ "secret_id": "s" })).unwrap();
    let proof = json!({ "role_id": "r", "secret_id": "s" });
    let step = world.decide(Operation::Write, "approle/login", &proof, None).unwrap();
    world.remount("auth/approle", "auth/machines").unwrap();
    let conclave_kernel::plan::PlanOutcome::Ready(plan) = step else { panic!("nothing is to be done first") };
    assert!(world.state.apply(&plan.txn).is_err());
}

#[test]
fn where_no_mount_of_logins_can_be_is_said() {
    let mut world = World::new();
    for (from, to, message) in [
        ("auth/userpass", "x", "cannot remount auth mount to non-auth mount \"x/\""),
        ("auth/token", "x", "cannot remount auth mount to non-auth mount \"x/\""),
        ("auth/token", "auth/x", "cannot remount \"auth/token/\""),
        ("auth/userpass", "auth/token/x", "cannot remount to destination \"auth/token/x/\""),
        ("auth/userpass", "auth/", "path already in use at \"auth/token/\""),
        ("auth/userpass", "auth/userpass/x", "path already in use at \"auth/userpass/\""),
        ("auth/userpass", "auth/approle", "path already in use at \"auth/approle/\""),
        ("none", "auth/x", "cannot remount to destination auth/x/"),
    ] {
        assert_eq!(world.remount(from, to).err(), Some(Error::invalid(message)), "{from} {to}");
    }
    for from in ["auth/none/", "auth/"] {
        let missing = Error::unknown_item(format!("no matching mount at \"{from}\""));
        assert_eq!(world.remount(from, "auth/x").err(), Some(missing));
    }
}
