//! `conclave project hook`: URLs that are called when the values of an environment have changed.

use clap::{Args, Subcommand};
use conclave_api::system::ReceiverStatus;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_schema::list::KeysWithInfo;
use conclave_toolkit::failure::Failure;
use serde_json::json;

use super::api::{self, API, Environment, report, send};
use crate::command::common::pages::{cell, table_or};
use crate::command::receiver;
use crate::output::Report;
use crate::session::Session;
use crate::terminal::printable;

#[derive(Subcommand)]
pub enum Hook {
    /// Add or change a hook, without calling it
    ///
    /// The URL must have a public address, unless an administrator has opened its network in sys/config/outbound.
    /// The URL, the token and the headers are never shown again.
    ///
    /// To start a GitHub workflow, give ref=BRANCH, a token that may write Actions, and
    /// url=https://api.github.com/repos/OWNER/REPO/actions/workflows/FILE/dispatches
    Add {
        #[command(flatten)]
        hook: Named,
        /// url=URL or url=@FILE; optionally token=@FILE or token=- for "Authorization: Bearer", headers=@FILE with lines
        /// of "Name: value", ref=BRANCH for a GitHub workflow, and ca_cert=@FILE
        #[arg(required = true, value_name = "KEY=VALUE")]
        fields: Vec<String>,
    },
    /// List a project's hooks, with their last failures
    List {
        /// The project's name [default: that of the project file]
        #[arg(value_parser = api::name)]
        project: Option<String>,
    },
    /// Call a hook now, which starts a deployment
    Test(Named),
    /// Remove a hook
    Remove(Named),
}

#[derive(Args)]
pub struct Named {
    /// The environment whose values are deployed, such as orders/prod
    #[arg(value_name = "PROJECT/ENV")]
    environment: Environment,
    /// The hook's name, such as vercel
    #[arg(value_parser = receiver::name)]
    name: String,
}

impl Named {
    fn path(&self) -> String {
        format!("{}/{}", self.environment.path("hooks"), self.name)
    }
}

pub async fn run(command: Hook, session: &Session, client: &Client) -> Result<Report, Failure> {
    match command {
        Hook::Add { hook, fields } => {
            let answer = send(client, Request::post(hook.path(), receiver::settings(&fields)?)).await?;
            let Named { environment, name } = hook;
            let shown = format!(
                "Success! {name} is called whenever the values of {environment} change. \
                 To deploy now: conclave project hook test {environment} {name}\n{}",
                receiver::key_line(&answer)?
            );
            Ok(report(&answer, shown))
        }
        Hook::List { project } => {
            let project = session.project_name(project)?;
            let answer = send(client, Request::get(format!("{API}/{project}/hooks"))).await?;
            let hooks = Vec::from_iter(KeysWithInfo::<ReceiverStatus>::from_json(answer.data())?.key_info);
            let headings = ["Environment", "Name", "Host", "Headers", "Waiting", "Failure"];
            let none = "There are no hooks. To add one: conclave project hook add PROJECT/ENV NAME url=URL";
            Ok(Report::new(table_or(headings, &hooks, row, none), &answer.data()["key_info"]))
        }
        Hook::Test(hook) => {
            send(client, Request::post(format!("{}/test", hook.path()), json!({})).long_running()).await?;
            Ok(Report::text(format!("Success! The hook {} has accepted the call\n", hook.name)))
        }
        Hook::Remove(hook) => {
            send(client, Request::delete(hook.path())).await?;
            Ok(Report::text(format!("Success! Removed the hook {} of {}\n", hook.name, hook.environment)))
        }
    }
}

fn row((place, hook): &(String, ReceiverStatus)) -> [String; 6] {
    let (environment, name) = place.split_once('/').unwrap_or_default();
    [
        printable(environment),
        printable(name),
        cell(&hook.host),
        cell(&hook.headers),
        cell(&hook.waiting),
        cell(&hook.failure),
    ]
}
