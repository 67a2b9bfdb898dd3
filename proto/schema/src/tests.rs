use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::field::Type;
use crate::{Choice, Deferred, Encode, Object, OneOf, Request, Response};

#[derive(Request)]
#[api(client, ignored = "name path")]
struct Login<'a> {
    /// The password,
    /// as it was set.
    ///
    /// Not for users.
    #[api(required, bytes_max = 8)]
    password: Zeroizing<String>,
    #[api(flatten)]
    options: Options<'a>,
    #[api(default = true)]
    renewable: bool,
    #[api(duration)]
    ttl: Deferred<Option<u64>>,
}

#[derive(Request)]
#[api(client)]
struct Options<'a> {
    #[api(rename = "type")]
    kind: Option<OneOf<Kind>>,
    meta: Option<&'a Object>,
}

#[derive(Clone, Copy, Choice)]
enum Kind {
    Service,
    Batch,
}

#[derive(Request, Response)]
#[api(settings)]
struct Role {
    #[api(duration)]
    ttl: u64,
    hosts: Vec<String>,
    #[api(write_only)]
    key: String,
    #[api(read_only, omit_empty)]
    version: u32,
}

impl Default for Role {
    fn default() -> Self {
        Self { ttl: 30, hosts: Vec::new(), key: String::new(), version: 0 }
    }
}

#[derive(Response)]
struct Listing {
    next: Option<String>,
    #[api(omit_empty)]
    total: Option<u64>,
    #[api(flatten)]
    first: Option<Role>,
    others: Vec<Role>,
}

fn object(json: &Value) -> &Object {
    json.as_object().unwrap()
}

#[test]
fn fields_are_described_in_the_order_of_their_declaration() {
    let described: Vec<_> = Login::FIELDS.iter().map(|field| (field.name, field.kind)).collect();
    assert_eq!(
        described,
        [
            ("password", Type::Secret),
            ("type", Type::Choice("service batch")),
            ("meta", Type::Object),
            ("renewable", Type::Boolean),
            ("ttl", Type::Duration),
            ("name path", Type::Ignored),
        ]
    );
    assert_eq!(Login::FIELDS[0].help, "The password, as it was set.");
    assert!(Login::FIELDS[0].is_required);
}

#[test]
fn lenient_spellings_are_read_and_plain_ones_are_sent() {
    for (given, sent) in [
        (json!({}), json!({ "renewable": true })),
        (json!({ "renewable": "f", "type": null, "ttl": null }), json!({ "renewable": false, "type": "" })),
        (json!({ "password": 12, "ttl": "1m" }), json!({ "password": "12", "renewable": true, "ttl": 60 })),
    ] {
        assert_eq!(Login::parse(object(&given)).unwrap().to_body(), sent);
    }
}

#[test]
fn a_refusal_names_the_field_and_not_its_value() {
    for name in ["password", "meta", "renewable"] {
        let message = Login::parse(object(&json!({ name: "long secret" }))).err().unwrap().to_string();
        assert!(message.contains(name) && !message.contains("secret"), "{message}");
    }
    let body = json!({ "ttl": -1 });
    let login = Login::parse(object(&body)).unwrap();
    assert_eq!(login.ttl.get().unwrap_err().to_string(), "ttl must not be negative");
}

#[test]
fn an_update_keeps_absent_settings_and_reads_null_as_vault_does() {
    let role =
        Role::parse(object(&json!({ "ttl": "1h", "hosts": "a, b", "key": "k", "version": 7 }))).unwrap();
    let role = role.updated(object(&json!({ "ttl": null, "hosts": null }))).unwrap();
    assert_eq!(role.key, "k");
    assert_eq!(role.view().to_bytes(), br#"{"hosts":[],"ttl":3600}"#);
}

#[test]
fn a_client_reads_the_responses_of_other_releases() {
    for (given, read) in [
        (json!({ "newer": 1 }), json!({ "next": null, "others": [] })),
        (
            json!({ "ttl": u64::MAX, "total": 0 }),
            json!({ "next": null, "others": [], "ttl": u64::MAX, "hosts": [], "total": 0 }),
        ),
    ] {
        assert_eq!(Listing::from_json(&given).unwrap().to_json(), read);
    }
    let message = Listing::from_json(&json!({ "others": [{ "ttl": "secret" }] })).err().unwrap().to_string();
    assert!(
        message.contains("data.others.ttl should be an integer") && !message.contains("secret"),
        "{message}"
    );
}

#[test]
fn numbers_of_users_keep_every_digit() {
    let text = br#"{"a":[1.50,123456789012345678901234567890123456789012]}"#;
    assert_eq!(serde_json::from_slice::<Value>(text).unwrap().view().to_bytes(), text);
}
