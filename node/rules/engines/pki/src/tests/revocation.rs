//! Revocations, CRLs, OCSP and leases.

use conclave_kernel::view::testing::CountedView;
use conclave_kernel::{Context, Operation, PlanOutcome, Query, Request, due};
use conclave_schema::payload::Payload;
use conclave_system::event::{Event, KINDS, SealedChange};
use conclave_system::lease;

use super::*;

#[test]
fn a_revocation_is_in_ocsp_and_in_a_small_crl_when_it_is_answered() {
    let mut world = World::new();
    let (issued, other) = (world.issue(), world.issue());
    assert_eq!(world.status("pki", &issued), "good");
    let writes = world.0.send_returning_writes(&format!(
        "POST pki/revoke {}",
        json!({"serial_number": issued["serial_number"]})
    ));
    assert_eq!([world.status("pki", &issued), world.status("pki", &other)], ["revoked", "good"]);
    assert_eq!(world.root_crl().serials, serials_of([&issued]));

    let (key, sealed) = writes.iter().find(|(key, _)| KINDS.contains(&key[0])).unwrap();
    let (change, table) =
        (SealedChange { key, before: None, after: sealed.as_deref(), time_ms: 1 }, world.0.table());
    let event = Event::of(world.0.context().barrier, ENGINES, &table, &change, ("c", "1")).unwrap().unwrap();
    assert_eq!(
        (event.event_type.as_str(), event.data_path),
        ("pki/revoke", format!("pki/cert/{}", serials_of([&issued])[0]))
    );
}

#[test]
fn a_serial_number_is_revoked_once_in_any_spelling() {
    let mut world = World::new();
    let issued = world.issue();
    let (first, serial) = (world.revoke(&issued), &serials_of([&issued])[0]);
    world.wait(5_000);
    for spelling in
        [serial.to_uppercase(), serial.replace(':', "-"), serial.replace(':', ""), format!("00:{serial}")]
    {
        assert_eq!(world.post("pki/revoke", json!({"serial_number": spelling})), first);
        assert_eq!(world.get(&format!("pki/cert/{spelling}"))["revocation_time"], first["revocation_time"]);
    }
    assert_eq!(world.root_crl().serials.len(), 1);
}

#[test]
fn a_large_crl_is_in_pieces_and_a_revocation_costs_the_same() {
    let mut world = World::new();
    let (issued, mut costs) = (Vec::from_iter((0..45).map(|_| world.issue())), Vec::new());
    for batch in [&issued[..4], &issued[4..5], &issued[5..44], &issued[44..]] {
        let body = json!({"serial_number": batch[0]["serial_number"]});
        let (table, query, ctx) = (world.0.table(), Query::default(), world.0.context());
        let view = CountedView::new(ctx.view);
        let request = Request::new(Operation::Write, "revoke", &query, body.as_object().unwrap());
        let outcome = conclave_kernel::backend::Engine::handle(
            &Pki,
            &mut Context { view: &view, ..ctx },
            table.find("pki/").unwrap(),
            &request,
        );
        let Ok(PlanOutcome::Ready(plan)) = outcome else { panic!("it is revoked") };
        costs.push((view.gets.get() + view.seeks.get(), plan.txn.size_bytes()));
        batch.iter().for_each(|one| drop(world.revoke(one)));
        assert_eq!(world.status("pki", &batch[0]), "revoked");
        world.wait(250);
    }
    assert_eq!(costs[1].0, costs[3].0);
    assert!(costs[3].1 < costs[1].1 + 16);
    assert_eq!(world.root_crl().serials, serials_of(&issued));
    assert_eq!(world.ok("LIST", "pki/certs/revoked", json!({}))["keys"], json!(serials_of(&issued)));
}

#[test]
fn revocations_at_several_nodes_do_not_conflict_and_none_misses_its_crl() {
    let mut world = World::new();
    world.post("pki/config/crl", json!({"auto_rebuild": true}));
    let issued = [world.issue(), world.issue()];
    let plans = issued.each_ref().map(|one| {
        world.0.plan(&format!("POST pki/revoke {}", json!({"serial_number": one["serial_number"]}))).unwrap()
    });
    world.0.view.apply(&plans[0].txn).unwrap();
    world.0.now_ms += 250;
    let entry = due::next(&world.0.context(), None).unwrap().unwrap();
    let due::Step::Commit(publication) = world.0.decide_due(&entry, None) else { panic!("it is published") };
    // The second comes late, and writes the due entry that the leader is about to delete.
    world.0.view.apply(&plans[1].txn).unwrap();
    assert!(world.0.view.apply(&publication).is_err());
    settle_with(&mut world.0, |_| panic!("no other system is changed"));
    assert_eq!(world.root_crl().serials, serials_of(&issued));
}

#[test]
fn a_crl_never_lapses_and_forgets_a_revocation_only_after_the_certificate() {
    let mut world = World::new();
    let records = world.0.view.lasting();
    let mut issued = Vec::from_iter((0..20).map(|_| world.issue()));
    issued.push(world.post("pki/issue/web", json!({"common_name": "a.example.com", "ttl": "240h"})));
    issued.iter().for_each(|one| drop(world.revoke(one)));
    world.post("pki/tidy", json!({"tidy_revoked_certs": true, "tidy_cert_store": true, "safety_buffer": 1}));
    let mut counts = Vec::new();
    for hour in (6..=400).step_by(6) {
        world.wait(6 * HOUR_MS);
        let crl = world.root_crl();
        assert!(crl.next_update_ms > world.0.now_ms + 6 * HOUR_MS, "{hour}");
        assert!(
            hour > 240
                || world.status("pki", &issued[20]) == "revoked"
                    && crl.serials.contains(&serials_of(&issued[20..])[0])
        );
        counts.push((hour, crl.serials.len()));
    }
    counts.dedup_by_key(|(_, count)| *count);
    // The CRLs of hours 60 and 300 are the first scheduled ones after the ends.
    assert_eq!(counts, [(6, 21), (120, 1), (360, 0)]);
    assert_eq!(world.0.view.lasting(), records);
}

#[test]
fn a_delta_crl_has_what_its_base_lacks() {
    let mut world = World::new();
    let issued = [world.issue(), world.issue()];
    world.revoke(&issued[0]);
    world.post("pki/config/crl", json!({"auto_rebuild": true, "enable_delta": true}));
    let base = world.root_crl();
    world.revoke(&issued[1]);
    world.wait(250);
    let (complete, delta) = (world.root_crl(), world.crl("pki/issuer/root", "crl/delta"));
    assert_eq!((complete.base, &complete.serials), (None, &serials_of(&issued)));
    assert_eq!(delta, Listed { base: Some(base.number), serials: serials_of(&issued[1..]), ..complete });
    world.get("pki/crl/rotate");
    assert!(world.crl("pki/issuer/root", "crl/delta").serials.is_empty());
}

#[test]
fn revocations_outlast_a_disabled_crl_and_a_deleted_issuer() {
    let mut world = World::new();
    let (issued, root) = (world.issue(), world.get("pki/issuer/root")["certificate"].clone());
    world.revoke(&issued);
    for (disable, count) in [(true, 0), (false, 1)] {
        world.post("pki/config/crl", json!({"disable": disable}));
        assert_eq!(world.root_crl().serials.len(), count);
    }
    world.ok("DELETE", "pki/issuer/root", json!({}));
    world.wait(1_000);
    world.post("pki/issuers/import/cert", json!({"pem_bundle": root}));
    assert_eq!(world.crl("pki/issuer/default", "crl").serials, serials_of([&issued]));
}

#[test]
fn a_new_issuer_leaves_the_other_crls_alone() {
    let mut world = World::new();
    let (before, issued) = (world.root_crl(), world.issue());
    world.post("pki/root/rotate/internal", json!({"common_name": "Second", "key_type": "ed25519"}));
    assert_eq!(world.root_crl(), before);
    world.revoke(&issued);
    assert!(world.crl("pki/issuer/next", "crl").serials.is_empty());
}

#[test]
fn an_unstored_certificate_is_revoked_by_itself_and_a_foreign_one_is_not() {
    let mut world = World::new();
    world.ok("PATCH", "pki/roles/web", json!({"no_store": true}));
    let issued = world.issue();
    world.refused("pki/revoke", json!({"serial_number": issued["serial_number"]}), "not found");
    world.post("int/root/generate/internal", json!({"common_name": "Root", "key_type": "ec"}));
    world.refused("int/revoke", json!({"certificate": issued["certificate"]}), "unable to verify");
    assert_eq!(world.status("int", &issued), "unknown");
    let other_key = world.issue()["private_key"].clone();
    world.refused(
        "pki/revoke-with-key",
        json!({"certificate": issued["certificate"], "private_key": other_key}),
        "does not match",
    );
    world.refused("pki/revoke-with-key", json!({"certificate": issued["certificate"]}), "private key");
    world.post("pki/revoke", json!({"certificate": issued["certificate"]}));
    assert_eq!(world.status("pki", &issued), "revoked");
}

#[test]
fn strangers_get_a_short_refusal_for_what_is_no_ocsp_request() {
    let mut world = World::new();
    let good = ocsp_request(&world.issue());
    let id = &good[6..];
    let huge = (0..3).fold(id.repeat(40), |inner, _| sequence(&[&inner]));
    for wrong in
        (1..good.len()).map(|length| &good[..length]).chain([&huge[..], &[0x30, 4, 0x30, 2, 0x30, 0]])
    {
        assert_eq!(world.ask_ocsp("pki", wrong), (400, vec![0x30, 3, 0x0a, 1, 1]));
    }
    assert_eq!(world.ask_ocsp("int", &good).0, 401);
    world.post("pki/config/crl", json!({"ocsp_disable": true}));
    assert_eq!(world.ask_ocsp("pki", &good).0, 401);
}

#[test]
fn a_repeated_question_costs_no_signature_and_is_never_answered_from_before_a_revocation() {
    let mut world = World::new();
    let (issued, table) = (world.issue(), world.0.table());
    let authority =
        crate::catalog::Authority::load(&world.0.context(), table.find("pki/").unwrap().uuid()).unwrap();
    let ask = |world: &mut World| {
        crate::ocsp::respond(&mut world.0.context(), &authority, &ocsp_request(&issued))
            .unwrap()
            .raw
            .unwrap()
            .bytes
    };
    // ECDSA never makes one signature twice.
    let first = ask(&mut world);
    assert_eq!(ask(&mut world), first);
    world.revoke(&issued);
    assert_ne!(ask(&mut world).len(), first.len());
}

#[test]
fn a_lease_revokes_its_certificate_unless_it_runs_out() {
    let mut world = World::new();
    assert!(
        world.send("POST", "pki/issue/web", &json!({"common_name": "a.example.com"})).lease.id.is_empty()
    );
    world.ok("PATCH", "pki/roles/web", json!({"generate_lease": true}));
    let with_token =
        Requester { owner: "gone", expires_at_ms: world.0.now_ms + 60_000, ..Requester::default() };
    let [revoked, of_token, left] =
        [Requester::default(), with_token, Requester::default()].map(|requester| {
            world.send_as(requester, "POST", "pki/issue/web", &json!({"common_name": "a.example.com"}))
        });
    assert_eq!((left.lease.duration_s, left.lease.renewable), (3_600, false));

    let body = serde_json::Map::new();
    let Ok(PlanOutcome::Ready(plan)) =
        lease::revoke_by_id(&mut world.0.context(), ENGINES, &revoked.lease.id, Payload::new(&body), None)
    else {
        panic!("it ends at once")
    };
    world.0.view.apply(&plan.txn).unwrap();
    assert_eq!(world.status("pki", &revoked.data), "revoked");
    world.wait(2 * HOUR_MS);
    world.wait(250);
    assert_eq!(world.root_crl().serials, serials_of([&revoked.data, &of_token.data]));
    assert_eq!(world.status("pki", &left.data), "good");
}

#[test]
fn crls_of_a_client_are_signed_and_joined() {
    let mut world = World::new();
    let mut sign = |serial: Value| {
        let body = json!({"crl_number": 1, "revoked_certs": [{"serial_number": serial, "revocation_time": "2020-01-01T00:00:00Z"}]});
        world.post("pki/issuer/root/sign-revocation-list", body)["crl"].clone()
    };
    let crls = [sign(json!(258)), sign(json!("01:02")), sign(json!("0x03"))];
    let joined = world.post("pki/issuer/root/resign-crls", json!({"crl_number": 7, "crls": crls}));
    let der = pem::crl(joined["crl"].as_str().unwrap()).unwrap();
    let (_, crl) = CertificateRevocationList::from_der(&der).unwrap();
    assert_eq!(
        Vec::from_iter(crl.iter_revoked_certificates().map(|entry| entry.raw_serial_as_string())),
        ["01:02", "03"]
    );
    world.post("int/root/generate/internal", json!({"common_name": "Root", "key_type": "ec"}));
    world.refused("int/issuer/default/resign-crls", json!({"crl_number": 7, "crls": crls}), "not signed by");
}

#[test]
fn a_certificate_is_revoked_by_the_file_that_has_its_key_and_chain() {
    let mut world = World::new();
    let (one, other) = (world.issue(), world.issue());
    let file = |last: &Value| {
        [&one["private_key"], &one["certificate"], last].map(|pem| pem.as_str().unwrap()).join("\n")
    };
    world.refused("pki/revoke", json!({"certificate": file(&other["certificate"])}), "one certificate");
    world.post("pki/revoke", json!({"certificate": file(&one["issuing_ca"])}));
    let status = world.get(&format!("pki/cert/{}", one["serial_number"].as_str().unwrap()));
    assert_ne!(status["revocation_time"], 0);
}
