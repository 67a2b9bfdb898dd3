//! `conclave project service credential list`: a service's credentials, and which of them are in use.

use conclave_api::teams::{CredentialState, ServiceCredential, ServiceCredentials};
use conclave_client::{Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;

use super::api::{report, send};
use crate::command::common::pages::{cell, table_or, time_cell};
use crate::output::Report;

pub async fn list(service_path: &str, client: &Client) -> Result<Report, Failure> {
    let answer = send(client, Request::get(format!("{service_path}/credentials")).long_running()).await?;
    let ServiceCredentials { credentials } = ServiceCredentials::from_json(answer.data())?;
    let headings = ["ID", "State", "Last used", "Valid tokens", "Created", "Created by"];
    Ok(report(
        &answer,
        table_or(headings, &credentials, row, "The service has no credential, and cannot log in"),
    ))
}

fn row(credential: &ServiceCredential) -> [String; 6] {
    let last_used = match &credential.last_used_time {
        Some(time) => time_cell(time),
        None if credential.state == CredentialState::Unused => "never".to_owned(),
        None => "unknown".to_owned(),
    };
    let until = credential.tokens_expire_time.as_ref().map(|time| format!(", until {}", time_cell(time)));
    [
        cell(&credential.id),
        cell(&credential.state),
        last_used,
        cell(&credential.token_count) + &until.unwrap_or_default(),
        time_cell(&credential.creation_time),
        cell(&credential.created_by),
    ]
}
