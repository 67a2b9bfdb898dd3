//! Where a denial or an administrator's rule decides, although Vault would choose another rule.

use std::sync::Arc;

use conclave_kernel::Operation::{self, List, Read, Write};

use super::{Acl, Named};
use crate::policy::template::Subject;
use crate::policy::testing::{access, kv_mounts, policy};

const PROJECT: &str = "project.shop.developer";
const EVERYTHING: &str = "create read update patch delete list scan subscribe sudo";

/// Compiles rules that are given as the policy's name, the path and the capabilities. The project `old` is now `shop`.
fn compile(rules: &[(&str, &str, &str)]) -> Acl {
    let mounts = Arc::new(kv_mounts(&[("old", "shop")]));
    let named = |&(name, path, capabilities): &(&str, &str, &str)| {
        let capabilities = Vec::from_iter(capabilities.split(' '));
        let text = format!("path {path:?} {{ capabilities = {capabilities:?} }}");
        Named { mounts: Some(Arc::clone(&mounts)), ..Named::new(name, policy(&text)) }
    };
    Acl::compile(&Vec::from_iter(rules.iter().map(named)), &Subject::default(), 0).unwrap()
}

fn allows(acl: &Acl, operation: Operation, path: &str) -> bool {
    acl.decide(&access(operation, path)).is_ok()
}

#[test]
fn a_denial_wins_against_the_rules_of_a_project_however_it_is_spelled() {
    let role = (PROJECT, "secret/data/shop/dev/*", "read");
    let reads = |acl: Acl| allows(&acl, Read, "secret/data/shop/dev/app");
    assert!(reads(compile(&[role, ("bar", "secret/data/shop/prod/*", "deny")])));
    for denial in [
        "*",
        "secret/*",
        "secret/+/+/dev/*",
        "secret/+/dev/*",
        "secret/shop/*",
        "secret/data/old/dev/app",
        "secret/old/*",
    ] {
        assert!(!reads(compile(&[role, ("bar", denial, "deny")])), "{denial}");
    }
}

#[test]
fn only_a_written_rule_that_lies_wholly_inside_a_denial_is_an_exception() {
    for (allow, denial, is_allowed) in [
        ("secret/data/hr/*", "secret/*", true),
        ("secret/data/hr/pay", "secret/+/+/pay", true),
        ("secret/data/hr/*", "secret/+/+/pay", false),
        ("secret/data/hr/*", "+/data/hr/p*", false),
        ("secret/data/hr/*", "secret/hr/*", false),
        ("secret/data/hr/pay", "secret/hr/*", true),
    ] {
        let acl = compile(&[("own", allow, "read"), ("bar", denial, "deny")]);
        assert_eq!(allows(&acl, Read, "secret/data/hr/pay"), is_allowed, "{allow} against {denial}");
    }
}

#[test]
fn an_exception_gives_only_what_it_grants_itself() {
    let path = "secret/data/shop/dev/*";
    let acl = compile(&[(PROJECT, path, "create read update"), ("own", path, "read"), ("bar", "*", "deny")]);
    assert!(allows(&acl, Read, "secret/data/shop/dev/app"));
    assert!(!allows(&acl, Write, "secret/data/shop/dev/app"));
}

#[test]
fn an_administrator_is_narrowed_only_by_written_rules() {
    let administrator = ("administrator", "*", EVERYTHING);
    for (policy, is_allowed) in [("default", true), (PROJECT, true), ("own", false)] {
        let acl = compile(&[administrator, (policy, "sys/leases/lookup", "update")]);
        assert_eq!(allows(&acl, List, "sys/leases/lookup"), is_allowed, "{policy}");
    }

    let of_vault = ("admin", "*", "create read update patch delete list sudo");
    assert!(!allows(
        &compile(&[of_vault, ("default", "sys/leases/lookup", "update")]),
        List,
        "sys/leases/lookup"
    ));
}
