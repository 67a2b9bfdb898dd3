//! Gives secrets to files and to a process, and again when they change.

use std::process::Command;

use conclave_client::Client;
use tokio::sync::watch;

use super::access::Access;
use super::config::{Config, Content, Destination, KubernetesSecret, Process, Template};
use super::file;
use super::kubernetes::secrets::{Cluster, Data};
use super::reports::Reports;
use super::source::{Source, Unrendered};
use super::template::Written;
use super::undelivered::Undelivered;
use crate::command::run::child::{self, Child};
use crate::failure::Failure;

/// Renders all templates of the configuration, for as long as the agent runs, or once if `exits`. Returns an exit code. `client`: without a
/// token.
pub async fn deliver(
    config: &Config,
    client: &Client,
    access: watch::Receiver<Access>,
    reports: &Reports,
    undelivered: &Undelivered,
    exits: bool,
) -> Result<i32, Failure> {
    let source = Source::open(config, client, access.clone(), reports).await?;
    let kubernetes = &config.kubernetes;
    if config.templates.is_empty() && config.process.is_none() && kubernetes.secrets.is_empty() {
        let is_done = exits && access.borrow().token().is_some();
        return if is_done { Ok(0) } else { std::future::pending().await };
    }
    let kubernetes = (!kubernetes.secrets.is_empty()).then(|| Cluster::new(kubernetes)).transpose()?;
    let mut delivery = Delivery { config, source, undelivered, kubernetes };
    match &config.process {
        Some(process) => delivery.run_process(process).await,
        None => delivery.write_files(exits).await.map(|()| 0),
    }
}

struct Delivery<'d> {
    config: &'d Config,
    source: Source<'d>,
    undelivered: &'d Undelivered,
    kubernetes: Option<Cluster>,
}

impl Delivery<'_> {
    async fn render(&mut self, content: &Content) -> Result<(String, Vec<Written>), Failure> {
        let rendered = self.source.render(content).await;
        self.undelivered.set(&content.name, rendered.is_err());
        match rendered {
            Ok(product) => Ok((product.content, product.written)),
            Err(Unrendered::Unread(failure) | Unrendered::Wrong(failure)) => Err(failure),
        }
    }

    async fn wait(&mut self) {
        self.source.wait(std::future::pending::<()>()).await;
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
                self.source.report().await;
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
                info!("Wrote {path}");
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
            Some(path) => self.source.fields(path).await?,
            None => Data::new(),
        };
        for (key, content) in &secret.data {
            data.insert(key.clone(), self.render(content).await?.0);
        }
        let Some(cluster) = &mut self.kubernetes else { return Ok(()) };
        if cluster.put(secret, &data).await? {
            info!("Wrote the Secret {}", secret.name);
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
                        self.source.report().await;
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
