//! `conclave logout`: revokes the token that a login has stored, and forgets it.

use clap::Args;
use conclave_api::token::TokenLookup;
use conclave_client::{Client, ErrorCode, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::token_file;
use serde_json::json;

use crate::command::common::change;
use crate::command::common::lock_out::{self, Guard};
use crate::output::Report;
use crate::question;
use crate::renewal;
use crate::session::Session;

const KEPT: &str = "The token is still stored. To forget it without revoking it: conclave logout -no-revoke";
const IN_ENVIRONMENT: &str = "a token is set in the environment (CONCLAVE_TOKEN, VAULT_TOKEN or BAO_TOKEN), and commands go on using it: unset it";
const ROOT_EFFECTS: &str = "The stored token is a root token, and all its child tokens are revoked with it. If it is the last one, \
    you need the key shares or the seal to get a new one. (-no-revoke only forgets it.)";

#[derive(Args)]
pub struct Logout {
    /// Only forget the token: it stays valid
    #[arg(long)]
    no_revoke: bool,
    /// Revoke a root token, or the last administrator's token, without asking
    #[arg(long)]
    yes: bool,
}

pub async fn run(args: Logout, session: &Session) -> Result<Report, Failure> {
    let path = session.token_path()?;
    let mut report = match token_file::read(path.as_deref())? {
        None => change::nothing("Nothing was done: no token is stored"),
        Some(token) => {
            let not_revoked = match args.no_revoke {
                true => Some("it was not revoked"),
                false => revoke(&session.client_with(Some(token))?, args.yes).await?,
            };
            token_file::remove(path.as_deref())?;
            if let Some(path) = &path {
                renewal::note(path, None);
            }
            let message = not_revoked.map_or_else(
                || "Success! Revoked and forgot the stored token\n".to_owned(),
                |reason| format!("Forgot the stored token: {reason}\n"),
            );
            Report::new(message, &json!({ "revoked": not_revoked.is_none() }))
        }
    };

    if Session::has_token_in_environment()? {
        report.warn(IN_ENVIRONMENT);
    }
    Ok(report)
}

/// Revokes the client's token. If the token is already invalid or is a batch token, which cannot be revoked,
/// returns that reason instead of an error, so that the logout goes on.
async fn revoke(client: &Client, yes: bool) -> Result<Option<&'static str>, Failure> {
    // Ask before a root token is revoked. A token that may not look itself up is not a root token.
    let mut guard = Guard { yes };
    if !yes
        && let Ok(own) = client.send(Request::get("auth/token/lookup-self")).await
        && TokenLookup::from_json(own.data())?.policies.iter().any(|policy| policy == "root")
    {
        question::require_consent(ROOT_EFFECTS, "Revoke it?", false)?;
        guard.yes = true;
    }

    match guard.send(client, Request::post("auth/token/revoke-self", json!({}))).await {
        Ok(answer) => {
            lock_out::pass_on_warning(&answer);
            Ok(None)
        }
        Err(failure) => match failure.refusal() {
            Some(ErrorCode::InvalidToken) => Ok(Some("this cluster does not accept it any more")),
            Some(ErrorCode::BatchToken) => Ok(Some("it is a batch token, and valid until it expires")),
            _ => Err(failure.with_hint(KEPT)),
        },
    }
}
