//! Replaces a valid token if a new login would get other policies. Conclave's own tokens follow their role, so that
//! concerns other servers, and the groups of LDAP and GitHub.
//!
//! A new token means new leases, and so restarts of applications. The role is therefore checked only at the
//! agent's start, and after a refusal.
//!
//! The old token and its leases last until their TTL ends, and stay in use if the new login fails. A lookup
//! does not show such a change. So the agent logs in once if a token from before its start is refused a request.

use conclave_api::token::TokenLookup;
use conclave_client::{Client, Request};
use conclave_toolkit::json::lenient;
use serde_json::json;
use tokio::time::Instant;

use super::{Login, Token};
use crate::cache::{CHECK_INTERVAL, Cause, Fault, look_up};

/// Limits how often refused requests with one token cause a lookup or a new login.
pub struct RoleCheck {
    /// Whether the token is from before a restart. After a refusal, such a token causes one new login even if
    /// its lookup shows no change, because not every server and login method can report that a role has
    /// changed.
    is_resumed: bool,
    /// The earliest time of the next check, or `None` if further checks would be in vain.
    next_at: Option<Instant>,
}

impl RoleCheck {
    pub fn of(token: &Token) -> Self {
        let next_at = if token.is_resumed { Instant::now() } else { Instant::now() + CHECK_INTERVAL };
        Self { is_resumed: token.is_resumed, next_at: Some(next_at) }
    }
}

impl Login<'_> {
    /// Checks whether a request was refused because the role has changed. Returns a new token if a login gives one with
    /// other policies. `client` has the token with which the request was sent.
    pub(super) async fn after_refusal(&mut self, client: &Client, check: &mut RoleCheck) -> Option<Token> {
        let is_due = check.next_at.is_some_and(|at| at <= Instant::now());
        if !is_due {
            return None;
        }
        check.next_at = Some(Instant::now() + CHECK_INTERVAL);

        let present = match look_up(client).await {
            Ok(answer) => Some(lenient::<TokenLookup>(answer.data())),
            Err(fault) if fault.cause == Cause::Outage => return None,
            Err(_) => None,
        };

        let is_outdated = present.as_ref().is_some_and(|present| present.outdated);
        if !is_outdated && !check.is_resumed {
            // Repeated lookups that are refused would raise an alert.
            if present.is_none() {
                check.next_at = None;
            }
            return None;
        }

        match self.successor(present.as_ref()).await {
            Ok(Some(token)) => return Some(token),
            Err(fault) if fault.cause == Cause::Outage => {}
            Ok(None) if check.is_resumed => check.is_resumed = false,
            // Repeated logins could lock the role out, or use up its secret ID.
            Ok(None) | Err(_) => check.next_at = None,
        }
        None
    }

    /// Logs in once, and returns the new token unless it has the same policies as the `present` one. The present
    /// token is never revoked, so that its leases stay valid until new secrets are delivered.
    pub(super) async fn successor(&mut self, present: Option<&TokenLookup>) -> Result<Option<Token>, Fault> {
        // The method `token_file` would return the same token.
        if self.credentials.token().is_some() {
            return Ok(None);
        }

        let token = Box::pin(self.log_in()).await.inspect_err(|fault| {
            warn!(
                "The token's role may have changed, but a new login fails, so the token stays in use: {fault}"
            );
        })?;

        if let Some(present) = present {
            let client = self.upstream.client.with_token(&token.secret)?;
            match look_up(&client).await.map(|answer| lenient::<TokenLookup>(answer.data())) {
                Ok(new) if new.policies == present.policies => {
                    // A proxy that caches logins, as Vault's does, returns the present token again.
                    if new.accessor != present.accessor {
                        Box::pin(revoke_unused(&client)).await;
                    }
                    return Ok(None);
                }
                // The new token's policies are unknown, and nothing else shows that the role has changed. So
                // the present token stays, and no application is restarted.
                Err(fault) if fault.cause == Cause::Outage && !present.outdated => return Err(fault),
                Ok(_) | Err(_) => {}
            }
        }

        info!("Logged in again, to get the present policies of the role");
        Ok(Some(token))
    }
}

/// Revokes the token of `client`. If that fails, the token expires with its TTL.
async fn revoke_unused(client: &Client) {
    let _is_revoked = client.send(Request::post("auth/token/revoke-self", json!({}))).await.is_ok();
}
