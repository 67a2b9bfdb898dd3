//! The API's description, made from the route table and from those of engines and login methods, so that it lists the
//! existing paths and no others.
//!
//! OpenAPI takes two paths for one if only the names of their variable parts differ. So a path that methods
//! have in common, such as `auth/MOUNT/login`, is one path here, whose summary covers them all.

use std::sync::LazyLock;

use conclave_core::cubbyhole;
use conclave_kernel::Operation;
use serde_json::{Map, Value, json};

use crate::registry::{ENGINES, METHODS};
use crate::service::route::routes;
use crate::version::VERSION;

/// How the token is sent, as operations name it.
const TOKEN: &str = "token";
/// The summaries of an operation that need no token.
const WITHOUT_TOKEN: &str = "x-conclave-without-token";

/// OpenAPI 3.0 of all paths, which are the same as long as the program runs.
pub static DOCUMENT: LazyLock<Value> = LazyLock::new(document);

fn document() -> Value {
    let mut paths = Map::new();
    for route in routes() {
        describe(&mut paths, &route.template(), route.operations(), route.summary, route.open);
    }
    describe(&mut paths, cubbyhole::PATTERN, cubbyhole::OPERATIONS, cubbyhole::SUMMARY, false);
    for engine in ENGINES.iter() {
        for row in engine.endpoints() {
            let summary = format!("{}: {}", engine.name(), row.summary);
            describe(
                &mut paths,
                &format!("{{mount}}/{}", row.pattern),
                &row.operations().collect::<Vec<_>>(),
                &summary,
                row.open,
            );
        }
    }
    for method in METHODS.iter() {
        for row in method.endpoints() {
            let summary = format!("{}: {}", method.kind().name(), row.summary);
            let path = format!("auth/{{mount}}/{}", row.pattern);
            describe(&mut paths, &path, &row.operations().collect::<Vec<_>>(), &summary, row.open);
        }
    }
    json!({
        "openapi": "3.0.2",
        "info": {
            "title": "Conclave API",
            "description": "Vault-compatible HTTP API of a Conclave cluster.",
            "version": VERSION,
            "license": { "name": "Apache-2.0" },
        },
        "servers": [{ "url": "/v1" }],
        "components": {
            "securitySchemes": { TOKEN: { "type": "apiKey", "in": "header", "name": "X-Vault-Token" } },
        },
        "paths": paths,
    })
}

/// Adds the operations at `path` to those that were described before.
fn describe(paths: &mut Map<String, Value>, path: &str, operations: &[Operation], summary: &str, open: bool) {
    let path = format!("/{path}");
    let path = paths.keys().find(|known| is_same(known, &path)).cloned().unwrap_or(path);
    let tag = tag(&path[1..]);
    let item = paths.entry(&*path).or_insert_with(|| json!({ "parameters": variables(&path) }));
    for operation in operations {
        let (method, asked_by) = match operation {
            Operation::Read => ("get", None),
            Operation::List => ("get", Some("list")),
            Operation::Scan => ("get", Some("scan")),
            Operation::Write => ("post", None),
            Operation::Patch => ("patch", None),
            Operation::Delete => ("delete", None),
        };
        if item[method].is_null() {
            item[method] = json!({
                "summary": summary,
                "tags": [tag],
                "security": if open { json!([]) } else { json!([{ TOKEN: [] }]) },
                "responses": { "200": { "description": "OK" } },
            });
        }
        let described = &mut item[method];
        let earlier = described["summary"].as_str().unwrap_or_default();
        if !earlier.contains(summary) {
            described["summary"] = format!("{earlier} {summary}").into();
        }
        // Engines share paths, and need not agree on this.
        if open {
            let earlier =
                described[WITHOUT_TOKEN].as_array().into_iter().flatten().filter(|one| *one != summary);
            described[WITHOUT_TOKEN] = earlier.cloned().chain([json!(summary)]).collect();
        }
        if open != (described["security"] == json!([])) {
            described["security"] = json!([{ TOKEN: [] }, {}]);
        }
        if let Some(name) = asked_by {
            ask_by_query(described, name);
        }
    }
}

/// Whether two paths differ in the names of their variable parts at most.
fn is_same(one: &str, other: &str) -> bool {
    let parts = |path| str::split(path, '/').map(|part| if part.starts_with('{') { "{" } else { part });
    parts(one).eq(parts(other))
}

/// A GET that lists says so in its query.
fn ask_by_query(described: &mut Value, name: &str) {
    let parameter = json!({ "name": name, "in": "query", "schema": { "type": "boolean" } });
    match described["parameters"].as_array_mut() {
        Some(parameters) if parameters.contains(&parameter) => {}
        Some(parameters) => parameters.push(parameter),
        None => described["parameters"] = json!([parameter]),
    }
}

fn tag(path: &str) -> &'static str {
    match path.split('/').next() {
        Some("sys") => "system",
        Some("auth") => "auth",
        Some("identity") => "identity",
        _ => "secrets",
    }
}

fn variables(path: &str) -> Vec<Value> {
    path.split('/')
        .filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_path_is_described_with_its_variable_parts() {
        let document = document();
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
        let document = document();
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
                assert_eq!(
                    (&parameter["in"], &parameter["required"]),
                    (&json!("path"), &json!(true)),
                    "{path}"
                );
                earlier.push(parameter["name"].as_str().unwrap());
            }
            let needed: Vec<String> = path.split('/').filter(is_variable).map(str::to_owned).collect();
            assert_eq!(
                earlier.iter().map(|name| format!("{{{name}}}")).collect::<Vec<_>>(),
                needed,
                "{path}"
            );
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
                assert!(described["responses"]["200"]["description"].is_string(), "{method} {path}");
                for scheme in described["security"].as_array().unwrap() {
                    assert!(
                        scheme.as_object().unwrap().keys().all(|name| schemes.contains_key(name)),
                        "{path}"
                    );
                }
            }
        }
    }

    /// Where one answer is for all and another is not, the description could say only one of the two.
    #[test]
    fn what_is_told_as_one_needs_a_token_or_not() {
        let document = document();
        let is_open = |path: &str, method: &str| document["paths"][path][method]["security"] == json!([]);
        for route in routes() {
            for (operation, method) in [
                (Operation::Read, "get"),
                (Operation::List, "get"),
                (Operation::Write, "post"),
                (Operation::Delete, "delete"),
            ] {
                if route.operations().contains(&operation) {
                    assert_eq!(
                        is_open(&format!("/{}", route.template()), method),
                        route.open,
                        "{method} {}",
                        route.template()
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
}
