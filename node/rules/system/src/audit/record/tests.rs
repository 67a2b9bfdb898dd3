use std::sync::{Arc, LazyLock};

use conclave_access::token::TokenEntry;
use serde_json::{Value, json};

use super::*;

const CANARY: &str = "canary-5d1f";

fn entry() -> Arc<TokenEntry> {
    let policies = vec!["root".to_owned()];
    let mut entry = TokenEntry::new(CANARY.to_owned(), policies, "auth/token/root", 1_700_000_000_123);
    entry.display_name = "root".to_owned();
    Arc::new(entry)
}

static ROOT: LazyLock<Vec<Arc<str>>> = LazyLock::new(|| vec!["root".into()]);

fn asked<'a>(
    body: &'a [u8],
    query: &'a [(String, String)],
    entry: &'a Arc<TokenEntry>,
) -> AuditedRequest<'a> {
    AuditedRequest {
        task: None,
        id: "r-1",
        operation: operation_name(Operation::Write),
        cloud: None,
        path: "secret/data/\"quoted\"",
        client: Some("[::ffff:10.1.2.3]:4000".parse().unwrap()),
        token: Some(CANARY),
        caller: Some(Caller { entry, resolved: None, granted_by: Some(&ROOT) }),
        proves_identity_in_body: false,
        mount: Some(MountPoint {
            path: "secret/",
            engine_type: "kv",
            accessor: "kv_1",
            plain_request_keys: &[],
        }),
        body: Some(body),
        query,
        wrap_ttl_s: None,
        headers: &[],
    }
}

fn request_of(record: &Record, time_ns: i128, error: Option<&str>) -> Vec<u8> {
    let mut out = Vec::new();
    record.request(time_ns, error, &mut out);
    out
}

fn response_of(
    record: &Record,
    time_ns: i128,
    salt: Option<&Salt>,
    plain_keys: &[String],
    answered: &AuditedResponse<'_>,
) -> Vec<u8> {
    let mut out = Vec::new();
    record.response(time_ns, salt, plain_keys, answered, &mut out);
    out
}

fn parsed(record: &[u8]) -> Value {
    serde_json::from_slice(record)
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(record)))
}

/// The members and their order are those that OpenBao 2.7.2 writes, but for those of what we do not have.
#[test]
fn a_record_has_the_shape_of_openbaos() {
    let salt = Salt::new(b"k");
    let entry = entry();
    let body = format!("{{\"data\":{{\"a\":\"{CANARY}\",\"n\":1}}}}");
    let record = asked(body.as_bytes(), &[], &entry).write(Some(&salt));
    let request = request_of(&record, 1_700_000_000_120_000_000, None);
    let hash = salt.hash(CANARY);
    let expected = format!(
        "{{\"time\":\"2023-11-14T22:13:20.12Z\",\"type\":\"request\",\"auth\":{{\"client_token\":\"{hash}\",\
         \"accessor\":\"{hash}\",\"display_name\":\"root\",\"policies\":[\"root\"],\"token_policies\":[\"root\"],\
         \"policy_results\":{{\"allowed\":true,\"granting_policies\":[{{\"name\":\"root\",\
         \"namespace_id\":\"root\",\"type\":\"acl\"}}]}},\"token_type\":\"service\",\
         \"token_issue_time\":\"2023-11-14T22:13:20Z\"}},\"request\":{{\"id\":\"r-1\",\
         \"client_id\":\"0DHqvq2D77kL2/JTPSZkTMJbkFVmUu0TzMi0jiXcFy8=\",\"operation\":\"update\",\
         \"mount_point\":\"secret/\",\"mount_type\":\"kv\",\"mount_accessor\":\"kv_1\",\
         \"mount_running_version\":\"{RUNNING_VERSION}\",\"mount_class\":\"secret\",\
         \"client_token\":\"{hash}\",\"client_token_accessor\":\"{hash}\",\"namespace\":{{\"id\":\"root\"}},\
         \"path\":\"secret/data/\\\"quoted\\\"\",\"data\":{{\"data\":{{\"a\":\"{hash}\",\"n\":1}}}},\
         \"remote_address\":\"10.1.2.3\",\"remote_port\":4000}}}}"
    );
    assert_eq!(String::from_utf8(request).unwrap(), expected);

    let warnings = ["careful".to_owned()];
    let data = Some(&b"{\"version\":1}"[..]);
    let lease_id = Some(&b"\"database/creds/a/x\""[..]);
    let answered = AuditedResponse {
        status: 200,
        index: Some(7),
        data,
        lease_id,
        warnings: &warnings,
        ..AuditedResponse::default()
    };
    let response = parsed(&response_of(&record, 0, Some(&salt), &[], &answered));
    assert_eq!(response["type"], "response");
    assert_eq!(response["request"], parsed(&request_of(&record, 0, None))["request"]);
    assert_eq!(response["response"]["data"], json!({ "version": 1 }));
    assert_eq!(response["response"]["secret"], json!({ "lease_id": "database/creds/a/x" }));
    assert_eq!(response["response"]["mount_accessor"], "kv_1");
    assert_eq!(response["response"]["mount_running_plugin_version"], RUNNING_VERSION);
    assert_eq!(response["response"]["warnings"], json!(warnings));
    assert_eq!((&response["status"], &response["index"]), (&json!(200), &json!(7)));
    assert_eq!(response.get("error"), None);
}

#[test]
fn a_refusal_tells_its_kind_and_hides_its_message() {
    let salt = Salt::new(b"k");
    let entry = entry();
    let stranger = AuditedRequest { caller: None, body: None, ..asked(b"", &[], &entry) };
    let record = stranger.write(Some(&salt));
    let request = parsed(&request_of(&record, 0, Some("permission denied")));
    assert_eq!(request["auth"], json!({ "token_type": "default" }));
    assert_eq!(request["error"], "permission denied");
    assert_eq!(request["request"].get("client_token_accessor"), None);
    let answered = AuditedResponse { status: 400, refusal: Some(CANARY), ..AuditedResponse::default() };
    let response = response_of(&record, 0, Some(&salt), &[], &answered);
    assert!(!String::from_utf8_lossy(&response).contains(CANARY));
    assert_eq!(parsed(&response)["error"], "invalid request");
    assert_eq!(parsed(&response)["response"]["data"], json!({ "error": salt.hash(CANARY) }));
}

/// A login's `auth`, with the members that only the audit log has.
fn login() -> String {
    format!(
        "{{\"client_token\":\"{CANARY}\",\"accessor\":\"{CANARY}\",\"policies\":[\"a\",\"b\"],\"token_policies\":[\"a\"],\
         \"identity_policies\":[\"b\"],\"metadata\":{{\"who\":\"me\"}},\"lease_duration\":3600,\"renewable\":true,\
         \"entity_id\":\"e-1\",\"token_type\":\"service\",\"orphan\":true,\"mfa_requirement\":null,\"num_uses\":3,\
         \"display_name\":\"up-bob\",\"entity_created\":true,\"no_default_policy\":true}}"
    )
}

/// As OpenBao 2.7.2 records a login: the new token in place of the caller, and in the answer.
#[test]
fn a_token_that_is_handed_out_is_told_of_and_not_told() {
    let salt = Salt::new(b"k");
    let (caller, auth) = (entry(), login());
    let answered = AuditedResponse { status: 200, auth: Some(auth.as_bytes()), ..AuditedResponse::default() };
    let stranger = AuditedRequest {
        token: None,
        caller: None,
        proves_identity_in_body: true,
        ..asked(b"{}", &[], &caller)
    };
    let record = stranger.write(Some(&salt));
    let anybody = json!({ "policy_results": { "allowed": true }, "token_type": "default" });
    assert_eq!(parsed(&request_of(&record, 0, None))["auth"], anybody);

    let hash = salt.hash(CANARY);
    let mut expected = json!({
        "client_token": hash, "accessor": hash, "display_name": "up-bob", "policies": ["a", "b"],
        "token_policies": ["a"], "identity_policies": ["b"], "no_default_policy": true,
        "metadata": { "who": "me" }, "num_uses": 3, "entity_id": "e-1", "token_type": "service", "token_ttl": 3600,
    });
    let response = response_of(&record, 0, Some(&salt), &[], &answered);
    assert!(!String::from_utf8_lossy(&response).contains(CANARY));
    assert_eq!((&parsed(&response)["auth"], &parsed(&response)["response"]["auth"]), (&anybody, &expected));

    let by_login = AuditedResponse { is_login: true, ..answered };
    let response = response_of(&record, 0, Some(&salt), &[], &by_login);
    assert!(!String::from_utf8_lossy(&response).contains(CANARY));
    assert_eq!(parsed(&response)["response"]["auth"], expected);
    expected.as_object_mut().unwrap().remove("num_uses");
    expected["entity_created"] = true.into();
    assert_eq!(parsed(&response)["auth"], expected);

    let sealed = response_of(&asked(b"{}", &[], &caller).write(None), 0, None, &[], &by_login);
    assert_eq!(parsed(&sealed)["response"].get("auth"), None);
}

#[test]
fn a_login_that_hands_out_no_token_is_nobodys() {
    let salt = Salt::new(b"k");
    let caller = entry();
    let record = AuditedRequest { caller: None, proves_identity_in_body: true, ..asked(b"{}", &[], &caller) }
        .write(Some(&salt));
    let refused =
        AuditedResponse { status: 400, refusal: Some("no"), is_login: true, ..AuditedResponse::default() };
    let nobody = json!({ "token_type": "default" });
    assert_eq!(parsed(&response_of(&record, 0, Some(&salt), &[], &refused))["auth"], nobody);
    // Another factor is missing.
    let auth =
        Some(&b"{\"client_token\":\"\",\"policies\":null,\"metadata\":null,\"token_type\":\"default\"}"[..]);
    let waits = AuditedResponse { status: 200, auth, is_login: true, ..AuditedResponse::default() };
    let response = parsed(&response_of(&record, 0, Some(&salt), &[], &waits));
    assert_eq!((&response["auth"], &response["response"]["auth"]), (&nobody, &nobody));
}

#[test]
fn an_answer_that_is_wrapped_is_told_of_and_its_token_is_not_told() {
    let salt = Salt::new(b"k");
    let info = format!(
        "{{\"token\":\"{CANARY}\",\"accessor\":\"{CANARY}\",\"ttl\":60,\"creation_time\":\"t\",\
         \"creation_path\":\"kv/a\",\"wrapped_accessor\":\"{CANARY}\"}}"
    );
    let (caller, auth) = (entry(), login());
    let (auth, wrap_info) = (Some(auth.as_bytes()), Some(info.as_bytes()));
    let answered =
        AuditedResponse { status: 200, auth, wrap_info, is_login: true, ..AuditedResponse::default() };
    let asked = AuditedRequest { wrap_ttl_s: Some(60), ..asked(b"", &[], &caller) };
    let response = response_of(&asked.write(Some(&salt)), 0, Some(&salt), &[], &answered);
    assert!(!String::from_utf8_lossy(&response).contains(CANARY));
    let hash = salt.hash(CANARY);
    let expected = json!({
        "ttl": 60, "token": hash, "accessor": hash, "wrapped_accessor": hash, "creation_time": "t",
        "creation_path": "kv/a",
    });
    let response = parsed(&response);
    assert_eq!(
        (&response["response"]["wrap_info"], &response["request"]["wrap_ttl"]),
        (&expected, &json!(60))
    );
    // Whose login it was is no secret, though only the wrapping token's holder gets it.
    assert_eq!((&response["auth"]["entity_id"], response["response"].get("auth")), (&json!("e-1"), None));
}

#[test]
fn a_callers_metadata_and_uses_are_told() {
    let salt = Salt::new(b"k");
    let mut shared = entry();
    let caller = Arc::make_mut(&mut shared);
    caller.meta = [("who".to_owned(), "me".to_owned())].into();
    (caller.uses_left, caller.ttl_ms) = (3, 3_600_000);
    let auth = &parsed(&request_of(&asked(b"", &[], &shared).write(Some(&salt)), 0, None))["auth"];
    assert_eq!((&auth["metadata"], &auth["remaining_uses"]), (&json!({ "who": "me" }), &json!(3)));
    assert_eq!(auth["token_ttl"], 3600);
}

#[test]
fn an_entity_is_one_client_and_without_one_it_is_who_has_the_same_policies() {
    let salt = Salt::new(b"k");
    let client = |caller: &Arc<TokenEntry>| {
        let record = parsed(&request_of(&asked(b"", &[], caller).write(Some(&salt)), 0, None));
        (record["request"]["client_id"].clone(), record["auth"]["entity_id"].clone())
    };
    let mut caller = entry();
    Arc::make_mut(&mut caller).policies = vec!["b,a".to_owned(), "default".to_owned()];
    // As OpenBao 2.7.2 counted this one.
    let counted = json!("nRzut2Z4Mstkiu01vOi+WOgPYpvLsKV9/al7Y4qC7XY=");
    assert_eq!(client(&caller), (counted, Value::Null));
    Arc::make_mut(&mut caller).entity_id = "e-1".to_owned();
    assert_eq!(client(&caller), (json!("e-1"), json!("e-1")));
}

#[test]
fn a_sealed_node_tells_nothing_that_would_have_to_be_hashed() {
    let body = format!("{{\"key\":\"{CANARY}\"}}");
    let query = [("q".to_owned(), CANARY.to_owned())];
    let record = asked(body.as_bytes(), &query, &entry()).write(None);
    let data = Some(body.as_bytes());
    let answered = AuditedResponse { status: 503, data, refusal: Some(CANARY), ..AuditedResponse::default() };
    for text in [request_of(&record, 0, None), response_of(&record, 0, None, &[], &answered)] {
        assert!(!String::from_utf8_lossy(&text).contains(CANARY));
        assert_eq!(parsed(&text)["request"]["remote_port"], 4000);
    }
}

#[test]
fn what_is_asked_by_query_is_told_without_what_makes_it_a_list() {
    let salt = Salt::new(b"k");
    let query = [("list".to_owned(), "true".to_owned()), ("version".to_owned(), "2".to_owned())];
    let record = asked(b"null", &query, &entry()).write(Some(&salt));
    assert_eq!(
        parsed(&request_of(&record, 0, None))["request"]["data"],
        json!({ "version": salt.hash("2") })
    );
}

#[test]
fn data_that_is_too_long_is_left_out_and_that_is_said() {
    let salt = Salt::new(b"k");
    let body = format!("[{}\"{CANARY}\"]", "1,".repeat(DATA_BYTES_MAX / 2));
    let record = asked(body.as_bytes(), &[], &entry()).write(Some(&salt));
    assert_eq!(parsed(&request_of(&record, 0, None))["request"]["data"], json!({ "omitted": true }));
}
