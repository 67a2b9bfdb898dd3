//! `conclave doctor`: lists the risks to a cluster, each with its remedy, and sets an exit code for scheduled
//! jobs.

use std::path::PathBuf;

use clap::Args;
use conclave_api::cluster::node::{DoctorFinding, DoctorReport, Readiness};
use conclave_api::cluster::offline::{DataInventory, DataSet};
use conclave_client::{Client, ErrorKind, Request};
use conclave_schema::{Encode as _, Response as _};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::command::common::pages::items;
use crate::local::ExamineData;
use crate::output::{Report, table};
use crate::terminal::{Progress, printable};

/// Exit code for a cluster that has at least one finding that is not ignored.
const CODE_FINDINGS: u8 = 2;

#[derive(Args)]
pub struct Doctor {
    /// Accept the findings with these codes, separated by commas; can be repeated
    #[arg(long, value_name = "CODE", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Examine the data directory of a stopped node instead of a cluster; can be repeated
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
}

impl Doctor {
    pub fn is_offline(&self) -> bool {
        !self.data_dir.is_empty()
    }
}

pub async fn run(args: Doctor, client: &Client) -> Result<Report, Failure> {
    let progress = Progress::start("Examining the cluster");
    let answer = client.send(Request::get("sys/doctor")).await;
    drop(progress);

    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => {
            if error.kind() == Some(ErrorKind::Unavailable)
                && let Some(findings) = of_outage(client).await
            {
                return report(&args, findings, "");
            }
            // Exit as for a local error, because the usual exit code of a refusal means "findings" here.
            return Err(Failure::from(error).into_local());
        }
    };

    let mut report = report(&args, answer.data().clone(), "")?;
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    Ok(report)
}

/// Builds a finding from the health of a node that is rejoining or has no majority. A node without keys or
/// data can check no token, but its health says what it waits for.
async fn of_outage(client: &Client) -> Option<Value> {
    let health = client.send(Request::get("sys/health").any_status()).await.ok()?;
    let Readiness { reasons, commands, .. } = Readiness::from_json(health.data()).ok()?;
    if !reasons.iter().any(|reason| reason.code == "rejoining" || reason.code == "no_majority") {
        return None;
    }
    let reasons: Vec<_> = reasons.into_iter().map(|reason| reason.message).collect();

    let remedy = if commands.is_empty() {
        "Start and unseal the other nodes. If this is a second site and the first site is lost, use 'conclave operator site promote'"
    } else if commands.iter().all(|command| command.contains("operator unseal")) {
        "Run each of these once for each key share that is needed"
    } else {
        "Start the other nodes, if any are down. If the node still waits then, run this. Repeat 'operator unseal' for \
         each key share that is needed"
    };
    let outage = DoctorFinding {
        code: "outage".to_owned(),
        nodes: Vec::new(),
        problem: format!("Nothing else could be examined: {}", reasons.join("; ")),
        remedy: remedy.to_owned(),
        commands,
    };
    Some(DoctorReport { findings: Some(vec![outage]), notes: Vec::new() }.to_json())
}

pub fn run_offline(args: &Doctor, examine: ExamineData) -> Result<Report, Failure> {
    let examined = examine(&args.data_dir).map_err(|reason| Failure::local(format!("Error: {reason}")))?;
    let inventory = DataInventory::from_json(&examined)?;
    let rows: Vec<_> = inventory.data.iter().map(data_row).collect();
    let data = table::columns(["Node", "Data", "Term", "Index", "Last Write", "Damage"], &rows);
    let recovery = render_recovery(&inventory);
    report(args, examined, &format!("{data}\n{recovery}\n"))
}

/// Advises how to get the cluster running again with the data that was examined.
fn render_recovery(inventory: &DataInventory) -> String {
    if inventory.can_start {
        return "Start all nodes that are left. They go on with the newest data by themselves. If they cannot, \
                'conclave doctor' says\nwhat they wait for.\n"
            .to_owned();
    }
    let Some(advice) = &inventory.recovery else {
        return "No recovery can use this data. Examine another node, or restore a backup into a new cluster.\n".to_owned();
    };

    let command = printable(&advice.command);
    if advice.unexamined.is_empty() {
        return format!(
            "Only if no majority of the nodes can serve: stop all nodes, and recover from the newest data, unless you have a\n\
             newer backup. Of the data above, that is:\n    {command}\n"
        );
    }
    format!(
        "Examine {} too. If any of them can start, start all nodes. If none can, recover only the one whose last write\n\
         is the latest, unless you have a newer backup. For the data above, this shows what that would do:\n    {command}\n",
        printable(&advice.unexamined.join(", "))
    )
}

fn data_row(set: &DataSet) -> [String; 6] {
    let [term, index, time] = match &set.extent {
        Some(extent) => {
            [extent.last_term.to_string(), extent.last_index.to_string(), printable(&extent.last_write)]
        }
        None => ["n/a"; 3].map(str::to_owned),
    };
    let folder = printable(set.folder.as_deref().unwrap_or("in use"));
    let damage = printable(set.problem.as_deref().unwrap_or("none"));
    [printable(&set.node), folder, term, index, time, damage]
}

/// Reports the findings in `examined` after `preface`. The findings that `-ignore` names do not affect the
/// exit code.
fn report(args: &Doctor, mut examined: Value, preface: &str) -> Result<Report, Failure> {
    let DoctorReport { findings, notes } = DoctorReport::from_json(&examined)?;
    let all =
        findings.ok_or_else(|| Failure::local("Error: the server's response has no list of findings"))?;
    let is_ignored = |finding: &DoctorFinding| args.ignore.contains(&finding.code);

    // The JSON output has each finding as the server has sent it.
    let sent = examined["findings"].take();
    for (name, wanted) in [("findings", false), ("ignored", true)] {
        let chosen = all.iter().zip(items(&sent)).filter(|(finding, _)| is_ignored(finding) == wanted);
        examined[name] = chosen.map(|(_, json)| json.clone()).collect();
    }

    let (ignored, findings): (Vec<_>, Vec<_>) = all.into_iter().partition(is_ignored);
    let mut report = Report::new(format!("{preface}{}", render(&findings, ignored.len())), &examined);
    for note in notes {
        report = report.with_hint(format!("Note: {note}"));
    }
    Ok(report.with_code(if findings.is_empty() { 0 } else { CODE_FINDINGS }))
}

fn render(findings: &[DoctorFinding], ignored: usize) -> String {
    let texts = |list: &[String]| list.iter().map(|text| printable(text)).collect::<Vec<_>>();
    let mut shown = String::new();
    for finding in findings {
        let nodes = texts(&finding.nodes).join(", ");
        let nodes = if nodes.is_empty() { nodes } else { format!(" ({nodes})") };
        let code = printable(&finding.code);
        let problem = printable(&finding.problem);
        let remedy = printable(&finding.remedy);
        shown.push_str(&format!("{code}{nodes}: {problem}.\n  {remedy}.\n"));
        shown.extend(texts(&finding.commands).iter().map(|command| format!("    {command}\n")));
        shown.push('\n');
    }

    let count = match findings.len() {
        0 => "No findings".to_owned(),
        1 => "1 finding".to_owned(),
        count => format!("{count} findings"),
    };
    let ignored = if ignored == 0 { String::new() } else { format!(", {ignored} ignored") };
    format!("{shown}{count}{ignored}.\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_finding_is_shown_with_its_nodes_and_commands_and_without_control_characters() {
        let read = |finding: Value| DoctorFinding::from_json(&finding).unwrap();
        let finding = json!({ "code": "c", "problem": "P", "nodes": ["n1", "n2"], "remedy": "R", "commands": ["x", "y"] });
        assert_eq!(
            render(&[read(finding)], 2),
            "c (n1, n2): P.\n  R.\n    x\n    y\n\n1 finding, 2 ignored.\n"
        );
        assert!(
            !render(&[read(json!({ "problem": "\u{1b}[2J", "commands": ["\r"] }))], 0)
                .contains(['\u{1b}', '\r'])
        );
        assert_eq!(render(&[], 0), "No findings.\n");
    }
}
