//! `conclave env`: prints all keys of an environment for another tool.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use conclave_agent::Selection;
use conclave_api::guarded::left_out_warning;
use conclave_proto::key_name;
use conclave_scan::mask::hidden_parts;
use conclave_toolkit::env_format::Reader;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::variable_text;

use super::scope::ScopeFlags;
use crate::output::Report;
use crate::session::Session;

#[derive(Args)]
pub struct Env {
    /// What reads the output. If it cannot get a key back unchanged, nothing is printed (exit code 2)
    #[arg(long = "for", value_name = "READER")]
    reader: ReaderName,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    selection: Selection,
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
    let resolved = args.scope.enter(session, async |scope| scope.values(None).await).await?;
    let guarded = resolved.environment.secrets.iter().flat_map(|secret| &secret.guarded);
    let placeholders = Vec::from_iter(guarded.map(|found| found.placeholder.clone()));
    let fields = resolved.into_fields().into_iter().map(|(name, value)| (name, variable_text(&value)));
    let mut variables = Vec::from_iter(BTreeMap::from_iter(fields));
    let mut warnings = args.selection.narrow(&mut variables, |_| false)?;

    variables.retain(|(name, value)| {
        let problem = conclave_proto::variable::describe_erased(name, value);
        problem.map(|problem| warnings.push(format!("{problem}. It is left out"))).is_none()
    });
    let is_guarded =
        |(_, value): &mut (String, String)| placeholders.iter().any(|own| value.contains(own.as_str()));
    let left_out = Vec::from_iter(variables.extract_if(.., is_guarded).map(|(name, _)| name));
    if !left_out.is_empty() {
        warnings.push(format!("{}. Programs can use them under 'conclave run'", left_out_warning(left_out)));
    }
    // JSON sets no variable, and may be read as a complete copy.
    if reader != Reader::Json {
        warnings.extend(args.selection.remove_loader_variables(&mut variables, |_| false));
    }
    let variables = BTreeMap::from_iter(variables);

    let mut report = Report::text(reader.print(&variables)?);
    if reader == Reader::Github && std::env::var_os("GITHUB_ACTIONS").is_some_and(|value| value == "true") {
        mask_in_job(&variables);
    }
    for warning in warnings {
        report.warn(warning);
    }
    if let Some(warning) = reader.zsh_warning(&std::env::var("SHELL").unwrap_or_default(), &variables) {
        report.warn(warning);
    }
    Ok(report)
}

/// Tells the runner of GitHub Actions what to mask, because it prints the variables in the log of each later step. It
/// accepts this command on standard error too.
///
/// Only the secret parts are sent. The runner masks each line of a text by itself, even `{`, and drops every output of the
/// job that contains a masked text.
fn mask_in_job(variables: &BTreeMap<String, String>) {
    let mut masked = Vec::new();
    for (name, value) in variables {
        let parts = hidden_parts(name, value);
        if !parts.is_empty() {
            masked.push(name);
        }
        for part in parts {
            eprintln!("::add-mask::{}", part.replace('%', "%25"));
        }
    }
    if !masked.is_empty() {
        eprintln!("Masked in the job's log: {}", key_name::list(masked));
    }
}
