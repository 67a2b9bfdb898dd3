//! `conclave setup`: writes the project file of the current folder, after asking the cluster about the project.

use std::io::Write as _;
use std::path::Path;

use clap::Args;
use conclave_api::teams::{
    ProjectList, ProjectSummary, ResolvedEnvironment, SECRET_ITSELF, ServiceEnvironment,
};
use conclave_api::token::TokenLookup;
use conclave_client::{Client, ErrorCode, Request};
use conclave_proto::text_file;
use conclave_schema::Response as _;
use conclave_toolkit::environment::{Selection, describe_secrets};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::project_file::{self, Cluster, LOGIN_METHODS, NAME, Nearest, Project, ProjectFile};
use conclave_toolkit::token_file;
use serde_json::json;

use super::api;
use super::run::OVERRIDES;
use crate::command::trimmed;
use crate::output::Report;
use crate::renewal;
use crate::session::Session;
use crate::terminal::printable;
use crate::trust;

#[derive(Args)]
pub struct Setup {
    /// The project [default: that of this folder's file, the one with this folder's name, or your only one]
    project: Option<String>,
    /// Environment that 'conclave run' uses without -env [default: the first that is not production]
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
    /// Use only this secret of the environment; can be repeated, and later ones override earlier ones [default: all]
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    /// How 'conclave login' logs in [default: as you did, or userpass]
    #[arg(long, value_name = "METHOD", value_parser = LOGIN_METHODS)]
    login_method: Option<String>,
    /// Where that method is mounted [default: its name]
    #[arg(long, value_name = "PATH", requires = "login_method")]
    login_path: Option<String>,
    /// Role to log in with, for the method oidc
    #[arg(long, value_name = "NAME", requires = "login_method")]
    login_role: Option<String>,
}

pub async fn run(args: Setup, session: &Session) -> Result<Report, Failure> {
    let folder = std::env::current_dir()
        .map_err(|error| Failure::local(format!("cannot determine the current folder: {error}")))?;
    let client = session.client()?;
    let path = folder.join(NAME);
    let before = session.project_files()?.project.as_ref().filter(|(file, _)| *file == path);
    let project = project(&args, &client, &folder, before.map(|(_, project)| project)).await?;
    project.check().map_err(Failure::usage)?;
    let (shown, paths) = secrets_of(&client, &project).await?;
    let keeps_narrowing = args.secret.is_empty() && !project.secrets.is_empty();
    let cluster = cluster(args, session, &client).await?;

    // In a monorepo the cluster is named once, so it is left out if a parent folder's project file names it.
    let above = Nearest::find(project_file::folders(&folder).skip(1)).map_err(Failure::usage)?.cluster;
    let is_inherited = above.is_some_and(|(_, above)| above == cluster);
    let text =
        ProjectFile { project: Some(project), cluster: (!is_inherited).then(|| cluster.clone()) }.print();
    // Make sure that later commands can parse the file before it is written.
    ProjectFile::parse(&text).map_err(Failure::usage)?;

    trust::grant(&cluster)?;
    // The token that has just worked must go on working in this folder, so it is stored for the file's
    // cluster.
    let is_from_environment = Session::has_token_in_environment()?;
    if let Some(token) = session.token()?
        && !is_from_environment
    {
        let lifetime_s = session.token_path()?.and_then(|earlier| renewal::noted_lifetime_s(&earlier));
        let token_path = trust::token_path(&cluster)?;
        token_file::store_at(&token_path, token.expose())?;
        renewal::note(&token_path, lifetime_s);
    }
    std::fs::write(&path, text).map_err(|error| Failure::local(format!("cannot write {NAME}: {error}")))?;

    let shown = format!("Wrote {NAME} for {}. It has no secrets: commit it.\n", printable(&shown));
    let mut report = Report::new(shown, &json!({ "file": path.to_string_lossy(), "paths": paths }));
    if keeps_narrowing {
        report.warn("the file still names its secrets. To get all secrets of an environment, remove its line 'secrets'");
    }
    if let Err(reason) = ignore_overrides(&folder.join(".gitignore")) {
        report.warn(format!("add {OVERRIDES} to .gitignore yourself: {reason}"));
    }
    if session.environment()?.skip_verify {
        report.warn(
            "a project file cannot turn the verification of certificates off: name the CA with -ca-cert",
        );
    }
    let method = cluster.login_method.unwrap_or_default();
    Ok(report.with_hint(format!(
        "After a clone: conclave login (by {method}: see -login-method), then conclave run -- COMMAND"
    )))
}

/// Returns the secrets that a project file stands for, as text and as paths. Named secrets need not exist yet.
async fn secrets_of(client: &Client, project: &Project) -> Result<(String, Vec<String>), Failure> {
    let Project { name, mount, environment, secrets } = project.clone();
    let default_secret = SECRET_ITSELF.to_owned();
    let folder =
        ResolvedEnvironment { project: name, mount, environment, default_secret, ..Default::default() };
    let mut paths = Vec::from_iter(secrets.iter().map(|secret| folder.path(secret)));
    if !paths.is_empty() {
        return Ok((paths.join(", "), paths));
    }

    let resolved =
        match (Selection { file: Some(project.clone()), ..Selection::default() }).keys(client).await {
            // A service keeps the environment of an existing file, which it may not read.
            Err(failure) if failure.refusal() == Some(ErrorCode::NotAllowed) => folder,
            resolved => resolved?.environment,
        };
    let shown = describe_secrets(&resolved);
    paths.extend(resolved.secrets.into_iter().map(|secret| secret.path));
    if paths.is_empty() {
        paths.push(shown.clone());
    }
    Ok((shown, paths))
}

/// Chooses the project, environment and secrets for the project file. The flags take precedence over `before`,
/// which is the project in this folder's existing file.
async fn project(
    args: &Setup,
    client: &Client,
    folder: &Path,
    before: Option<&Project>,
) -> Result<Project, Failure> {
    let answer = client.send(Request::get("sys/projects")).await?;
    let projects = ProjectList::from_json(answer.data())?.projects.key_info;
    let names: Vec<_> = projects.keys().map(String::as_str).collect();

    let given = args.project.as_deref().map(trimmed);
    let (given, environment) = match given.and_then(|given| given.split_once('/')) {
        Some((name, environment)) => (Some(name), args.env.as_deref().or(Some(environment))),
        None => (given, args.env.as_deref()),
    };

    // The list of projects is empty for a service, so its project is taken from its own environment.
    if names.is_empty()
        && let Some(service) = api::own_service(client).await?
    {
        return project_of_service(&service, given, environment, &args.secret, before);
    }

    let obvious = names.iter().copied().find(|name| names.len() == 1 || folder.ends_with(name));
    let name = given.or(before.map(|project| project.name.as_str())).or(obvious);
    let is_named = |summary: &&ProjectSummary| {
        name.is_some_and(|name| has_name(&summary.name, &summary.former_names, name))
    };
    let summary = projects.values().find(is_named).ok_or_else(|| match names[..] {
        [] => {
            Failure::refused("you are in no project: ask a maintainer, or use 'conclave project create NAME'")
        }
        _ => Failure::usage(format!("name one of your projects: {}", names.join(", "))),
    })?;

    let before = before.filter(|project| has_name(&summary.name, &summary.former_names, &project.name));
    let secrets = match before {
        Some(before) if args.secret.is_empty() => before.secrets.clone(),
        _ => args.secret.clone(),
    };

    let ProjectSummary { name, environments, mount, .. } = summary;
    let found = match environment.or(before.map(|project| project.environment.as_str())) {
        Some(wanted) => environments.iter().find(|one| has_name(&one.name, &one.former_names, wanted)),
        None => environments.iter().find(|one| !one.production),
    };
    let environment = found.map(|one| one.name.clone()).ok_or_else(|| {
        let all: Vec<_> = environments.iter().map(|one| one.name.clone()).collect();
        Failure::usage(format!("name an environment of {name} with -env: {}", all.join(", ")))
    })?;
    Ok(Project { name: name.clone(), mount: trimmed(mount).to_owned(), environment, secrets })
}

/// Returns the project of the service that is logged in. `name`, `environment` and `secrets` are from the command line.
fn project_of_service(
    service: &ServiceEnvironment,
    name: Option<&str>,
    environment: Option<&str>,
    secrets: &[String],
    before: Option<&Project>,
) -> Result<Project, Failure> {
    if name.is_some_and(|name| !project_file::serves(service, name)) {
        return Err(Failure::usage(format!(
            "this service belongs to the project {}: name that one",
            service.project
        )));
    }

    if name.is_none()
        && let Some(before) = before
        && !project_file::serves(service, &before.name)
    {
        return Err(Failure::usage(format!(
            "{NAME} in this folder is for the project {}. To replace it, name this service's project: conclave setup {}",
            before.name, service.project
        )));
    }
    if let Some(asked) = environment
        && !project_file::reads_environment(service, asked)
    {
        let ServiceEnvironment { project, environment, .. } = service;
        return Err(Failure::usage(format!(
            "this service reads {project}/{environment}, not {asked}: use -env={environment}"
        )));
    }

    let mut project = Project { secrets: Vec::new(), ..Project::of_service(service) };
    if let Some(before) = before.filter(|before| project_file::serves(service, &before.name)) {
        project.environment.clone_from(&before.environment);
        project.secrets.clone_from(&before.secrets);
    }
    if let Some(environment) = environment {
        environment.clone_into(&mut project.environment);
    }
    if !secrets.is_empty() {
        project.secrets = secrets.to_vec();
    }
    Ok(project)
}

/// Whether `wanted` is the present name or one of the former names of a project or environment.
pub fn has_name(present: &str, former: &[String], wanted: &str) -> bool {
    present == wanted || former.iter().any(|name| name == wanted)
}

/// Describes the connection that has just worked, for the project file. Of an existing project file,
/// only the login settings are kept. The addresses and TLS settings are those of the connection.
async fn cluster(args: Setup, session: &Session, client: &Client) -> Result<Cluster, Failure> {
    let used = session.with_project_cluster(session.environment()?)?;
    let pem = match (used.ca_cert, used.ca_cert_pem) {
        (Some(path), _) => Some(
            text_file::read_with_line_feeds(&path)
                .map_err(|reason| Failure::usage(format!("{}: {reason}", path.display())))?,
        ),
        (None, None) if used.ca_path.is_some() => {
            return Err(Failure::usage(
                "a project file cannot name a folder of CAs: give the cluster's CA certificate with -ca-cert",
            ));
        }
        (None, pem) => pem,
    };
    let mut cluster = Cluster {
        addresses: client.addresses().into_iter().map(str::to_owned).collect(),
        tls_server_name: used.server_name,
        ca_cert: pem.as_deref().map(certificates),
        ..session.project_files()?.cluster.clone().unwrap_or_default().1
    };

    if args.login_method.is_some() {
        cluster.login_method = args.login_method;
        cluster.login_path = args.login_path;
        cluster.login_role = args.login_role;
    } else if cluster.login_method.is_none() {
        // Guess the login method from the path at which the caller's token was created: `auth/MOUNT/...`.
        let own = client.send(Request::get("auth/token/lookup-self")).await?;
        let login_path = TokenLookup::from_json(own.data())?.path;
        let mount = login_path.split('/').nth(1);
        let method = mount.filter(|mount| *mount != "token" && LOGIN_METHODS.contains(mount));
        cluster.login_method = Some(method.unwrap_or("userpass").to_owned());
    }
    Ok(cluster)
}

/// Extracts the certificates from a PEM file, which may have a private key too.
fn certificates(pem: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    let bodies = pem.split(BEGIN).skip(1).filter_map(|rest| rest.split_once("-----"));
    bodies.flat_map(|(body, _)| [BEGIN, body, "-----END CERTIFICATE-----\n"]).collect()
}

/// Adds the pattern for files of overrides to the `.gitignore` at `path`, unless it is there.
fn ignore_overrides(path: &Path) -> Result<(), String> {
    let text =
        if project_file::is_present(path)? { text_file::read_with_line_feeds(path)? } else { String::new() };
    if text.lines().any(|line| line.trim() == OVERRIDES) {
        return Ok(());
    }
    let gap = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    let file = std::fs::File::options().append(true).create(true).open(path);
    file.and_then(|mut file| writeln!(file, "{gap}{OVERRIDES}")).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service() -> ServiceEnvironment {
        ServiceEnvironment {
            project: "shop".to_owned(),
            environment: "staging".to_owned(),
            path: "secret/shop/staging/app".to_owned(),
            former_projects: vec!["store".to_owned()],
            other_environments: vec!["pr-4".to_owned()],
        }
    }

    #[test]
    fn a_service_can_name_only_an_environment_that_it_reads() {
        for (asked, is_accepted) in [("staging", true), ("pr-4", true), ("prod", false)] {
            let project = project_of_service(&service(), None, Some(asked), &[], None);
            assert_eq!(project.is_ok(), is_accepted, "{asked}");
        }
    }

    #[test]
    fn a_service_replaces_the_file_of_another_project_only_if_its_own_project_is_named() {
        for (in_file, given, is_accepted) in [
            ("mailer", None, false),
            ("mailer", Some("shop"), true),
            ("shop", None, true),
            ("store", None, true),
        ] {
            let before = Project { name: in_file.to_owned(), ..Project::of_service(&service()) };
            let project = project_of_service(&service(), given, None, &[], Some(&before));
            assert_eq!(project.is_ok(), is_accepted, "{in_file}, {given:?}");
        }
    }
}
