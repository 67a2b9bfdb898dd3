//! Narrow tokens: `conclave token create -project`, and how members list and revoke their own.

use clap::Args;
use conclave_api::token::{
    NARROW_TOKENS_PATH, NARROW_TOKENS_REVOKE_PATH, NarrowRevokeRequest, NarrowToken, NarrowTokenRequest,
    NarrowTokens,
};
use conclave_client::{Client, ErrorCode, Request};
use conclave_schema::{Deferred, OneOf, Response as _};
use conclave_toolkit::failure::Failure;

use super::TokenRef;
use crate::command::common::pages::{cell, table_or, time_cell};
use crate::output::Report;

#[derive(Args)]
#[group(multiple = true, requires_all = ["project", "environment", "access"], conflicts_with_all = [
    "policies", "explicit_max_ttl", "period", "renewable", "orphan", "no_default_policy", "use_limit", "metadata", "id",
    "kind", "role", "entity_alias",
])]
pub struct NarrowScope {
    /// Make a narrow token for one environment of this project; every member may
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// The one environment that the narrow token reaches
    #[arg(long = "env", value_name = "NAME")]
    environment: Option<String>,
    /// What the narrow token gets: the names of secrets and keys, or also their values and the use of guarded keys
    #[arg(long, value_name = "ACCESS", value_parser = ["names", "read"])]
    access: Option<String>,
}

impl NarrowScope {
    /// Returns the request that creates a narrow token, or `None` if none is asked for.
    pub fn request(&self, ttl: Option<&str>, display_name: Option<&str>) -> Option<Request> {
        let request = NarrowTokenRequest {
            project: self.project.clone()?,
            environment: self.environment.clone()?,
            access: OneOf::from_text(self.access.clone()?),
            ttl: Deferred::from_flag(ttl.map(str::to_owned)),
            display_name: display_name.unwrap_or_default().to_owned(),
        };
        Some(Request::post(NARROW_TOKENS_PATH, request.to_body()))
    }
}

pub async fn list(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get(NARROW_TOKENS_PATH)).await?;
    let tokens = NarrowTokens::from_json(answer.data())?.tokens;
    let row = |token: &NarrowToken| {
        [
            cell(&token.accessor),
            cell(&token.display_name),
            cell(&format!("{}/{}", token.project, token.environment)),
            cell(&token.access),
            time_cell(&token.issue_time),
            time_cell(&token.expire_time),
        ]
    };
    let headings = ["Accessor", "Name", "Environment", "Access", "Issued", "Expires"];
    Ok(Report::new(table_or(headings, &tokens, row, "You have no narrow token"), answer.data()))
}

/// Returns the request that revokes one of the caller's narrow tokens.
pub fn revocation(which: &TokenRef) -> Option<Request> {
    let text = which.token.clone()?;
    let request = if which.accessor {
        NarrowRevokeRequest { accessor: Some(text), token: None }
    } else {
        NarrowRevokeRequest { accessor: None, token: Some(text.into()) }
    };
    Some(Request::post(NARROW_TOKENS_REVOKE_PATH, request.to_body()))
}

/// Whether a request has failed because the caller's policies do not allow it, as those of a member do not.
pub fn is_forbidden(failure: &Failure) -> bool {
    failure.refusal() == Some(ErrorCode::NotAllowed)
}
