//! `conclave operator recover`: recovery from permanent loss of quorum. Works on this machine's disk.

use std::path::PathBuf;

use clap::Args;
use conclave_api::cluster::offline::QuorumRecovery;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;

use crate::local::Recover;
use crate::output::{Report, table};

#[derive(Args)]
pub struct Recovery {
    /// Data directory of the stopped node that becomes the only member
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Use the data in this folder of the data directory, which the node has set aside
    #[arg(long, value_name = "FOLDER")]
    from: Option<String>,
    /// Apply the recovery. Without this flag the command only reports what it would do
    #[arg(long)]
    apply: bool,
}

pub async fn run(args: Recovery, recover: Recover) -> Result<Report, Failure> {
    let Recovery { data_dir, from, apply } = args;
    let done = tokio::task::spawn_blocking(move || recover(&data_dir, from.as_deref(), apply)).await;
    let report = done.map_err(|error| Failure::local(format!("the recovery stopped early: {error}")))?;
    let report = report.map_err(Failure::refused)?;
    Ok(Report::new(render(&QuorumRecovery::from_json(&report)?), &report))
}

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
             Start it; without an automatic seal, unseal it. Then join new, empty nodes. Never start a removed\n\
             member with its old data: empty its data directory first.\n"
        ),
        false => format!(
            "\nNothing was changed. With --apply, {node} becomes the only member. Removed members: {names}.\n\
             Kept: everything in this node's log, including entries that are not known to be committed.\n\
             Lost: every write that the other members acknowledged and that never reached this node. It cannot\n\
             be determined which. Run this command on every remaining node, and recover the one with the\n\
             highest last log term, then the highest last log index.\n\
             The members to remove do not respond at these addresses. If only their addresses changed, nothing\n\
             is lost: start all nodes with --join-addr and the new URL of any one of them. Otherwise never\n\
             start them again with their old data: they would form a second cluster.\n"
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
