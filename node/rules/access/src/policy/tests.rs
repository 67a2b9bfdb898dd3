//! Permits, and which callers get one.

use std::sync::Arc;

use super::testing::{access, acl};
use super::*;

const OPERATIONS: [Operation; 6] = [
    Operation::Read,
    Operation::Write,
    Operation::Patch,
    Operation::Delete,
    Operation::List,
    Operation::Scan,
];

#[test]
fn root_may_do_everything_and_the_permit_names_it() {
    for operation in OPERATIONS {
        let access = Access { root_protected: true, ..access(operation, "sys/raw/x") };
        assert_eq!(authorize(&Identity::root(), &access).unwrap().operation(), operation);
    }
}

#[test]
fn who_has_no_policy_may_do_nothing() {
    let nobody = Identity::holding(Arc::new(acl(&[])));
    for operation in OPERATIONS {
        assert_eq!(authorize(&nobody, &access(operation, "sys/x")).unwrap_err(), Error::Denied);
    }
}

#[test]
fn each_operation_needs_its_own_capability() {
    let needed = ["read", "update", "patch", "delete", "list", "scan"];
    for (operation, name) in OPERATIONS.into_iter().zip(needed) {
        let others: Vec<&str> = needed.into_iter().filter(|other| *other != name).collect();
        let only =
            Identity::holding(Arc::new(acl(&[&format!("path \"sys/*\" {{ capabilities = [{name:?}] }}")])));
        let all_but =
            Identity::holding(Arc::new(acl(&[&format!("path \"sys/*\" {{ capabilities = {others:?} }}")])));
        assert_eq!(authorize(&only, &access(operation, "sys/b")).unwrap().operation(), operation);
        assert!(authorize(&all_but, &access(operation, "sys/b")).is_err(), "{name}");
    }
}

#[test]
fn unknown_parameters_meet_no_condition() {
    let text = "path \"sys/a\" { capabilities = [\"update\"] denied_parameters = { x = [] } }";
    let holder = Identity::holding(Arc::new(acl(&[text])));
    let write = access(Operation::Write, "sys/a");
    assert!(authorize(&holder, &write).is_ok());
    let unknown = Access { parameters: None, ..write };
    assert!(holder.plain_caller().decide(&unknown, &Scope::default()).is_possible());
    assert_eq!(authorize(&holder, &unknown).unwrap_err(), Error::Denied);
}

#[test]
fn a_secret_that_was_not_looked_up_is_refused() {
    let rule = "path \"kv/*\" { capabilities = [\"read\"] }";
    let statement =
        r#"{"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}"#;
    let allows = |texts: &[&str], scope: Scope| {
        Caller::from(acl(texts)).decide(&access(Operation::Read, "kv/data/a"), &scope).is_possible()
    };
    assert!(allows(&[rule], Scope::from_resource_policy("")));
    assert!(!allows(&[rule], Scope::default()), "the secret may have a policy");
    assert!(!allows(&[rule], Scope::from_resource_policy(statement)));
    assert!(!allows(&[rule, statement], Scope::from_resource_policy("")));
    assert!(!allows(&[rule], iam::Question::default().into()), "the caller's names are not known");
}

#[test]
fn a_verdict_about_another_caller_is_no_permit() {
    let (root, nobody, scope) = (Identity::root(), Identity::holding(Arc::new(acl(&[]))), Scope::default());
    let verdict = root.plain_caller().decide(&access(Operation::Read, "sys/x"), &scope);
    assert!(root.permit(&verdict).is_ok() && nobody.permit(&verdict).is_err());
}

#[test]
fn the_permit_of_a_list_carries_the_size_of_its_page() {
    let holder = Identity::holding(Arc::new(acl(&[
        "path \"sys/*\" { capabilities = [\"list\"] pagination_limit = 5 }",
    ])));
    assert_eq!(authorize(&holder, &access(Operation::List, "sys/b/")).unwrap().page(), Some(5));
}
