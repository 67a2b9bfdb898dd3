//! The shared parts of the commands about projects: names as people type them, and the form of their output.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use conclave_api::teams::{ApprovalKind, ApprovalList, ApprovalState, ENVIRONMENT_PATH, ServiceEnvironment};
use conclave_client::{Answer, Client, Error, ErrorCode, Request};
use conclave_schema::Response;
use conclave_toolkit::environment::Selection;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::json;

use crate::output::Report;
use crate::terminal::printable;

pub const API: &str = "sys/projects";
/// The HTTP status with which the server says that its time ran out before the request's last step.
const UNFINISHED: u16 = 202;
/// Time limit for a request that only improves a message.
const HINT_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks that a typed name is one segment of a path, so that a request reaches the route that it is meant
/// for. The other rules for names are left to the server.
pub fn name(typed: &str) -> Result<String, String> {
    match typed {
        "" | "." | ".." => Err("a name is missing".to_owned()),
        _ if typed.contains('/') => Err("give only the name, without a slash".to_owned()),
        _ => Ok(printable(typed)),
    }
}

/// Asks for the environment of the service that is logged in. Returns `None` if the caller is not a service
/// of a project, or if the server is Vault or OpenBao.
pub async fn own_service(client: &Client) -> Result<Option<ServiceEnvironment>, Failure> {
    match client.send(Request::get(ENVIRONMENT_PATH)).await {
        Ok(answer) => Ok(Some(ServiceEnvironment::from_json(answer.data())?)),
        Err(error) if error.is_denied() || error.is_missing() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// An environment of a project, typed as `PROJECT/ENV`.
#[derive(Clone)]
pub struct Environment {
    pub project: String,
    pub name: String,
}

impl Environment {
    /// Returns this environment's API path in a collection of the project, such as `services` or `shared`.
    pub fn path(&self, folder: &str) -> String {
        format!("{API}/{}/{folder}/{}", self.project, self.name)
    }
}

impl FromStr for Environment {
    type Err = &'static str;

    fn from_str(typed: &str) -> Result<Self, Self::Err> {
        let parts = typed.trim_matches('/').split_once('/');
        let parsed = parts
            .and_then(|(project, own)| Some(Self { project: name(project).ok()?, name: name(own).ok()? }));
        parsed.ok_or("give a project and one of its environments, such as orders/prod")
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.project, self.name)
    }
}

/// Returns the request for a project's summary.
pub fn summary_request(project: &str) -> Request {
    Request::get(format!("{API}/{project}")).query("summary", "true")
}

pub async fn send(client: &Client, request: Request) -> Result<Answer, Failure> {
    client.send(request).await.map_err(with_roles)
}

/// Fails if the server's time ran out before the last step of a request.
pub fn finished(answer: Answer) -> Result<Answer, Failure> {
    match answer.status() {
        UNFINISHED => Err(Failure::refused(answer.warnings().join("\n"))),
        _ => Ok(answer),
    }
}

/// Adds a hint about the roles in a project to a refusal. The server's refusal speaks of policies, which
/// members need not know.
pub fn with_roles(error: Error) -> Failure {
    let hint = "Members see a project, maintainers change it, and administrators create and delete it. \
                'conclave project list' shows your roles";
    Failure::with_permission_hint(error, hint)
}

/// Adds to the failure of a command about an environment what the server's response does not say.
pub async fn explain(failure: Failure, client: &Client, selection: &Selection) -> Failure {
    let names = selection.project_name().zip(selection.environment_name());
    match (failure.refusal(), names) {
        (Some(ErrorCode::InvalidToken | ErrorCode::NoToken), _) => {
            failure.with_hint("Log in: conclave login")
        }
        (Some(ErrorCode::AccessRequired), Some((project, environment))) => {
            let list = ask::<ApprovalList>(client, Request::get(format!("{API}/{project}/requests"))).await;
            let rows = list.iter().flat_map(|list| &list.requests);
            let pending = rows.filter(|row| row.is_mine).map(|row| &row.request).find(|one| {
                one.kind == ApprovalKind::Access
                    && one.environment == environment
                    && one.state == ApprovalState::Pending
            });
            let Some(pending) = pending else { return failure };
            Failure::refused(format!(
                "Error: permission denied: your request for {project}/{environment} still waits for approval"
            ))
            .with_hint(&format!("To see who can approve it: conclave access show {}", printable(&pending.id)))
        }
        _ => failure,
    }
}

/// Sends a request whose answer only improves a message. Returns `None` if it fails or takes long.
pub async fn ask<T: Response>(client: &Client, request: Request) -> Option<T> {
    let answer = tokio::time::timeout(HINT_TIMEOUT, client.send(request)).await;
    T::from_json(answer.ok()?.ok()?.data()).ok()
}

/// Returns the line about a change of an environment that waits for the request `id`.
pub fn proposed(id: &str, environment: &Environment) -> String {
    let id = printable(id);
    let project = &environment.project;
    format!(
        "Proposed as {id}. It takes effect when a maintainer of {project} runs: conclave access approve {id}\n"
    )
}

/// Reports `shown` with the server's warnings. The JSON output is the response's data, without an envelope.
pub fn report(answer: &Answer, shown: String) -> Report {
    let data = object(answer.data());
    let mut report = Report::new(shown, &json!(data)).with_fields(data.clone());
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    report
}
