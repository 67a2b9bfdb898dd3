//! A snapshot is saved under load, and restored under load a little later.
//!
//! A restore rewinds the state, which no register does. So the clients' work falls into eras with
//! keys of their own. The first era ends with a read of everything, before the restore begins.
//! Writes from then until the restore is over are lost by design, and not judged. Then the first
//! era's keys must show the state at the time when the snapshot was saved: each of these answers is
//! put into the history as a read that took as long as the saving.
//!
//! Where the cluster is lost in between, with all that its nodes stored, another one is made, and
//! the snapshot brings the first one's keys, tokens and secrets back.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_oracle::delivery::Credential;
use conclave_oracle::history::{Operation, Outcome};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Observations, Scene, down};
use crate::client::Shared;
use crate::cluster::SNAPSHOT;
use crate::invariant::{audit_logs, serves};

/// How long clients go on between the saving and the restore.
const WORK: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Restore {
    /// In another cluster than the one it was saved in.
    elsewhere: bool,
    saved: bool,
    restored: bool,
    compared: bool,
    noted: Observations,
}

impl Restore {
    pub fn elsewhere() -> Self {
        Self { elsewhere: true, ..Self::default() }
    }

    async fn play(&mut self, scene: &Scene<'_>) -> anyhow::Result<()> {
        let shared = scene.shared;
        let api = scene.cluster.api(scene.node);
        let began_us = shared.recorder.now();
        let Ok(snapshot) = api.download(SNAPSHOT).await else { return Ok(()) };
        let saved_us = shared.recorder.now();
        self.saved = true;
        // The agents' logins and users are then newer than the snapshot, and are lost in the restore.
        for observer in &shared.agents.all {
            observer.revoke_token(&api).await;
        }
        tokio::time::sleep(WORK).await;
        shared.gate.shut().await?;
        let missing = serves::everywhere(scene.cluster, shared).await?;
        self.noted.violations.extend(missing);
        let first = shared.oldest_epoch.load(Ordering::Relaxed)..=shared.epoch.load(Ordering::Relaxed);
        let begin_era = if self.elsewhere { Shared::begin_era } else { Shared::begin_era_of_restore };
        begin_era(shared, false);
        if self.elsewhere {
            let audit_logs = audit_logs::verify(scene.cluster, scene.cluster.folder()).await?;
            self.noted.violations.extend(audit_logs.violations);
            let heirs = scene.cluster.lose().await?;
            shared.indexes.begin_cluster();
            shared.gate.open();
            self.restored = scene.cluster.restore_into_new_cluster(&snapshot, heirs).await?;
        } else {
            shared.gate.open();
            self.restored = matches!(api.restore(&snapshot).await, Ok(200..300));
        }
        shared.agents.all.iter().for_each(|observer| observer.doubt(Credential::Token));
        shared.gate.shut().await?;
        if self.restored {
            for node in 0..scene.cluster.nodes() {
                match serves::observed(node, shared, first.clone()).await? {
                    Some(seen) => {
                        for operation in seen {
                            shared.recorder.record(as_of(operation, (began_us, saved_us)))?;
                        }
                        self.compared = true;
                    }
                    None => self.noted.violations.push("a node does not serve after a restore".to_owned()),
                }
            }
        }
        if let (true, true, Some(database)) = (self.elsewhere, self.restored, &shared.database) {
            database.adopt(&api).await?;
        }
        begin_era(shared, true);
        shared.gate.open();
        Ok(())
    }
}

/// An operation of now, dated as if it had been sent while the snapshot was saved.
fn as_of(mut operation: Operation, (began_us, saved_us): (u64, u64)) -> Operation {
    (operation.invoked_us, operation.returned_us) = (began_us, saved_us);
    if let Outcome::Ok(answer) = &mut operation.outcome {
        // It counts entries of the log, which a restore does not take back.
        answer.index = None;
    }
    operation
}

impl Fault for Restore {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        self.play(scene).boxed()
    }

    fn end<'a>(&'a mut self, _scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async { Ok(()) }.boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        // The state of every node is replaced.
        down(scene.all())
    }

    fn exercised(&self) -> Result<(), String> {
        match (self.saved, self.restored, self.compared) {
            (false, ..) => Err("no snapshot came".to_owned()),
            (_, false, _) => Err("the snapshot was not restored".to_owned()),
            (.., false) => Err("nobody showed what was restored".to_owned()),
            _ => Ok(()),
        }
    }

    fn noted(&mut self) -> Observations {
        std::mem::take(&mut self.noted)
    }
}
