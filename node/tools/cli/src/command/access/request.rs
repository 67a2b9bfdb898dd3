//! `conclave access request`, and the commands that show and decide requests for access and for changes.

use std::time::Duration;

use clap::{Args, Subcommand};
use conclave_api::teams::{
    AccessRequest, Approval, ApprovalDetails, ApprovalFilter, ApprovalList, ApprovalRow, ApprovalState,
    DecisionRequest, RecordedRead,
};
use conclave_client::{Answer, Client, Request};
use conclave_proto::duration::format_short_s;
use conclave_proto::key_name;
use conclave_schema::{Deferred, OneOf, Response};
use conclave_toolkit::failure::Failure;

use crate::command::common::pages::{cell, table_or, time_cell, with_query};
use crate::command::project::api::{self, Environment};
use crate::command::project::proposal;
use crate::command::trimmed;
use crate::output::{Report, table};
use crate::question;
use crate::terminal::Progress;

const POLL_PAUSE: Duration = Duration::from_secs(2);

#[derive(Subcommand)]
pub enum Requests {
    /// Request temporary (just-in-time) read access to a production environment
    Request(Ask),
    /// List your requests, and those of the projects that you maintain
    #[command(name = "requests")]
    List {
        /// Only the requests of this project
        project: Option<String>,
        /// Only requests that are pending, active, ended, applied, refused, cancelled or expired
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
        /// Approve without seeing the request first. A script needs this flag
        #[arg(long)]
        yes: bool,
        /// Approve even if the change does harm, such as locking out a service
        #[arg(long)]
        force: bool,
    },
    /// Refuse a request
    #[command(aliases = ["deny", "reject"])]
    Refuse(Decision),
    /// Withdraw a request, or revoke its access now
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
    /// Why you need the access
    #[arg(long)]
    reason: String,
    /// Break-glass: get access without approval, and raise an alert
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
    /// A comment to store with the request
    #[arg(long, alias = "reason")]
    comment: Option<String>,
}

pub async fn run(command: Requests, client: &Client) -> Result<Report, Failure> {
    let force = matches!(command, Requests::Approve { force: true, .. });
    let (verb, Decision { id, comment }) = match command {
        Requests::Request(asked) => return ask(asked, client).await,
        Requests::List { project, state } => return list(client, project, state).await,
        Requests::Show { id, show_values } => {
            return report(client, &client.send(Request::get(path_of(&id)?)).await?, show_values).await;
        }
        Requests::Approve { decision, yes, .. } => {
            if !yes {
                let answer = client.send(Request::get(path_of(&decision.id)?).unwrapped()).await?;
                let details = ApprovalDetails::from_json(answer.data())?;
                // If the caller cannot approve, ask nothing: the server's refusal says why.
                if details.row.can_approve {
                    let effects = describe(client, &details, false).await?;
                    question::require_consent(&effects, "Approve this request?", false)?;
                }
            }
            ("approve", decision)
        }
        Requests::Refuse(decision) => ("refuse", decision),
        Requests::Cancel(decision) => ("cancel", decision),
    };

    let body = DecisionRequest { comment: comment.unwrap_or_default(), force }.to_body();
    let request = Request::post(format!("{}/{verb}", path_of(&id)?), body);
    let permission_hint = match verb {
        "cancel" => "Only the requester or a maintainer of the project can cancel a request",
        _ => "A request is decided by a maintainer of the project, and never by the requester",
    };
    report(client, &send(client, request, permission_hint).await?, false).await
}

/// Sends `request`. If the caller's role does not allow it, the error gets `permission_hint`.
async fn send(client: &Client, request: Request, permission_hint: &str) -> Result<Answer, Failure> {
    client.send(request).await.map_err(|error| Failure::with_permission_hint(error, permission_hint))
}

/// Returns the API path of a request, whose ID begins with the name of its project.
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
    let body = AccessRequest {
        environment,
        reason: asked.reason,
        ttl: Deferred::Text(asked.ttl),
        emergency: asked.emergency,
    };
    let request = Request::post(format!("sys/projects/{project}/requests"), body.to_body());
    let mut answer = send(client, request, "'conclave project list' shows your projects and roles").await?;
    let mut approval = Approval::from_json(answer.data())?;

    if asked.wait && approval.state == ApprovalState::Pending {
        let id = cell(&approval.id);
        let _progress =
            Progress::start(&format!("Waiting for a maintainer to run 'conclave access approve {id}'"));
        while approval.state == ApprovalState::Pending {
            tokio::time::sleep(POLL_PAUSE).await;
            let hint = format!("The request was made. To see its state: conclave access show {id}");
            answer = client
                .send(Request::get(path_of(&id)?))
                .await
                .map_err(|error| Failure::from(error).with_hint(&hint))?;
            approval = Approval::from_json(answer.data())?;
        }
    }

    let is_denied = asked.wait && approval.state != ApprovalState::Active;
    Ok(report(client, &answer, false).await?.with_code(if is_denied { 2 } else { 0 }))
}

async fn list(client: &Client, project: Option<String>, state: Option<String>) -> Result<Report, Failure> {
    let path = project.map_or_else(
        || "sys/requests".to_owned(),
        |name| format!("sys/projects/{}/requests", trimmed(&name)),
    );
    let filter = ApprovalFilter { state: OneOf::from_text(state.unwrap_or_default()) };
    let answer = client.send(with_query(Request::get(path), &filter.to_body())).await?;
    let list = ApprovalList::from_json(answer.data())?;

    let cells = |row: &ApprovalRow| {
        let request = &row.request;
        [
            cell(&request.id),
            state_of(row),
            cell(&request.requester),
            subject(request),
            time_cell(&request.creation_time),
            key_name::visible(&request.reason),
        ]
    };
    let headings = ["ID", "State", "Requester", "Asks to", "Asked at", "Reason"];

    let mut report =
        api::report(&answer, table_or(headings, &list.requests, cells, "There are no requests."));
    if list.truncated {
        report.warn("Older requests are left out: name a project or a state");
    }
    Ok(report)
}

fn state_of(row: &ApprovalRow) -> String {
    let note = if row.request.emergency {
        " (emergency)"
    } else if row.can_approve {
        " (waits for you)"
    } else if row.stale {
        " (outdated)"
    } else {
        ""
    };
    cell(&row.request.state) + note
}

fn subject(request: &Approval) -> String {
    let place = format!("{}/{}", cell(&request.project), cell(&request.environment));
    match (request.ttl, &request.share) {
        (Some(ttl_s), _) => format!("read {place} for {}", format_short_s(ttl_s.into())),
        (None, Some(share)) => {
            let verb = if share.remove { "stop sharing" } else { "share" };
            format!("{verb} {} with {place}", cell(&share.path))
        }
        (None, None) if request.sync.is_some() => {
            format!("send all values of {place} to {}", cell(&request.sync))
        }
        (None, None) => format!("change {place}"),
    }
}

/// Describes the request in `answer`, with a hint on what can be done with it next.
async fn report(client: &Client, answer: &Answer, show_values: bool) -> Result<Report, Failure> {
    let details = ApprovalDetails::from_json(answer.data())?;
    let report = api::report(answer, describe(client, &details, show_values).await?);

    let row = details.row;
    let id = cell(&row.request.id);
    let hint = match row.request.state.known() {
        Some(ApprovalState::Pending) if row.stale => {
            format!(
                "The change is outdated and must be proposed again. To close this request: conclave access cancel {id}"
            )
        }
        Some(ApprovalState::Pending) if row.can_approve => {
            format!("To approve it: conclave access approve {id}")
        }
        Some(ApprovalState::Pending) if row.is_mine => {
            format!("A maintainer approves it with: conclave access approve {id}")
        }
        Some(ApprovalState::Pending) => format!("You cannot approve it: {}", cell(&row.cannot_approve)),
        Some(ApprovalState::Active) => format!("To revoke the access early: conclave access cancel {id}"),
        _ => return Ok(report),
    };
    Ok(report.with_hint(hint))
}

async fn describe(client: &Client, details: &ApprovalDetails, show_values: bool) -> Result<String, Failure> {
    let request = &details.row.request;
    let summary = summary_table(details);
    let reads: Vec<_> = details.reads.iter().flatten().map(read_row).collect();
    let more = if let Some(changes) = &details.changes {
        proposal::diff(client, changes, Some(request), show_values).await?
    } else if let Some(share) = &request.share
        && let Some(Some(warning)) = &share.warning
    {
        format!("! {}\n", cell(warning))
    } else if !reads.is_empty() {
        table::columns(["Secret read", "Version", "First read", "Through", "Copied to"], &reads)
    } else if matches!(request.state.known(), Some(ApprovalState::Active | ApprovalState::Ended)) {
        "No secret has been read.\n".to_owned()
    } else {
        return Ok(summary);
    };
    Ok(format!("{summary}\n{more}"))
}

/// Formats a request as a table of keys and values. Keys without a value are left out.
fn summary_table(details: &ApprovalDetails) -> String {
    let request = &details.row.request;
    let text = |text: &String| (!text.is_empty()).then(|| cell(text));
    let time = |time: &String| (!time.is_empty()).then(|| time_cell(time));
    let rows = [
        ("id", Some(cell(&request.id))),
        ("state", Some(state_of(&details.row))),
        ("asks to", Some(subject(request))),
        ("includes shared", (!details.shared.is_empty()).then(|| cell(&details.shared))),
        ("requester", text(&request.requester)),
        ("reason", text(&key_name::visible(&request.reason))),
        ("creation_time", time(&request.creation_time)),
        ("approvers", details.approvers.as_ref().filter(|names| !names.is_empty()).map(cell)),
        ("expire_time", request.expire_time.as_ref().and_then(time)),
        ("decided_by", request.decided_by.as_ref().and_then(text)),
        ("decision_time", request.decision_time.as_ref().and_then(time)),
        ("comment", text(&request.comment)),
        ("end_time", request.end_time.as_ref().and_then(time)),
        ("ended_by", request.ended_by.as_ref().and_then(text)),
        ("end_comment", text(&request.end_comment)),
    ];
    let rows: Vec<_> = rows.into_iter().filter_map(|(key, value)| Some([key.to_owned(), value?])).collect();
    table::columns(["Key", "Value"], &rows)
}

fn read_row(read: &RecordedRead) -> [String; 5] {
    let secret = match read.keys.as_slice() {
        [] => read.path.clone(),
        keys => Vec::from_iter(keys.iter().map(|key| format!("{}#{key}", read.path))).join(", "),
    };
    [cell(&secret), cell(&read.version), time_cell(&read.time), cell(&read.via), cell(&read.copied_to)]
}
