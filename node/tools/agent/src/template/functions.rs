//! Assembles the functions of Vault Agent's templates, and defines those that read secrets or write them out.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_proto::glob::matches_glob;
use gotmpl::{FuncMap, TemplateError, Value};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::builtins::BUILTINS;
use super::nested::Nested;
use super::plain::{PLAIN, exec_error, one, text, texts};
use super::sprig::{ALIASES, SPRIG};
use super::value::{NativeNumbers, Numbers, TemplateData};
use super::{ExtraFile, Query, SecretMap, SideEffects, absent, bytes, included, scratch};
use crate::config::Content;
use crate::file::Destination;

/// A function that encodes a value as text, such as JSON or YAML.
type Encoder = fn(&Json) -> Result<String, TemplateError>;

/// Converts the body of a response to the secret that templates see.
pub fn secret(body: &Json) -> TemplateData {
    let auth = Some(&body["auth"]).filter(|auth| auth.is_object()).map(|auth| {
        json!({
            "ClientToken": auth["client_token"], "Accessor": auth["accessor"], "Policies": auth["policies"],
            "Metadata": auth["metadata"], "LeaseDuration": auth["lease_duration"], "Renewable": auth["renewable"],
        })
    });

    TemplateData::from_json(&json!({
        "RequestID": body["request_id"], "LeaseID": body["lease_id"], "LeaseDuration": body["lease_duration"],
        "Renewable": body["renewable"], "Data": body["data"], "Warnings": body["warnings"], "Auth": auth,
        "WrapInfo": body["wrap_info"],
    }))
}

/// Returns the error message for a function that does not exist.
pub fn unknown_function(name: &str) -> String {
    const OF_CONSUL: &str = "byKey byMeta byPort byTag caLeaf caRoots connect datacenters explode exportedServices \
        importedServices key keyExists keyOrDefault ls node nodes partitions peerings safeLs safeTree service services tree";

    let reason = match name {
        "plugin" => "templates run no programs: use the template's command",
        "scratch" => "call one of its methods, such as scratch.Get",
        _ if name.starts_with("sprig_") => {
            "not all of Sprig's functions are supported: see the manual's page about the agent"
        }
        _ if name.starts_with("spew_") => "use toJSONPretty",
        _ if name.starts_with("nomad") || OF_CONSUL.split(' ').any(|known| known == name) => {
            "it is for data of Consul or Nomad, which this agent does not read"
        }
        _ => "check its spelling",
    };
    format!("there is no function {name}: {reason}")
}

/// Builds all template functions for one rendering.
pub fn all(
    content: &Content,
    known: &Arc<SecretMap>,
    effects: &Arc<Mutex<SideEffects>>,
    nested: &Arc<Nested>,
) -> FuncMap {
    let mut functions = FuncMap::new();

    // Encoders need to know which strings were numbers in the secrets.
    let numbers = Arc::new(Numbers::from_secrets(known.values().flatten()));
    let encoders: [(&str, Encoder); 6] = [
        ("toJSON", |value| Ok(escape_for_html(&value.to_string()))),
        ("toJSONPretty", |value| Ok(escape_for_html(&format!("{value:#}")))),
        ("toUnescapedJSON", |value| Ok(value.to_string())),
        ("toUnescapedJSONPretty", |value| Ok(format!("{value:#}"))),
        ("toYAML", |value| Ok(conclave_toolkit::yaml::write(value))),
        ("toTOML", |value| {
            toml::to_string(&NativeNumbers(value))
                .map_err(|_| exec_error("the value cannot be converted to TOML"))
        }),
    ];
    for (name, encode) in encoders {
        let numbers = Arc::clone(&numbers);
        let function = move |args: &[Value]| {
            let encoded = encode(&numbers.to_json(one(args)?))?;
            Ok(text(bytes::to_text(encoded.trim().as_bytes())))
        };
        functions.insert(name.into(), Arc::new(function));
    }

    let write_effects = Arc::clone(effects);
    functions.insert(
        "writeToFile".into(),
        Arc::new(move |args| {
            write_effects.lock().written.push(parse_write_to_file(args)?);
            Ok(text(""))
        }),
    );

    // Functions that need a secret record their query. A secret that is not known yet is `nil` in this round.
    let resolve = {
        let known = Arc::clone(known);
        let effects = Arc::clone(effects);
        move |query: Query| {
            let found = known.get(&query).and_then(Option::as_ref);
            effects.lock().queries.insert(query);
            found.map_or(Value::Nil, |found| found.value.clone())
        }
    };

    let list = resolve.clone();
    functions.insert(
        "secrets".into(),
        Arc::new(move |args| {
            let [path] = texts(args)?;
            Ok(list(Query::List { path }))
        }),
    );

    let issue = resolve.clone();
    let file = content.file.clone();
    functions.insert(
        "pkiCert".into(),
        Arc::new(move |args| {
            let (path, fields) = path_and_fields(args)?;
            Ok(issue(Query::Certificate { path, fields, file: file.clone() }))
        }),
    );

    functions.insert(
        "secret".into(),
        Arc::new(move |args| {
            let (path, fields) = path_and_fields(args)?;
            Ok(resolve(if args.len() == 1 {
                Query::Read { path }
            } else {
                Query::Write { path, body: json!(fields).to_string() }
            }))
        }),
    );

    let sandbox = content.sandbox.clone();
    let effects = Arc::clone(effects);
    functions.insert("file".into(), Arc::new(move |args| included::read(args, sandbox.as_deref(), &effects)));

    let nested = Arc::clone(nested);
    functions.insert("executeTemplate".into(), Arc::new(move |args| nested.execute(args)));
    scratch::add_methods(&mut functions);

    let others = PLAIN.into_iter().chain(SPRIG);
    functions.extend(others.map(|(name, function)| (name.into(), Arc::new(function) as gotmpl::ValueFunc)));
    for (name, own) in ALIASES {
        let function = Arc::clone(&functions[own]);
        functions.insert(name.into(), function);
    }

    // Denied functions are replaced before the built-ins are added, so those cannot be denied.
    for (name, function) in &mut functions {
        // Denying `scratch` denies all its methods.
        let name = name.split('.').next().unwrap_or_default();
        if content.denied.iter().any(|denied| matches_glob(denied, name)) {
            *function = Arc::new(|_| {
                Err(exec_error("the template calls a function that is in its function_denylist"))
            });
        }
    }

    functions.extend(BUILTINS.map(|(name, function)| (name.into(), Arc::new(function) as gotmpl::ValueFunc)));
    absent::add_functions(&mut functions);
    functions
}

/// Parses the arguments `PATH NAME=VALUE...`. An empty field is skipped, so `secret PATH ""` writes without
/// fields.
fn path_and_fields(args: &[Value]) -> Result<(String, BTreeMap<String, String>), TemplateError> {
    let mut texts = args.iter().map(|value| bytes::to_lossy(&value.to_string()));
    let path = texts.next().ok_or_else(|| exec_error("a path is needed"))?;
    let pair = |field: String| {
        let (name, value) = field.split_once('=').ok_or_else(|| exec_error("a field must be name=value"))?;
        Ok::<_, TemplateError>((name.trim().to_owned(), value.trim().to_owned()))
    };
    let fields = texts.filter(|field| !field.is_empty()).map(pair).collect::<Result<_, _>>()?;
    Ok((path.trim().to_owned(), fields))
}

/// Escapes the characters that Go's JSON encoder escapes for HTML.
fn escape_for_html(json: &str) -> String {
    let character = |character| match character {
        '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => format!("\\u{:04x}", u32::from(character)),
        other => other.to_string(),
    };
    json.chars().map(character).collect()
}

/// Parses the arguments of `writeToFile PATH USER GROUP MODE [FLAGS] CONTENT`.
fn parse_write_to_file(args: &[Value]) -> Result<ExtraFile, TemplateError> {
    let texts: Vec<String> = args.iter().map(ToString::to_string).collect();
    let (path, user, group, mode, flags, content) = match &texts[..] {
        [path, user, group, mode, content] => (path, user, group, mode, "", content),
        [path, user, group, mode, flags, content] => (path, user, group, mode, flags.as_str(), content),
        _ => return Err(exec_error("writeToFile needs a path, a user, a group, a mode and the content")),
    };
    let mode =
        u32::from_str_radix(mode, 8).map_err(|_| exec_error("the mode of writeToFile must be like 0644"))?;

    let non_empty = |name: &String| Some(name.clone()).filter(|name| !name.is_empty());
    let end = if flags.contains("newline") { "\n" } else { "" };
    let destination = Destination {
        path: path.into(),
        creates_folders: true,
        mode: Some(mode),
        user: non_empty(user),
        group: non_empty(group),
        keeps_backup: false,
    };
    let content = bytes::from_text(&format!("{content}{end}"));
    Ok(ExtraFile { destination, appends: flags.contains("append"), content })
}
