//! `conclave status`: the seal status of a node and the leader that it knows.

use conclave_api::cluster::init::SealStatus;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::Value;

use super::activate::held_work;
use crate::command::common::one_node::{first_running, name_source};
use crate::output::{Report, table, value};

/// Exit code for a node that is running, but sealed or not initialised.
const CODE_SEALED: u8 = 2;

pub async fn run(client: &Client) -> Result<Report, Failure> {
    let first = first_running(client).await;
    let seal = first.send(Request::get("sys/seal-status")).await;
    let seal = seal.map_err(|error| Failure::from(error).into_local())?;
    let mut status = object(seal.data()).clone();

    // A sealed node does not report the leader.
    let leader = first.send(Request::get("sys/leader").any_status()).await?;
    if leader.status() == 200 {
        status.extend(object(leader.data()).clone());
    }

    let code = if status.get("sealed") == Some(&Value::Bool(false)) { 0 } else { CODE_SEALED };
    let status = Value::Object(status);
    let mut report = Report::new(render(&status)?, &status).with_code(code);
    seal.warnings().into_iter().for_each(|warning| report.warn(warning));
    Ok(name_source(report, client, &seal))
}

/// Formats the status as a table, with the leader if the response contains it. Servers differ in the fields
/// that they leave out, and a missing field has no row.
pub fn render(status: &Value) -> Result<String, Failure> {
    let seal = SealStatus::from_json(status)?;
    let mut rows: Vec<[String; 2]> = Vec::new();
    let field =
        |title: &str, name: &str| status.get(name).map(|found| [title.to_owned(), value::cell(name, found)]);

    rows.extend(field("Seal Type", "type"));
    rows.extend(field("Static Key", "static_key"));
    rows.extend(field("Initialized", "initialized"));
    rows.extend(field("Sealed", "sealed"));
    rows.extend(field("Total Shares", "n"));
    rows.extend(field("Threshold", "t"));
    if seal.sealed {
        rows.push(["Unseal Progress".to_owned(), format!("{}/{}", seal.progress, seal.threshold)]);
        rows.extend(field("Unseal Nonce", "nonce"));
    }

    rows.extend(field("Version", "version"));
    rows.extend(field("Storage Type", "storage_type"));
    rows.extend(field("Cluster Name", "cluster_name"));
    rows.extend(field("Cluster ID", "cluster_id"));
    rows.extend(field("HA Enabled", "ha_enabled"));
    rows.extend(field("HA Cluster", "leader_cluster_address"));
    if let Some(leads) = status.get("is_self").and_then(Value::as_bool) {
        rows.push(["HA Mode".to_owned(), if leads { "active" } else { "standby" }.to_owned()]);
        rows.extend(field("Active Since", "active_time"));
        if !leads {
            rows.extend(field("Active Node Address", "leader_address"));
        }
    }

    rows.extend(field("Raft Committed Index", "raft_committed_index"));
    rows.extend(field("Raft Applied Index", "raft_applied_index"));
    rows.extend(field("Serving", "serving"));
    let reasons = seal.readiness.reasons.into_iter();
    rows.extend(reasons.map(|reason| ["Not Serving Because".to_owned(), reason.message]));
    if let Some(hold) = &seal.hold {
        let since = &hold.since;
        rows.push(["Held".to_owned(), format!("since {since}, until 'conclave operator activate'")]);
        rows.push(["Waiting".to_owned(), held_work(hold).to_owned()]);
    }
    Ok(table::columns(["Key", "Value"], &rows))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sealed_node_shows_how_far_unsealing_is() {
        let status = json!({"type": "shamir", "initialized": true, "sealed": true, "n": 3, "t": 2, "progress": 1,
            "nonce": "", "version": "0.1.0", "storage_type": "raft"});
        let expect = "\
Key                Value
---                -----
Seal Type          shamir
Initialized        true
Sealed             true
Total Shares       3
Threshold          2
Unseal Progress    1/2
Unseal Nonce       n/a
Version            0.1.0
Storage Type       raft
";
        assert_eq!(render(&status).unwrap(), expect);
    }

    #[test]
    fn a_node_that_cannot_serve_says_why() {
        let status = json!({"sealed": false, "serving": false, "reasons": [
            {"code": "no_majority", "message": "no majority: 1 of 3"}, {"code": "disk_full", "message": "disk full"},
        ]});
        let expect = "\
Key                    Value
---                    -----
Sealed                 false
Serving                false
Not Serving Because    no majority: 1 of 3
Not Serving Because    disk full
";
        assert_eq!(render(&status).unwrap(), expect);
    }

    #[test]
    fn a_follower_shows_who_leads() {
        let status = json!({"sealed": false, "progress": 0, "ha_enabled": true, "is_self": false,
            "leader_address": "https://n1:8200", "raft_applied_index": 7});
        let expect = "\
Key                    Value
---                    -----
Sealed                 false
HA Enabled             true
HA Mode                standby
Active Node Address    https://n1:8200
Raft Applied Index     7
";
        assert_eq!(render(&status).unwrap(), expect);
    }
}
