//! `conclave token list`, and `token revoke` for all tokens of a user, a role or an entity.

use clap::Args;
use conclave_api::review::{
    MatchingToken, MatchingTokens, RevokeMatchingRequest, RevokedTokens, TokenFilter,
};
use conclave_client::{Client, Method, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::{CODE_REFUSED, Failure};
use serde_json::json;

use crate::command::access::expiry_cell;
use crate::command::common::folders::trashed_paths;
use crate::command::common::lock_out::{self, Guard};
use crate::command::common::pages::{Pages, cell, counted, table_or, time_cell};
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
    fn filter(&self) -> TokenFilter {
        TokenFilter {
            user: self.user.clone(),
            role: self.role.clone(),
            entity: self.entity.clone(),
            mount: self.mount.clone(),
        }
    }

    pub fn is_empty(&self) -> bool {
        [&self.user, &self.role, &self.entity, &self.mount].into_iter().all(Option::is_none)
    }
}

/// Whether one of the names that the server does not know seems mistyped, because no deleted user or role in the trash
/// has that name either. Returns false if the trash cannot be listed.
async fn has_mistyped_name(unknown_names: &[String], client: &Client) -> bool {
    if unknown_names.is_empty() {
        return false;
    }
    let Some(deleted) = trashed_paths(client, "auth/").await else { return false };
    let is_deleted =
        |name: &String| deleted.iter().any(|path| path.to_lowercase().ends_with(&format!("/{name}")));
    !unknown_names.iter().all(is_deleted)
}

pub async fn list(selection: &Selection, client: &Client) -> Result<Report, Failure> {
    let mut answer =
        Pages::ask(client, (Method::Get, "auth/token/search"), selection.filter().to_body(), "tokens")
            .await?;
    let tokens = MatchingTokens::from_json(&answer.data)?.tokens;
    let mut shown =
        table_or(["Accessor", "Holder", "Policies", "Issued", "Expires"], &tokens, row, "0 tokens");
    match tokens.len() {
        0 => answer.warnings.push(NO_MATCH.to_owned()),
        found => shown.push_str(&format!("\n{}\n", counted(found as u64, "token"))),
    }
    Ok(answer.report(shown))
}

fn row(token: &MatchingToken) -> [String; 5] {
    let mut holder = cell(&token.holder);
    if token.child {
        holder.push_str(" (child)");
    }
    if token.suspended {
        holder.push_str(" (suspended)");
    }
    [
        cell(&token.accessor),
        holder,
        cell(&token.policies),
        time_cell(&token.issue_time),
        expiry_cell(&token.expire_time),
    ]
}

pub async fn revoke(selection: &Selection, guard: Guard, client: &Client) -> Result<Report, Failure> {
    let mut fields = RevokeMatchingRequest { filter: selection.filter(), after: None };
    let mut progress = Some(Progress::start("Revoking tokens"));
    let mut total = None;
    let mut revoked = 0;
    let mut unknown_names = Vec::new();
    loop {
        let request = Request::post("auth/token/revoke-matching", fields.to_body()).long_running();
        let answer =
            guard.send_during(client, request, &mut progress).await.map_err(|failure| match revoked {
                0 => failure,
                _ => failure.with_hint(&format!(
                    "Revoked {} before the error: repeat the command",
                    counted(revoked, "token")
                )),
            })?;
        lock_out::pass_on_warning(&answer);

        let batch = RevokedTokens::from_json(answer.data())?;
        total = total.or(batch.total);
        revoked += batch.revoked;
        unknown_names.extend(batch.unknown_names);
        if let Some(progress) = &progress {
            progress.set(format!("Revoked {revoked} of {} tokens", total.unwrap_or_default()));
        }
        if batch.next.is_none() {
            break;
        }
        fields.after = batch.next;
    }

    // Child tokens are revoked with their parent, so no later batch counts them. The total of the first batch
    // includes them.
    let revoked = revoked.max(total.unwrap_or_default());
    if revoked == 0 {
        let mut report =
            Report::new("Nothing was revoked: 0 tokens\n", &json!({ "changed": false, "revoked": 0 }));
        report.warn(NO_MATCH);
        if has_mistyped_name(&unknown_names, client).await {
            return Ok(report
                .with_code(CODE_REFUSED)
                .with_hint("There is no user, role or entity of that name."));
        }
        return Ok(report);
    }

    Ok(Report::new(
        format!("Success! Revoked {}\n", counted(revoked, "token")),
        &json!({ "revoked": revoked }),
    ))
}
