//! `conclave import FILE...`: adds the keys of files to environments or to a secret, and keeps their other keys.

mod keys;
mod secret;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::Args;
use conclave_api::teams::EditRequest;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::key_file::import::{Keys, Source, check_agreement};
use conclave_toolkit::project_file;
use serde_json::Map;

use self::keys::{add_to_report, report_nothing};
use super::Import;
use crate::command::common::destination;
use crate::command::key::change::{Change, ChangeFlags};
use crate::command::key::scope::{Scope, ScopeFlags};
use crate::command::key::write::set_values;
use crate::output::{Format, Report};
use crate::session::Session;

const DOUBTFUL_NAME: &str =
    "its name fits several environments, or is that of an old copy. Choose its environment with -env=NAME";

/// The flags for importing a file into a project's environment.
#[derive(Args, Default, PartialEq)]
pub struct EnvironmentFlags {
    /// The environment that gets the file's keys [env: CONCLAVE_ENV] [default: the one that the file is named for, or else
    /// that of the project file]
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
    /// The secret in that environment [default: the one that has the key, or else app]
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    #[command(flatten)]
    change: ChangeFlags,
}

/// Splits the arguments into the files and the path of a secret, if the last one is that. An argument with a slash is a
/// path, unless it has a dot or begins with a slash, and a file of that name exists.
pub fn split_arguments(arguments: &[String]) -> (&[String], Option<&str>) {
    let is_file = |last: &str| (last.contains('.') || last.starts_with('/')) && Path::new(last).exists();
    match arguments.split_last() {
        Some((last, files)) if !files.is_empty() && last.contains('/') && !is_file(last) => {
            (files, Some(last))
        }
        _ => (arguments, None),
    }
}

pub async fn run(args: Import, session: &Session) -> Result<Report, Failure> {
    let (files, path) = split_arguments(&args.sources);
    if files.iter().filter(|file| *file == "-").count() > 1 {
        return Err(Failure::usage("standard input can be used only once"));
    }
    let sources = files.iter().map(|file| keys::read(file)).collect::<Result<Vec<_>, _>>()?;
    if !args.force && !args.without_references {
        sources.iter().try_for_each(keys::refuse_references)?;
    }

    match path {
        Some(path) => secret::import(sources, path, &args, &session.client()?).await,
        None => into_environments(sources, &args, session).await,
    }
}

/// Imports each file into its environment. Every file's destination is checked before anything is written.
async fn into_environments(
    sources: Vec<Source>,
    args: &Import,
    session: &Session,
) -> Result<Report, Failure> {
    let flags =
        |env| ScopeFlags { project: args.project.clone(), env, secret: args.environment.secret.clone() };
    let given = args.environment.env.clone().or_else(project_file::environment_variable);
    let is_given = given.is_some();
    let mut reports = BTreeMap::new();

    // The first scope is used for its own files too, because entering another logs a service in again.
    let mut others = flags(given)
        .enter(session, async |scope| {
            let resolved = &scope.layout().await?.resolved;
            let usual = &resolved.environment;
            let environments = destination::environments_of(&scope.client, &resolved.project).await?;
            let mut by_environment = BTreeMap::<String, Vec<Source>>::new();
            for source in sources {
                let chosen =
                    if is_given { Some(usual.clone()) } else { environments.choose(&source.from, usual) };
                let environment = chosen.ok_or_else(|| source.from.fault(DOUBTFUL_NAME))?;
                if !args.force {
                    destination::check(&environments, &source.from, &environment)?;
                }
                by_environment.entry(environment).or_default().push(source);
            }

            by_environment.values().try_for_each(|sources| check_agreement(sources))?;
            if let Some(sources) = by_environment.remove(usual) {
                reports.insert(usual.clone(), into_environment(scope, sources, args).await?);
            }
            Ok(by_environment)
        })
        .await?;

    while let Some((environment, sources)) = others.pop_first() {
        let import = async |scope: &Scope| into_environment(scope, sources, args).await;
        match flags(Some(environment.clone())).enter(session, import).await {
            Ok(report) => reports.insert(environment, report),
            Err(failure) if reports.is_empty() || args.dry_run => return Err(failure),
            Err(failure) => {
                let done = Vec::from_iter(reports.into_keys()).join(", ");
                return Err(failure.with_hint(&format!(
                    "This was the import into {environment}. That into {done} is done."
                )));
            }
        };
    }
    combined(reports)
}

async fn into_environment(scope: &Scope, sources: Vec<Source>, args: &Import) -> Result<Report, Failure> {
    let layout = scope.layout().await?;
    let present = BTreeSet::from_iter(layout.keys());
    let (mut values, keys) = Keys::collect(sources, &present, !args.without_references);
    if values.is_empty() {
        return Ok(report_nothing(keys));
    }

    keys.link_secrets(&mut values, |key| Ok(layout.resolved.path(layout.secret_for(key)?)))?;

    let options = EditRequest { references: Some(keys.has_references()), ..EditRequest::default() };
    let change = Change { flags: args.environment.change.clone(), dry_run: args.dry_run };
    Ok(add_to_report(keys, set_values(scope, values, options, change).await?))
}

/// Joins the reports of several environments. In JSON, each is a member with its environment's name.
fn combined(mut reports: BTreeMap<String, Report>) -> Result<Report, Failure> {
    if reports.len() == 1
        && let Some((_, only)) = reports.pop_first()
    {
        return Ok(only);
    }

    let mut tables = Vec::new();
    let mut members = Map::new();
    for (environment, report) in &reports {
        tables.push(report.render(Format::Table, None)?);
        let json = serde_json::from_str(&report.render(Format::Json, None)?).unwrap_or_default();
        members.insert(environment.clone(), json);
    }

    let code = reports.values().map(Report::code).max().unwrap_or_default();
    let mut all = Report::new(tables.join("\n"), &members.into()).with_code(code);
    for (environment, report) in &reports {
        report.warnings().iter().for_each(|warning| all.warn(format!("{environment}: {warning}")));
        all = report.hints().iter().fold(all, |all, hint| all.with_hint(hint));
    }
    Ok(all)
}
