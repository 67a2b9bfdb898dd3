//! Proposals and the demand for approval, on a state in memory. `team_changes.py` has the other APIs and the approvers.

use conclave_access::policy::Acl;
use conclave_access::policy::testing::acl;
use conclave_schema::Encode;
use conclave_system::testing::engines::Harness;
use serde_json::Value as Json;

use super::*;
use crate::{Location, approval};

const STAGING: &str = "v2/data/p/staging/app";
const PROD: &str = "v2/data/p/prod/app";

fn root() -> Caller {
    Acl::root().into()
}

fn developer() -> Caller {
    acl(&[r#"
        path "v2/data/p/staging/*" { capabilities = ["read"] }
        path "v2/subkeys/p/*" { capabilities = ["read"] }
        path "v2/data/p/prod/denied" { capabilities = ["deny"] }
    "#])
    .into()
}

struct Cluster(Harness);

impl Cluster {
    fn new(prod: Json) -> Self {
        let mut cluster = Self(Harness::with_mounts(crate::ENGINES));
        cluster.put(PROD, prod);
        cluster
    }

    fn put(&mut self, path: &str, data: Json) {
        assert_eq!(self.0.send(&format!("POST {path} {}", json!({ "data": data }))).status, 200);
    }

    fn raw(&mut self) -> Json {
        self.0.send(&format!("GET {PROD}?raw=true")).data["data"].clone()
    }

    fn demand_approval(&mut self) {
        let table = self.0.table();
        let txn =
            approval::plan_set(&mut self.0.context(), &table, table.find("v2").unwrap(), "p/prod", true);
        assert!(self.0.view.apply(&txn.unwrap()).is_ok());
    }

    fn draft(&mut self, caller: &Caller, environment: &str, changes: Json) -> Result<Proposal, Error> {
        let table = &self.0.table();
        let (target, source) = (
            Location::find(table, &format!("v2/p/{environment}"))?,
            Location::find(table, "v2/p/staging").ok(),
        );
        let drafter = Drafter {
            caller,
            table,
            retarget: &|_, _| Ok(None),
            target,
            source,
            parent: None,
            siblings: vec![Location::find(table, "v2/p/dev")?],
            is_missing_only: None,
            names_target: &|name| name == environment,
        };
        let mut proposal = drafter.draft(&self.0.context(), Some(&changes))?;
        proposal.check(&mut self.0.context(), &Rights { caller, table })?;
        Ok(proposal)
    }

    fn plan(&mut self, caller: &Caller, proposal: &Proposal) -> Result<Txn, Error> {
        let table = self.0.table();
        let mut stored: Proposal = serde_json::from_value(json!(proposal)).unwrap();
        let txn = stored.apply(&mut self.0.context(), &table, caller, "ann", "")?;
        assert!(stored.edits.iter().all(|edit| edit.fields.is_empty()));
        Ok(txn)
    }

    fn change(&mut self, environment: &str, changes: Json) {
        let proposal = self.draft(&root(), environment, changes).unwrap();
        let txn = self.plan(&root(), &proposal).unwrap();
        assert!(self.0.view.apply(&txn).is_ok());
    }
}

fn refusal<T>(result: Result<T, Error>) -> String {
    result.err().expect("it was not refused").to_string()
}

#[test]
fn each_action_writes_what_it_says() {
    let mut cluster = Cluster::new(json!({ "a": { "x": 1 }, "b": 2, "c": 3 }));
    cluster.put(STAGING, json!({ "d": 5, "e": 6 }));
    cluster.demand_approval();
    for (change, expected) in [
        (json!({ "set": { "a": { "y": null } }, "remove": ["b"] }), json!({ "a": { "y": null }, "c": 3 })),
        (json!({ "action": "put", "set": { "c": 3 }, "secret": null }), json!({ "c": 3 })),
        (json!({ "action": "promote", "keys": ["d"], "base_version": null }), json!({ "c": 3, "d": 5 })),
        (json!({ "action": "delete" }), Json::Null),
        (json!({ "action": "rollback", "version": 4 }), json!({ "c": 3, "d": 5 })),
        (json!({ "action": "destroy", "version": 5 }), Json::Null),
        (json!({ "set": { "f": 7 } }), json!({ "f": 7 })),
    ] {
        cluster.change("prod", json!([change]));
        assert_eq!(cluster.raw(), expected, "{change}");
    }
}

#[test]
fn a_promotion_replaces_only_the_values_that_it_names() {
    let mut cluster = Cluster::new(json!({ "host": "prod", "same": 1 }));
    cluster.put(STAGING, json!({ "host": "staging", "new": 2, "same": 1 }));

    // An author who cannot read the target must not learn which values are equal.
    let all = json!([{ "action": "promote" }]);
    for (caller, keys) in [(root(), "host"), (developer(), "host, same")] {
        let warnings = Vec::from_iter(cluster.draft(&caller, "prod", all.clone()).unwrap().warnings());
        assert_eq!(warnings, [format!("The promotion leaves alone what v2/p/prod/app has already: {keys}")]);
    }

    cluster.change("prod", Json::Null);
    assert_eq!(cluster.raw(), json!({ "host": "prod", "new": 2, "same": 1 }));
    cluster.change("prod", json!([{ "action": "promote", "keys": ["host"] }]));
    assert_eq!(cluster.raw()["host"], "staging");
}

#[test]
fn a_key_of_other_environments_is_promoted_only_by_name() {
    let mut cluster = Cluster::new(json!({ "a": 2 }));
    cluster.put(STAGING, json!({ "a": 2, "b": 2, "debug": 2 }));
    cluster.0.send(
        r#"POST v2/metadata/p/staging/app {"custom_metadata":{"only.b":"dev, prod","only.debug":"staging"}}"#,
    );

    let all = json!([{ "action": "promote" }]);
    let warnings = Vec::from_iter(cluster.draft(&root(), "prod", all.clone()).unwrap().warnings());
    assert!(matches!(&warnings[..], [only] if only.starts_with(r#""debug" of"#)), "{warnings:?}");
    cluster.change("prod", all);
    assert_eq!(cluster.raw(), json!({ "a": 2, "b": 2 }));

    cluster.change("prod", json!([{ "action": "promote", "keys": ["debug"] }]));
    assert_eq!(cluster.raw()["debug"], 2);
}

#[test]
fn a_label_in_another_environment_counts_unless_the_source_has_one() {
    let mut cluster = Cluster::new(json!({ "a": 1 }));
    cluster.put(STAGING, json!({ "b": 2, "seed": 2 }));
    cluster.0.send(r#"POST v2/metadata/p/staging/app {"custom_metadata":{"only.b":"staging, prod"}}"#);
    cluster.0.send(
        r#"POST v2/metadata/p/dev/app {"custom_metadata":{"only.b":"dev","only.seed":"dev, staging"}}"#,
    );

    cluster.change("prod", json!([{ "action": "promote" }]));
    assert_eq!(cluster.raw(), json!({ "a": 1, "b": 2 }));
}

#[test]
fn a_renamed_key_keeps_its_labels() {
    let mut cluster = Cluster::new(json!({ "a": 1 }));
    let labels = |key: &str| {
        json!({
            format!("note.{key}"): "text",
            format!("only.{key}"): "prod",
            format!("expires.{key}"): "2030-12-31",
            "expires": "2031-12-31",
        })
    };
    cluster.0.send(&format!("POST v2/metadata/p/prod/app {}", json!({ "custom_metadata": labels("a") })));
    cluster.change("prod", json!([{ "action": "rename", "key": "a", "to": "b" }]));
    assert_eq!(cluster.0.send("GET v2/metadata/p/prod/app").data["custom_metadata"], labels("b"));
}

#[test]
fn a_proposal_is_the_same_whatever_values_its_author_cannot_read() {
    let large = "x".repeat(900_000);
    for change in [
        json!({ "set": { "a": "guess", "pad": large[..200_000] } }),
        json!({ "action": "promote", "keys": ["a"] }),
    ] {
        let [right, wrong] = ["guess", &large].map(|value| {
            let mut cluster = Cluster::new(json!({ "a": value }));
            cluster.put(STAGING, json!({ "a": "guess" }));
            json!(cluster.draft(&developer(), "prod", json!([change])).unwrap().edits)
        });
        assert!(right == wrong && right[0]["changed"] == json!(["a"]));
    }
}

#[test]
fn a_change_is_written_once_and_only_onto_its_base() {
    let write = format!(r#"POST {PROD} {{"data":{{"b":9}}}}"#);
    let delete = format!("DELETE {PROD}");
    for meanwhile in [&[write.as_str()][..], &[&delete], &["DELETE v2/metadata/p/prod/app", &write]] {
        let mut cluster = Cluster::new(json!({ "a": 1 }));
        let proposal = cluster.draft(&root(), "prod", json!([{ "set": { "b": 2 } }])).unwrap();
        let planned = cluster.plan(&root(), &proposal).unwrap();
        cluster.0.now_ms += 1;
        meanwhile.iter().for_each(|line| assert!(cluster.0.send(line).status < 300));
        assert!(cluster.0.view.apply(&planned).is_err());
        assert!(refusal(cluster.plan(&root(), &proposal)).contains("has changed since"));
    }
}

#[test]
fn a_write_that_was_planned_before_approval_was_demanded_conflicts() {
    let mut cluster = Cluster::new(json!({ "a": 1 }));
    let mut proposal = cluster.draft(&root(), "prod", json!([{ "set": { "b": 2 } }])).unwrap();
    let rights = Rights { caller: &root(), table: &cluster.0.table() };
    let txn = proposal.write(&mut cluster.0.context(), &rights, Requester::default()).unwrap();
    cluster.demand_approval();
    assert!(cluster.0.view.apply(&txn).is_err());
    let again = cluster.0.send(&format!(r#"POST {PROD} {{"data":{{"b":2}}}}"#));
    assert!(again.error.contains("changes need approval"));
}

#[test]
fn promoted_references_lead_into_the_new_environment_and_text_stays_text() {
    let mut cluster = Cluster::new(json!({ "kept": "${a/b#c}" }));
    cluster.put("v2/data/p/staging2", json!({ "k": "other" }));
    let url = |own| format!("${{v2/p/{own}/db#k}} $${{v2/p/staging/db#k}} ${{v2/p/staging2#k}}");
    let app = json!({ "set": { "url": url("staging") }, "references": true });
    cluster.change("staging", json!([app, { "secret": "db", "set": { "k": "v" } }]));
    let alone = json!([{ "action": "promote" }]);
    assert!(refusal(cluster.draft(&root(), "prod", alone.clone())).contains("missing or deleted"));
    assert!(refusal(cluster.draft(&developer(), "prod", alone)).contains("permission denied"));
    cluster.change("prod", Json::Null);
    assert_eq!(cluster.raw(), json!({ "kept": "$${a/b#c}", "url": url("prod") }));
    assert!(cluster.draft(&root(), "prod", Json::Null).unwrap().is_empty());
}

#[test]
fn a_guarded_secret_keeps_its_unguarded_targets_and_gets_no_new_one() {
    let mut cluster = Cluster::new(json!({ "a": 1 }));
    cluster.put(STAGING, json!({ "k": "v" }));
    let refer = |secret: &str, to: &str| json!([{ "secret": secret, "set": { "k": format!("${{v2/p/{to}/app#k}}") }, "references": true }]);
    cluster.change("prod", refer("app", "staging"));
    let pending = cluster.draft(&root(), "prod", refer("other", "staging")).unwrap();
    cluster.demand_approval();
    let table = cluster.0.table();
    let kept = cluster.draft(&root(), "prod", json!([{ "set": { "a": 2 } }])).unwrap();
    assert_eq!(
        kept.rows(&cluster.0.context(), &table, true).unwrap()[0].unguarded_targets.to_json(),
        json!(["v2/p/staging/app"])
    );
    assert!(refusal(cluster.plan(&root(), &pending)).contains("need no approval"));
    for (caller, to) in [(root(), "staging"), (developer(), "staging"), (root(), "prod")] {
        assert!(refusal(cluster.draft(&caller, "prod", refer("other", to))).contains("need no approval"));
    }
    cluster.change("prod", json!([{ "action": "delete" }]));
    cluster.change("prod", json!([{ "action": "rollback", "version": 2 }]));
}

#[test]
fn an_emergency_does_not_overrule_a_deny() {
    let mut cluster = Cluster::new(json!({ "a": 1 }));
    for (secret, is_written) in [("app", true), ("denied", false)] {
        let proposal = cluster.draft(&developer(), "prod", json!([{ "secret": secret, "set": { "a": 2 } }]));
        assert_eq!(cluster.plan(&developer(), &proposal.unwrap()).is_ok(), is_written);
    }
}

#[test]
fn a_malformed_change_is_refused_without_its_values() {
    let mut cluster = Cluster::new(json!({ "a": 1 }));
    let set = json!({ "a": "canary" });
    for (changes, expected) in [
        (json!([]), "list of objects"),
        (json!(["canary"]), "list of objects"),
        (json!([{}]), "name the keys"),
        (json!([{ "action": "canary" }]), "action must be"),
        (json!([{ "action": "delete", "set": set }]), "only the fields"),
        (json!([{ "set": set }, { "action": "delete" }]), "twice"),
        (json!([{ "set": set, "remove": ["a"] }]), "both"),
        (json!([{ "remove": ["b"] }]), "no key"),
        (json!([{ "set": set, "base_version": 0 }]), "changed meanwhile"),
        (json!([{ "set": set, "secret": "../staging/app" }]), ".."),
        (json!([{ "set": { "a": "${canary/" }, "references": true }]), "malformed"),
        (json!([{ "action": "rollback", "version": 7 }]), "does not exist"),
        (json!([{ "set": { "a": "canary".repeat(90_000) } }]), "at most"),
    ] {
        let message = refusal(cluster.draft(&root(), "prod", changes));
        assert!(message.contains(expected) && !message.contains("canary"), "{message}");
    }
}
