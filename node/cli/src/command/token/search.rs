//! `conclave token list`, and `token revoke` for all tokens of a user, a role or an entity.

use clap::Args;
use conclave_client::{Client, Method, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use crate::command::common::lock_out::{self, Guard};
use crate::command::common::pages::{Pages, cell, count, counted, time_cell};
use crate::output::Report;
use crate::terminal::Progress;

const NO_MATCH: &str = "No token matches. Check the name with `conclave token list`. Batch tokens are not \
    stored, so they can be neither listed nor revoked";

#[derive(Args)]
pub struct Selection {
    /// Only the tokens of this user's logins, and their children (needs sudo)
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only the tokens of this role of a login method, or of this token role, and their children (needs sudo)
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Only the tokens of the entity with this name or ID (needs sudo)
    #[arg(long, value_name = "NAME")]
    entity: Option<String>,
    /// Only the tokens from the login method at this path; `token` for token roles
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
}

impl Selection {
    fn fields(&self) -> Map<String, Value> {
        let all =
            [("user", &self.user), ("role", &self.role), ("entity", &self.entity), ("mount", &self.mount)];
        all.into_iter().filter_map(|(name, given)| Some((name.to_owned(), json!(given.as_ref()?)))).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.fields().is_empty()
    }
}

pub async fn list(selection: &Selection, client: &Client) -> Result<Report, Failure> {
    let mut answer =
        Pages::ask(client, (Method::Get, "auth/token/search"), selection.fields().into(), "tokens").await?;
    let row = |token: &Value| {
        let mut holder = cell(&token["holder"]);
        for mark in ["child", "suspended"].into_iter().filter(|mark| token[mark] == true) {
            holder.push_str(&format!(" ({mark})"));
        }
        let expires = if token["expire_time"].is_null() {
            "never".to_owned()
        } else {
            time_cell(&token["expire_time"])
        };
        [cell(&token["accessor"]), holder, cell(&token["policies"]), time_cell(&token["issue_time"]), expires]
    };
    let mut shown = answer.table(["Accessor", "Holder", "Policies", "Issued", "Expires"], row, "0 tokens");
    match answer.rows().len() {
        0 => answer.warnings.push(NO_MATCH.to_owned()),
        found => shown.push_str(&format!("\n{}\n", counted(found as u64, "token"))),
    }
    Ok(answer.report(shown))
}

pub async fn revoke(selection: &Selection, guard: Guard, client: &Client) -> Result<Report, Failure> {
    let (mut fields, mut progress) = (selection.fields(), Some(Progress::start("Revoking tokens")));
    let (mut total, mut revoked) = (None, 0);
    loop {
        let request = Request::post("auth/token/revoke-matching", fields.clone().into()).long_running();
        let answer =
            guard.send_during(client, request, &mut progress).await.map_err(|failure| match revoked {
                0 => failure,
                _ => failure
                    .with_hint(&format!("Revoked {} before: repeat the command", counted(revoked, "token"))),
            })?;
        lock_out::pass_on_warning(&answer);
        let data = answer.data();
        total = total.or(data["total"].as_u64());
        revoked += count(&data["revoked"]);
        if let Some(progress) = &progress {
            progress.set(format!("Revoked {revoked} of {} tokens", total.unwrap_or_default()));
        }
        if data["next"].is_null() {
            break;
        }
        fields.insert("after".to_owned(), data["next"].clone());
    }
    // Children end with their parent, so later batches do not find them any more.
    let revoked = revoked.max(total.unwrap_or_default());
    if revoked == 0 {
        let mut report =
            Report::new("Nothing was revoked: 0 tokens\n", &json!({ "changed": false, "revoked": 0 }));
        report.warn(NO_MATCH);
        return Ok(report);
    }
    Ok(Report::new(
        format!("Success! Revoked {}\n", counted(revoked, "token")),
        &json!({ "revoked": revoked }),
    ))
}
