//! `conclave access request`, and the commands that show and decide requests for access and for changes.

use std::time::Duration;

use clap::{Args, Subcommand};
use conclave_client::{Answer, Client, Request};
use conclave_proto::duration::format_short_s;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::command::common::pages::{cell, items, time_cell};
use crate::command::project::api::{self, Environment};
use crate::command::project::proposal;
use crate::command::trimmed;
use crate::output::{Report, table};
use crate::terminal::{self, Progress};

const POLL_PAUSE: Duration = Duration::from_secs(2);

#[derive(Subcommand)]
pub enum Requests {
    /// Ask to read a production environment for a time
    Request(Ask),
    /// List your requests, and those of the projects that you maintain
    #[command(name = "requests")]
    List {
        /// Only those of this project
        project: Option<String>,
        /// Only those that are pending, active, ended, applied, refused, cancelled or expired
        #[arg(long)]
        state: Option<String>,
    },
    /// Show a request, with the secrets that were read or the change that it proposes
    Show {
        /// The ID of the request
        id: String,
        /// Print the old and new values of a pending change
        #[arg(long)]
        show_values: bool,
    },
    /// Approve somebody else's request: grant the access, or write the change
    Approve {
        #[command(flatten)]
        decision: Decision,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Refuse a request
    #[command(aliases = ["deny", "reject"])]
    Refuse(Decision),
    /// Withdraw a request, or end its access now
    Cancel(Decision),
}

#[derive(Args)]
pub struct Ask {
    /// Such as orders/prod
    #[arg(value_name = "PROJECT/ENV")]
    environment: Environment,
    /// How long the access lasts from its approval on, at most 24h
    #[arg(long = "for", alias = "ttl", value_name = "DURATION", default_value = "1h")]
    ttl: String,
    /// Why you need it
    #[arg(long)]
    reason: String,
    /// Get the access at once, and raise an alert
    #[arg(long)]
    emergency: bool,
    /// Wait for the decision, and exit with 2 unless the access is granted
    #[arg(long)]
    wait: bool,
}

#[derive(Args)]
pub struct Decision {
    /// The ID of the request
    id: String,
    /// A note that the request keeps
    #[arg(long, alias = "reason")]
    comment: Option<String>,
}

pub async fn run(command: Requests, client: &Client) -> Result<Report, Failure> {
    let (verb, Decision { id, comment }) = match command {
        Requests::Request(asked) => return ask(asked, client).await,
        Requests::List { project, state } => return list(client, project, state).await,
        Requests::Show { id, show_values } => {
            return report(client, &client.send(Request::get(path_of(&id)?)).await?, show_values).await;
        }
        Requests::Approve { decision, yes } => {
            if terminal::asks(yes) {
                let answer = client.send(Request::get(path_of(&decision.id)?).unwrapped()).await?;
                // Else the server says why not.
                if answer.data()["can_approve"] == true {
                    eprintln!("{}", describe(client, answer.data(), false).await?);
                    terminal::confirm("Approve this request?", yes)?;
                }
            }
            ("approve", decision)
        }
        Requests::Refuse(decision) => ("refuse", decision),
        Requests::Cancel(decision) => ("cancel", decision),
    };
    let request =
        Request::post(format!("{}/{verb}", path_of(&id)?), json!({ "comment": comment.unwrap_or_default() }));
    let who = match verb {
        "cancel" => "Only the requester or a maintainer of the project can cancel a request",
        _ => "A request is decided by a maintainer of the project, and never by the requester",
    };
    report(client, &send(client, request, who).await?, false).await
}

/// `who` explains a refusal by the caller's role.
async fn send(client: &Client, request: Request, who: &str) -> Result<Answer, Failure> {
    client.send(request).await.map_err(|error| Failure::with_permission_hint(error, who))
}

fn path_of(id: &str) -> Result<String, Failure> {
    let id = id.trim().to_lowercase();
    match id.rsplit_once('-') {
        Some((project, _)) if !project.is_empty() && !id.contains('/') => {
            Ok(format!("sys/projects/{project}/requests/{id}"))
        }
        _ => Err(Failure::usage(
            "the ID of a request looks like orders-k3f9x2ab: 'conclave access requests' lists them",
        )),
    }
}

async fn ask(asked: Ask, client: &Client) -> Result<Report, Failure> {
    let Environment { project, name: environment } = asked.environment;
    let body = json!({ "environment": environment, "ttl": asked.ttl, "reason": asked.reason, "emergency": asked.emergency });
    let request = Request::post(format!("sys/projects/{project}/requests"), body);
    let mut answer = send(client, request, "'conclave project list' shows your projects and roles").await?;
    if asked.wait && answer.data()["state"] == "pending" {
        let id = cell(&answer.data()["id"]);
        let _progress =
            Progress::start(&format!("Waiting for a maintainer to run 'conclave access approve {id}'"));
        while answer.data()["state"] == "pending" {
            tokio::time::sleep(POLL_PAUSE).await;
            let hint = format!("The request was made. To see its state: conclave access show {id}");
            answer = client
                .send(Request::get(path_of(&id)?))
                .await
                .map_err(|error| Failure::from(error).with_hint(&hint))?;
        }
    }
    let is_denied = asked.wait && answer.data()["state"] != "active";
    Ok(report(client, &answer, false).await?.with_code(if is_denied { 2 } else { 0 }))
}

async fn list(client: &Client, project: Option<String>, state: Option<String>) -> Result<Report, Failure> {
    let path = project.map_or_else(
        || "sys/requests".to_owned(),
        |name| format!("sys/projects/{}/requests", trimmed(&name)),
    );
    let answer = client.send(Request::get(path).query("state", state.unwrap_or_default())).await?;
    let row = |request: &Value| {
        [
            cell(&request["id"]),
            state_of(request),
            cell(&request["requester"]),
            subject(request),
            time_cell(&request["creation_time"]),
            cell(&request["reason"]),
        ]
    };
    let rows: Vec<_> = items(&answer.data()["requests"]).iter().map(row).collect();
    let shown = match rows.is_empty() {
        true => "There are no requests.\n".to_owned(),
        false => table::columns(["ID", "State", "Requester", "Asks to", "Asked at", "Reason"], &rows),
    };
    let mut report = api::report(&answer, shown);
    if answer.data()["truncated"] == true {
        report.warn("Older requests are left out: name a project or a state");
    }
    Ok(report)
}

fn state_of(request: &Value) -> String {
    let note = match (request["emergency"] == true, request["can_approve"] == true) {
        (true, _) => " (emergency)",
        (_, true) => " (waits for you)",
        _ if request["stale"] == true => " (outdated)",
        _ => "",
    };
    cell(&request["state"]) + note
}

fn subject(request: &Value) -> String {
    let place = format!("{}/{}", cell(&request["project"]), cell(&request["environment"]));
    match request["ttl"].as_i64() {
        Some(ttl_s) => format!("read {place} for {}", format_short_s(ttl_s)),
        None if request["share"].is_object() => {
            let verb = if request["share"]["remove"] == true { "stop sharing" } else { "share" };
            format!("{verb} {} with {place}", cell(&request["share"]["path"]))
        }
        None => format!("change {place}"),
    }
}

async fn report(client: &Client, answer: &Answer, show_values: bool) -> Result<Report, Failure> {
    let request = answer.data();
    let (report, id) =
        (api::report(answer, describe(client, request, show_values).await?), cell(&request["id"]));
    let hint = match request["state"].as_str() {
        Some("pending") if request["stale"] == true => {
            format!("It must be proposed again. To close this one: conclave access cancel {id}")
        }
        Some("pending") if request["can_approve"] == true => {
            format!("To approve it: conclave access approve {id}")
        }
        Some("pending") if request["is_mine"] == true => {
            format!("A maintainer approves it with: conclave access approve {id}")
        }
        Some("pending") => format!("You cannot approve it: {}", cell(&request["cannot_approve"])),
        Some("active") => format!("To end the access early: conclave access cancel {id}"),
        _ => return Ok(report),
    };
    Ok(report.with_hint(hint))
}

async fn describe(client: &Client, request: &Value, show_values: bool) -> Result<String, Failure> {
    let mut rows = vec![
        ["id".to_owned(), cell(&request["id"])],
        ["state".to_owned(), state_of(request)],
        ["asks to".to_owned(), subject(request)],
    ];
    let fields = "requester reason creation_time approvers expire_time decided_by decision_time comment end_time ended_by end_comment";
    for name in fields.split(' ').filter(|name| !request[name].is_null() && request[name] != "") {
        let text = if name.ends_with("_time") { time_cell(&request[name]) } else { cell(&request[name]) };
        rows.extend((!text.is_empty()).then(|| [name.to_owned(), text]));
    }
    let read = |read: &Value| {
        let [path, version, via, copies] =
            ["path", "version", "via", "copied_to"].map(|field| cell(&read[field]));
        [path, version, time_cell(&read["time"]), via, copies]
    };
    let reads: Vec<_> = items(&request["reads"]).iter().map(read).collect();
    let summary = table::columns(["Key", "Value"], &rows);
    let more = if request["changes"].is_array() {
        proposal::diff(client, request, show_values).await?
    } else if request["share"]["warning"].is_string() {
        format!("! {}\n", cell(&request["share"]["warning"]))
    } else if !reads.is_empty() {
        table::columns(["Secret read", "Version", "First read", "Through", "Copied to"], &reads)
    } else if matches!(request["state"].as_str(), Some("active" | "ended")) {
        "No secret has been read.\n".to_owned()
    } else {
        return Ok(summary);
    };
    Ok(format!("{summary}\n{more}"))
}
