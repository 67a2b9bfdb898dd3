//! `conclave operator recover`: recovery from permanent loss of quorum. It asks a running node, or with
//! `-data-dir` works on the disk of a stopped one.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use conclave_api::cluster::node::Readiness;
use conclave_api::cluster::offline::QuorumRecovery;
use conclave_api::cluster::site::{ClusterRecovery, ClusterRecoveryRequest};
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use tokio::time::{Instant, sleep};

use crate::local::Local;
use crate::output::{Report, table};
use crate::session::Session;
use crate::terminal::{Progress, printable};

/// How long the command waits for the addressed node to serve again.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct Recovery {
    /// Apply the recovery. Without this flag the command only reports what it would do
    #[arg(long)]
    apply: bool,
    /// If no node can run with its data: the data directory of the stopped node that becomes the only member
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Use the data in this folder of the data directory, which the node has set aside
    #[arg(long, value_name = "FOLDER", requires = "data_dir")]
    from: Option<String>,
    /// Use the data directory even if the node has learnt that it is an older copy
    #[arg(long, requires = "data_dir")]
    force: bool,
}

pub async fn run(args: Recovery, session: &Session, local: &Local) -> Result<Report, Failure> {
    let Recovery { data_dir, from, apply, force } = args;
    let Some(data_dir) = data_dir else { return recover_running(&session.client()?, apply).await };

    let recover = local.require_server()?.recover;
    let done = tokio::task::spawn_blocking(move || recover(&data_dir, from.as_deref(), apply, force)).await;
    let report = done.map_err(|error| Failure::local(format!("the recovery stopped early: {error}")))?;
    let report = report.map_err(Failure::refused)?;
    Ok(Report::new(render(&QuorumRecovery::from_json(&report)?), &report))
}

async fn recover_running(client: &Client, apply: bool) -> Result<Report, Failure> {
    let body = ClusterRecoveryRequest { dry_run: !apply }.to_body();
    let answer = client.send(Request::post("sys/cluster/recover", body).long_running()).await?;
    let recovery = ClusterRecovery::from_json(answer.data())?;

    let mut shown = render_plan(&recovery);
    if !apply {
        shown.push_str("\nNothing was changed. To do this, add -apply.\n");
        return Ok(Report::answer(&answer, shown));
    }

    let _progress = Progress::start("Waiting for the cluster");
    if let Err(reasons) = wait_until_serving(client).await {
        return Err(Failure::refused(format!(
            "the recovery has been started, but this node does not serve yet ({reasons}): see 'conclave doctor'"
        )));
    }
    shown.push_str(
        "\nSuccess! The cluster serves again. Nodes that return rejoin by themselves, and 'conclave operator lost' lists\n\
         their writes. 'conclave doctor' says what is left to do.\n",
    );
    Ok(Report::answer(&answer, shown))
}

/// Polls the node's health until the node serves. After the timeout, fails with the last reasons that it gave.
async fn wait_until_serving(client: &Client) -> Result<(), String> {
    let deadline = Instant::now() + SERVING_TIMEOUT;
    let mut reasons = "it does not respond".to_owned();
    while Instant::now() < deadline {
        if let Ok(health) = client.send(Request::get("sys/health").any_status()).await
            && let Ok(readiness) = Readiness::from_json(health.data())
        {
            if readiness.reasons.is_empty() {
                return Ok(());
            }
            reasons =
                Vec::from_iter(readiness.reasons.iter().map(|reason| printable(&reason.message))).join("; ");
        }
        sleep(POLL).await;
    }
    Err(reasons)
}

/// Formats the plan of a recovery by running nodes: whose data is used, and what may be lost.
fn render_plan(recovery: &ClusterRecovery) -> String {
    let rows = recovery.remaining.iter().map(|data| {
        [
            printable(&data.node),
            data.last_term.to_string(),
            data.last_index.to_string(),
            printable(&data.data_time),
        ]
    });
    let mut shown = table::columns(["Node", "Term", "Index", "Last Write"], &Vec::from_iter(rows));

    shown.push_str(&format!(
        "\nThe cluster goes on with the data of {}, from {}, and without that of {}.\nIf those nodes have later changes, the following may be lost:\n",
        printable(&recovery.node),
        printable(&recovery.data_time),
        printable(&recovery.left_out.join(", "))
    ));
    for loss in &recovery.may_be_lost {
        shown.push_str(&format!("  - {}\n", printable(loss)));
    }
    shown
}

/// Formats the plan or the result of a recovery from a stopped node's data directory.
fn render(report: &QuorumRecovery) -> String {
    let rows = [
        ["Node".to_owned(), report.node.clone()],
        ["Last Log Term".to_owned(), report.last_term.to_string()],
        ["Last Log Index".to_owned(), report.last_index.to_string()],
        ["Applied Index".to_owned(), report.applied_index.to_string()],
    ];
    let mut shown = table::columns(["Key", "Value"], &rows);
    if let Some(damage) = &report.damage {
        shown.push_str(&format!(
            "\nThe data is damaged: {damage}.\nThe recovery uses a repaired copy, and keeps the original. Writes and revocations after the\n\
             index above are lost, if there were any.\n"
        ));
    }

    let node = &report.node;
    let names: Vec<_> =
        report.excluded.iter().map(|member| format!("{} ({})", member.node, member.cluster_addr)).collect();
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    shown.push_str(&match report.recovered {
        true => format!(
            "\n{node} is now the only member. Removed members: {names}.\n\
             Start this node; without an automatic seal, unseal it. Recover no other node. Join new nodes, or the removed\n\
             ones, with tokens from 'conclave join-token'. A removed member then keeps its old data aside, and\n\
             'conclave operator lost' lists the writes that only it has.\n"
        ),
        false => format!(
            "\nNothing was changed. With --apply, {node} becomes the only member. Removed members: {names}.\n\
             Kept: everything in this node's log, including entries that are not known to be committed.\n\
             Lost: every write that the other members acknowledged and that never reached this node. It cannot\n\
             be determined which. If any node still starts with its data, start all that are left instead, and\n\
             run this command without --data-dir: they then choose the newest data. Otherwise recover only the\n\
             node whose last write is the latest in 'conclave doctor -data-dir'.\n\
             The members to remove do not respond at these addresses. If only their addresses changed, nothing\n\
             is lost: start all nodes with --join-addr and the new URL of any one of them.\n"
        ),
    });
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_plan_names_removed_members_and_what_could_be_lost() {
        let report = json!({"node": "n1", "last_term": 3, "last_index": 9, "applied_index": 8, "recovered": false,
            "excluded": [{"node": "n2", "cluster_addr": "10.0.0.2:8201"}]});
        let mut report = QuorumRecovery::from_json(&report).unwrap();
        let plan = render(&report);
        for part in ["Nothing was changed", "n2 (10.0.0.2:8201)", "Lost:", "--apply", "Last Log Index    9"] {
            assert!(plan.contains(part), "{part}: {plan}");
        }
        report.recovered = true;
        assert!(render(&report).contains("n1 is now the only member. Removed members: n2"));
    }
}
