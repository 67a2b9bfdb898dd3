//! The API's description in OpenAPI 3.0, made from the rows of all tables, so that it has the existing paths and no others.
//!
//! OpenAPI takes two paths for one if only the names of their variable parts differ. So a path that engines have in common, such
//! as `MOUNT/roles/NAME`, is one path here, whose body is any of theirs. Generators make better clients from a path for each
//! engine, and put up with it: that is the form with `generic_mount_paths`, as in Vault.

mod responses;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use conclave_kernel::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_kernel::backend::schema::{Body, Field, Type};
use conclave_kernel::query::Query;
use conclave_kernel::{Error, Operation, Reply};
use conclave_schema::{Object, Request};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use self::responses::Responses;
use super::catalog::{self, Row};
use crate::registry::{ENGINES, METHODS};
use crate::version;

pub const PARAMETERS: &[Field] = DescriptionRequest::FIELDS;
/// The name of the security scheme by which operations say how the token is sent.
const TOKEN: &str = "token";
/// The engines or login methods that an operation, a parameter or a body belongs to.
const MOUNT_TYPES: &str = "x-conclave-mount-types";
const JSON: &str = "application/json";
const HTTP_METHODS: [(&str, &[Operation]); 4] =
    [("get", &[Read, List, Scan]), ("post", &[Write]), ("patch", &[Patch]), ("delete", &[Delete])];

#[derive(Request)]
struct DescriptionRequest {
    /// Give each engine and login method paths of its own, for generators.
    generic_mount_paths: bool,
}

pub fn answer(query: &Query) -> Result<Reply<Object>, Error> {
    // The two documents never change, and take far less memory as text than as a tree.
    static TEXTS: [OnceLock<Vec<u8>>; 2] = [OnceLock::new(), OnceLock::new()];
    let by_type = DescriptionRequest::parse(&query.fields())?.generic_mount_paths;
    let text = TEXTS[usize::from(by_type)].get_or_init(|| {
        serde_json::to_vec(&InOrder("", &document(by_type))).expect("the names of properties are texts")
    });
    Ok(Reply { data: Some(text.clone().into()), ..Reply::empty(200) })
}

fn rows() -> Vec<Row> {
    let mut rows = catalog::server_rows();
    for engine in ENGINES.iter() {
        rows.extend(catalog::mount_rows(engine.name(), "{mount}/", engine.endpoints()));
    }
    for method in METHODS.iter() {
        rows.extend(catalog::mount_rows(method.kind().name(), "auth/{mount}/", method.endpoints()));
    }
    rows
}

fn document(by_type: bool) -> Value {
    let rows = rows();
    let mut by_path = BTreeMap::<_, Vec<&Row>>::new();
    for row in &rows {
        let shape: Vec<&str> =
            row.pattern.split('/').map(|part| if part.starts_with('{') { "{}" } else { part }).collect();
        by_path.entry((by_type.then_some(row.mount_type), shape)).or_default().push(row);
    }

    let mut builder =
        Builder { by_type, paths: Map::new(), schemas: Map::new(), responses: Responses::new() };
    by_path.values().for_each(|rows| builder.add_path(rows));
    builder.schemas.append(&mut builder.responses.schemas);

    json!({
        "openapi": "3.0.2",
        "info": {
            "title": "Conclave API",
            "description": "Vault-compatible HTTP API of a Conclave cluster.",
            "version": version::current(),
            "license": { "name": "Apache-2.0" },
        },
        "servers": [{ "url": "/v1" }],
        "components": {
            "securitySchemes": { TOKEN: { "type": "apiKey", "in": "header", "name": "X-Vault-Token" } },
            "schemas": builder.schemas,
            "responses": builder.responses.responses,
        },
        "paths": builder.paths,
    })
}

struct Builder {
    by_type: bool,
    paths: Map<String, Value>,
    schemas: Map<String, Value>,
    responses: Responses,
}

impl Builder {
    /// Adds one path with the operations of all its rows. The first row gives the variable parts their names.
    fn add_path(&mut self, rows: &[&Row]) {
        let first = rows[0];
        let mount = match self.by_type {
            true => format!("{}_mount_path", first.mount_type.replace('-', "_")),
            false => "mount".to_owned(),
        };

        // One engine's description of a variable part need not hold for the other engines.
        let is_shared = rows.iter().any(|row| row.mount_type != first.mount_type);
        let variables = first.variables().map(|name| {
            let mut described = rows.iter().flat_map(|row| row.parameters.described());
            let schema = match described.find(|field| !is_shared && field.name == name) {
                Some(field) => field_schema(field),
                None => json!({ "type": "string" }),
            };
            parameter(if name == "mount" { &mount } else { name }, "path", true, schema)
        });

        let mut item = json!({ "parameters": variables.collect::<Value>() });
        for (method, operations) in HTTP_METHODS {
            let rows: Vec<&Row> = rows.iter().copied().filter(|row| row.supports_any(operations)).collect();
            if !rows.is_empty() {
                item[method] = self.operation(&rows, operations);
            }
        }
        self.paths.insert(format!("/{}", first.pattern.replace("{mount}", &format!("{{{mount}}}"))), item);
    }

    fn operation(&mut self, rows: &[&Row], operations: &[Operation]) -> Value {
        let summary = |row: &&Row| match self.by_type || row.mount_type.is_empty() {
            true => row.summary.to_owned(),
            false => format!("{}: {}", row.mount_type, row.summary),
        };
        let mut summaries: Vec<String> = rows.iter().map(summary).collect();
        summaries.dedup();

        let open: Vec<String> = rows.iter().filter(|row| row.open).map(summary).collect();
        let security = match open.len() {
            0 => json!([{ TOKEN: [] }]),
            count if count == rows.len() => json!([]),
            _ => json!([{ TOKEN: [] }, {}]),
        };

        let verb = match operations[0] {
            Write => "write",
            Patch => "patch",
            Delete => "delete",
            _ if rows.iter().any(|row| row.supports_any(&[Read])) => "read",
            _ => "list",
        };
        let mount = if self.by_type { rows[0].mount_type } else { "mount" };
        let id = format!("{verb}{}", camel_case(rows[0], mount));

        let answer = self.responses.add(&id, rows, operations);
        let mut described = json!({
            "operationId": id,
            "summary": summaries.join(" "),
            "tags": [tag(&rows[0].pattern)],
            "security": security,
            "parameters": query_parameters(rows, operations),
            "responses": {
                "200": answer,
                "204": { "description": "Done, with nothing to return." },
                "default": reference("responses", "Failure"),
            },
        });
        set_mount_types(&mut described, rows);

        if !open.is_empty() {
            described["x-conclave-without-token"] = open.into();
        }
        if rows.iter().all(|row| row.sudo.iter().any(|operation| operations.contains(operation))) {
            described["x-vault-sudo"] = true.into();
        }

        let body = match operations {
            [Write] => self.request_body(rows, JSON),
            [Patch] => self.request_body(rows, "application/merge-patch+json"),
            _ => None,
        };
        if let Some(body) = body {
            described["requestBody"] = body;
        }
        described
    }

    fn request_body(&mut self, rows: &[&Row], json_type: &str) -> Option<Value> {
        let mut content = Map::new();
        let mut choices = Vec::new();
        let mut is_required = true;
        for row in rows {
            let fields = row.body.fields();
            let required: Vec<&str> =
                fields.described().filter(|field| field.is_required).map(|field| field.name).collect();
            is_required &= !required.is_empty() || matches!(row.body, Body::Raw(_));
            let mut schema = match row.body {
                Body::Raw(media_type) => {
                    content.insert(media_type.to_owned(), json!({ "schema": bytes_schema() }));
                    continue;
                }
                Body::Any => json!({ "type": "object", "additionalProperties": true }),
                _ if fields.described().next().is_none() => continue,
                _ => {
                    let properties: Value =
                        fields.described().map(|field| json!([field.name, field_schema(field)])).collect();
                    json!({ "type": "object", "properties": properties })
                }
            };

            // OpenAPI 3.0 forbids an empty list.
            if !required.is_empty() {
                schema["required"] = required.into();
            }

            set_mount_types(&mut schema, &[row]);
            let name = format!("{}Request", camel_case(row, row.mount_type));
            choices.push(reference("schemas", &name));
            self.schemas.insert(name, schema);
        }

        if !choices.is_empty() {
            let schema = if choices.len() == 1 { choices.remove(0) } else { json!({ "anyOf": choices }) };
            content.insert(json_type.to_owned(), json!({ "schema": schema }));
        }
        (!content.is_empty()).then(|| json!({ "required": is_required, "content": content }))
    }
}

fn query_parameters(rows: &[&Row], operations: &[Operation]) -> Vec<Value> {
    let mut parameters = Vec::new();
    // OpenAPI has no method LIST, so a GET that lists says so in its query.
    for (operation, other, field) in [
        (List, Scan, Field::new("list", Type::Boolean, "List the names at this path.")),
        (Scan, List, Field::new("scan", Type::Boolean, "List all names below this path.")),
    ] {
        if operations.contains(&operation) && rows.iter().any(|row| row.supports_any(&[operation])) {
            let is_required = !rows.iter().any(|row| row.supports_any(&[Read, other]));
            let mut schema = field_schema(&field);
            if is_required {
                schema["default"] = true.into();
            }
            parameters.push(parameter(field.name, "query", is_required, schema));
        }
    }

    for field in rows.iter().flat_map(|row| row.query(operations)) {
        if parameters.iter().any(|known| known["name"] == field.name) {
            continue;
        }
        let has_it = |row: &&Row| row.query(operations).iter().any(|own| own.name == field.name);
        let readers: Vec<&Row> = rows.iter().copied().filter(has_it).collect();
        let is_required = field.is_required && readers.len() == rows.len();
        let mut described = parameter(field.name, "query", is_required, field_schema(field));
        set_mount_types(&mut described, &readers);
        parameters.push(described);
    }
    parameters
}

fn parameter(name: &str, place: &str, is_required: bool, schema: Value) -> Value {
    let mut parameter = json!({ "name": name, "in": place, "required": is_required });
    // Viewers look for the description in the parameter, and generators look in the schema.
    if let Some(help) = schema.get("description") {
        parameter["description"] = help.clone();
    }
    parameter["schema"] = schema;
    parameter
}

/// Describes a field. The schema has no `default`, because generated clients would send it, and so reset what
/// an update should leave alone.
fn field_schema(field: &Field) -> Value {
    let plain = |name: &str| json!({ "type": name });
    let formatted = |name: &str, format: &str| json!({ "type": name, "format": format });
    let list = |items: Value| json!({ "type": "array", "items": items });
    let map = |values: Value| json!({ "type": "object", "additionalProperties": values });
    let mut schema = match field.kind {
        Type::Text | Type::Ignored => plain("string"),
        Type::Secret => formatted("string", "password"),
        Type::Choice(values) => json!({ "type": "string", "enum": values.split(' ').collect::<Value>() }),
        Type::Integer => formatted("integer", "int64"),
        Type::Number => plain("number"),
        Type::Boolean => plain("boolean"),
        // The format `duration` would mean ISO 8601.
        Type::Duration => json!({ "type": "string", "format": "go-duration", "example": "1h30m" }),
        Type::Time => formatted("string", "date-time"),
        Type::Texts => list(plain("string")),
        Type::Integers => list(formatted("integer", "int64")),
        Type::Pairs => map(plain("string")),
        Type::Object => map(true.into()),
        Type::Objects => list(map(true.into())),
    };
    schema["description"] = field.help.into();
    schema["x-conclave-type"] = field.kind.name().into();
    schema
}

fn bytes_schema() -> Value {
    json!({ "type": "string", "format": "binary" })
}

fn reference(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{section}/{name}") })
}

fn set_mount_types(described: &mut Value, rows: &[&Row]) {
    if !rows[0].mount_type.is_empty() {
        described[MOUNT_TYPES] = rows.iter().map(|row| row.mount_type).collect();
    }
}

/// Makes a name from a row's path, such as `PkiIssueByRole` for `{mount}/issue/{role}`.
fn camel_case(row: &Row, mount: &str) -> String {
    capitalized_words(&row.pattern.replace("{mount}", mount).replace('{', "by-"))
}

fn capitalized_words(text: &str) -> String {
    let words = text.split(|sign: char| !sign.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.map(|word| word[..1].to_ascii_uppercase() + &word[1..]).collect()
}

fn tag(path: &str) -> &'static str {
    match path.split('/').next() {
        Some("sys") => "system",
        Some("auth") => "auth",
        Some("identity") => "identity",
        _ => "secrets",
    }
}

/// Serializes a named JSON value with its properties in order. `Value` sorts the members of objects, but
/// fields are meant to be read in the order of their row. So `properties` may be a list of pairs, which
/// becomes an object here.
struct InOrder<'a>(&'a str, &'a Value);

impl Serialize for InOrder<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.0, self.1) {
            ("properties", Value::Array(pairs)) => {
                serializer.collect_map(pairs.iter().map(|pair| (&pair[0], &pair[1])))
            }
            (_, Value::Object(members)) => {
                serializer.collect_map(members.iter().map(|(name, value)| (name, InOrder(name, value))))
            }
            (_, other) => other.serialize(serializer),
        }
    }
}
