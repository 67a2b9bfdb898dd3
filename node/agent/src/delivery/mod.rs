//! Gives secrets to files, to Kubernetes and to a process: again when they change, and until it has worked.

mod command;
mod files;
mod process;

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_client::Client;
use conclave_toolkit::failure::Failure;
use tokio::sync::watch;

use crate::cache::Access;
use crate::config::{Config, Content};
use crate::kubernetes::secrets::Cluster;
use crate::retries::{READ_PAUSE_MAX, Retries, WRITE_PAUSE_MAX};
use crate::secrets::Secrets;
use crate::sink::Sinks;
use crate::source::{Source, Unrendered};
use crate::template::{Included, Product};
use crate::undelivered::Undelivered;
use crate::usage::Reports;

/// How often the files are looked at that templates include.
const INCLUDED_INTERVAL: Duration = Duration::from_secs(1);

/// Writes all sinks and renders all templates of the configuration, for as long as the agent runs, or once if `exits`. Returns an exit
/// code. `client`: without a token.
pub async fn deliver(
    config: &Config,
    client: &Client,
    mut access: watch::Receiver<Access>,
    secrets: Secrets,
    reports: &Reports,
    undelivered: &Undelivered,
    exits: bool,
) -> Result<i32, Failure> {
    let mut sinks = Sinks::new(&config.sinks, client, access.clone(), undelivered);
    let exits = exits && config.process.is_none();
    if exits {
        sinks.check_folders()?;
    }
    let contents = async {
        let kubernetes = &config.kubernetes;
        if config.templates.is_empty() && config.process.is_none() && kubernetes.secrets.is_empty() {
            let has_token = access.wait_for(|access| access.token().is_some()).await.is_ok();
            return if exits && has_token { Ok(0) } else { std::future::pending().await };
        }
        let cluster = (!kubernetes.secrets.is_empty()).then(|| Cluster::new(kubernetes)).transpose()?;
        let source = Source::open(secrets, reports).await;
        let mut delivery =
            Delivery { config, source, retries: Retries::new(undelivered), included: BTreeMap::new() };
        match &config.process {
            Some(process) => process::run(&mut delivery, process).await,
            None => files::keep(&mut delivery, cluster, exits).await.map(|()| 0),
        }
    };
    let code = tokio::select! {
        // A command may need the token in a sink.
        biased;
        never = sinks.keep() => match never {},
        code = contents => code?,
    };
    if exits {
        sinks.finish(config.retries).await?;
    }
    Ok(code)
}

/// Why something was not delivered.
enum Fault {
    Unrendered(Unrendered),
    Unwritten(Failure),
}

struct Delivery<'d> {
    config: &'d Config,
    source: Source<'d>,
    retries: Retries,
    /// By the name of what they were rendered for.
    included: BTreeMap<String, Vec<Included>>,
}

impl Delivery<'_> {
    async fn render(&mut self, name: &str, content: &Content) -> Result<Product, Fault> {
        self.included.remove(name);
        let mut product = self.source.render(content).await.map_err(Fault::Unrendered)?;
        if !product.included.is_empty() {
            self.included.insert(name.to_owned(), std::mem::take(&mut product.included));
        }
        Ok(product)
    }

    /// Has it tried again later.
    ///
    /// # Errors
    /// The failure, if `may_end` and the agent is to end with it.
    fn failed(&mut self, name: &str, fault: Fault, may_end: bool) -> Result<(), Failure> {
        let ends = may_end && self.config.exit_on_failure;
        let (failure, pause_max) = match fault {
            Fault::Unrendered(Unrendered::Wrong(failure)) if ends => return Err(failure),
            Fault::Unrendered(Unrendered::Wrong(failure) | Unrendered::Unread(failure)) => {
                (failure, READ_PAUSE_MAX)
            }
            Fault::Unwritten(failure) => (failure, WRITE_PAUSE_MAX),
        };
        if ends && self.retries.is_last(name, self.config.retries) {
            return Err(failure);
        }
        self.retries.failed(name, &failure, pause_max);
        Ok(())
    }

    /// Returns whether there may be something new for all templates; else a retry is due.
    async fn wait(&mut self) -> bool {
        let included = async {
            if self.included.is_empty() {
                return std::future::pending().await;
            }
            loop {
                tokio::time::sleep(INCLUDED_INTERVAL).await;
                if self.included.values().flatten().any(Included::has_changed) {
                    return;
                }
            }
        };
        let other = async {
            tokio::select! {
                () = self.retries.due() => false,
                () = included => true,
            }
        };
        self.source.wait(other).await.unwrap_or(true)
    }
}
