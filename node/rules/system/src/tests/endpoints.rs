//! The tables of all engines and login methods.

use conclave_kernel::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_kernel::backend::endpoint::{self, Endpoint, example};
use conclave_kernel::{Error, Operation, fields};
use conclave_logins::METHODS;
use serde_json::json;

use super::ENGINES;
use crate::testing::engines::Harness;
use crate::testing::logins::World;

const ALL: [Operation; 6] = [Read, Write, Patch, Delete, List, Scan];

#[test]
fn no_row_is_hidden_by_an_earlier_one_and_fields_belong_to_writes() {
    let methods = METHODS.iter().map(|method| (method.kind().name(), method.endpoints()));
    for (name, table) in methods.chain(ENGINES.iter().map(|engine| (engine.name(), engine.endpoints()))) {
        for Endpoint { pattern, body, .. } in table {
            let row = endpoint::find(table, &example(pattern)).unwrap();
            assert_eq!(row.pattern, *pattern, "{name}");
            if let Some(known) = body.checked() {
                assert!(row.supports(Write) && known.names().all(fields::is_name), "{name}: {pattern}");
            }
        }
    }
}

#[test]
fn each_method_answers_what_its_table_says_and_refuses_the_rest_of_it() {
    // Nothing is committed, so that nothing is in the way of the next.
    let mut world = World::new(METHODS);
    for method in METHODS.iter() {
        let name = method.kind().name();
        for row in method.endpoints() {
            let path = example(row.pattern);
            assert_eq!(method.is_login(&path), row.open, "{name} {path}");
            for operation in ALL {
                let error = world.decide(operation, &format!("{name}/{path}"), &json!({}), None).err();
                let is_refused = error == Some(Error::Unsupported);
                assert_eq!(is_refused, !row.supports(operation), "{name} {operation:?} {path}: {error:?}");
            }
        }
    }
}

#[test]
fn each_engine_answers_what_its_table_says_and_refuses_the_rest_of_it() {
    let mut harness = Harness::new(ENGINES);
    for engine in ENGINES.iter() {
        let mount = engine.name();
        assert_eq!(harness.send(&format!("POST sys/mounts/{mount} {{\"type\": \"{mount}\"}}")).status, 204);
        for row in engine.endpoints() {
            let path = example(row.pattern);
            for (operation, method) in ALL.into_iter().zip(["GET", "POST", "PATCH", "DELETE", "LIST", "SCAN"])
            {
                let answer = harness.plan(&format!("{method} {mount}/{path} {{}}"));
                // KV v2 refuses some with a plan: the status 404 and a warning.
                let is_refused = matches!(&answer, Err(Error::Unsupported))
                    || answer.as_ref().is_ok_and(|plan| plan.reply.status == 404);
                assert_eq!(
                    is_refused,
                    !row.supports(operation),
                    "{mount} {method} {path}: {:?}",
                    answer.err()
                );
            }
        }
    }
}
