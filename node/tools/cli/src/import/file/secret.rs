//! Imports files into one secret that is named by its path.

use std::collections::BTreeSet;

use conclave_client::{Client, Request, is_encrypted};
use conclave_proto::key_name;
use conclave_proto::reference::escape;
use conclave_proto::variable::is_blank;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::key_file::import::{Keys, Source, check_agreement};
use conclave_toolkit::mount::{Kind, Location, Version};
use serde_json::{Map, Value};

use super::keys::{add_to_report, report_nothing};
use crate::command::common::change;
use crate::command::common::destination;
use crate::command::key::scope::encrypted;
use crate::command::kv::references::{has_references, keep_unchanged, marked, read_raw, with_inherited};
use crate::command::kv::{object, versioned_body, written};
use crate::import::Import;
use crate::output::Report;

/// The newest version of a secret, with its references unexpanded. It is empty if the secret does not exist.
#[derive(Default)]
struct Stored {
    fields: Map<String, Value>,
    /// The secret's own fields together with those that it inherits.
    all_fields: Map<String, Value>,
    version: u64,
    has_references: bool,
}

/// Adds the files' keys to the secret and keeps its other keys. Creates the secret if it does not exist.
pub async fn import(
    sources: Vec<Source>,
    secret: &str,
    args: &Import,
    client: &Client,
) -> Result<Report, Failure> {
    check_agreement(&sources)?;
    let location = Location::find(client, None, secret).await.map_err(|failure| {
        if failure.refusal().is_none() {
            return failure;
        }
        failure
            .with_hint(&format!("{secret} was taken for the path of a secret. For a file, write ./{secret}"))
    })?;
    let location = location.with_key()?;
    if !args.force {
        let (environments, own) = destination::environments_around(client, &location.shown()).await?;
        sources.iter().try_for_each(|source| destination::check(&environments, &source.from, &own))?;
    }

    let mut stored = read(client, &location).await?;
    let present = BTreeSet::from_iter(stored.all_fields.keys().map(String::as_str));
    let (mut values, keys) = Keys::collect(sources, &present, !args.without_references);
    if values.is_empty() {
        return Ok(report_nothing(keys));
    }
    if keys.has_references() && location.version() == Version::One {
        return Err(Failure::usage(format!(
            "{} would become references, which need key-value version 2: 'conclave kv enable-versioning' upgrades this mount. \
             To store their text as it is, add -without-references",
            key_name::list(BTreeSet::from_iter(keys.references.iter().map(|(name, _)| name)))
        )));
    }

    // If only one side has references, escape the other side's values, so that their text is not taken for
    // references.
    match (stored.has_references, keys.has_references()) {
        (true, false) => values.values_mut().for_each(escape),
        (false, true) => stored.fields.values_mut().for_each(escape),
        _ => {}
    }
    let path = location.path(Kind::Data);
    let warnings = if stored.has_references {
        keep_unchanged(client, &path, &stored.fields, &mut values).await?
    } else {
        Vec::new()
    };
    if !args.force {
        refuse_emptying(&stored.all_fields, &values, &location)?;
    }
    stored.fields.extend(values);

    let mut report = match location.version() {
        Version::One => {
            client.send(Request::put(&path, Value::Object(stored.fields))).await?;
            Report::done(format!("Success! Data written to: {path}"))
        }
        Version::Two => {
            let body = versioned_body(stored.fields, Some(stored.version));
            let body = marked(body, stored.has_references || keys.has_references());
            written(&path, &change::send(client, Request::put(&path, body)).await?)
        }
    };
    warnings.into_iter().for_each(|warning| report.warn(warning));
    Ok(add_to_report(keys, report))
}

async fn read(client: &Client, location: &Location) -> Result<Stored, Failure> {
    let path = location.path(Kind::Data);
    let version_in = |data: &Value| data["metadata"]["version"].as_u64().unwrap_or_default();
    let stored = match read_raw(client, Request::get(&path)).await {
        Ok(answer) if location.version() == Version::One => {
            let fields = object(answer.data()).clone();
            Stored { all_fields: fields.clone(), fields, ..Stored::default() }
        }
        Ok(answer) => Stored {
            fields: object(&answer.data()["data"]).clone(),
            all_fields: with_inherited(client, &answer).await?,
            version: version_in(answer.data()),
            has_references: has_references(answer.data()),
        },
        Err(error) => match error.refusal() {
            // The response for a deleted version contains its number.
            Some(refusal) if error.is_missing() => {
                Stored { version: version_in(refusal.answer().data()), ..Stored::default() }
            }
            _ => return Err(Failure::at(&path, error)),
        },
    };

    if is_encrypted(&stored.fields) {
        return Err(encrypted(&location.shown()));
    }
    Ok(stored)
}

/// Refuses blanks for keys that have a value. The server does the same for a change of an environment's keys, but it cannot
/// tell this write from any other that replaces a whole secret.
fn refuse_emptying(
    stored: &Map<String, Value>,
    values: &Map<String, Value>,
    location: &Location,
) -> Result<(), Failure> {
    let has_value =
        |name: &String| stored.get(name).is_some_and(|value| !value.is_null() && !is_blank(value));
    let emptied = values.iter().filter(|(name, value)| is_blank(value) && has_value(name));
    let names = key_name::list(emptied.map(|(name, _)| name));
    if names.is_empty() {
        return Ok(());
    }
    Err(Failure::refused(format!(
        "this would empty {names} in {}, so nothing was changed. Remove the blanks from the file. To do it anyway, add -force",
        location.shown()
    )))
}
