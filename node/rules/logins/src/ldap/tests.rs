//! The parsers, and what only Active Directory has. `node/tests/wire/ldap_logins.py` has the logins at a real slapd.

use conclave_kernel::effect::Effect;
use conclave_kernel::external_call::ldap::{Entry, Operation, Outcome};
use conclave_kernel::external_call::{ExternalResponse, Task};
use conclave_kernel::{Error, PlanOutcome};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::filter::{Filter, escape};
use super::names::{common_name, dn_of_sid};
use super::user::User;
use crate::testing::World;

const SID: &str = "01020000000000052000000020020000";

fn entry(dn: &str, attribute: &str, value: &[u8]) -> Entry {
    Entry { dn: dn.to_owned(), attributes: vec![(attribute.to_owned(), vec![value.to_vec()])] }
}

fn found(entry: Entry) -> Outcome {
    Outcome { entries: vec![entry], ..Outcome::default() }
}

/// The settings for a directory in which each bind succeeds, and each search finds `web`.
pub fn agreeable(world: &mut World) -> Value {
    let outcomes = json!([Outcome::default(), found(entry("cn=web,o=x", "cn", b"web"))]);
    world.web.insert("ldap://d".to_owned(), (200, outcomes.to_string()));
    json!({ "url": "ldap://d", "userdn": "o=x", "groupdn": "o=x" })
}

/// The policies of a login at a directory that answers each operation so.
fn login(settings: Value, name: &str, answer: impl Fn(&Operation) -> Outcome) -> Result<Value, Error> {
    let mut world = World::new();
    world.write("ldap/config", settings).unwrap();
    world.write("ldap/groups/Admins, all", json!({ "policies": "admin" })).unwrap();
    let (path, body) = (format!("ldap/login/{name}"), json!({ "password": "x" }));
    loop {
        match world.decide(conclave_kernel::Operation::Write, &path, &body, None)? {
            PlanOutcome::Blocked(_, Effect::Request(request)) => {
                let Task::Ldap(session) = &request.task else { panic!("it is no request to a directory") };
                let outcomes: Vec<_> = session.operations.iter().map(&answer).collect();
                world.elsewhere = Ok(ExternalResponse::of_file(serde_json::to_vec(&outcomes).unwrap()));
                world.run(request);
            }
            decided => return Ok(world.take(decided)?.auth["policies"].take()),
        }
    }
}

#[test]
fn active_directory_is_asked_by_principal_names_and_sids() {
    let settings = json!({ "upndomain": "corp", "userdn": "DC=corp", "use_token_groups": true, "username_as_alias": true });
    let directory = |operation: &Operation| match operation {
        Operation::Bind { name, .. } => {
            assert!(["josé@corp", "jose@corp", "CN=J,DC=corp"].contains(&name.as_str()), "{name}");
            Outcome::default()
        }
        Operation::Search(search) => found(match search.base.as_str() {
            "DC=corp" => entry("CN=J,DC=corp", "userPrincipalName", "José@corp".as_bytes()),
            "CN=J,DC=corp" => entry(&search.base, "tokenGroups", &hex::decode(SID).unwrap()),
            "<SID=S-1-5-32-544>" => {
                Entry { dn: r"CN=Admins\, all,DC=corp".to_owned(), attributes: Vec::new() }
            }
            other => panic!("{other}"),
        }),
    };
    assert_eq!(login(settings.clone(), "JOSÉ", directory), Ok(json!(["admin", "default"])));
    assert!(
        login(settings, "jose", directory).is_err(),
        "it ignores accents, and that would be another alias"
    );
}

#[test]
fn a_part_of_the_groups_gives_no_token() {
    for (attribute, code, is_whole) in
        [("memberOf", 0, true), ("memberOf", 4, false), ("memberOf;range=0-1", 0, false)]
    {
        let settings = json!({ "userdn": "o=users", "groupdn": "o=groups", "groupattr": "memberOf" });
        let policies = login(settings, "ann", |operation| match operation {
            Operation::Search(search) if search.base == "o=groups" => {
                Outcome { code, ..found(entry("cn=ann", attribute, br"cn=admins\2c all,o=groups")) }
            }
            _ => found(entry("cn=ann", "cn", b"ann")),
        });
        assert_eq!(policies.ok(), is_whole.then(|| json!(["admin", "default"])), "{attribute} {code}");
    }
}

#[test]
fn disabled_and_expired_accounts_are_recognised() {
    for (attribute, value, is_disabled) in [
        ("userAccountControl", "512", false),
        ("userAccountControl", "514", true),
        ("accountExpires", "0", false),
        ("accountExpires", "9223372036854775807", false),
        ("accountExpires", "116444736020000000", false),
        ("accountExpires", "116444736000000000", true),
        ("pwdAccountLockedTime", "000001010000Z", true),
        ("pwdAccountLockedTime", "20260101120000Z", false),
        ("nsAccountLock", "FALSE", false),
        ("nsaccountlock", "TRUE", true),
    ] {
        let user = User::from_entry(entry("cn=a", attribute, value.as_bytes()), "a", &[]).unwrap();
        assert_eq!(user.is_disabled(1_000), is_disabled, "{attribute} {value}");
    }
}

#[test]
fn filters_are_encoded_or_refused() {
    for (text, encoded) in [
        ("(a=b)", "a306040161040162"),
        (" (& (a=*) (!(b>=c)) )\n", "a00d870161a208a506040162040163"),
        ("(a=b*c*d)", "a40e0401613009800162810163820164"),
        ("(a:dn:1.2:=b)", "a90e8103312e328201618301628401ff"),
    ] {
        assert_eq!(hex::encode(Filter::from_template(text, &[]).unwrap().encoded), encoded, "{text}");
    }
    let deep = format!("{}(a=b){}", "(!".repeat(10_000), ")".repeat(10_000));
    for text in [
        "",
        "a=b",
        "(a=b",
        "(a=b)(c=d)",
        "(&)",
        "(!(a=b)(c=d))",
        "(=b)",
        r"(a=\é)",
        "(:=b)",
        "(a={{.X}})",
        &deep,
    ] {
        assert!(Filter::from_template(text, &[]).is_err(), "{text}");
    }
}

#[test]
fn common_names_are_taken_from_dns() {
    for (dn, name) in [
        ("ou=a, cn = b c ,o=d", Some("b c")),
        (r"cn=a\ +sn=b", Some("a ")),
        (r"o=a\,cn=b", None),
        ("a", None),
    ] {
        assert_eq!(common_name(dn, false).as_deref(), name, "{dn}");
    }
    assert_eq!(common_name("cn=a,CN=b", true).as_deref(), Some("b"));
}

proptest! {
    /// CVE-2026-55770.
    #[test]
    fn a_name_is_data_in_filters_and_in_dns(name in r"([*()\\,+=# \x00]|\{\{\.N\}\}|.){1,12}") {
        let filter = Filter::from_template("(&(a={{.N}})(b={{ .N }}))", &[("N", &name)]).unwrap();
        prop_assert_eq!(filter.equalities, ["a", "b"].map(|attribute| (attribute.to_owned(), name.clone())));
        prop_assert_eq!(common_name(&format!("cn={},o=x", escape(&name)), false), Some(name));
    }

    #[test]
    fn no_text_makes_a_parser_panic(text in r"([()&|!*\\:,=<é2a ]|\(a=|cn=|\{\{|\}\}){0,16}", sid: Vec<u8>) {
        let _ = (Filter::from_template(&format!("({text})"), &[]), common_name(&text, false), dn_of_sid(&sid));
    }
}
