//! `conclave project service`: the programs that read an environment.

use clap::{Args, Subcommand};
use conclave_api::teams::{
    AddServiceRequest, ClusterAddress, RetireRequest, ServiceInstruction, ServiceMethod,
    ServiceSecretRequest, ServiceSetup,
};
use conclave_client::{Answer, Client, Request};
use conclave_schema::{OneOf, Response};
use conclave_toolkit::failure::Failure;

use super::api::{self, Environment, report, send};
use super::credential;
use crate::command::common::pages::{cell, with_query};
use crate::output::Report;
use crate::question;
use crate::terminal::printable_lines;

#[derive(Subcommand)]
pub enum Service {
    /// Add a service, and print how to start it
    Add(Box<Add>),
    /// Print how to start a service, without its secret
    Show {
        #[command(flatten)]
        named: Named,
        #[command(flatten)]
        lines: Lines,
    },
    /// Rotate a service's credential without downtime: add one, list them, retire the old one
    #[command(subcommand)]
    Credential(Credential),
    /// After a leak: give a service a new secret, and revoke its earlier ones with their tokens at once
    NewSecret {
        #[command(flatten)]
        named: Named,
        /// Keep the earlier secrets valid, such as for a second machine
        #[arg(long)]
        keep_old: bool,
        /// Revoke the earlier secrets without asking. A script needs this flag, or -keep-old
        #[arg(long, short)]
        yes: bool,
    },
    /// Give a service that 0.6.0 or earlier has added all secrets of its environment, and not only the main one
    UseAllSecrets(Named),
    /// Remove a service, and revoke its tokens
    Remove {
        #[command(flatten)]
        named: Named,
        /// Do not ask for confirmation at a terminal
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Subcommand)]
pub enum Credential {
    /// Add a credential; the others stay valid
    Add(Named),
    /// List the credentials, with their last use
    ///
    /// A credential is in-use while it has valid tokens, which expire an hour after their last renewal.
    /// Without one, it is idle if it has logged in, unused if it never has, and unknown if that was not
    /// recorded. If it is retiring, repeat the interrupted retire.
    List(Named),
    /// Revoke one credential, with its tokens
    Retire {
        #[command(flatten)]
        named: Named,
        /// The credential's ID, from the list
        #[arg(value_parser = api::name)]
        id: String,
        /// Revoke the credential even if it is in use, or is the last one
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args)]
pub struct Named {
    /// What the service reads, such as orders/prod
    #[arg(value_name = "PROJECT/ENV")]
    environment: Environment,
    /// The service's name
    #[arg(value_parser = api::name)]
    service: String,
}

#[derive(Args, Clone, Default)]
pub struct Lines {
    /// In Kubernetes: print only the manifest for this way of delivery
    #[arg(long = "for", value_name = "TOOL", value_parser = ["run", "sync", "csi", "injector", "external-secrets", "vault-operator"])]
    tool: Option<String>,
    /// The address at which the service reaches the cluster [default: the one that you use]
    #[arg(long, value_name = "URL")]
    service_address: Option<String>,
}

#[derive(Args)]
pub struct Add {
    #[command(flatten)]
    named: Named,
    #[command(flatten)]
    lines: Lines,
    /// The service may also create and change the secrets of its environment
    #[arg(long)]
    write: bool,
    /// The service runs in Kubernetes, with this service account [default account: the service's
    /// name]
    #[arg(long, value_name = "NAMESPACE[/ACCOUNT]", conflicts_with = "ci")]
    kubernetes: Option<String>,
    /// The service runs in GitHub Actions, in this repository
    #[arg(long, value_name = "OWNER/NAME", group = "ci")]
    github: Option<String>,
    /// The numeric ID of the GitHub repository [default: that of the first login]
    #[arg(long, value_name = "ID", requires = "github")]
    repository_id: Option<u64>,
    /// The numeric ID of the repository's owner [default: that of the first login]
    #[arg(long, value_name = "ID", requires = "github")]
    repository_owner_id: Option<u64>,
    /// The service runs in GitLab CI, in the project with this ID
    #[arg(long, value_name = "PROJECT_ID", group = "ci")]
    gitlab: Option<String>,
    /// The URL of a self-managed GitLab [default: that of gitlab.com]
    #[arg(long, value_name = "URL", requires = "gitlab")]
    gitlab_url: Option<String>,
    /// Only jobs in this environment of the GitLab project
    #[arg(long, value_name = "NAME", requires = "gitlab")]
    gitlab_environment: Option<String>,
    /// Only jobs of this branch; production needs this, -tag, -github-environment or -gitlab-environment
    #[arg(long, value_name = "NAME", requires = "ci")]
    branch: Option<String>,
    /// Only jobs of this tag; * stands for any text
    #[arg(long, value_name = "PATTERN", requires = "ci")]
    tag: Option<String>,
    /// Admit events that a fork can cause: GitHub's workflow_run or issue_comment, GitLab's merge_request_event or parent_pipeline
    #[arg(long, value_name = "EVENTS", requires = "ci")]
    allow_events: Option<String>,
    /// Only jobs in this environment of the repository
    #[arg(long, value_name = "NAME", requires = "github")]
    github_environment: Option<String>,
    /// The path of the login method [default: approle, kubernetes, github-actions or gitlab-ci]
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
}

impl Named {
    fn path(&self) -> String {
        format!("{}/{}", self.environment.path("services"), self.service)
    }

    fn new_secret(&self, keep_old: bool, cluster: ClusterAddress) -> Request {
        let body = ServiceSecretRequest { keep_old, cluster }.to_body();
        Request::post(format!("{}/secret", self.path()), body).long_running()
    }

    /// Returns the advice to show with a new secret.
    fn rotation_hint(&self, keeps_old: bool) -> String {
        let Self { environment, service } = self;
        match keeps_old {
            true => format!(
                "Deploy the new credential, and retire the old one when it is idle: conclave project service credential list {environment} {service}"
            ),
            false => format!(
                "To rotate without a gap, use: conclave project service credential add {environment} {service}"
            ),
        }
    }

    fn shown(&self) -> String {
        format!("the service {} of {}", self.service, self.environment)
    }
}

impl Add {
    fn request(&self, cluster: ClusterAddress) -> AddServiceRequest {
        let (namespace, account) =
            self.kubernetes.as_deref().map(|typed| typed.split_once('/').unwrap_or((typed, ""))).unzip();
        let method = if self.kubernetes.is_some() {
            Some(ServiceMethod::Kubernetes)
        } else if self.github.is_some() {
            Some(ServiceMethod::GitHub)
        } else if self.gitlab.is_some() {
            Some(ServiceMethod::GitLab)
        } else {
            None
        };

        AddServiceRequest {
            method: method.map(OneOf::from).unwrap_or_default(),
            mount: self.mount.clone().unwrap_or_default(),
            namespace: namespace.map(str::to_owned),
            service_account: account.map(str::to_owned),
            repository: self.github.clone(),
            repository_id: self.repository_id.map(|id| id.to_string()),
            repository_owner_id: self.repository_owner_id.map(|id| id.to_string()),
            allow_events: self.allow_events.clone(),
            branch: self.branch.clone(),
            tag: self.tag.clone(),
            github_environment: self.github_environment.clone(),
            gitlab_project_id: self.gitlab.clone(),
            gitlab_url: self.gitlab_url.clone(),
            gitlab_environment: self.gitlab_environment.clone(),
            write: self.write,
            cluster,
        }
    }
}

pub async fn run(command: Service, client: &Client) -> Result<Report, Failure> {
    let urls = client.addresses().into_iter().filter(|address| address.starts_with("http"));
    let lines = match &command {
        Service::Add(args) if args.lines.tool.is_some() && args.kubernetes.is_none() => {
            return Err(Failure::usage("-for needs -kubernetes"));
        }
        Service::Add(args) => args.lines.clone(),
        Service::Show { lines, .. } => lines.clone(),
        _ => Lines::default(),
    };
    let address = lines
        .service_address
        .unwrap_or_else(|| Vec::from_iter(urls.map(|url| url.trim_end_matches('/'))).join(","));
    let cluster = ClusterAddress { address: address.clone() };

    let mut hint = String::new();
    // `lead` is the first line of the output, above the instructions for starting the service.
    let (request, lead) = match command {
        Service::Add(args) => (
            Request::post(args.named.path(), args.request(cluster).to_body()),
            format!("Success! Added {}", args.named.shown()),
        ),
        Service::Show { named, .. } => {
            (with_query(Request::get(named.path()), &cluster.to_body()), format!("For {}", named.shown()))
        }
        Service::Credential(Credential::Add(named)) => {
            hint = named.rotation_hint(true);
            (named.new_secret(true, cluster), format!("Success! Added a credential to {}", named.shown()))
        }
        Service::Credential(Credential::List(named)) => return credential::list(&named.path(), client).await,
        Service::Credential(Credential::Retire { named, id, force }) => {
            let path = format!("{}/credentials/{id}/retire", named.path());
            let request = Request::post(path, RetireRequest { force }.to_body()).long_running();
            (request, format!("Success! Retired the credential of {}", named.shown()))
        }
        Service::NewSecret { named, keep_old, yes } => {
            hint = named.rotation_hint(keep_old);
            if !keep_old {
                let shown = named.shown();
                let effects = format!("{hint}\nThis locks out {shown} until it has the new secret.");
                question::require_consent(&effects, "Revoke its earlier secrets?", yes)?;
            }
            (named.new_secret(keep_old, cluster), format!("Success! Made a new secret for {}", named.shown()))
        }
        Service::UseAllSecrets(named) => (
            Request::post(format!("{}/all-secrets", named.path()), serde_json::json!({})),
            format!("Success! All secrets go to {} from its next read on", named.shown()),
        ),
        Service::Remove { named, yes } => {
            question::double_check(&format!("Remove {}, and revoke its tokens?", named.shown()), yes)?;
            (Request::delete(named.path()).long_running(), format!("Success! Removed {}", named.shown()))
        }
    };

    let answer = api::finished(send(client, request).await?)?;
    let setup = ServiceSetup::from_json(answer.data())?;

    let report = match lines.tool {
        Some(tool) => manifest(&answer, &setup, &tool)?,
        None => with_instructions(&answer, &setup, lead, &hint),
    };

    let is_loopback = ["//127.", "//localhost", "//[::1]"].iter().any(|host| address.contains(host));
    if setup.service.method == ServiceMethod::Kubernetes && is_loopback {
        eprintln!(
            "Warning: no pod reaches {address}. With the chart, add -service-address=https://conclave.conclave.svc:8200"
        );
    }
    Ok(report)
}

/// Reports the manifest for `tool` and nothing else, so that `kubectl apply` can read it.
fn manifest(answer: &Answer, setup: &ServiceSetup, tool: &str) -> Result<Report, Failure> {
    let found = setup.instructions.iter().rfind(|one| one.tool == tool).map(|one| &one.text);
    let text = found.ok_or_else(|| {
        Failure::refused(format!("the service has no manifest for {tool}: show it without -for"))
    })?;
    Ok(report(answer, printable_lines(text) + "\n"))
}

fn with_instructions(answer: &Answer, setup: &ServiceSetup, lead: String, hint: &str) -> Report {
    let block = |one: &ServiceInstruction| format!("# {}\n{}", cell(&one.title), printable_lines(&one.text));
    let blocks = Vec::from_iter(std::iter::once(lead).chain(setup.instructions.iter().map(block)));
    let report = report(answer, blocks.join("\n\n") + "\n");
    if setup.secret_id.is_some() {
        report.with_hint(format!("The secret is not shown again. {hint}").trim_end())
    } else {
        report
    }
}
