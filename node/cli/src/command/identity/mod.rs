//! `conclave identity offboard`: ends everything that a person has, and lists the secrets to rotate.

mod group;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use conclave_client::{Client, Method, Request};
use conclave_toolkit::failure::{CODE_LOCAL, Failure};
use conclave_toolkit::json::object;
use serde_json::{Value, json};

use super::access::principal_name;
use super::trimmed;
use crate::command::audit::query;
use crate::command::common::lock_out::{self, Guard};
use crate::command::common::pages::{Pages, cell, items, time_cell};
use crate::output::{Report, table};
use crate::terminal::{self, Progress};

/// The server has locked the person out, and has more to remove.
const STATUS_UNFINISHED: u16 = 202;
/// Credentials that a table shows.
const SHOWN_MAX: usize = 200;

#[derive(Subcommand)]
pub enum Identity {
    /// End a person's logins, credentials and entity, and list what they made for others and what to rotate (needs sudo)
    Offboard(Offboard),
    /// Add people to a group or remove them, by their names
    #[command(subcommand)]
    Group(group::Group),
}

#[derive(Args)]
pub struct Offboard {
    /// The name of a user, an alias or an entity, or the ID of an entity
    name: String,
    /// The login method at which NAME is the person, if it stands for several people
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
    /// Also end what the person made for others: orphan tokens, keys, secret IDs, certificates and passwords, and the members,
    /// groups, services and shares that they added to projects
    #[arg(long)]
    revoke_created: bool,
    /// Only show what would end, and the secrets
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long)]
    yes: bool,
}

pub async fn run(command: Identity, client: &Client) -> Result<Report, Failure> {
    let args = match command {
        Identity::Offboard(args) => args,
        Identity::Group(command) => return group::run(command, client).await,
    };
    let name = trimmed(&args.name);
    let (path, mut fields) = (format!("identity/offboard/{name}"), json!({ "dry_run": true }));
    if let Some(mount) = &args.mount {
        fields["mount"] = mount.as_str().into();
    }
    // Earlier releases refuse the field.
    if args.revoke_created {
        fields["revoke_created"] = true.into();
    }
    // Always first: once the person is gone, there is no second page of what they could read.
    let mut answer = Pages::ask(client, (Method::Post, &path), fields.clone(), "could_read").await?;
    let shown_name = terminal::printable(name);
    let mut shown = if args.dry_run {
        format!("Nothing was changed: this is a dry run. Offboarding {shown_name} would end:\n\n")
    } else {
        terminal::confirm(&format!("{}\nEnd all of this for good?", belongings(&answer.data)), args.yes)?;
        let mut last = offboard(&path, fields, Guard { yes: args.yes }, client).await?;
        // The last step knows of what was made since the dry run, but not of what earlier steps have ended.
        for part in ["held", "created"] {
            if last[part]["total"].as_u64() >= answer.data[part]["total"].as_u64() {
                answer.data[part] = last[part].take();
            }
        }
        answer.data["blocked_by"] = last["blocked_by"].take();
        answer.data["dry_run"] = false.into();
        format!("Success! Offboarded {shown_name}. This has ended:\n\n")
    };
    shown.push_str(&belongings(&answer.data));
    if !args.revoke_created && !items(&answer.data["created"]["credentials"]).is_empty() {
        shown.push_str(&format!(
            "\nThis person has made these for others, and they stay valid:\n\n{}\nTo end them: conclave identity offboard -revoke-created {}\n",
            credentials_table(&answer.data["created"]),
            cell(&answer.data["entity_id"])
        ));
    }
    // Only now, so that it delays nothing and misses no read.
    let coverage = add_reads(&mut answer, name, client).await;
    answer.warnings.extend(unknown_makers_warning(&answer.data, name));
    let shown = format!("{shown}\n{}{coverage}", secrets_table(&answer.data));
    Ok(answer.report(shown))
}

async fn offboard(path: &str, mut fields: Value, guard: Guard, client: &Client) -> Result<Value, Failure> {
    let mut progress = Some(Progress::start("Offboarding"));
    (fields["dry_run"], fields["limit"]) = (false.into(), 1.into());
    loop {
        let sent = guard
            .send_during(client, Request::post(path, fields.clone()).long_running(), &mut progress)
            .await;
        let answer = sent.map_err(|failure| match failure.code() {
            CODE_LOCAL => failure,
            _ => failure.with_hint("The person may be locked out already: repeat the command to finish"),
        })?;
        lock_out::pass_on_warning(&answer);
        if answer.status() != STATUS_UNFINISHED {
            return Ok(answer.data().clone());
        }
    }
}

/// Adds `has_read` from the audit log, and returns what that covers. A failure is a warning: the person is gone all the same.
async fn add_reads(answer: &mut Pages, name: &str, client: &Client) -> String {
    let entity = answer.data["entity_id"].as_str().unwrap_or(name);
    let merged = items(&answer.data["merged_entity_ids"]).iter().filter_map(Value::as_str);
    let callers: Vec<String> = [entity].into_iter().chain(merged).map(str::to_owned).collect();
    let (mut reads, mut seen, mut covered) = (Vec::new(), BTreeSet::new(), String::new());
    for by in callers {
        let request = json!({ "by": by, "reads": true, "summary": true, "limit": query::ROWS_MAX });
        let data = match query::ask(client, &request).await {
            Ok(data) => data,
            Err(failure) => {
                answer.warnings.push(format!("What this person has read is not known. {failure}"));
                answer.data["has_read"] = Value::Null;
                return String::new();
            }
        };
        // As long as the entity exists, each of its IDs finds the reads of all.
        reads.extend(items(&data["summary"]).iter().filter(|row| seen.insert(row.to_string())).cloned());
        let (coverage, warnings) = query::coverage(&data);
        answer.warnings.extend(warnings);
        answer.data["audit"] = json!({ "nodes": data["nodes"], "lacking": data["lacking"] });
        covered = format!("\n{coverage}");
    }
    answer.warnings.sort();
    answer.warnings.dedup();
    answer.data["has_read"] = reads.into();
    covered
}

fn unknown_makers_warning(data: &Value, name: &str) -> Option<String> {
    let which = match data["without_maker"].as_object() {
        None => "This server does not record who made a credential".to_owned(),
        Some(counts) if counts.is_empty() => return None,
        Some(_) => format!(
            "Some credentials have no recorded maker, as those of earlier releases ({})",
            counts(&data["without_maker"])
        ),
    };
    let by = terminal::quoted(data["entity_id"].as_str().unwrap_or(name));
    Some(format!("{which}. To see what this person has asked for: conclave audit query -by={by} '*'"))
}

fn counts(by_type: &Value) -> String {
    let counts: Vec<_> = object(by_type).iter().map(|(name, count)| format!("{name}: {count}")).collect();
    terminal::printable(&counts.join(", "))
}

fn credentials_table(tally: &Value) -> String {
    let row = |one: &Value| {
        let at = one["mount"].as_str().filter(|mount| !mount.is_empty()).map(|mount| format!(" at {mount}"));
        let what = format!("{}{}", one["description"].as_str().unwrap_or_default(), at.unwrap_or_default());
        let expires =
            if one["expire_time"].is_null() { "never".to_owned() } else { time_cell(&one["expire_time"]) };
        [cell(&one["type"]), cell(&one["id"]), terminal::printable(&what), expires]
    };
    let rows: Vec<_> = items(&tally["credentials"]).iter().take(SHOWN_MAX).map(row).collect();
    let mut shown = table::columns(["Type", "ID", "For", "Expires"], &rows);
    if tally["total"] != rows.len() {
        shown.push_str(&format!(
            "These are {} of {} ({}). -format=json has more.\n",
            rows.len(),
            tally["total"],
            counts(&tally["counts"])
        ));
    }
    shown
}

fn belongings(data: &Value) -> String {
    let mut rows: Vec<_> =
        items(&data["users"]).iter().map(|user| ["Login".to_owned(), principal_name(user)]).collect();
    if !items(&data["blocked_logins"]).is_empty() {
        let mut blocked = cell(&data["blocked_logins"]);
        if data["blocked_by"].is_string() {
            blocked.push_str(&format!(" (by the disabled entity {})", cell(&data["blocked_by"])));
        }
        rows.push(["Blocked logins".to_owned(), blocked]);
    }
    if data["entity_id"].is_string() && data["entity_deleted"] != true {
        let entity = format!("{} ({})", cell(&data["entity_name"]), cell(&data["entity_id"]));
        rows.push(["Entity".to_owned(), entity + ", with its memberships and second factors"]);
    }
    let more = if data["more_tokens"] == true { "more than " } else { "" };
    rows.push(["Tokens".to_owned(), format!("{more}{}, with their leases", data["tokens"])]);
    let mut shown = table::columns(["What", "Which"], &rows);
    if !items(&data["held"]["credentials"]).is_empty() {
        shown.push_str(&format!("\n{}", credentials_table(&data["held"])));
    }
    if data["revoke_created"] == true && !items(&data["created"]["credentials"]).is_empty() {
        shown.push_str(&format!(
            "\nAnd what this person has made for others:\n\n{}",
            credentials_table(&data["created"])
        ));
    }
    shown
}

/// Those that were read come first.
fn secrets_table(data: &Value) -> String {
    let mut read: BTreeMap<&str, (BTreeSet<u64>, &str)> = BTreeMap::new();
    for row in items(&data["has_read"]) {
        let (versions, last) = read.entry(row["path"].as_str().unwrap_or_default()).or_default();
        versions.extend(row["version"].as_u64());
        *last = (*last).max(row["last"].as_str().unwrap_or_default());
    }
    let row = |(path, (versions, last)): (&&str, &(BTreeSet<u64>, &str))| {
        let versions: Vec<_> = versions.iter().map(u64::to_string).collect();
        let versions =
            if versions.is_empty() { String::new() } else { format!(" version {}", versions.join(", ")) };
        let why = format!("has read{versions}, last at {}", time_cell(&json!(last)));
        match &data["moved"][*path] {
            Value::Null => [terminal::printable(path), why],
            present => [terminal::printable(path), format!("{why}; moved to {}", cell(present))],
        }
    };
    let mut rows: Vec<_> = read.iter().map(row).collect();
    let knows = object(&data["knows"]);
    let known = knows.iter().filter(|(path, _)| !read.contains_key(path.as_str()));
    rows.extend(known.map(|(path, why)| [terminal::printable(path), cell(why)]));
    let shared = items(&data["could_read_other"]);
    let others =
        items(&data["could_read"]).iter().chain(shared.iter().map(|row| &row["path"])).filter(|path| {
            path.as_str().is_some_and(|path| !read.contains_key(path) && !knows.contains_key(path))
        });
    rows.extend(others.map(|path| [cell(path), "could read".to_owned()]));
    if rows.is_empty() {
        return "No secret was found that this person has read or could read.\n".to_owned();
    }
    let advised = items(&data["has_read"]).iter().chain(shared).filter(|row| row["advice"].is_string());
    let advice: BTreeMap<_, _> = advised.map(|row| (cell(&row["path"]), cell(&row["advice"]))).collect();
    for [path, why] in &mut rows {
        if let Some(advice) = advice.get(path) {
            why.push_str(&format!(": {advice}"));
        }
    }
    table::columns(["Secret to rotate", "Why"], &rows)
}
