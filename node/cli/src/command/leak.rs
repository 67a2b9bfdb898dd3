//! `conclave leaked`: whose a credential is, what it has read and created, and on request the end of all that.

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::{Value, json};

use crate::command::audit::query;
use crate::command::common::pages::{cell, count, counted, items, time_cell};
use crate::input;
use crate::output::{Report, table};
use crate::terminal::{self, Progress, printable};

const CODE_NOT_ENDED: u8 = 2;

#[derive(Args)]
pub struct Leaked {
    /// An accessor, the ID of an access key or lease, or a serial number. Without it, or with -, a token, secret ID or
    /// secret key is read from standard input, with whatever surrounds it
    #[arg(value_name = "ID")]
    id: Option<String>,
    /// End the credential and all that was created with it
    #[arg(long)]
    revoke: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long)]
    yes: bool,
}

pub async fn run(args: Leaked, client: &Client) -> Result<Report, Failure> {
    let typed = args.id.filter(|id| id != "-");
    let is_exposed = typed.as_deref().is_some_and(query::is_token);
    let credential = typed.map_or_else(input::hidden_value, Ok)?;
    if args.revoke && terminal::asks(args.yes) {
        let (data, _) = ask(client, &credential, false).await?;
        terminal::confirm(
            &format!("{}\n{}\nEnd all of this for good?", identity(&data), created(&data)),
            false,
        )?;
    }
    let (mut data, mut warnings) = ask(client, &credential, args.revoke).await?;
    // One request ends only so many.
    let mut has_progressed = args.revoke;
    while has_progressed && count(&data["remaining"]) > 0 {
        let (mut later, _) = ask(client, &credential, true).await?;
        has_progressed = !object(&later["ended"]).is_empty();
        for (kind, more) in object(&later["ended"]) {
            data["ended"][kind] = (count(&data["ended"][kind]) + count(more)).into();
        }
        (data["remaining"], data["active"]) = (later["remaining"].take(), later["active"].take());
    }
    let (covered, lacking) = query::coverage(&data);
    warnings.extend(lacking);
    warnings.extend(
        is_exposed.then(|| {
            "A token on the command line stays in the shell's history: use standard input".to_owned()
        }),
    );
    let parts = [identity(&data), created(&data), requests(&data), covered, outcome(&data)];
    let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    let mut report = Report::new(parts.join("\n"), &data);
    warnings.into_iter().for_each(|warning| report.warn(warning));
    let is_over = data["remaining"] == 0 && data["active"] == false;
    Ok(report.with_code(if args.revoke && !is_over { CODE_NOT_ENDED } else { 0 }))
}

async fn ask(client: &Client, credential: &str, revoke: bool) -> Result<(Value, Vec<String>), Failure> {
    let _progress = Progress::start(if revoke { "Revoking" } else { "Searching" });
    let request = Request::post("sys/leaked", json!({ "credential": credential, "revoke": revoke }));
    let answer = client.send(request.unwrapped().long_running()).await?;
    Ok((object(answer.data()).clone().into(), answer.warnings().into_iter().map(str::to_owned).collect()))
}

fn identity(data: &Value) -> String {
    let mut rows = Vec::new();
    let mut add = |what: &str, which: String| rows.push([what.to_owned(), which]);
    let given = |text: &Value| text.as_str().filter(|text| !text.is_empty()).map(printable);
    for one in items(&data["credentials"]) {
        let mount = given(&one["mount"]).map(|mount| format!(" at {mount}")).unwrap_or_default();
        add("Credential", format!("{} {}{mount}", cell(&one["type"]), cell(&one["id"])));
        if let Some(description) = given(&one["description"]) {
            add("Description", description);
        }
        let name = given(&one["holder_name"]).unwrap_or_else(|| "deleted".to_owned());
        add(
            "Holder",
            given(&one["holder"])
                .map_or_else(|| "no entity".to_owned(), |id| format!("{name} (entity {id})")),
        );
        let maker = ["name", "accessor", "entity_id"].iter().find_map(|member| given(&one["maker"][member]));
        add("Made by", maker.unwrap_or_else(|| "not recorded".to_owned()));
        add("Expires", expiry(one));
    }
    for (what, member, word) in [("Issued", "issued", "by"), ("Last used", "last_used", "as")] {
        let seen = &data["audit"][member];
        if seen.is_object() {
            let entity = given(&seen["entity_id"]).map(|id| format!(" (entity {id})")).unwrap_or_default();
            add(
                what,
                format!(
                    "{} at {}, {word} {}{entity}",
                    time_cell(&seen["time"]),
                    cell(&seen["path"]),
                    cell(&seen["who"])
                ),
            );
        }
    }
    if !items(&data["audit"]["addresses"]).is_empty() {
        add("Used from", cell(&data["audit"]["addresses"]));
    }
    let status = match data["active"].as_bool() {
        Some(true) if items(&data["credentials"]).iter().all(|one| one["holder_disabled"] == true) => {
            "not revoked, but its holder's entity is disabled or deleted".to_owned()
        }
        Some(true) => "valid".to_owned(),
        Some(false) => "not valid: revoked, expired, or removed by a restore".to_owned(),
        None => format!("not known, and the cluster cannot end it: {}", cell(&data["advice"])),
    };
    add("Status", status);
    table::columns(["What", "Which"], &rows)
}

fn expiry(credential: &Value) -> String {
    if credential["expire_time"].is_null() {
        "never".to_owned()
    } else {
        time_cell(&credential["expire_time"])
    }
}

fn created(data: &Value) -> String {
    let row = |one: &Value| [cell(&one["type"]), cell(&one["id"]), cell(&one["description"]), expiry(one)];
    let rows: Vec<_> = items(&data["created"]["credentials"]).iter().map(row).collect();
    if rows.is_empty() {
        return "No valid credential was found that was created with it.\n".to_owned();
    }
    let more = match count(&data["created"]["total"]).saturating_sub(rows.len() as u64) {
        0 => String::new(),
        more => format!("and {more} more\n"),
    };
    table::columns(["Created with it", "ID", "Description", "Expires"], &rows) + &more
}

fn requests(data: &Value) -> String {
    if data["has_read"].is_null() {
        return "What it has read is not known: no audit log could be searched.\n".to_owned();
    }
    let mut parts = Vec::new();
    if items(&data["has_read"]).is_empty() {
        parts.push("The audit logs show no secret that it has read.\n".to_owned());
    }
    let tables = [
        ("has_read", "Has read: rotate"),
        ("has_created", "Has got credentials at"),
        ("has_written", "Has written: check"),
    ];
    for (member, heading) in tables.into_iter().filter(|(member, _)| !items(&data[member]).is_empty()) {
        let row = |row: &Value| {
            [
                cell(&row["path"]),
                cell(&row["version"]),
                query::who(row),
                cell(&row["count"]),
                time_cell(&row["last"]),
            ]
        };
        let rows: Vec<_> = items(&data[member]).iter().map(row).collect();
        let advised = items(&data[member]).iter().filter(|row| row["advice"].is_string());
        let mut advice: Vec<_> =
            advised.map(|row| format!("{}: {}\n", cell(&row["path"]), cell(&row["advice"]))).collect();
        advice.dedup();
        parts.push(table::columns([heading, "Version", "As", "Requests", "Last"], &rows) + &advice.concat());
    }
    parts.join("\n")
}

fn outcome(data: &Value) -> String {
    let remaining = counted(count(&data["remaining"]), "credential");
    let Some(ended) = data["ended"].as_object() else {
        return format!(
            "Still valid: {remaining}. Nothing was changed: -revoke ends these, and batch tokens made with them.\n"
        );
    };
    let ended: Vec<_> = ended.iter().map(|(kind, number)| counted(count(number), &printable(kind))).collect();
    let ended = if ended.is_empty() { "nothing".to_owned() } else { ended.join(", ") };
    let beyond =
        if data["active"].is_null() { " The credential itself may still work: see its status." } else { "" };
    format!("Ended: {ended}. Still valid: {remaining}.{beyond}\n")
}
