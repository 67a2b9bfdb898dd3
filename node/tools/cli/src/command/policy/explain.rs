//! `conclave policy explain`: shows which rule decides a request, and which rule would allow it.

use clap::Args;
use conclave_api::policy::{ExplainRequest, ExplainedRule, Explanation};
use conclave_api::review::PrincipalName;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::Value;

use crate::input;
use crate::output::{Report, table};
use crate::terminal::printable;

/// Exit code for a request that would be refused, although the command succeeded.
const CODE_DENIED: u8 = 2;

#[derive(Args)]
pub struct Explain {
    /// Path of the request, such as secret/data/payment, or of a secret, such as secret/payment
    path: String,
    /// Operation: create, read, update, write (create and update), patch, delete, list, scan, or an action of AWS such as
    /// secretsmanager:GetSecretValue
    #[arg(long, value_name = "OPERATION", default_value = "read")]
    operation: String,
    /// Check the token with this accessor instead of the current token (needs sudo)
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    accessor: Option<String>,
    /// Check this user, role, group or entity, which needs no token (needs sudo)
    #[arg(long, conflicts_with = "accessor", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Data of the request, for rules that restrict parameters: key=value, key=@file, key=-, @file or -
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

pub async fn run(explain: Explain, client: &Client) -> Result<Report, Failure> {
    let parameters = input::data(&explain.data)?;
    // A trailing slash stays: it distinguishes a folder from a secret of that name.
    let path = explain.path.trim_start_matches('/');
    let asks_for_name = explain.name.is_some();
    let request = ExplainRequest {
        path: path.to_owned(),
        operation: explain.operation,
        parameters: (!parameters.is_empty()).then_some(&parameters),
        accessor: explain.accessor,
        name: explain.name,
        ..Default::default()
    };
    let answer = client.send(Request::post("sys/policies/explain", request.to_body())).await?;

    let explanation = Explanation::from_json(answer.data())?;
    if asks_for_name && explanation.principal.is_none() {
        return Err(Failure::refused(
            "the server runs a release that cannot explain for a name: use -accessor",
        ));
    }
    let code = if explanation.allowed { 0 } else { CODE_DENIED };
    let text = summary(answer.data()) + &rules_text(&explanation);
    Ok(Report::answer(&answer, text).with_code(code))
}

/// Formats a table of the response's fields that fit into a line, as the server has sent them.
fn summary(data: &Value) -> String {
    let mut rows = object(data).clone();
    rows.retain(|name, _| ["path", "allowed", "needed", "actions", "reason"].contains(&name.as_str()));
    table::map(&rows)
}

fn rules_text(explanation: &Explanation) -> String {
    let mut text = String::new();
    if let Some(PrincipalName { kind, name, mount, .. }) = &explanation.principal {
        let place = mount.as_ref().map(|mount| format!(" at {mount}")).unwrap_or_default();
        text.push_str(&format!(
            "\nChecked for the {} {}\n",
            kind.as_str(),
            printable(&format!("{name}{place}"))
        ));
    }
    let decided = explanation.decided_by.iter().flat_map(|grant| &grant.rules).collect();
    let outranked = explanation.outranked.iter().flat_map(|grant| &grant.rules).collect();
    let void = explanation.without_value.iter().collect();
    let groups: [(&str, Vec<&ExplainedRule>); 4] = [
        ("Statements", explanation.statements.iter().collect()),
        ("Decided by", decided),
        ("Would allow it, but are less specific", outranked),
        ("Ignored, because a template in their path has no value", void),
    ];

    for (title, rules) in groups.iter().filter(|(_, rules)| !rules.is_empty()) {
        text.push_str(&format!("\n{title}:\n"));
        for rule in rules {
            text.push_str(&format!("  {}\n", rule_text(rule)));
        }
    }
    if let Some(rule) = &explanation.would_allow {
        text.push_str(&format!("\nWould allow it, in one of the token's policies:\n{rule}"));
    }
    text
}

/// Formats a rule, such as `path "a/*" [read list] (policy app, line 3: why)`.
fn rule_text(rule: &ExplainedRule) -> String {
    let kind = if rule.statement.is_some() { "resource" } else { "path" };
    let mut text =
        format!("{kind} \"{}\" [{}] (policy {}", rule.path, rule.capabilities.join(" "), rule.policy);
    if let Some(line) = rule.line {
        text.push_str(&format!(", line {line}"));
    }
    if let Some(statement) = rule.statement {
        text.push_str(&format!(", statement {statement}"));
    }
    if let Some(comment) = &rule.comment {
        text.push_str(&format!(": {comment}"));
    }
    text + ")"
}
