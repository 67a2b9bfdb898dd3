//! `conclave doctor`: what would hurt on a bad day, with its remedy, and an exit code for scheduled jobs.

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::output::Report;
use crate::terminal::{Progress, printable};

const CODE_FINDINGS: u8 = 2;

#[derive(Args)]
pub struct Doctor {
    /// Accept the findings with these codes, separated by commas; can be repeated
    #[arg(long, value_name = "CODE", value_delimiter = ',')]
    ignore: Vec<String>,
}

pub async fn run(args: Doctor, client: &Client) -> Result<Report, Failure> {
    let progress = Progress::start("Examining the cluster");
    let answer = client.send(Request::get("sys/doctor")).await;
    drop(progress);
    // The usual code of a refusal means findings here.
    let answer = answer.map_err(|error| Failure::from(error).into_local())?;
    let all = answer.data()["findings"].as_array();
    let all = all.ok_or_else(|| Failure::local("Error: the server's response has no list of findings"))?;
    let (ignored, findings): (Vec<_>, Vec<_>) =
        all.iter().partition(|finding| args.ignore.iter().any(|code| finding["code"] == *code));
    let mut report =
        Report::new(render(&findings, ignored.len()), &json!({ "findings": findings, "ignored": ignored }));
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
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
