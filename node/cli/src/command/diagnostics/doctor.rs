//! `conclave doctor`: what would hurt on a bad day, with its remedy, and an exit code for scheduled jobs.

use std::path::PathBuf;

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::local::ExamineData;
use crate::output::{Report, table};
use crate::terminal::{Progress, printable};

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
            if error.status() == Some(503)
                && let Some(findings) = of_outage(client).await
            {
                return report(&args, findings, "");
            }
            // The usual code of a refusal means findings here.
            return Err(Failure::from(error).into_local());
        }
    };
    let mut report = report(&args, answer.data().clone(), "")?;
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    Ok(report)
}

/// A node without keys or data can check no token, but its health says what it waits for.
async fn of_outage(client: &Client) -> Option<Value> {
    let health = client.send(Request::get("sys/health").any_status()).await.ok()?;
    let reasons = health.data()["reasons"].as_array()?;
    reasons.iter().find(|reason| reason["code"] == "rejoining" || reason["code"] == "no_majority")?;
    let reasons: Vec<_> = reasons.iter().filter_map(|reason| reason["message"].as_str()).collect();
    let remedy = "Start and unseal the other nodes. At a second site whose first is lost, use 'conclave operator site promote'. \
                  Otherwise, if no majority of them can serve, stop them all, and run this at each: it shows \
                  the node's data, and the command that recovers the cluster from it";
    Some(json!({ "findings": [{
        "code": "outage",
        "nodes": [],
        "problem": format!("Nothing else could be examined: {}", reasons.join("; ")),
        "remedy": remedy,
        "commands": ["conclave doctor -data-dir=DIR"],
    }] }))
}

pub fn run_offline(args: &Doctor, examine: ExamineData) -> Result<Report, Failure> {
    let examined = examine(&args.data_dir).map_err(|reason| Failure::local(format!("Error: {reason}")))?;
    let text = |value: &Value, absent: &str| match value {
        Value::Null => absent.to_owned(),
        Value::String(text) => printable(text),
        other => other.to_string(),
    };
    let columns = [
        ("node", ""),
        ("folder", "in use"),
        ("last_term", "n/a"),
        ("last_index", "n/a"),
        ("last_write", "n/a"),
        ("problem", "none"),
    ];
    let sets = examined["data"].as_array().into_iter().flatten();
    let rows: Vec<_> = sets.map(|set| columns.map(|(name, absent)| text(&set[name], absent))).collect();
    let data = table::columns(["Node", "Data", "Term", "Index", "Last Write", "Damage"], &rows);
    let recovery = match examined["recovery"]["command"].as_str() {
        Some(command) => format!(
            "Only if no majority of the nodes can serve: stop all nodes, and recover from the data with the highest term, and then\n\
             the highest index, unless you have a newer backup. Of the data above, that is:\n    {}\n",
            printable(command)
        ),
        None => {
            "No recovery can use this data. Examine another node, or restore a backup into a new cluster.\n"
                .to_owned()
        }
    };
    report(args, examined, &format!("{data}\n{recovery}\n"))
}

fn report(args: &Doctor, mut examined: Value, preface: &str) -> Result<Report, Failure> {
    let all = examined["findings"].take();
    let all = all
        .as_array()
        .ok_or_else(|| Failure::local("Error: the server's response has no list of findings"))?;
    let (ignored, findings): (Vec<_>, Vec<_>) =
        all.iter().partition(|finding| args.ignore.iter().any(|code| finding["code"] == *code));
    examined["findings"] = json!(findings);
    examined["ignored"] = json!(ignored);
    let mut report = Report::new(format!("{preface}{}", render(&findings, ignored.len())), &examined);
    for note in examined["notes"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        report = report.with_hint(format!("Note: {note}"));
    }
    Ok(report.with_code(if findings.is_empty() { 0 } else { CODE_FINDINGS }))
}

fn render(findings: &[&Value], ignored: usize) -> String {
    let text = |value: &Value| printable(value.as_str().unwrap_or_default());
    let texts = |list: &Value| list.as_array().into_iter().flatten().map(text).collect::<Vec<_>>();
    let mut shown = String::new();
    for finding in findings {
        let nodes = texts(&finding["nodes"]).join(", ");
        let nodes = if nodes.is_empty() { nodes } else { format!(" ({nodes})") };
        let [code, problem, remedy] = ["code", "problem", "remedy"].map(|name| text(&finding[name]));
        shown.push_str(&format!("{code}{nodes}: {problem}.\n  {remedy}.\n"));
        shown.extend(texts(&finding["commands"]).iter().map(|command| format!("    {command}\n")));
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
    use super::*;

    #[test]
    fn a_finding_is_shown_with_its_nodes_and_commands_and_without_control_characters() {
        let finding = json!({ "code": "c", "problem": "P", "nodes": ["n1", "n2"], "remedy": "R", "commands": ["x", "y"] });
        assert_eq!(render(&[&finding], 2), "c (n1, n2): P.\n  R.\n    x\n    y\n\n1 finding, 2 ignored.\n");
        assert!(
            !render(&[&json!({ "problem": "\u{1b}[2J", "commands": ["\r"] })], 0).contains(['\u{1b}', '\r'])
        );
        assert_eq!(render(&[], 0), "No findings.\n");
    }
}
