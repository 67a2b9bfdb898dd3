use serde_json::json;
use conclave_kernel::backend::endpoint::*;
use conclave_access::method::Method;
use conclave_kernel::backend::engine::ENGINES;
use conclave_kernel::error::Error;
use conclave_kernel::plan::PlanOutcome;

use crate::testing::logins::World;
use crate::testing::engines::Harness;

const ALL: [Operation; 6] = [
    Operation::Read,
    Operation::Write,
    Operation::Patch,
    Operation::Delete,
    Operation::List,
    Operation::Scan,
];

#[test]
fn a_row_stands_for_its_path_and_no_other() {
    let row = |pattern| Endpoint::new(&[Operation::Read], pattern, "");
    for (pattern, path, expected) in [
        ("login", "login", true),
        ("login", "login/x", false),
        ("login/{name}", "login/x", true),
        ("login/{name}", "login", false),
        ("login/{name}", "login/x/y", false),
        ("users", "users/", true),
        ("metadata/{path}", "metadata", true),
        ("metadata/{path}", "metadata/a/b", true),
        ("metadata/{path}", "data/a", false),
        ("{path}", "", true),
    ] {
        assert_eq!(row(pattern).matches(path), expected, "{pattern} {path}");
    }
}

#[test]
fn an_example_leaves_nothing_open() {
    assert_eq!(example("role/{name}/{field}"), "role/x/policies");
    assert_eq!(example("{whatever}/comes/{next}/{path}"), "x/comes/x/a/b");
}

/// That a method answers more than its table says is noticed by whichever test asks for it: see `Method::handle`.
#[test]
fn each_method_answers_what_its_table_says_and_refuses_the_rest_of_it() {
    // Nothing is committed, so that nothing is in the way of the next.
    let mut world = World::new();
    for name in Method::names() {
        let method = Method::named(name).unwrap();
        for row in method.endpoints() {
            let path = example(row.pattern);
            assert_eq!(method.is_login(&path), row.open, "{name} {path}");
            for operation in ALL {
                let decided = world.decide(operation, &format!("{name}/{path}"), &json!({}), None);
                let is_refused = matches!(decided, Err(Error::Unsupported));
                let told =
                    format!("{name} {operation:?} {path}: {:?}", decided.map(|_: PlanOutcome| ()).err());
                assert_eq!(is_refused, !row.operations.contains(&operation), "{told}");
            }
        }
    }
}

#[test]
fn each_engine_answers_what_its_table_says_and_refuses_the_rest_of_it() {
    let mut harness = Harness::new();
    for engine in ENGINES {
        let mount = engine.name();
        assert_eq!(harness.send(&format!("POST sys/mounts/{mount} {{\"type\": \"{mount}\"}}")).status, 204);
        for row in engine.endpoints() {
            let path = example(row.pattern);
            for (operation, method) in ALL.into_iter().zip(["GET", "POST", "PATCH", "DELETE", "LIST", "SCAN"])
            {
                let answer = harness.plan(&format!("{method} {mount}/{path} {{}}"));
                // One that there is not is told from a path that is none by its status and warning.
                let is_none = |answer: &conclave_kernel::plan::Plan| answer.reply.status == 404;
                let is_refused =
                    matches!(&answer, Err(Error::Unsupported)) || answer.as_ref().is_ok_and(is_none);
                let told = format!("{mount} {method} {path}: {:?}", answer.err());
                assert_eq!(is_refused, !row.operations.contains(&operation), "{told}");
            }
        }
    }
}
