//! Gives secrets to files and to a process, and again when they change.

use std::fmt::Display;
use std::process::Command;
use std::time::Duration;

use conclave_client::Client;
use tokio::sync::watch;

use super::access::Access;
use super::config::{Config, Content, Destination, KubernetesSecret, Process, Template};
use super::file;
use super::kubernetes::secrets::{Cluster, Data};
use super::reports::Reports;
use super::secrets::Secrets;
use super::template::{self, Rendered, Written};
use crate::command::run::child::{self, Child};
use crate::failure::Failure;

/// Changes that come together are written together.
const CHANGES_SETTLE: Duration = Duration::from_millis(100);
/// A template that asks for more and more secrets in a row does not end.
const ROUNDS_MAX: usize = 50;

/// Renders all templates of the configuration, for as long as the agent runs, or once if `exits`. Returns an exit code. `client`: without a
/// token.
pub async fn deliver(
    config: &Config,
    client: &Client,
    mut access: watch::Receiver<Access>,
    reports: &Reports,
    exits: bool,
) -> Result<i32, Failure> {
    let first = access.wait_for(|access| matches!(access, Access::Token(_) | Access::Offline)).await;
    let first = first.map_err(|_| Failure::local("the login has ended"))?.clone();
    let kubernetes = &config.kubernetes;
    if config.templates.is_empty() && config.process.is_none() && kubernetes.secrets.is_empty() {
        return if exits && first.token().is_some() { Ok(0) } else { std::future::pending().await };
    }
    let mut delivery = Delivery {
        config,
        client,
        access,
        reports,
        secrets: Secrets::new(allowed(client, &first)?, config.refresh),
        kubernetes: (!kubernetes.secrets.is_empty()).then(|| Cluster::new(kubernetes)).transpose()?,
    };
    match &config.process {
        Some(process) => delivery.run_process(process).await,
        None => delivery.write_files(exits).await.map(|()| 0),
    }
}

/// The client for what the agent may do.
fn allowed(client: &Client, access: &Access) -> Result<Client, Failure> {
    match access.token() {
        Some(token) => Ok(client.with_token(token)?),
        None => Ok(client.offline()),
    }
}

struct Delivery<'d> {
    config: &'d Config,
    client: &'d Client,
    access: watch::Receiver<Access>,
    reports: &'d Reports,
    secrets: Secrets,
    kubernetes: Option<Cluster>,
}

impl Delivery<'_> {
    /// The output of a template, once all secrets are there that it needs.
    async fn render(&mut self, content: &Content) -> Result<(String, Vec<Written>), Failure> {
        let fault = |why: &dyn Display| Failure::refused(format!("{}: {why}", content.name));
        for _ in 0..ROUNDS_MAX {
            match template::render(content, self.secrets.known()) {
                Rendered::Text(text, written) => return Ok((text, written)),
                Rendered::Failed(why) => return Err(fault(&why)),
                Rendered::Missing(questions) => {
                    self.secrets.read(&questions).await.map_err(|failure| fault(&failure))?;
                }
            }
        }
        Err(fault(&"it asks for more and more secrets"))
    }

    /// Waits for changes, and reads what has changed. Returns when there may be something new.
    async fn wait(&mut self) {
        let changed = tokio::select! {
            changed = self.secrets.changed() => changed,
            Ok(()) = self.access.changed() => {
                let access = self.access.borrow_and_update().clone();
                // Without a token, it goes on with the client that it has: no node responds anyway.
                if access.token().is_some()
                    && let Ok(client) = allowed(self.client, &access)
                {
                    self.secrets.use_client(client);
                }
                return;
            }
        };
        tokio::time::sleep(CHANGES_SETTLE).await;
        if let Err(failure) = self.secrets.read(&changed).await {
            eprintln!("{failure}\n  What was written stays as it is");
        }
    }

    async fn write_files(&mut self, exits: bool) -> Result<(), Failure> {
        loop {
            let mut is_whole = true;
            let mut done = Vec::new();
            for template in &self.config.templates {
                done.push(self.write_file(template).await);
            }
            for secret in &self.config.kubernetes.secrets {
                done.push(self.write_secret(secret).await);
            }
            for failure in done.into_iter().filter_map(Result::err) {
                if self.config.exit_on_failure {
                    return Err(failure);
                }
                eprintln!("{failure}");
                is_whole = false;
            }
            if exits && is_whole {
                return Ok(());
            }
            if is_whole {
                self.secrets.report(self.reports).await;
            }
            self.wait().await;
        }
    }

    async fn write_file(&mut self, template: &Template) -> Result<(), Failure> {
        let (text, written) = self.render(&template.content).await?;
        let mut files: Vec<(&Destination, String)> = Vec::new();
        for one in &written {
            let before = files.iter_mut().find(|(destination, _)| destination.path == one.destination.path);
            match before {
                Some((_, content)) if one.is_added => content.push_str(&one.content),
                Some((_, content)) => content.clone_from(&one.content),
                None => files.push((&one.destination, one.content.clone())),
            }
        }
        files.push((&template.destination, text));
        let mut is_new = false;
        for (destination, content) in files {
            let path = destination.path.display();
            let is_changed = file::write(destination, &content)
                .map_err(|error| Failure::local(format!("cannot write {path}: {error}")))?;
            if is_changed {
                eprintln!("Wrote {path}");
            }
            is_new |= is_changed;
        }
        if !is_new {
            return Ok(());
        }
        let path = template.destination.path.display();
        file::run_command(template).await.map_err(|why| Failure::local(format!("{path}: {why}")))
    }

    async fn write_secret(&mut self, secret: &KubernetesSecret) -> Result<(), Failure> {
        let mut data = match &secret.path {
            Some(path) => self.secrets.fields(path).await?,
            None => Data::new(),
        };
        for (key, content) in &secret.data {
            data.insert(key.clone(), self.render(content).await?.0);
        }
        let Some(cluster) = &mut self.kubernetes else { return Ok(()) };
        if cluster.put(secret, &data).await? {
            eprintln!("Wrote the Secret {}", secret.name);
        }
        Ok(())
    }

    async fn variables(&mut self, process: &Process) -> Result<Vec<(String, String)>, Failure> {
        let mut variables = Vec::new();
        for (name, content) in &process.variables {
            variables.push((name.clone(), self.render(content).await?.0));
        }
        child::check(&variables)?;
        Ok(variables)
    }

    /// Returns the exit code of the process.
    async fn run_process(&mut self, process: &Process) -> Result<i32, Failure> {
        let mut command = Command::new(&process.command[0]);
        command.args(&process.command[1..]);
        let mut variables = loop {
            match self.variables(process).await {
                Ok(variables) => break variables,
                Err(failure) if self.config.exit_on_failure => return Err(failure),
                Err(failure) => eprintln!("{failure}"),
            }
            self.wait().await;
        };
        loop {
            let mut child = Child::start(&mut command, &variables)
                .map_err(|error| Failure::local(format!("cannot run {}: {error}", process.command[0])))?;
            let mut has_newest = true;
            loop {
                let change = async {
                    if has_newest {
                        self.secrets.report(self.reports).await;
                    }
                    self.wait().await;
                };
                tokio::select! {
                    code = child.wait() => return Ok(code),
                    () = change => {}
                }
                match self.variables(process).await {
                    Ok(changed) if changed != variables => variables = changed,
                    Ok(_) => continue,
                    Err(failure) => {
                        eprintln!("{failure}\n  The process goes on with what it has");
                        continue;
                    }
                }
                if process.restarts {
                    break;
                }
                has_newest = false;
            }
            eprintln!("The secrets have changed: restarting the process");
            if let Some(code) = child.stop(process.stop_signal).await {
                return Ok(code);
            }
        }
    }
}
