//! `conclave lease reconcile`: compares the users in databases with the leases of a mount.

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use crate::command::trimmed;
use crate::output::{Report, table};

#[derive(Args)]
pub struct Reconcile {
    /// Where the database engine is mounted, such as database/
    mount: String,
    /// Drop the users that the cluster has made and no lease knows
    #[arg(long)]
    revoke: bool,
}

/// Users that a request has dropped, and those that the leader goes on trying to drop.
const ENDED: [&str; 2] = ["revoked", "pending"];
/// Users that are left, and how many there are.
const LEFT: [(&str, &str); 2] = [("orphans", "orphan_count"), ("unknown", "unknown_count")];

pub async fn run(reconcile: Reconcile, client: &Client) -> Result<Report, Failure> {
    let mount = trimmed(&reconcile.mount);
    let databases = client.send(Request::list(format!("{mount}/config"))).await?;
    let (mut rows, mut found, mut warnings) = (Vec::new(), Map::new(), Vec::new());
    for database in databases.keys() {
        let path = format!("{mount}/reconcile/{database}");
        let mut ended = ENDED.map(|_| Vec::<Value>::new());
        let mut data = loop {
            let body = json!({ "revoke": reconcile.revoke });
            let answer = client.send(Request::post(path.as_str(), body)).await?;
            warnings.extend(answer.warnings().into_iter().map(str::to_owned));
            let data = answer.data().clone();
            // One request drops so many at most. A user who comes back would be dropped for ever.
            let mut has_more = false;
            for (state, all) in ENDED.iter().zip(&mut ended) {
                let some = data[state].as_array().cloned().unwrap_or_default();
                has_more |= some.first().is_some_and(|user| !all.contains(user));
                all.extend(some);
            }
            if !has_more {
                break data;
            }
        };
        let row = |user: &Value, state: &str| {
            [database.to_owned(), user.as_str().unwrap_or_default().to_owned(), state.to_owned()]
        };
        for (state, users) in ENDED.iter().zip(ended) {
            rows.extend(users.iter().map(|user| row(user, state)));
            data[state] = users.into();
        }
        for (state, count) in LEFT {
            let users = data[state].as_array().cloned().unwrap_or_default();
            rows.extend(users.iter().map(|user| row(user, state.trim_end_matches('s'))));
            let more = data[count].as_u64().unwrap_or_default().saturating_sub(users.len() as u64);
            if more > 0 {
                rows.push(row(&json!(format!("and {more} more")), state.trim_end_matches('s')));
            }
        }
        found.insert(database.to_owned(), data);
    }
    let shown = match rows.as_slice() {
        [] => "All users that the cluster has made are known to leases.\n".to_owned(),
        rows => table::columns(["Database", "User", "State"], rows),
    };
    let mut report = Report::new(shown, &Value::Object(found));
    warnings.into_iter().for_each(|warning: String| report.warn(warning));
    Ok(report)
}
