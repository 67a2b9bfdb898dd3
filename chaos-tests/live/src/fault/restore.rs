//! A snapshot is saved under load, and restored under load a little later.
//!
//! A restore rewinds the state, which no register does. So the clients' work falls into eras with
//! keys of their own. The first era ends with a read of everything, before the restore begins.
//! Writes from then until the restore is over are lost by design, and not judged. Then the first
//! era's keys must show the state at the time when the snapshot was saved: each of these answers is
//! put into the history as a read that took as long as the saving.
//!
//! Withdrawals and keys are not rewound. Their clients keep what they know, and judge throughout.
//!
//! Where the cluster is lost in between, with all that its nodes stored, another one is made, and
//! the snapshot brings the first one's keys, tokens and secrets back.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_oracle::delivery::Credential;
use conclave_oracle::history::{Action, Operation, Outcome};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use reqwest::Method;

use super::{Effect, Fault, Observations, Scene, down};
use crate::client::Shared;
use crate::cluster::{ROTATE_ROOT, SNAPSHOT};
use crate::invariant::{audit_logs, serves};

/// How long clients go on between the saving and the restore.
const WORK: Duration = Duration::from_secs(2);
/// A restore takes at most about as long as this many dry runs, on a fast machine as on a slow one.
const DRY_RUNS: u32 = 3;
/// How often the root key is replaced after the saving, in percent.
const NEW_ROOT_KEY_PERCENT: u64 = 40;

#[derive(Default)]
pub struct Restore {
    /// Whether the snapshot is restored in another cluster than the one that saved it.
    elsewhere: bool,
    interrupted: bool,
    saved: bool,
    restored: bool,
    compared: bool,
    noted: Observations,
}

impl Restore {
    pub fn elsewhere() -> Self {
        Self { elsewhere: true, ..Self::default() }
    }

    pub fn interrupted() -> Self {
        Self { interrupted: true, ..Self::default() }
    }

    /// Kills the node that restores, the leader, or all nodes during a restore. Clients then meet whichever
    /// state this has left.
    async fn interrupt(&mut self, scene: &Scene<'_>, snapshot: &[u8]) -> anyhow::Result<()> {
        let (cluster, mut random) = (scene.cluster, scene.random());
        let victims = match random.index(3) {
            0 => vec![scene.node],
            1 => vec![cluster.leader().await.unwrap_or(scene.node)],
            _ => scene.all().collect(),
        };

        // A dry run measures the machine, so that the kill can fall within the restore.
        let (api, began) = (cluster.api(scene.node), Instant::now());
        drop(api.restore_at(&format!("{SNAPSHOT}-dry-run"), snapshot).await);
        let after = random.between(Duration::ZERO, began.elapsed() * DRY_RUNS);
        let kill = async {
            tokio::time::sleep(after).await;
            futures::future::try_join_all(victims.into_iter().map(|node| cluster.kill(node))).await
        };
        let (answer, killed) = tokio::join!(api.restore_once(snapshot.to_vec()), kill);
        killed?;

        let met = match answer {
            Ok(200..300) => "a restore was completed before a kill, or despite it",
            _ => "a kill interrupted a restore",
        };
        self.noted.met.push(met.to_owned());
        cluster.heal().await.map(drop)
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
        if scene.random().chance(NEW_ROOT_KEY_PERCENT)
            && api.call(Method::POST, ROTATE_ROOT, None).await.is_ok()
        {
            self.noted.met.push("the root key was replaced between a backup and its restore".to_owned());
        }
        tokio::time::sleep(WORK).await;

        // End the first era with a read of everything. Writes are not judged until the restore is over.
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
            if self.interrupted {
                self.interrupt(scene, &snapshot).await?;
            }
            self.restored = matches!(api.restore(&snapshot).await, Ok(200..300));
        }
        shared.agents.all.iter().for_each(|observer| observer.doubt(Credential::Token));

        // The first era's keys must now show the state at the time of the snapshot.
        shared.gate.shut().await?;
        if self.restored {
            let destroyed = destroyed_since(shared, began_us)?;
            for node in 0..scene.cluster.nodes() {
                match serves::observed(node, shared, first.clone()).await? {
                    Some(seen) => {
                        for operation in seen.into_iter().filter(|read| !finds_nothing_at(read, &destroyed)) {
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

/// Returns the keys of which a version may have been destroyed after `time_us`. No restore brings such a
/// version back.
fn destroyed_since(shared: &Shared, time_us: u64) -> anyhow::Result<BTreeSet<String>> {
    let all = shared.recorder.operations()?.into_iter();
    let later = all.filter(|one| one.returned_us >= time_us || one.outcome == Outcome::Unknown);
    let keys = later.filter_map(|one| match one.action {
        Action::Destroy { key, .. } => Some(key),
        _ => None,
    });
    Ok(keys.collect())
}

fn finds_nothing_at(read: &Operation, keys: &BTreeSet<String>) -> bool {
    matches!(&read.outcome, Outcome::Ok(answer) if answer.value.is_none())
        && read.action.key().is_some_and(|key| keys.contains(key))
}

/// Dates an operation back, as if it had been sent while the snapshot was saved.
fn as_of(mut operation: Operation, (began_us, saved_us): (u64, u64)) -> Operation {
    (operation.invoked_us, operation.returned_us) = (began_us, saved_us);
    if let Outcome::Ok(answer) = &mut operation.outcome {
        // The index counts entries of the log, which a restore does not rewind.
        answer.index = None;
    }
    operation
}

impl Fault for Restore {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        scene.shared.rewinds.during(self.play(scene)).boxed()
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
