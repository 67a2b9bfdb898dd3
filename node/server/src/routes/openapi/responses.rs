//! The responses in the API's description.

use std::collections::BTreeMap;

use conclave_api::token::Envelope;
use conclave_kernel::Operation;
use conclave_schema::response::{Member, Presence, Response, Schema};
use serde_json::{Map, Value, json};

use super::{JSON, Row, bytes_schema, capitalized_words, reference};

#[derive(Default)]
pub(super) struct Responses {
    pub responses: Map<String, Value>,
    pub schemas: Map<String, Value>,
    /// The Rust paths of the described structs, by their component names.
    paths: BTreeMap<String, &'static str>,
}

impl Responses {
    pub fn new() -> Self {
        let mut all = Self::default();
        let texts = all.describe(<Option<Vec<String>>>::SCHEMA);
        let Schema::Struct { members, .. } = Envelope::SCHEMA else { unreachable!("it is a struct") };
        let envelope: Value =
            members.iter().map(|member| (member.name, all.describe(member.schema))).collect();
        let object = |properties: Value| json!({ "type": "object", "properties": properties, "additionalProperties": true });
        all.add_json("Answer", "Done.", object(envelope));
        all.add_json("Failure", "As a rule: refused or failed.", object(json!({ "errors": texts })));
        let bytes = json!({
            "description": "Done. `Content-Type` names the format.",
            "content": { "application/octet-stream": { "schema": bytes_schema() } },
        });
        all.responses.insert("Bytes".to_owned(), bytes);
        all
    }

    /// Describes the successful response of one HTTP method at a path, and returns a reference to it.
    pub fn add(&mut self, operation_id: &str, rows: &[&Row], operations: &[Operation]) -> Value {
        if rows.iter().any(|row| row.has_raw_answer) {
            return reference("responses", "Bytes");
        }

        let declared =
            rows.iter().flat_map(|row| operations.iter().filter_map(|operation| row.response(*operation)));
        let declared: Vec<&Schema> = declared.collect();
        if declared.is_empty() {
            return reference("responses", "Answer");
        }

        let mut schema = self.any_of(&declared);
        if !rows[0].is_bare {
            // An answer that is wrapped, or has only warnings, has no data.
            let data = json!({ "type": "object", "properties": { "data": or_null(schema) } });
            schema = json!({ "allOf": [reference("schemas", "Answer"), data] });
        }
        let name = format!("{}Response", capitalized_words(operation_id));
        self.add_json(&name, "Done.", schema);
        reference("responses", &name)
    }

    fn add_json(&mut self, name: &str, description: &str, mut schema: Value) {
        // Generators take the names of their types from the components.
        if schema.get("$ref").is_none() {
            self.schemas.insert(name.to_owned(), schema);
            schema = reference("schemas", name);
        }
        self.responses.insert(
            name.to_owned(),
            json!({ "description": description, "content": { JSON: { "schema": schema } } }),
        );
    }

    fn describe(&mut self, schema: &Schema) -> Value {
        match *schema {
            Schema::Any => json!({}),
            Schema::Boolean => json!({ "type": "boolean" }),
            Schema::Integer => json!({ "type": "integer", "format": "int64" }),
            Schema::Number => json!({ "type": "number" }),
            Schema::Text => json!({ "type": "string" }),
            Schema::Nullable(inner) => or_null(self.describe(inner)),
            Schema::List(items) => json!({ "type": "array", "items": self.describe(items) }),
            Schema::Map(values) => json!({ "type": "object", "additionalProperties": self.describe(values) }),
            Schema::Either(left, right) => self.any_of(&[left, right]),
            Schema::Struct { path: None, .. } => self.object(schema),
            Schema::Struct { path: Some(path), .. } => {
                let name = component_name(path);
                match self.paths.insert(name.clone(), path) {
                    Some(earlier) => debug_assert_eq!(earlier, path, "two responses are named {name}"),
                    None => {
                        let object = self.object(schema);
                        self.schemas.insert(name.clone(), object);
                    }
                }
                reference("schemas", &name)
            }
        }
    }

    fn any_of(&mut self, schemas: &[&Schema]) -> Value {
        let mut choices = Vec::new();
        for schema in schemas {
            let choice = self.describe(schema);
            if !choices.contains(&choice) {
                choices.push(choice);
            }
        }
        if choices.len() == 1 { choices.remove(0) } else { json!({ "anyOf": choices }) }
    }

    fn object(&mut self, schema: &Schema) -> Value {
        let mut object = json!({ "type": "object", "properties": {} });
        let mut required = self.add_members(&mut object, schema);
        required.sort_unstable();
        required.dedup();
        // OpenAPI 3.0 forbids an empty list.
        if !required.is_empty() {
            object["required"] = required.into();
        }
        object
    }

    /// Adds the members of `schema` to `object`, and returns the names of the members that are always
    /// present.
    fn add_members(&mut self, object: &mut Value, schema: &Schema) -> Vec<&'static str> {
        match *schema {
            Schema::Struct { members, .. } => {
                return members.iter().flat_map(|member| self.add_member(object, member)).collect();
            }
            Schema::Nullable(inner) => drop(self.add_members(object, inner)),
            Schema::Either(left, right) => {
                self.add_members(object, left);
                self.add_members(object, right);
            }
            Schema::Map(values) => object["additionalProperties"] = self.describe(values),
            _ => object["additionalProperties"] = true.into(),
        }
        Vec::new()
    }

    fn add_member(&mut self, object: &mut Value, member: &Member) -> Vec<&'static str> {
        let mut described = match (member.presence, member.schema) {
            (Presence::Flattened, inner) => return self.add_members(object, inner),
            (Presence::UnlessEmpty, &Schema::Nullable(inner)) | (_, inner) => self.describe(inner),
        };
        if !member.help.is_empty() {
            described = with(described, "description", member.help);
        }
        if object["properties"].get(member.name).is_none() {
            object["properties"][member.name] = described;
        }
        if member.presence == Presence::Always { vec![member.name] } else { Vec::new() }
    }
}

/// Makes a schema accept `null` too. In OpenAPI 3.0, `nullable` counts only beside `type`, and there is no type
/// for `null`. So a reference or a choice gets a branch whose only value is `null`.
fn or_null(mut schema: Value) -> Value {
    let only_null = json!({ "type": "object", "nullable": true, "enum": [null] });
    if schema.get("$ref").is_some() {
        return json!({ "anyOf": [schema, only_null] });
    }

    // A schema without a type and without choices accepts every value already.
    if schema.get("type").is_some() {
        schema["nullable"] = true.into();
    } else if let Some(Value::Array(choices)) = schema.get_mut("anyOf")
        && !choices.contains(&only_null)
    {
        choices.push(only_null);
    }
    schema
}

/// Adds a keyword to a schema. A reference is wrapped in `allOf` first, because OpenAPI 3.0 ignores keywords
/// beside a reference.
fn with(mut schema: Value, keyword: &str, value: impl Into<Value>) -> Value {
    if schema.get("$ref").is_some() {
        schema = json!({ "allOf": [schema] });
    }
    schema[keyword] = value.into();
    schema
}

/// Makes a component's name from a Rust path, such as `PkiRole` for `conclave_pki::role::Role`.
fn component_name(path: &str) -> String {
    let segments: Vec<&str> = path.trim_start_matches("conclave_").split("::").collect();
    let (area, name) = match segments[..] {
        ["api" | "schema" | "kernel" | "server", .., name] => ("", name),
        // Some engines have the names of login methods.
        ["logins", method, .., name] => return format!("{}Auth{name}", capitalized_words(method)),
        ["access", "identity", area @ "oidc", .., name]
        | ["pki", area @ "acme", .., name]
        | ["access" | "system", area, .., name]
        | [area, .., name] => (area, name),
        _ => ("", path),
    };
    let area = capitalized_words(area);
    if name.contains(&area) { name.to_owned() } else { area + name }
}
