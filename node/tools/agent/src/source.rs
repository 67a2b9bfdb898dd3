//! Renders templates for deliveries, reading the secrets that they turn out to need.

use std::fmt::Display;
use std::time::Duration;

use conclave_toolkit::failure::Failure;

use crate::cache::Upstream;
use crate::config::Content;
use crate::guarded::Key;
use crate::secrets::{Fields, Secrets};
use crate::template::{self, RenderResult, Rendering};
use crate::usage::UsageReports;

/// A delay that batches changes which arrive together.
const CHANGES_SETTLE: Duration = Duration::from_millis(100);
/// The most rounds of rendering. The limit stops a template that needs further secrets in every round.
const ROUNDS_MAX: usize = 50;

pub enum RenderError {
    /// A secret or file that the template needs cannot be read at present.
    Unavailable(Failure),
    /// The template fails with the current secrets.
    Invalid(Failure),
}

pub struct Source<'s> {
    reports: &'s UsageReports,
    secrets: Secrets,
}

impl<'s> Source<'s> {
    pub fn new(secrets: Secrets, reports: &'s UsageReports) -> Self {
        Self { reports, secrets }
    }

    /// Warns of the credentials that will expire because the agent exits.
    pub fn warn_of_expiry(&self) {
        self.secrets.warn_of_expiry("an agent must keep running, or take over from this one");
    }

    /// Renders a template, after reading all the secrets that it needs.
    pub async fn render(&mut self, content: &Content) -> Result<Rendering, RenderError> {
        let fault = |reason: &dyn Display| Failure::refused(format!("{}: {reason}", content.name));
        for _ in 0..ROUNDS_MAX {
            match template::render(content, self.secrets.known()) {
                RenderResult::Done(rendering) => return Ok(rendering),
                RenderResult::Failed(reason) => return Err(RenderError::Invalid(fault(&reason))),
                RenderResult::Unreadable(reason) => return Err(RenderError::Unavailable(fault(&reason))),
                RenderResult::Missing(queries) => {
                    let read = self.secrets.read(&queries).await;
                    read.map_err(|failure| RenderError::Unavailable(fault(&failure)))?;
                }
            }
        }
        Err(RenderError::Invalid(fault(&"the template asks for further secrets each time it is rendered")))
    }

    /// Returns all fields of a secret as strings.
    pub async fn fields(&mut self, path: &str) -> Result<Fields, Failure> {
        self.secrets.fields(path).await
    }

    /// Returns the guarded keys of the secrets that the templates have read.
    pub fn guarded(&self) -> Vec<Key> {
        self.secrets.guarded().cloned().collect()
    }

    pub fn upstream(&self) -> &Upstream {
        self.secrets.upstream()
    }

    /// Reports that the rendered versions are in use. Call this when all templates are delivered.
    pub async fn report(&self) {
        self.secrets.give_up_missing();
        self.secrets.report(self.reports).await;
    }

    /// Waits until secrets may have changed, and returns `None`. If `other` resolves first, returns its
    /// output.
    pub async fn wait<T>(&mut self, other: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            () = self.secrets.changed() => {}
            other = other => return Some(other),
        }

        tokio::time::sleep(CHANGES_SETTLE).await;
        self.secrets.update();
        None
    }
}
