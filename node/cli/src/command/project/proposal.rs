//! `conclave project propose` and `promote`, and the diff of a change.
//!
//! The server names only keys. Stored values are fetched by ordinary reads, so that the audit log shows who has seen them.

use clap::{ArgGroup, Args};
use conclave_client::{Answer, Client, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location};
use serde_json::{Value, json};

use super::api;
use crate::command::common::pages::{cell, counted, items};
use crate::command::kv::diff;
use crate::command::trimmed;
use crate::input;
use crate::output::Report;
use crate::terminal::{self, printable};

#[derive(Args)]
#[command(group(ArgGroup::new("whole").conflicts_with_all(["data", "remove", "replace", "references"])))]
pub struct Propose {
    /// The environment, for its secret "app", or another secret in it
    #[arg(value_name = "PROJECT/ENV[/SECRET]")]
    target: String,
    /// Keys to set: key=value, key=@file, key=-, @file or -
    #[arg(value_name = "DATA")]
    data: Vec<String>,
    /// Keys to remove, separated by commas
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    remove: Vec<String>,
    /// Remove all keys that are not given
    #[arg(long, conflicts_with = "remove")]
    replace: bool,
    /// The values refer to other secrets
    #[arg(long)]
    references: bool,
    /// Delete the current version; -rollback brings it back
    #[arg(long, group = "whole")]
    delete: bool,
    /// Write an earlier or deleted version as the newest
    #[arg(long, value_name = "VERSION", group = "whole")]
    rollback: Option<u64>,
    /// Permanently remove a version
    #[arg(long, value_name = "VERSION", group = "whole")]
    destroy: Option<u64>,
    /// Begin the secret's rotation, ahead of its schedule
    #[arg(long, group = "whole")]
    rotate: bool,
    /// End the value that the last rotation has replaced
    #[arg(long, group = "whole")]
    confirm_rotation: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
pub struct Promote {
    /// The environment that has the values, such as orders/staging
    #[arg(value_name = "PROJECT/FROM")]
    source: String,
    /// The environment that gets them, such as prod. It keeps the keys that FROM lacks
    to: String,
    /// Only this secret [default: all; with -keys, "app"]
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    /// Only these keys, separated by commas
    #[arg(long, value_delimiter = ',')]
    keys: Vec<String>,
    /// Only the keys that TO lacks
    #[arg(long)]
    missing: bool,
    /// Print the values in the diff
    #[arg(long)]
    show_values: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
struct Options {
    /// The reason, for the approvers
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Write at once, without approval. This raises an alert
    #[arg(long, requires = "reason")]
    emergency: bool,
    /// Only show the diff
    #[arg(long)]
    dry_run: bool,
}

pub async fn propose(args: Propose, client: &Client) -> Result<Report, Failure> {
    let (project, environment, secret) = split(without_mount(client, &args.target).await?)?;
    let Options { reason, emergency, dry_run } = args.options;
    if reason.is_none() && !dry_run {
        return Err(Failure::usage("tell the approvers why: add -reason=TEXT"));
    }
    let mut change = match (args.rollback, args.destroy) {
        (Some(version), _) => json!({ "action": "rollback", "version": version }),
        (_, Some(version)) => json!({ "action": "destroy", "version": version }),
        _ if args.delete => json!({ "action": "delete" }),
        _ if args.rotate => json!({ "action": "rotate" }),
        _ if args.confirm_rotation => json!({ "action": "confirm-rotation" }),
        _ => json!({
            "action": if args.replace { "put" } else { "patch" },
            "set": if args.remove.is_empty() { input::some_data(&args.data)? } else { input::data(&args.data)? },
            "remove": args.remove,
            "references": args.references.then_some(true),
        }),
    };
    change["secret"] = secret.into();
    let body = json!({
        "environment": environment,
        "changes": [change],
        "propose": true,
        "reason": reason,
        "emergency": emergency,
        "dry_run": dry_run,
    });
    let answer = client.send(request(project, body)).await?;
    Ok(report(&answer, &diff(client, answer.data(), false).await?))
}

pub async fn promote(args: Promote, client: &Client) -> Result<Report, Failure> {
    let (project, from, secret) = split(without_mount(client, &args.source).await?)?;
    let (to, secret) = (without_mount(client, &args.to).await?, args.secret.as_deref().or(secret));
    let to = to.split_once('/').filter(|(named, _)| *named == project).map_or(to, |(_, to)| to);
    let keys = Some(&args.keys).filter(|keys| !keys.is_empty());
    let mut body = json!({ "environment": to, "from": from, "missing_only": args.missing, "dry_run": true });
    if secret.is_some() || keys.is_some() {
        body["changes"] = json!([{ "action": "promote", "secret": secret, "keys": keys }]);
    }
    let preview = client.send(request(project, body.clone())).await?;
    let mut shown = diff(client, preview.data(), args.show_values).await?;
    let (rows, Options { reason, emergency, dry_run }) = (items(&preview.data()["changes"]), args.options);
    if dry_run || rows.is_empty() {
        return Ok(report(&preview, &shown));
    }
    let is_proposed = preview.data()["needs_approval"] == true && !emergency;
    if is_proposed && reason.is_none() {
        return Err(Failure::usage("this change needs approval: add -reason=TEXT to ask for it"));
    }
    if terminal::asks(args.yes) {
        let warnings: Vec<_> =
            preview.warnings().iter().map(|warning| format!("Warning: {warning}\n")).collect();
        let act = if is_proposed { "Propose this for" } else { "Write this to" };
        let question = format!("{}\n{}{act} {project}/{to}?", std::mem::take(&mut shown), warnings.concat());
        terminal::confirm(&question, false)?;
    }
    // With the versions of the diff: if a secret has changed since it was shown, the server refuses.
    let pinned = rows.iter().map(|row| {
        json!({
            "action": "promote",
            "secret": row["secret"],
            "keys": keys,
            "from_version": row["from_version"],
            "base_version": row["base_version"],
        })
    });
    (body["changes"], body["dry_run"]) = (pinned.collect(), false.into());
    (body["propose"], body["emergency"], body["reason"]) =
        (is_proposed.into(), emergency.into(), reason.into());
    Ok(report(&client.send(request(project, body)).await?, &shown))
}

/// Takes a path as `kv` has it too, if it begins with the mount of the project that it names.
async fn without_mount<'t>(client: &Client, typed: &'t str) -> Result<&'t str, Failure> {
    let typed = trimmed(typed);
    let [first, second, _] = typed.splitn(3, '/').collect::<Vec<_>>()[..] else { return Ok(typed) };
    let answer = client.send(Request::get(api::API)).await?;
    let projects = &answer.data()["key_info"];
    // A project may have the name of a mount.
    if items(&projects[first]["environments"]).iter().any(|one| one["name"] == second) {
        return Ok(typed);
    }
    let below = crate::command::kv::object(projects).iter().find_map(|(name, project)| {
        let rest = typed.strip_prefix(project["mount"].as_str()?)?;
        (rest.split('/').next() == Some(name)).then_some(rest)
    });
    Ok(below.unwrap_or(typed))
}

fn split(target: &str) -> Result<(&str, &str, Option<&str>), Failure> {
    let mut parts = trimmed(target).splitn(3, '/');
    let named = parts.next().zip(parts.next());
    let (project, environment) =
        named.ok_or_else(|| Failure::usage("name a project and its environment, such as orders/prod"))?;
    Ok((project, environment, parts.next()))
}

fn request(project: &str, body: Value) -> Request {
    Request::post(format!("sys/projects/{project}/changes"), body)
}

fn report(answer: &Answer, diff: &str) -> Report {
    let data = answer.data();
    let (secrets, id) =
        (counted(items(&data["changes"]).len() as u64, "secret"), cell(&data["request"]["id"]));
    let result = match data["outcome"].as_str() {
        _ if items(&data["changes"]).is_empty() => "There is nothing to change".to_owned(),
        Some("proposed") => {
            format!("Proposed as {id}. It is written when a maintainer runs: conclave access approve {id}")
        }
        Some("written") if data["request"].is_null() => format!("Success! Changed {secrets}"),
        Some("written") => {
            format!("Changed {secrets} without approval, and raised an alert. The request is {id}")
        }
        _ if data["needs_approval"] == true => format!("Would change {secrets}, after approval"),
        _ => format!("Would change {secrets}"),
    };
    let mut fields = crate::command::kv::object(data).clone();
    fields.insert("id".to_owned(), data["request"]["id"].clone());
    Report::answer(answer, format!("{diff}\n{result}\n").trim_start()).with_fields(fields)
}

/// The `changes` of a request or of a preview, as text.
pub async fn diff(client: &Client, change: &Value, show_values: bool) -> Result<String, Failure> {
    let mut proposed = Value::Null;
    if show_values && change["state"] == "pending" {
        let path =
            format!("sys/projects/{}/requests/{}/values", cell(&change["project"]), cell(&change["id"]));
        proposed = client.send(Request::get(path)).await?.data()["values"].clone();
    }
    let mut parts = Vec::new();
    for row in items(&change["changes"]) {
        let (mut old, mut new) = (Value::Null, Value::Null);
        if show_values && row["action"] != "destroy" {
            // A developer may promote to an environment that they cannot read.
            if row["compared"] == true || change["id"].is_string() {
                old = read(client, &row["path"], &row["base_version"]).await?;
            }
            new = match proposed.get(row["secret"].as_str().unwrap_or_default()) {
                Some(values) => values.clone(),
                None if row["written_version"].is_u64() => {
                    read(client, &row["path"], &row["written_version"]).await?
                }
                None if row["from"].is_string() => read(client, &row["from"], &row["from_version"]).await?,
                None => read(client, &row["path"], &row["version"]).await?,
            };
        }
        parts.push(heading(row) + &diff::field_lines(row, &old, &new));
    }
    Ok(parts.join("\n"))
}

/// The keys of a version as they were written; null if it is gone.
async fn read(client: &Client, path: &Value, version: &Value) -> Result<Value, Failure> {
    let (Some(path), Some(version @ 1..)) = (path.as_str(), version.as_u64()) else { return Ok(Value::Null) };
    let path = Location::find(client, None, path).await?.path(Kind::Data);
    match client.send(Request::get(&path).query("version", version.to_string()).query("raw", "true")).await {
        Ok(answer) => Ok(answer.data()["data"].clone()),
        Err(error) if error.status() == Some(404) => Ok(Value::Null),
        Err(error) => Err(Failure::at(&path, error)),
    }
}

fn heading(row: &Value) -> String {
    let (base, version) = (&row["base_version"], &row["version"]);
    let mut notes = vec![match row["action"].as_str() {
        Some("delete") => format!("delete version {base}"),
        Some("destroy") => format!("destroy version {version} permanently"),
        Some("rotate") => format!("rotate version {base}"),
        Some("confirm-rotation") => "end the value that the last rotation has replaced".to_owned(),
        Some("rollback") => format!("from version {base} back to {version}"),
        _ if *base == 0 => "new".to_owned(),
        _ => format!("version {base}"),
    }];
    notes.extend(
        row["from"].as_str().map(|from| format!("from {} version {}", printable(from), row["from_version"])),
    );
    notes.extend(row["written_version"].as_u64().map(|written| format!("written as version {written}")));
    let flags = [
        (row["references"] == true, "with references"),
        (row["compared"] == false && !items(&row["changed"]).is_empty(), "values not compared"),
        (row["stale"] == true, "CHANGED SINCE: this cannot be approved"),
    ];
    notes.extend(flags.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()));
    let unguarded = items(&row["unguarded_targets"]).iter();
    let warnings: Vec<_> = unguarded
        .map(|path| format!("! It will follow {}, whose changes need no approval\n", cell(path)))
        .chain(items(&row["warnings"]).iter().map(|warning| format!("! {}\n", cell(warning))))
        .collect();
    format!("{} ({})\n{}", cell(&row["path"]), notes.join(", "), warnings.concat())
}
