//! Delivers secrets to files, Kubernetes Secrets and a child process, again after each change, and with retries.

mod command;
mod files;
mod kubernetes;
mod process;

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_toolkit::failure::Failure;
use tokio::time::{Instant, sleep_until};

use crate::cache::{Access, Upstream};
use crate::config::{Config, Content};
use crate::guarded::Notices;
use crate::kubernetes::sync::SecretSync;
use crate::retries::{READ_PAUSE_MAX, Retries, WRITE_PAUSE_MAX};
use crate::secrets::Secrets;
use crate::sink::Sinks;
use crate::source::{RenderError, Source};
use crate::template::{Included, Rendering};
use crate::undelivered::Undelivered;
use crate::usage::UsageReports;

/// How often the files that templates include are checked for changes.
const INCLUDED_INTERVAL: Duration = Duration::from_secs(1);

/// Writes all sinks and renders all templates of the configuration, for as long as the agent runs, or only once if
/// `exits` is set and no child process is configured. Returns an exit code.
pub async fn deliver(
    config: &Config,
    upstream: &Upstream,
    sync: Option<SecretSync<'_>>,
    secrets: Secrets,
    reports: &UsageReports,
    undelivered: &Undelivered,
    exits: bool,
) -> Result<i32, Failure> {
    let mut access = upstream.token.access.subscribe();
    let mut sinks = Sinks::new(&config.sinks, &upstream.client, access.clone(), undelivered);
    let exits = exits && config.process.is_none();
    if exits {
        sinks.check_folders()?;
    }

    let contents = async {
        if config.templates.is_empty() && config.process.is_none() && sync.is_none() {
            let has_token = access.wait_for(|access| access.token().is_some()).await.is_ok();
            return if exits && has_token { Ok(0) } else { std::future::pending().await };
        }

        tokio::select! {
            () = secrets.ready() => {}
            // After a failed login the sync goes on, so that each Secret gets an Event with the reason.
            _ = access.wait_for(|access| matches!(access, Access::Refused | Access::Failed)), if sync.is_some() => {}
        }

        let source = Source::new(secrets, reports);
        let mut delivery = Delivery {
            config,
            source,
            retries: Retries::new(undelivered),
            included: BTreeMap::new(),
            notices: Notices::default(),
        };
        match &config.process {
            Some(process) => process::run(&mut delivery, process).await,
            None => files::keep(&mut delivery, sync, exits).await.map(|()| 0),
        }
    };

    let code = tokio::select! {
        // Sinks come first: a template's command may need the token in one.
        biased;
        never = sinks.keep() => match never {},
        code = contents => code?,
    };

    if exits {
        sinks.finish(config.retries).await?;
    }
    Ok(code)
}

enum DeliveryError {
    Render(RenderError),
    Write(Failure),
}

/// The state that the deliveries to files, to Kubernetes Secrets and to a process share.
struct Delivery<'d> {
    config: &'d Config,
    source: Source<'d>,
    retries: Retries,
    /// The files that each template includes, by the template's name.
    included: BTreeMap<String, Vec<Included>>,
    notices: Notices,
}

impl Delivery<'_> {
    /// Renders a template, and records the files that it includes, so that their changes are noticed.
    async fn render(&mut self, name: &str, content: &Content) -> Result<Rendering, DeliveryError> {
        self.included.remove(name);
        let mut rendering = self.source.render(content).await.map_err(DeliveryError::Render)?;
        if !rendering.included.is_empty() {
            self.included.insert(name.to_owned(), std::mem::take(&mut rendering.included));
        }
        if self.config.process.is_none() {
            self.warn_of_placeholders(name, &String::from_utf8_lossy(&rendering.content));
        }
        Ok(rendering)
    }

    /// Warns once of each guarded key in `text`, which goes to a file or a Kubernetes Secret.
    fn warn_of_placeholders(&self, name: &str, text: &str) {
        for key in self.source.guarded().iter().filter(|key| text.contains(&key.placeholder)) {
            let message = format!(
                "{name} gets only the placeholder of the guarded key {}. That works in a program that 'conclave run' or \
                 the agent's exec starts",
                key.name
            );
            self.notices.print_once(&message, &message);
        }
    }

    /// Schedules a retry. Returns the failure instead if `may_end` is set and the configuration makes the
    /// failure fatal.
    fn failed(&mut self, name: &str, fault: DeliveryError, may_end: bool) -> Result<(), Failure> {
        let ends = may_end && self.config.exit_on_failure;
        let (failure, pause_max) = match fault {
            DeliveryError::Render(RenderError::Invalid(failure)) if ends => return Err(failure),
            DeliveryError::Render(RenderError::Invalid(failure) | RenderError::Unavailable(failure)) => {
                (failure, READ_PAUSE_MAX)
            }
            DeliveryError::Write(failure) => (failure, WRITE_PAUSE_MAX),
        };

        if ends && self.retries.is_last(name, self.config.retries) {
            return Err(failure);
        }
        self.retries.failed(name, &failure, pause_max);
        Ok(())
    }

    /// Waits for work. Returns true if all templates must be rendered again. Returns false if only a retry is
    /// due, or the check of the Kubernetes Secrets at `check_at`.
    async fn wait(&mut self, check_at: Option<Instant>) -> bool {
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
                () = sleep_until(check_at.unwrap_or_else(Instant::now)), if check_at.is_some() => false,
                () = included => true,
            }
        };
        self.source.wait(other).await.unwrap_or(true)
    }
}
