use conclave_system::testing::engines::Harness;
use serde_json::json;

/// Of RFC 6238, appendix B: `12345678901234567890`.
const SECRET: &str = "gezd gnbv gy3t qojq gezd gnbv gy3t qojq";
const PERIOD_MS: u64 = 30_000;

fn harness() -> Harness {
    let mut harness = Harness::new(crate::ENGINES);
    assert_eq!(harness.send(r#"POST sys/mounts/t {"type": "totp"}"#).status, 204);
    harness
}

fn code(harness: &mut Harness, name: &str) -> String {
    harness.send(&format!("GET t/code/{name}")).data["code"].as_str().unwrap().to_owned()
}

fn validity(harness: &mut Harness, code: &str) -> Result<bool, String> {
    let answer = harness.send(&format!("POST t/code/a {}", json!({ "code": code })));
    answer.data["valid"].as_bool().ok_or(answer.error)
}

#[test]
fn codes_are_those_of_the_standard_however_the_secret_was_typed() {
    let mut harness = harness();
    harness.now_ms = 1_111_111_109_000;
    let brought = json!({ "key": SECRET, "digits": 8, "issuer": "Shop", "account_name": "eve" });
    assert_eq!(harness.send(&format!("POST t/keys/a {brought}")).status, 204);
    assert_eq!(code(&mut harness, "a"), "07081804");
    let url = "otpauth://totp/Shop:eve?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&digits=8&period=30";
    assert_eq!(harness.send(&format!("POST t/keys/b {}", json!({ "url": url }))).status, 204);
    assert_eq!(code(&mut harness, "b"), "07081804");
    let answer = harness.send("GET t/keys/b").data;
    assert_eq!(
        (&answer["issuer"], &answer["account_name"], &answer["digits"]),
        (&"Shop".into(), &"eve".into(), &8.into())
    );
    assert!(!harness.send("GET t/keys/b").data_text.contains("GEZD"));
}

#[test]
fn what_was_made_here_is_shown_once_and_can_be_brought_along() {
    let mut harness = harness();
    let made = harness
        .send(r#"POST t/keys/a {"generate": true, "issuer": "Shop", "account_name": "eve@example.com"}"#);
    assert!(made.data["barcode"].as_str().unwrap().len() > 100);
    assert_eq!(harness.send(&format!("POST t/keys/b {}", json!({ "url": made.data["url"] }))).status, 204);
    assert_eq!(code(&mut harness, "a"), code(&mut harness, "b"));
    let hidden =
        r#"POST t/keys/c {"generate": true, "issuer": "Shop", "account_name": "eve", "exported": false}"#;
    assert_eq!(harness.send(hidden).status, 204);
}

#[test]
fn a_code_counts_once_and_none_before_it() {
    let mut harness = harness();
    harness.send(&format!("POST t/keys/a {}", json!({ "key": SECRET })));
    let early = code(&mut harness, "a");
    harness.now_ms += PERIOD_MS;
    let now = code(&mut harness, "a");
    assert_eq!(validity(&mut harness, &now), Ok(true));
    for used in [&now, &early] {
        assert!(validity(&mut harness, used).unwrap_err().starts_with("code already used"));
    }
    harness.now_ms += PERIOD_MS;
    let next = code(&mut harness, "a");
    assert_eq!(validity(&mut harness, &next), Ok(true));
}

#[test]
fn who_guesses_is_held_up_until_the_next_period() {
    let mut harness = harness();
    harness.send(&format!("POST t/keys/a {}", json!({ "key": SECRET })));
    let right = code(&mut harness, "a");
    let wrong = if right == "000000" { "000001" } else { "000000" };
    for _ in 0..5 {
        assert_eq!(validity(&mut harness, wrong), Ok(false));
    }
    assert!(validity(&mut harness, &right).unwrap_err().contains("try again in 30 seconds"));
    harness.now_ms += PERIOD_MS;
    let next = code(&mut harness, "a");
    assert_eq!(validity(&mut harness, &next), Ok(true));
}

#[test]
fn what_makes_no_key_is_refused_with_the_reason() {
    let mut harness = harness();
    for (body, reason) in [
        (json!({}), "key value is required"),
        (json!({ "key": "not base32!" }), "base32"),
        (json!({ "url": "https://example.com" }), "otpauth://"),
        (json!({ "url": "otpauth://totp/a:b" }), "key value is required"),
        (json!({ "generate": true, "key": SECRET }), "should not be passed"),
        (json!({ "generate": true, "issuer": "i" }), "account_name"),
        (json!({ "generate": true, "account_name": "a" }), "issuer"),
        (json!({ "key": SECRET, "digits": 7 }), "6 or 8"),
        (json!({ "key": SECRET, "period": 0 }), "greater than zero"),
        (json!({ "key": SECRET, "skew": 2 }), "0 or 1"),
        (json!({ "key": SECRET, "algorithm": "MD5" }), "SHA256"),
        (json!({ "generate": true, "issuer": "i", "account_name": "a", "key_size": 0 }), "key_size"),
        (json!({ "generate": true, "issuer": "i", "account_name": "a", "qr_size": -1 }), "qr_size"),
    ] {
        let answer = harness.send(&format!("POST t/keys/a {body}"));
        assert!(answer.status == 400 && answer.error.contains(reason), "{body}: {}", answer.error);
    }
    assert_eq!(harness.send("GET t/code/none").status, 400);
    assert_eq!(harness.send("GET t/keys/none").status, 404);
}

#[test]
fn a_restore_keeps_new_and_replaced_seeds() {
    let import = |harness: &mut Harness, name: &str, seed: &str| {
        assert_eq!(harness.send(&format!("POST t/keys/{name} {}", json!({ "key": seed }))).status, 204);
        code(harness, name)
    };
    let mut present = harness();
    let old = import(&mut present, "a", SECRET);
    let mut restored = present.fork();
    let (replaced, new) =
        (import(&mut present, "a", "MFRGGZDFMZTWQ2LK"), import(&mut present, "b", "NNWG23TPOBYXE43U"));
    restored.merge(&present);
    let names = restored.send("LIST t/keys").data;
    let codes = [0, 1, 2].map(|at| code(&mut restored, names["keys"][at].as_str().unwrap()));
    assert_eq!(codes, [replaced, old, new]);
}
