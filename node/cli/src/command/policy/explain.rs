//! `conclave policy explain`: shows which rule decides a request, and which rule would allow it.

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use crate::input;
use crate::output::{Report, table, value};

/// The command succeeded, and the request would be refused.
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
    #[arg(long)]
    accessor: Option<String>,
    /// Data of the request, for rules that restrict parameters: key=value, key=@file, key=-, @file or -
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

pub async fn run(explain: Explain, client: &Client) -> Result<Report, Failure> {
    let parameters = input::data(&explain.data)?;
    // A trailing slash stays: it distinguishes a folder from a secret of that name.
    let path = explain.path.trim_start_matches('/');
    let mut body = json!({ "path": path, "operation": explain.operation });
    if !parameters.is_empty() {
        body["parameters"] = Value::Object(parameters);
    }
    if let Some(accessor) = explain.accessor {
        body["accessor"] = accessor.into();
    }
    let answer = client.send(Request::post("sys/policies/explain", body)).await?;
    let code = if answer.data()["allowed"] == true { 0 } else { CODE_DENIED };
    Ok(Report::answer(&answer, render(answer.data())).with_code(code))
}

fn render(data: &Value) -> String {
    let mut rows = Map::new();
    if !data["path"].is_null() {
        rows.insert("path".to_owned(), data["path"].clone());
    }
    for name in ["allowed", "needed", "actions", "reason"].into_iter().filter(|name| !data[name].is_null()) {
        rows.insert(name.to_owned(), data[name].clone());
    }
    let mut text = table::map(&rows);
    let decided = list(&data["decided_by"]["rules"]).collect();
    let outranked = list(&data["outranked"]).flat_map(|grant| list(&grant["rules"])).collect();
    let void = list(&data["without_value"]).collect();
    let groups: [(&str, Vec<&Value>); 4] = [
        ("Statements", list(&data["statements"]).collect()),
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
    if let Some(rule) = data["would_allow"].as_str() {
        text.push_str(&format!("\nWould allow it, in one of the token's policies:\n{rule}"));
    }
    text
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// `path "a/*" [read list] (policy app, line 3: why)`.
fn rule_text(rule: &Value) -> String {
    let plain = |name: &str| value::plain(&rule[name]);
    let kind = if rule["statement"].is_number() { "resource" } else { "path" };
    let mut text =
        format!("{kind} \"{}\" {} (policy {}", plain("path"), plain("capabilities"), plain("policy"));
    for place in ["line", "statement"].into_iter().filter(|place| rule[place].is_number()) {
        text.push_str(&format!(", {place} {}", plain(place)));
    }
    if let Some(comment) = rule["comment"].as_str() {
        text.push_str(&format!(": {comment}"));
    }
    text + ")"
}
