//! Tells the cluster which versions of rotated keys the command has, so that no value is revoked while it is in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::cache::{Task, Upstream};
use crate::usage::UsageReports;

/// How often it is checked whether a report has failed, or is old enough to be repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Usage {
    reports: Arc<UsageReports>,
    /// The versions that the command has, by their report paths.
    pub versions: BTreeMap<String, u64>,
    reporting: Option<Task>,
}

impl Usage {
    /// Keeps reporting the present `versions`.
    pub fn report(&mut self, upstream: &Upstream) {
        if self.versions.is_empty() {
            self.reporting = None;
            return;
        }

        let reports = Arc::clone(&self.reports);
        let upstream = upstream.clone();
        let versions = Vec::from_iter(self.versions.clone());
        self.reporting = Some(Task::spawn(async move {
            loop {
                let client = upstream.token.token().and_then(|token| upstream.client.with_token(&token).ok());
                if let Some(client) = client {
                    reports.send(&client, versions.clone()).await;
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }));
    }

    pub async fn withdraw(&mut self) {
        self.reporting = None;
        self.reports.withdraw().await;
    }
}
