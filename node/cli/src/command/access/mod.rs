//! `conclave access`, and `policy write -dry-run`: who may reach a path, what somebody may reach, and how that would change.

mod request;

use std::collections::HashMap;

use clap::Subcommand;
use conclave_client::{Client, Method, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::trimmed;
use crate::command::audit::query;
use crate::command::common::pages::{Pages, cell, counted, items};
use crate::input;
use crate::output::{Report, table};

#[derive(Subcommand)]
pub enum Access {
    /// List the users, roles, groups, entities and tokens that may read or change a path, and by which rules
    Who {
        /// A secret as `kv get` takes it, such as secret/payment, or any other path of the API
        path: String,
    },
    /// List all that a user, role, group, entity, token or access key may reach
    Of {
        /// Its name, an accessor, or the ID of an entity or access key; - reads a token from standard input
        name: String,
        /// Also list the secrets that it may read
        #[arg(long)]
        secrets: bool,
    },
    #[command(flatten)]
    Requests(request::Requests),
}

pub async fn run(access: Access, client: &Client) -> Result<Report, Failure> {
    match access {
        Access::Requests(command) => request::run(command, client).await,
        Access::Who { path } => {
            let path = format!("sys/access/who/{}", trimmed(&path));
            let answer = Pages::ask(client, (Method::Get, &path), json!({}), "principals").await?;
            let shown = who_table(&answer.data);
            Ok(answer.report(shown))
        }
        Access::Of { name, secrets } => {
            let path = format!("sys/access/of/{}", trimmed(&public_name(client, name).await?));
            let mut answer =
                Pages::ask(client, (Method::Get, &path), json!({ "secrets": secrets }), "secrets").await?;
            let mut parts: Vec<String> = items(&answer.data["principals"]).iter().map(reach_table).collect();
            if secrets {
                let others = items(&answer.data["other_secrets"]).iter().map(|other| &other["path"]);
                let rows: Vec<_> = answer.rows().iter().chain(others).map(|path| [cell(path)]).collect();
                parts.push(if rows.is_empty() {
                    "May read no secret\n".to_owned()
                } else {
                    table::columns(["May read"], &rows)
                });
            } else {
                answer.data["secrets"] = Value::Null;
            }
            Ok(answer.report(parts.join("\n")))
        }
    }
}

/// A token becomes its accessor: the name is part of a path, which audit logs have in clear.
async fn public_name(client: &Client, name: String) -> Result<String, Failure> {
    let token = match name.as_str() {
        "-" => input::hidden_value()?,
        typed if query::is_token(typed) => name,
        _ => return Ok(name),
    };
    let found = client.send(Request::post("auth/token/lookup", json!({ "token": token })).unwrapped()).await;
    let hint = "For a token that has ended or is unknown, run: conclave leaked";
    let found = found.map_err(|error| Failure::from(error).with_hint(hint))?;
    let accessor =
        found.data()["accessor"].as_str().filter(|accessor| !accessor.is_empty()).map(str::to_owned);
    accessor.ok_or_else(|| {
        Failure::refused(
            "a batch token has no accessor: ask for its entity or role, which 'conclave token lookup' shows",
        )
    })
}

/// Who would gain and who would lose what, if the policy had this text.
pub async fn dry_run(client: &Client, name: &str, policy: String) -> Result<Report, Failure> {
    let path = format!("sys/policies/dry-run/{name}");
    let answer = Pages::ask(client, (Method::Post, &path), json!({ "policy": policy }), "principals").await?;
    let mut rows = Vec::new();
    for (who, changes) in
        grouped(&answer.data, |principal| items(&principal["changes"]).iter().map(change).collect::<Vec<_>>())
    {
        rows.extend(changes.into_iter().map(|[path, gains, loses]| [who.clone(), path, gains, loses]));
    }
    let shown = match (rows.is_empty(), answer.data["holders"] == 0) {
        (true, true) => "Nobody has this policy.\n".to_owned(),
        (true, false) => "Nobody would gain or lose anything.\n".to_owned(),
        (false, _) => table::columns(["Who", "Path", "Would gain", "Would lose"], &rows) + "\n",
    };
    Ok(answer.report(shown + "Nothing was written: this is a dry run.\n"))
}

fn change(change: &Value) -> [String; 3] {
    let mut path = cell(&change["path"]);
    if !items(&change["except"]).is_empty() {
        path.push_str(&format!(" (except {})", names(&change["except"])));
    }
    if change["conditions_change"] == true {
        path.push_str(" (its conditions change)");
    }
    [path, names(&change["gains"]), names(&change["loses"])]
}

fn names(list: &Value) -> String {
    if items(list).is_empty() { "-".to_owned() } else { cell(list) }
}

/// Such as "user ann at auth/userpass/".
pub fn principal_name(principal: &Value) -> String {
    let mut name = format!("{} {}", cell(&principal["kind"]), cell(&principal["name"]));
    for (member, word) in [("mount", "at"), ("holder", "of")] {
        if principal[member].is_string() {
            name.push_str(&format!(" {word} {}", cell(&principal[member])));
        }
    }
    name
}

/// Each principal's name and cells. A service may have thousands of tokens: those of one holder with equal cells are one row.
fn grouped<Cells: Clone + Eq + std::hash::Hash>(
    data: &Value,
    cells_of: impl Fn(&Value) -> Cells,
) -> Vec<(String, Cells)> {
    let (mut rows, mut known) = (Vec::<(String, Cells)>::new(), HashMap::new());
    for principal in items(&data["principals"]) {
        let cells = cells_of(principal);
        if let Some(holder) = principal["holder"].as_str() {
            let (at, count) = known.entry((holder, cells.clone())).or_insert((rows.len(), 0));
            *count += 1;
            if *count > 1 {
                rows[*at].0 = format!("{} of {}", counted(*count, "token"), cell(&principal["holder"]));
                continue;
            }
        }
        rows.push((principal_name(principal), cells));
    }
    rows
}

fn who_table(data: &Value) -> String {
    let rows = grouped(data, |principal| (may(principal), rules(&principal["rules"])));
    let rows: Vec<_> = rows.into_iter().map(|(who, (may, rules))| [who, may, rules]).collect();
    if rows.is_empty() {
        return "No rule that you may see matches this path\n".to_owned();
    }
    table::columns(["Who", "May", "By rule"], &rows)
}

fn may(principal: &Value) -> String {
    if items(&principal["rules"]).iter().any(|rule| rule["policy"] == "root") {
        return "everything".to_owned();
    }
    let has = |member: &str| !items(&principal[member]).is_empty();
    let mut parts = Vec::new();
    if has("may") {
        let conditions = if principal["conditions"] == true { " (with conditions)" } else { "" };
        parts.push(names(&principal["may"]) + conditions);
    }
    if has("may_if_template_fits") {
        parts.push(format!("if the template fits: {}", names(&principal["may_if_template_fits"])));
    }
    if principal["denied"] == true {
        parts.push(if parts.is_empty() { "nothing: denied" } else { "the rest is denied" }.to_owned());
    }
    parts.join("; ")
}

/// Such as "shop:3 secret/data/shop/*", with the line of the policy.
fn rules(rules: &Value) -> String {
    let rule = |rule: &Value| match rule["path"].is_string() {
        true => format!("{} {}", place(rule), cell(&rule["path"])),
        false => place(rule),
    };
    items(rules).iter().map(rule).collect::<Vec<_>>().join(", ")
}

fn place(rule: &Value) -> String {
    let line = rule["line"].as_u64().map(|line| format!(":{line}"));
    let statement = || rule["statement"].as_u64().map(|number| format!("#{number}"));
    cell(&rule["policy"]) + &line.or_else(statement).unwrap_or_default()
}

fn reach_table(principal: &Value) -> String {
    let disabled = if principal["disabled"] == true { " (disabled: it may do none of this)" } else { "" };
    let mut shown = format!("{}{disabled}\n", principal_name(principal));
    shown.push_str(&format!("Policies: {}\n", names(&principal["policies"])));
    let groups = principal.get("groups").map_or_else(|| "(hidden)".to_owned(), names);
    shown.push_str(&format!("Groups: {groups}\n\n"));
    let row = |grant: &Value, rules: String| {
        let path = if grant["path"].is_string() { cell(&grant["path"]) } else { "(hidden)".to_owned() };
        let conditions = if grant["conditions"] == true { " (with conditions)" } else { "" };
        [path, names(&grant["capabilities"]) + conditions, rules]
    };
    let places = |grant: &Value| items(&grant["rules"]).iter().map(place).collect::<Vec<_>>().join(", ");
    let mut rows: Vec<_> = items(&principal["paths"]).iter().map(|grant| row(grant, places(grant))).collect();
    rows.extend(items(&principal["templates"]).iter().map(|rule| row(rule, place(rule))));
    // What everybody has comes last.
    rows.sort_by_key(|[.., rules]| rules.split(':').next() == Some("default"));
    shown + &table::columns(["Path", "Capabilities", "By rule"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_tokens_of_one_holder_are_one_row_and_names_are_escaped() {
        let rules = json!([{ "policy": "shop", "line": 2, "path": "kv/*" }]);
        let token = |name: &str, holder: &str| json!({ "kind": "token", "name": name, "holder": holder, "may": ["read"], "rules": rules });
        let denied =
            json!({ "kind": "entity", "name": "e\x1b[2J", "denied": true, "rules": [{ "policy": "hr" }] });
        let principals = [denied, token("a1", "role web"), token("a2", "token-ci"), token("a3", "role web")];
        let expected = "\
Who                     May                By rule
---                     ---                -------
entity e\\u{1b}[2J       nothing: denied    hr
2 tokens of role web    read               shop:2 kv/*
token a2 of token-ci    read               shop:2 kv/*
";
        assert_eq!(who_table(&json!({ "principals": principals })), expected);
    }
}
