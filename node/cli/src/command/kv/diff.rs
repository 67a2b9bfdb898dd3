//! `conclave kv diff`: compares two versions, two secrets or two folders.
//!
//! The server names only fields. Values are fetched by ordinary reads, so that the audit log shows who has seen them.

use clap::Args;
use conclave_client::{Client, Method, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location, Version};
use serde_json::{Value, json};

use super::{SecretPath, object};
use crate::command::common::pages::{Pages, cell, items};
use crate::output::Report;
use crate::terminal::{Progress, printable};

#[derive(Args)]
pub struct Diff {
    #[command(flatten)]
    target: SecretPath,
    /// A second secret or folder [default: compare two versions of KEY]
    other: Option<String>,
    /// The versions to compare [default: the newest; of one secret, with the one before]
    #[arg(long, value_name = "OLD[,NEW]", value_delimiter = ',', conflicts_with = "recursive")]
    versions: Vec<u64>,
    /// Both are folders: compare the secrets in them. Two paths that end in a slash need no flag
    #[arg(long, short, requires = "other")]
    recursive: bool,
    /// Print the values that differ
    #[arg(long)]
    show_values: bool,
}

pub async fn run(args: Diff, client: &Client) -> Result<Report, Failure> {
    if args.versions.len() > 2 {
        return Err(Failure::usage("--versions takes one number or two"));
    }
    let are_folders =
        args.target.names_a_folder() && args.other.as_ref().is_some_and(|other| other.ends_with('/'));
    let fields = json!({
        "with": args.other.as_ref().map(|other| args.target.beside(other)),
        "recursive": args.recursive || (are_folders && args.versions.is_empty()),
        "version": args.versions.first(),
        "with_version": args.versions.get(1),
    });
    let path = format!("sys/secrets/diff/{}", args.target.full()?);
    let mut found = Pages::ask(client, (Method::Get, &path), fields, "differences").await?;
    if args.show_values {
        let _progress = Progress::start("Reading the values");
        for difference in found.data["differences"].as_array_mut().into_iter().flatten() {
            add_values(difference, client).await?;
        }
    }
    let shown = match found.rows() {
        [] if found.warnings.iter().any(|warning| warning.contains("are left out")) => {
            "Unknown whether the folders differ: not all secrets could be compared\n".to_owned()
        }
        [] => "No differences\n".to_owned(),
        differences => differences.iter().map(render).collect::<Vec<_>>().join("\n"),
    };
    Ok(found.report(shown))
}

/// Gives each side the `values` of the fields that differ, and of no others.
async fn add_values(difference: &mut Value, client: &Client) -> Result<(), Failure> {
    for (side, own) in [("from", "removed"), ("to", "added")] {
        let Some(path) = difference[side]["path"].as_str() else { continue };
        let location = Location::find(client, None, path).await?;
        let path = location.path(Kind::Data);
        let request = match difference[side]["version"].as_u64() {
            Some(version) => Request::get(&path).query("version", version.to_string()),
            None => Request::get(&path),
        };
        let answer = client.send(request).await.map_err(|error| Failure::at(&path, error))?;
        let data = if location.version() == Version::Two { &answer.data()["data"] } else { answer.data() };
        let names =
            items(&difference[own]).iter().chain(items(&difference["changed"])).filter_map(Value::as_str);
        let values: Value = names.map(|name| (name, data[name].clone())).collect();
        difference[side]["values"] = values;
    }
    Ok(())
}

fn render(difference: &Value) -> String {
    let (old, new) = (&difference["from"], &difference["to"]);
    let mut text = format!("--- {}\n+++ {}\n", heading(old), heading(new));
    if let [was, is] = items(&difference["forms"]) {
        text.push_str(&format!(
            "The fields are the same, but the clouds' clients get {} instead of {}\n",
            cell(is),
            cell(was)
        ));
    }
    text + &field_lines(difference, &old["values"], &new["values"])
}

/// A line for each field that differs, or for each of its values that `old` and `new` have.
pub fn field_lines(difference: &Value, old: &Value, new: &Value) -> String {
    let (mut text, mut lines) = (String::new(), Vec::new());
    for (list, sign) in [("removed", '-'), ("added", '+'), ("changed", '~')] {
        lines.extend(items(&difference[list]).iter().filter_map(|name| Some((name.as_str()?, sign))));
    }
    lines.sort_unstable();
    for (name, sign) in lines {
        let values = [('-', old), ('+', new)].into_iter();
        let values: Vec<_> =
            values.filter_map(|(sign, side)| Some((sign, object(side).get(name)?))).collect();
        if values.is_empty() {
            text.push_str(&format!("{sign} {}\n", printable(name)));
        }
        // With only one of its values, a changed field would look added or removed.
        let has_both = values.len() == 2;
        for (side, value) in values {
            let sign = if has_both { side } else { sign };
            text.push_str(&(printable(&format!("{sign} {name}: {value}")) + "\n"));
        }
    }
    text
}

fn heading(side: &Value) -> String {
    let path = cell(&side["path"]);
    match (&side["version"], &side["written_by"]) {
        _ if side.is_null() => "(none)".to_owned(),
        (Value::Null, _) => path,
        (version, Value::Null) => format!("{path} (version {version})"),
        (version, author) => format!("{path} (version {version}, by {})", cell(author)),
    }
}
