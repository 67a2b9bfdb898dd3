//! `conclave access` shows who may access a path, and which paths a principal may access. `policy write -dry-run` shows how a
//! new policy text would change those rights.

mod request;

use std::collections::HashMap;

use clap::Subcommand;
use conclave_api::review::{
    AccessVerdict, CitedRule, PathAccess, PolicyDryRun, PolicyDryRunRequest, PrincipalName, PrincipalReach,
    ReachReport, ReachRequest, RightsChange,
};
use conclave_api::token::{TokenLookup, TokenOrOwnRequest};
use conclave_client::{Client, Method, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::trimmed;
use crate::command::audit::query;
use crate::command::common::pages::{Pages, cell, counted, table_or, time_cell};
use crate::input;
use crate::output::{Report, table};

const BATCH_TOKENS: &str = "Batch tokens are not stored, so they are not listed.";

#[derive(Subcommand)]
pub enum Access {
    /// List the users, roles, groups, entities and tokens that may read or change a path, and by which rules
    ///
    /// Under May, write-policy changes the secret's resource policy, which can grant all the rest.
    /// read-replica reads the values in another region, read-raw gets references only as they are written,
    /// and read-key gets single keys through a share or a preview. use and use-key are the same for guarded keys. The other words name the requests of KV:
    /// update includes patches and imports, and destroy includes deleting the metadata.
    ///
    /// "With conditions" means that the rule depends on the request, and "if the template fits" that it
    /// depends on the person. Under By rule, shop:1 is line 1 of the policy shop, and shop#1 its first
    /// statement.
    ///
    /// A user of LDAP or GitHub has the groups of their last login or renewal, and (everyone) stands for all
    /// who can log in there. An entity's row has what its tokens get beyond their own policies.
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
            let shown = who_table(&PathAccess::from_json(&answer.data)?);
            Ok(answer.report(shown).with_hint(BATCH_TOKENS))
        }
        Access::Of { name, secrets } => {
            let path = format!("sys/access/of/{}", trimmed(&public_name(client, name).await?));
            let request = ReachRequest { secrets, ..ReachRequest::default() };
            let mut answer = Pages::ask(client, (Method::Get, &path), request.to_body(), "secrets").await?;
            let reach = ReachReport::from_json(&answer.data)?;

            let mut parts: Vec<String> = reach.principals.iter().map(reach_table).collect();
            if secrets {
                let readable = reach.readable.unwrap_or_default();
                let mut paths = readable.secrets;
                paths.extend(readable.other_secrets.into_iter().map(|other| other.path));
                parts.push(table_or(["May read"], &paths, |path| [cell(path)], "May read no secret"));
            } else {
                // Report null, because an empty list would say that the principal may read no secret.
                answer.data["secrets"] = Value::Null;
            }
            Ok(answer.report(parts.join("\n")))
        }
    }
}

/// Replaces a token by its accessor, and returns any other name as it is. A token must not be used as the name,
/// because the name becomes part of a request's path, which audit logs record in clear.
async fn public_name(client: &Client, name: String) -> Result<String, Failure> {
    let token = match name.as_str() {
        "-" => input::hidden_value()?,
        typed if query::is_token(typed) => name,
        _ => return Ok(name),
    };

    let body = TokenOrOwnRequest { token: Some(token.into()) }.to_body();
    let found = client.send(Request::post("auth/token/lookup", body).unwrapped()).await;
    let hint = "For an expired, revoked or unknown token, run: conclave leaked";
    let found = found.map_err(|error| Failure::from(error).with_hint(hint))?;

    let accessor = TokenLookup::from_json(found.data())?.accessor;
    if accessor.is_empty() {
        return Err(Failure::refused(
            "a batch token has no accessor: ask for its entity or role, which 'conclave token lookup' shows",
        ));
    }
    Ok(accessor)
}

/// Reports who would gain and who would lose which rights, if the policy had this text.
pub async fn dry_run(client: &Client, name: &str, policy: String) -> Result<Report, Failure> {
    let path = format!("sys/policies/dry-run/{name}");
    let body = PolicyDryRunRequest { policy }.to_body();
    let answer = Pages::ask(client, (Method::Post, &path), body, "principals").await?;
    let PolicyDryRun { principals, holders, .. } = PolicyDryRun::from_json(&answer.data)?;

    let cells =
        principals.iter().map(|row| (&row.principal, Vec::from_iter(row.changes.iter().map(change_cells))));
    let mut rows = Vec::new();
    for (who, changes) in group_tokens(cells) {
        rows.extend(changes.into_iter().map(|[path, gains, loses]| [who.clone(), path, gains, loses]));
    }

    let shown = match (rows.is_empty(), holders == 0) {
        (true, true) => "Nobody has this policy.\n".to_owned(),
        (true, false) => "Nobody would gain or lose anything.\n".to_owned(),
        (false, _) => table::columns(["Who", "Path", "Would gain", "Would lose"], &rows) + "\n",
    };
    Ok(answer.report(shown + "Nothing was written: this is a dry run.\n"))
}

fn change_cells(change: &RightsChange) -> [String; 3] {
    let mut path = cell(&change.path);
    if !change.except.is_empty() {
        path.push_str(&format!(" (except {})", names(&change.except)));
    }
    if change.conditions_change {
        path.push_str(" (its conditions change)");
    }
    [path, names(&change.gains), names(&change.loses)]
}

fn names(list: &[String]) -> String {
    if list.is_empty() { "-".to_owned() } else { cell(&list.to_vec()) }
}

fn conditions_note(has_conditions: bool) -> &'static str {
    if has_conditions { " (with conditions)" } else { "" }
}

/// Formats the time at which a credential expires.
pub fn expiry_cell(time: &Option<String>) -> String {
    time.as_ref().map_or_else(|| "never".to_owned(), time_cell)
}

/// Formats a principal's name, such as "user ann at auth/userpass/".
pub fn principal_name(principal: &PrincipalName) -> String {
    let mut name = format!("{} {}", cell(&principal.kind), cell(&principal.name));
    if let Some(mount) = &principal.mount {
        name.push_str(&format!(" at {}", cell(mount)));
    }
    if let Some(holder) = &principal.holder {
        name.push_str(&format!(" of {}", cell(holder)));
    }
    name
}

/// Returns each principal's name and cells. The tokens of one holder that have equal cells share one row,
/// because a service may have thousands of tokens.
fn group_tokens<'a, Cells: Clone + Eq + std::hash::Hash>(
    principals: impl Iterator<Item = (&'a PrincipalName, Cells)>,
) -> Vec<(String, Cells)> {
    let mut rows = Vec::<(String, Cells)>::new();
    // Maps a holder and its cells to the index of their row, and to the number of tokens in that row.
    let mut known = HashMap::new();
    for (principal, cells) in principals {
        if let Some(holder) = &principal.holder {
            let (at, count) = known.entry((holder, cells.clone())).or_insert((rows.len(), 0));
            *count += 1;
            if *count > 1 {
                rows[*at].0 = format!("{} of {}", counted(*count, "token"), cell(holder));
                continue;
            }
        }
        rows.push((principal_name(principal), cells));
    }
    rows
}

fn who_table(access: &PathAccess) -> String {
    let cells = access
        .principals
        .iter()
        .map(|row| (&row.principal, (rights_cell(&row.verdict), rules_cell(&row.verdict.rules))));
    let rows: Vec<_> = group_tokens(cells).into_iter().map(|(who, (may, rules))| [who, may, rules]).collect();
    if rows.is_empty() {
        return "No rule that you may see matches this path\n".to_owned();
    }
    table::columns(["Who", "May", "By rule"], &rows)
}

fn rights_cell(verdict: &AccessVerdict) -> String {
    if verdict.rules.iter().any(|rule| rule.policy == "root") {
        return "everything".to_owned();
    }

    let mut parts = Vec::new();
    if !verdict.may.is_empty() {
        parts.push(names(&verdict.may) + conditions_note(verdict.conditions));
    }
    if !verdict.may_if_template_fits.is_empty() {
        parts.push(format!("if the template fits: {}", names(&verdict.may_if_template_fits)));
    }
    if verdict.denied {
        parts.push(if parts.is_empty() { "nothing: denied" } else { "the rest is denied" }.to_owned());
    }
    parts.join("; ")
}

/// Formats rules, each with its policy and line, such as "shop:3 secret/data/shop/*".
fn rules_cell(rules: &[CitedRule]) -> String {
    let rule = |rule: &CitedRule| match &rule.path {
        Some(path) => format!("{} {}", rule_location(rule), cell(path)),
        None => rule_location(rule),
    };
    rules.iter().map(rule).collect::<Vec<_>>().join(", ")
}

/// Formats a rule's policy with its line or the number of its statement, such as "shop:3" or "shop#2".
fn rule_location(rule: &CitedRule) -> String {
    let line = rule.line.map(|line| format!(":{line}"));
    let statement = rule.statement.map(|number| format!("#{number}"));
    cell(&rule.policy) + &line.or(statement).unwrap_or_default()
}

fn reach_table(reach: &PrincipalReach) -> String {
    let hidden = || "(hidden)".to_owned();
    let disabled = if reach.disabled { " (disabled: it may do none of this)" } else { "" };
    let mut shown = format!("{}{disabled}\n", principal_name(&reach.principal));
    shown.push_str(&format!("Policies: {}\n", names(&reach.policies)));
    shown.push_str(&format!("Groups: {}\n\n", reach.groups.as_deref().map_or_else(hidden, names)));

    let mut rows = Vec::new();
    for grant in &reach.paths {
        let capabilities = names(&grant.capabilities) + conditions_note(grant.conditions);
        let places: Vec<_> = grant.rules.iter().map(rule_location).collect();
        rows.push([grant.path.as_ref().map_or_else(hidden, cell), capabilities, places.join(", ")]);
    }
    for rule in &reach.templates {
        let capabilities = names(rule.capabilities.as_deref().unwrap_or_default());
        rows.push([rule.path.as_ref().map_or_else(hidden, cell), capabilities, rule_location(rule)]);
    }

    // The rules of the policy `default`, which everybody has, come last.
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
        let access = PathAccess::from_json(&json!({ "principals": principals })).unwrap();
        assert_eq!(who_table(&access), expected);
    }
}
