//! `conclave project service`: the programs that read an environment.

use clap::{Args, Subcommand};
use conclave_api::teams::{
    AddServiceRequest, ClusterAddress, ServiceInstruction, ServiceSecretRequest, ServiceSetup,
};
use conclave_client::{Answer, Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;

use super::api::{self, Environment, report, send};
use crate::command::common::pages::{cell, with_query};
use crate::output::Report;
use crate::terminal::{self, printable_lines};

/// The server's time ran out between two steps.
const UNFINISHED: u16 = 202;

#[derive(Subcommand)]
pub enum Service {
    /// Add a service, and print the lines that start it
    Add(Box<Add>),
    /// Print those lines again, without the secret
    Show {
        #[command(flatten)]
        named: Named,
        #[command(flatten)]
        lines: Lines,
    },
    /// Give a service a new secret, and end its earlier ones with their tokens
    NewSecret {
        #[command(flatten)]
        named: Named,
        /// Keep the earlier secrets valid, such as for a second machine
        #[arg(long)]
        keep_old: bool,
        /// Do not ask for confirmation at a terminal
        #[arg(long, short)]
        yes: bool,
    },
    /// Remove a service, and end its tokens
    Remove {
        #[command(flatten)]
        named: Named,
        /// Do not ask for confirmation at a terminal
        #[arg(long, short)]
        yes: bool,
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
    /// It runs in Kubernetes, with this service account [default account: the service's name]
    #[arg(long, value_name = "NAMESPACE[/ACCOUNT]", conflicts_with = "github")]
    kubernetes: Option<String>,
    /// It runs in GitHub Actions, in this repository
    #[arg(long, value_name = "OWNER/NAME")]
    github: Option<String>,
    /// The number of the repository at GitHub [default: that of the first login]
    #[arg(long, value_name = "ID", requires = "github")]
    repository_id: Option<u64>,
    /// The number of its owner [default: that of the first login]
    #[arg(long, value_name = "ID", requires = "github")]
    repository_owner_id: Option<u64>,
    /// Only workflows of this branch; production needs this, -tag or -github-environment
    #[arg(long, value_name = "NAME", requires = "github")]
    branch: Option<String>,
    /// Only workflows of this tag; * stands for any text
    #[arg(long, value_name = "PATTERN", requires = "github")]
    tag: Option<String>,
    /// Admit workflow_run or issue_comment, although a pull request from a fork can cause them
    #[arg(long, value_name = "EVENTS", requires = "github")]
    allow_events: Option<String>,
    /// Only jobs in this environment of the repository
    #[arg(long, value_name = "NAME", requires = "github")]
    github_environment: Option<String>,
    /// The path of the login method [default: approle, kubernetes or github-actions]
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
}

impl Named {
    fn path(&self) -> String {
        format!("{}/{}", self.environment.path("services"), self.service)
    }

    fn shown(&self) -> String {
        format!("the service {} of {}", self.service, self.environment)
    }
}

impl Add {
    fn request(&self, cluster: ClusterAddress) -> AddServiceRequest {
        let (namespace, account) =
            self.kubernetes.as_deref().map(|typed| typed.split_once('/').unwrap_or((typed, ""))).unzip();
        let method = namespace.and(Some("kubernetes")).or(self.github.as_ref().and(Some("github")));
        AddServiceRequest {
            method: method.unwrap_or_default().to_owned(),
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
    let (request, lead) = match command {
        Service::Add(args) => (
            Request::post(args.named.path(), args.request(cluster).to_body()),
            format!("Success! Added {}", args.named.shown()),
        ),
        Service::Show { named, .. } => {
            (with_query(Request::get(named.path()), &cluster.to_body()), format!("For {}", named.shown()))
        }
        Service::NewSecret { named, keep_old, yes } => {
            terminal::confirm(
                &format!("Lock out {} until it has the new secret?", named.shown()),
                yes || keep_old,
            )?;
            let body = ServiceSecretRequest { keep_old, cluster }.to_body();
            let request = Request::post(format!("{}/secret", named.path()), body).long_running();
            (request, format!("Success! Made a new secret for {}", named.shown()))
        }
        Service::Remove { named, yes } => {
            terminal::confirm(&format!("Remove {}, and end its tokens?", named.shown()), yes)?;
            (Request::delete(named.path()).long_running(), format!("Success! Removed {}", named.shown()))
        }
    };
    let answer = send(client, request).await?;
    if answer.status() == UNFINISHED {
        return Err(Failure::refused(answer.warnings().join("\n")));
    }
    let setup = ServiceSetup::from_json(answer.data())?;
    let report = match lines.tool {
        Some(tool) => manifest(&answer, &setup, &tool)?,
        None => with_instructions(&answer, &setup, lead),
    };
    if setup.service.method == "kubernetes"
        && ["//127.", "//localhost", "//[::1]"].iter().any(|host| address.contains(host))
    {
        eprintln!(
            "Warning: no pod reaches {address}. With the chart, add -service-address=https://conclave.conclave.svc:8200"
        );
    }
    Ok(report)
}

/// Nothing else is printed, so that `kubectl apply` can read it.
fn manifest(answer: &Answer, setup: &ServiceSetup, tool: &str) -> Result<Report, Failure> {
    let found = setup.instructions.iter().rfind(|one| one.tool == tool).map(|one| &one.text);
    let text = found.ok_or_else(|| {
        Failure::refused(format!("the service has no manifest for {tool}: show it without -for"))
    })?;
    Ok(report(answer, printable_lines(text) + "\n"))
}

fn with_instructions(answer: &Answer, setup: &ServiceSetup, lead: String) -> Report {
    let block = |one: &ServiceInstruction| format!("# {}\n{}", cell(&one.title), printable_lines(&one.text));
    let blocks = Vec::from_iter(std::iter::once(lead).chain(setup.instructions.iter().map(block)));
    let report = report(answer, blocks.join("\n\n") + "\n");
    if setup.secret_id.is_some() { report.with_hint("The secret is not shown again.") } else { report }
}
