//! `conclave protect` and `unprotect`: guard mounts, folders, secrets and objects against deletion.

use clap::Args;
use conclave_api::kv::ProtectedPaths;
use conclave_client::{Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::command::common::change;
use crate::command::common::pages::cell;
use crate::command::trimmed;
use crate::output::{Report, table};
use crate::terminal::printable;

const API: &str = "sys/protected";

#[derive(Args)]
pub struct Protect {
    /// A mount, which then cannot be disabled or lose a key; a folder or secret, which cannot be deleted or moved; or the
    /// API path of a policy, role, group, connection or key [default: list what is protected]
    path: Option<String>,
}

#[derive(Args)]
pub struct Unprotect {
    /// The path as "conclave protect" lists it
    path: String,
}

pub async fn protect(args: Protect, client: &Client) -> Result<Report, Failure> {
    let Some(path) = args.path else {
        let answer = client.send(Request::get(API)).await?;
        let rows: Vec<_> =
            ProtectedPaths::from_json(answer.data())?.paths.iter().map(|path| [cell(path)]).collect();
        let shown = match rows.is_empty() {
            true => "Nothing that you may list is protected\n".to_owned(),
            false => table::columns(["Protected"], &rows),
        };
        return Ok(Report::new(shown, answer.data()));
    };

    let answer = change::send(client, Request::post(api_path(&path)?, json!({}))).await?;
    let path = printable(&path);
    let done = format!("Success! Protected from deletion: {path}");
    Ok(change::report(&answer, &done, &format!("Nothing changed: {path} is protected already")))
}

pub async fn unprotect(args: Unprotect, client: &Client) -> Result<Report, Failure> {
    let answer = change::send(client, Request::delete(api_path(&args.path)?)).await?;
    let path = printable(&args.path);
    let nothing = format!("Nothing changed: {path} is not among the paths that 'conclave protect' lists");
    Ok(change::report(&answer, &format!("Success! Removed the protection of: {path}"), &nothing))
}

fn api_path(path: &str) -> Result<String, Failure> {
    match trimmed(path) {
        "" => Err(Failure::usage("the path is empty: give a mount, a folder or a secret")),
        path => Ok(format!("{API}/{path}")),
    }
}

/// Refuses if one of `secrets` is known to be protected, so that the deletion of a folder does not stop halfway.
pub async fn check(secrets: &[String], client: &Client) -> Result<(), Failure> {
    // If the list cannot be read, the server still refuses each protected secret.
    let Ok(answer) = client.send(Request::get(API)).await else { return Ok(()) };
    let Ok(ProtectedPaths { paths }) = ProtectedPaths::from_json(answer.data()) else { return Ok(()) };

    // A mount's own path ends in a slash, and so covers no secret.
    let covers = |path: &&str| {
        let mut rests = secrets.iter().filter_map(|secret| secret.strip_prefix(*path));
        rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    match paths.iter().map(String::as_str).find(covers) {
        None => Ok(()),
        Some(path) => {
            // If the path needs shell quotes, the command is not put in quotation marks, because the two kinds of
            // quotes could not be told apart.
            let remedy = match crate::terminal::quoted(path) {
                word if word == path => format!("'conclave unprotect {path}' allows it"),
                word => format!("to allow it, run: conclave unprotect {word}"),
            };
            let message =
                format!("Error: {path} is protected from deletion, so nothing was deleted: {remedy}");
            Err(Failure::refused(message))
        }
    }
}
