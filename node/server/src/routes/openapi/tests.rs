//! The description, and the rows of all tables that it is made from.

use std::collections::BTreeSet;

use conclave_kernel::fields;

use super::*;
use crate::routes::TABLE;

fn text(by_type: bool) -> String {
    let reply = answer(&Query(vec![("generic_mount_paths".to_owned(), by_type.to_string())])).unwrap();
    String::from_utf8(reply.data.unwrap().to_vec()).unwrap()
}

fn served(by_type: bool) -> Value {
    serde_json::from_str(&text(by_type)).unwrap()
}

#[test]
fn every_write_declares_its_body_and_every_field_has_one_line_of_help() {
    let mut faults = Vec::new();
    for row in rows() {
        let mut fault = |what: &str| faults.push(format!("{} {}: {what}", row.mount_type, row.pattern));
        if row.writes() && matches!(row.body, Body::Undeclared) {
            fault("give it fields, no_fields, any_fields or raw_body");
        }
        for list in [row.body.fields(), row.parameters] {
            let mut names = BTreeSet::new();
            for Field { name, help, .. } in list.described() {
                if !names.insert(name) || !fields::is_name(name) {
                    fault(&format!("{name} is there twice, or is no name"));
                }
                if !help.ends_with('.') || help.contains('\n') {
                    fault(&format!("the help of {name} must be one line with a full stop"));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_read_declares_its_response() {
    let lacks_it = |row: &Row| {
        // RFC 8555 describes ACME's answers, and a login has only `auth`.
        let has_data =
            !row.has_raw_answer && !row.pattern.contains("/acme/") && !row.pattern.ends_with("oidc/callback");
        // A row may answer GET with its list.
        row.supports_any(&[Read]) && has_data && row.response(Read).or(row.response(List)).is_none()
    };
    let lacking: Vec<_> =
        rows().into_iter().filter(lacks_it).map(|row| (row.mount_type, row.pattern)).collect();
    assert_eq!(lacking, [], "give them `returns`");
}

#[test]
fn a_body_has_the_fields_of_its_row_in_their_order() {
    let document = served(true);
    let body = &document["paths"]["/{pki_mount_path}/sign/{role}"]["post"]["requestBody"];
    assert_eq!(body["required"], true);
    let schema = document.pointer(&body["content"][JSON]["schema"]["$ref"].as_str().unwrap()[1..]).unwrap();
    assert_eq!(schema["required"], json!(["csr"]));
    assert_eq!(schema["properties"]["ip_sans"]["items"]["type"], "string");
    assert_eq!(schema["properties"]["format"]["enum"], json!(["pem", "der", "pem_bundle"]));
    assert!(schema["properties"]["issuer_ref"].is_null(), "it is ignored there");
    assert!(text(true).contains(r#""PkiSignByRoleRequest":{"properties":{"csr":"#));
}

#[test]
fn a_shared_path_takes_the_body_of_any_of_its_engines() {
    let document = served(false);
    let body = &document["paths"]["/{mount}/sign/{name}"]["post"]["requestBody"];
    let names = ["TransitSignByNameRequest", "PkiSignByRoleRequest", "SshSignByRoleRequest"];
    assert_eq!(body["content"][JSON]["schema"]["anyOf"], json!(names.map(|name| reference("schemas", name))));
    assert_eq!(body["required"], false, "transit needs no field");
}

#[test]
fn query_parameters_belong_to_the_methods_that_read_them() {
    let document = served(true);
    for (path, method, expected) in [
        ("/{kv_v2_mount_path}/metadata/{path}", "get", "list scan exclude_deleted after limit"),
        ("/{kv_v2_mount_path}/metadata/{path}", "delete", "purge"),
        ("/{kv_v2_mount_path}/metadata/{path}", "post", ""),
        ("/{transit_mount_path}/keys", "get", "list! after limit detailed"),
        ("/{transit_mount_path}/export/{kind}/{name}", "get", "format"),
    ] {
        let name = |one: &Value| {
            one["name"].as_str().unwrap().to_owned() + if one["required"] == true { "!" } else { "" }
        };
        let found: Vec<String> =
            document["paths"][path][method]["parameters"].as_array().unwrap().iter().map(name).collect();
        assert_eq!(found.join(" "), expected, "{method} {path}");
    }
}

/// Generators name functions by them.
#[test]
fn no_two_operations_have_one_id() {
    for document in [false, true].map(served) {
        let mut ids = BTreeSet::new();
        for item in document["paths"].as_object().unwrap().values() {
            for id in HTTP_METHODS.iter().filter_map(|(method, _)| item[*method]["operationId"].as_str()) {
                assert!(ids.insert(id), "{id}");
            }
        }
        assert!(ids.contains("readSysHealth"));
    }
}

#[test]
fn every_path_is_described_with_its_variable_parts() {
    let document = served(false);
    for (path, method, names, is_open) in [
        ("/sys/health", "get", "", true),
        ("/sys/mounts/{path}/tune", "post", "path", false),
        ("/sys/remount/status/{id}", "get", "id", false),
        ("/sys/quotas/rate-limit/{name}", "delete", "name", false),
        ("/sys/config/auditing/request-headers/{name}", "post", "name", false),
        ("/auth/token/create/{id}", "post", "id", false),
        ("/auth/{mount}/login", "post", "mount", true),
        ("/auth/{mount}/login/{name}", "post", "mount name", true),
        ("/auth/{mount}/config/client", "delete", "mount", false),
        ("/{mount}/data/{path}", "patch", "mount path", false),
        ("/cubbyhole/{path}", "get", "path", false),
    ] {
        let item = &document["paths"][path];
        let earlier: Vec<&str> = item["parameters"]
            .as_array()
            .unwrap()
            .iter()
            .map(|earlier| earlier["name"].as_str().unwrap())
            .collect();
        assert_eq!(earlier.join(" "), names, "{path}");
        assert_eq!(item[method]["security"] == json!([]), is_open, "{method} {path}");
    }
    let login = document["paths"]["/auth/{mount}/login"]["post"]["summary"].as_str().unwrap();
    assert!(
        ["approle: ", "aws: ", "cert: ", "jwt: ", "kubernetes: "].iter().all(|name| login.contains(name))
    );
}

/// The fields that OpenAPI 3.0 demands of a document beside the types of its members.
#[test]
fn the_document_is_one_that_programs_can_read() {
    let document = served(false);
    let schemes = document["components"]["securitySchemes"].as_object().unwrap();
    let mut shapes = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        assert!(path.starts_with('/') && !path.contains([':', '*']), "{path}");
        let is_variable = |part: &&str| part.starts_with('{');
        let shape: Vec<&str> =
            path.split('/').map(|part| if is_variable(&part) { "{}" } else { part }).collect();
        assert!(shapes.insert(shape.join("/")), "{path} is another's under other names");
        let mut earlier: Vec<&str> = Vec::new();
        for parameter in item["parameters"].as_array().unwrap() {
            assert_eq!((&parameter["in"], &parameter["required"]), (&json!("path"), &json!(true)), "{path}");
            earlier.push(parameter["name"].as_str().unwrap());
        }
        let needed: Vec<String> = path.split('/').filter(is_variable).map(str::to_owned).collect();
        assert_eq!(earlier.iter().map(|name| format!("{{{name}}}")).collect::<Vec<_>>(), needed, "{path}");
        assert_eq!(
            earlier.iter().collect::<BTreeSet<_>>().len(),
            earlier.len(),
            "{path} names one part twice"
        );
        let methods: Vec<_> =
            item.as_object().unwrap().iter().filter(|(name, _)| *name != "parameters").collect();
        assert!(!methods.is_empty(), "{path}");
        for (method, described) in methods {
            assert!(["get", "post", "patch", "delete"].contains(&method.as_str()), "{method} {path}");
            assert!(
                described["summary"].as_str().is_some_and(|summary| summary.len() > 3),
                "{method} {path}"
            );
            assert!(described["responses"]["200"]["$ref"].is_string(), "{method} {path}");
            for scheme in described["security"].as_array().unwrap() {
                assert!(scheme.as_object().unwrap().keys().all(|name| schemes.contains_key(name)), "{path}");
            }
        }
    }
}

/// Strict validators ignore `nullable` in any other place, or refuse the document.
#[test]
fn nullable_stands_only_beside_a_type() {
    let document = served(true);
    let mut waiting = vec![&document];
    while let Some(value) = waiting.pop() {
        assert!(value["nullable"] != true || value["type"].is_string(), "{value}");
        waiting.extend(value.as_object().into_iter().flat_map(|members| members.values()));
        waiting.extend(value.as_array().into_iter().flatten());
    }
}

/// Where one answer is for all and another is not, the description could say only one of the two.
#[test]
fn what_is_told_as_one_needs_a_token_or_not() {
    let document = served(false);
    let is_open = |path: &str, method: &str| document["paths"][path][method]["security"] == json!([]);
    for route in TABLE.rows() {
        for (operation, method) in [
            (Operation::Read, "get"),
            (Operation::List, "get"),
            (Operation::Write, "post"),
            (Operation::Delete, "delete"),
        ] {
            if route.operations.contains(&operation) {
                assert_eq!(
                    is_open(&format!("/{}", route.pattern), method),
                    route.is_open(),
                    "{method} {}",
                    route.pattern
                );
            }
        }
    }
    for method in METHODS.iter() {
        for row in method.endpoints().iter().filter(|row| row.supports(Operation::Write)) {
            assert_eq!(
                is_open(&format!("/auth/{{mount}}/{}", row.pattern), "post"),
                row.open,
                "{}",
                row.pattern
            );
        }
    }
}
