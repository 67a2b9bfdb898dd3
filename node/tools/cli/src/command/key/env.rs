//! `conclave env`: prints all keys of an environment for another tool.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use conclave_api::kv::VersionedSecret;
use conclave_scan::mask::hidden_parts;
use conclave_schema::Response as _;
use conclave_toolkit::env_format::Reader;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::variable_text;

use super::scope::{Scope, ScopeFlags};
use crate::output::Report;
use crate::session::Session;

#[derive(Args)]
pub struct Env {
    /// What reads the output. If it cannot get a key back unchanged, nothing is printed (exit code 2)
    #[arg(long = "for", value_name = "READER")]
    reader: ReaderName,
    #[command(flatten)]
    scope: ScopeFlags,
}

#[derive(Clone, Copy, ValueEnum)]
enum ReaderName {
    /// eval in sh or bash
    Shell,
    /// Invoke-Expression in PowerShell
    Powershell,
    /// docker run --env-file
    Docker,
    /// Docker Compose's env_file and --env-file
    #[allow(clippy::doc_markdown, reason = "this is a help text")]
    Compose,
    /// The dotenv libraries of Python and Node.js, also in Vite and Next.js
    Dotenv,
    /// The file $GITHUB_ENV of GitHub Actions
    #[allow(clippy::doc_markdown, reason = "this is a help text")]
    Github,
    /// One object whose values are strings
    Json,
}

impl From<ReaderName> for Reader {
    fn from(name: ReaderName) -> Self {
        match name {
            ReaderName::Shell => Self::Shell,
            ReaderName::Powershell => Self::Powershell,
            ReaderName::Docker => Self::Docker,
            ReaderName::Compose => Self::Compose,
            ReaderName::Dotenv => Self::Dotenv,
            ReaderName::Github => Self::Github,
            ReaderName::Json => Self::Json,
        }
    }
}

pub async fn run(args: Env, session: &Session) -> Result<Report, Failure> {
    let reader = Reader::from(args.reader);
    let variables = args.scope.enter(session, async |scope| variables(scope).await).await?;
    let text = reader.print(&variables)?;

    // The GitHub Actions runner prints these variables in the log of each later step, unless it was told to mask
    // their values. It accepts `::add-mask::` commands on standard error too.
    if reader == Reader::Github && std::env::var_os("GITHUB_ACTIONS").is_some_and(|value| value == "true") {
        for part in variables.iter().flat_map(|(name, value)| hidden_parts(name, value)) {
            if let Ok(part) = str::from_utf8(&part) {
                eprintln!(
                    "::add-mask::{}",
                    part.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A")
                );
            }
        }
    }

    let mut report = Report::text(text);
    if let Some(warning) = reader.zsh_warning(&std::env::var("SHELL").unwrap_or_default(), &variables) {
        report.warn(warning);
    }
    Ok(report)
}

/// Reads all secrets of the scope. As for `run`, each must exist, and later secrets override earlier ones.
async fn variables(scope: &Scope) -> Result<BTreeMap<String, String>, Failure> {
    let mut variables = BTreeMap::new();
    for secret in &scope.project.secrets {
        let path = scope.path(secret);
        let answer = scope.client.send(scope.read("data", secret)).await;
        let answer = answer.map_err(|error| Failure::at(&format!("{}/{path}", scope.mount()), error))?;

        let stored = VersionedSecret::from_json(answer.data())?.data.unwrap_or_default();
        let fields = scope.client.decrypt_data(&path, &stored).await?;
        variables.extend(fields.iter().map(|(name, value)| (name.clone(), variable_text(value))));
    }
    Ok(variables)
}
