//! `conclave project activity`: who has changed what in a project.

use clap::Args;
use conclave_api::teams::{ActivityEntry, ActivityQuery, ProjectActivity};
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use jiff::Timestamp;
use serde_json::Value;

use super::api::{self, API, Environment};
use crate::command::audit::query::parse_since;
use crate::command::common::pages::{cell, items, table_or, time_cell, with_query};
use crate::output::Report;
use crate::session::Session;
use crate::terminal::printable;

/// The largest page that the server sends.
const PAGE_MAX: usize = 500;

#[derive(Args)]
pub struct Activity {
    /// A project, or one of its environments, such as orders/prod [default: the project of the project file]
    #[arg(value_name = "PROJECT[/ENV]")]
    place: Option<String>,
    /// Only changes since this date (2026-12-24), time (2026-12-24T08:00:00Z) or age (90m, 24h, 7d)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show at most this many changes
    #[arg(long, value_name = "COUNT", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

pub async fn run(args: Activity, session: &Session, client: &Client) -> Result<Report, Failure> {
    let (project, environment) = match args.place.as_deref().map(|typed| typed.trim_matches('/')) {
        Some(typed) if typed.contains('/') => {
            let Environment { project, name } = typed.parse().map_err(Failure::usage)?;
            (project, Some(name))
        }
        Some(typed) => (api::name(typed).map_err(Failure::usage)?, None),
        None => (session.project_name(None)?, None),
    };
    let since = args.since.as_deref().map(|text| parse_since(text, Timestamp::now())).transpose()?;
    let mut query =
        ActivityQuery { environment, since: since.map(|time| time.to_string()), ..Default::default() };

    let limit = args.limit as usize;
    let mut entries = Vec::new();
    let mut as_sent = Vec::new();
    loop {
        query.limit = Some((limit - entries.len()).min(PAGE_MAX) as u64);
        let request = with_query(Request::get(format!("{API}/{project}/activity")), &query.to_body());
        let answer = api::send(client, request).await?;
        let page = ProjectActivity::from_json(answer.data())?;
        entries.extend(page.entries);
        as_sent.extend_from_slice(items(&answer.data()["entries"]));
        query.after = page.next;
        if query.after.is_none() || entries.len() >= limit {
            break;
        }
    }

    let has_more = query.after.is_some() || entries.len() > limit;
    entries.truncate(limit);
    as_sent.truncate(limit);
    let headings = ["Time", "By", "Environment", "Version", "Change"];
    let mut report =
        Report::new(table_or(headings, &entries, row, "No changes are recorded"), &Value::from(as_sent));
    if has_more {
        report.warn("older changes are not shown: raise -limit");
    }
    Ok(report)
}

fn row(entry: &ActivityEntry) -> [String; 5] {
    [
        time_cell(&entry.time),
        printable(entry.by.as_deref().unwrap_or("unknown")),
        cell(&entry.environment),
        cell(&entry.version),
        entry.describe(printable),
    ]
}
