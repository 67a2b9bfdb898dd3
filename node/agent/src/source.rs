//! Where deliveries get their contents: templates, rendered with the secrets that the agent may read at present.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use conclave_toolkit::failure::Failure;

use crate::config::Content;
use crate::secrets::Secrets;
use crate::template::{self, Product, Rendered};
use crate::usage::Reports;

/// Changes that come together are written together.
const CHANGES_SETTLE: Duration = Duration::from_millis(100);
/// A template that asks for more and more secrets in a row does not end.
const ROUNDS_MAX: usize = 50;

pub enum Unrendered {
    /// Something that it needs cannot be read at present.
    Unread(Failure),
    /// It does not work with the secrets as they are.
    Wrong(Failure),
}

pub struct Source<'s> {
    reports: &'s Reports,
    secrets: Secrets,
}

impl<'s> Source<'s> {
    /// Waits until secrets can be read: from the cluster, or without a token from the cache.
    pub async fn open(secrets: Secrets, reports: &'s Reports) -> Self {
        secrets.ready().await;
        Self { reports, secrets }
    }

    /// The output of a template, once all secrets are there that it needs.
    pub async fn render(&mut self, content: &Content) -> Result<Product, Unrendered> {
        let fault = |why: &dyn Display| Failure::refused(format!("{}: {why}", content.name));
        for _ in 0..ROUNDS_MAX {
            match template::render(content, self.secrets.known()) {
                Rendered::Done(product) => return Ok(product),
                Rendered::Failed(why) => return Err(Unrendered::Wrong(fault(&why))),
                Rendered::Unreadable(why) => return Err(Unrendered::Unread(fault(&why))),
                Rendered::Missing(questions) => {
                    let read = self.secrets.read(&questions).await;
                    read.map_err(|failure| Unrendered::Unread(fault(&failure)))?;
                }
            }
        }
        Err(Unrendered::Wrong(fault(&"it asks for more and more secrets")))
    }

    /// All fields of a secret, as texts.
    pub async fn fields(&mut self, path: &str) -> Result<BTreeMap<String, String>, Failure> {
        self.secrets.fields(path).await
    }

    /// What was rendered is in use now.
    pub async fn report(&self) {
        self.secrets.report(self.reports).await;
    }

    /// Returns when there may be something new; or, with what `other` gives, when that comes first.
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
