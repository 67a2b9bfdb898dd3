//! The operations that make a node reach a fail point, at which it is to crash.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use conclave_faults::failpoint::Point;

use super::{Stage, Trigger};
use crate::cluster::{Health, ROTATE_ROOT};
use crate::net::Cuts;

/// Longest time for a started node to serve.
pub(super) const UP_MAX: Duration = Duration::from_secs(20);
/// Longest time from a trigger until the node crashes.
const DEED_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(20);
/// Pause between two looks at whether the node has ended.
const LOOK: Duration = Duration::from_millis(5);
/// Longest wait for a leader that was cut off to be replaced.
const CUT_OFF_MAX: Duration = Duration::from_secs(3);
/// How long the other nodes work without the isolated leader.
const WITHOUT: Duration = Duration::from_millis(200);
/// How long a leader that comes back may take to give up the entries that nobody else has.
const BACK: Duration = Duration::from_millis(1500);
/// How long a read of a key that bursts write to may take.
const READ_MAX: Duration = Duration::from_millis(300);
const BURST_KEY: &str = "secret/data/burst/0";
/// Bursts that bring the log beyond what is kept behind a snapshot.
const BURSTS_TO_PURGE: u32 = 1;
/// Attempts of a trigger that may miss the fail point.
const TRIES: u32 = 5;
/// Long enough for a peer to unseal the node, if it did so wrongly: peers try it four times a second.
const STAYS_SEALED: Duration = Duration::from_millis(600);

impl Stage<'_> {
    /// Performs the trigger, and returns whether the node ended at its point. Errors before the crash are
    /// ignored, and those afterwards are returned.
    pub async fn perform(&self, trigger: Trigger) -> anyhow::Result<bool> {
        match trigger {
            Trigger::Load => {
                self.arm().await?;
                self.ends().await
            }
            Trigger::Snapshot => {
                self.arm().await?;
                self.ends_during(async || self.burst().await).await
            }
            Trigger::Restart => {
                // A snapshot that the node has received would serve instead of a checkpoint. The burst makes
                // the node take a snapshot of its own, which ends that.
                self.burst().await;
                drop(self.cluster.kill(self.node).await);
                self.arm().await?;
                self.cluster.start(self.node, None)?;
                self.ends().await
            }
            Trigger::Election => {
                self.arm().await?;
                self.ends_during(async || self.move_leadership().await).await
            }
            Trigger::Truncate => self.truncate().await,
            Trigger::Install => self.install().await,
            Trigger::Join => self.join().await,
            Trigger::Admit => self.admit().await,
            Trigger::Fence => {
                self.arm().await?;
                drop(self.cluster.remove(self.node).await);
                let crashed = self.ends().await?;
                self.come_back(crashed).await
            }
            Trigger::Leave => {
                let crashed = self.ends_when_asked("sys/cluster/leave").await?;
                self.come_back(crashed).await
            }
            Trigger::Forget => {
                for _ in 0..TRIES {
                    self.ask("sys/cluster/leave").await;
                    if !self.cluster.api(self.node).health().await.serves() {
                        break;
                    }
                }

                drop(self.cluster.kill(self.node).await);
                self.arm().await?;
                self.cluster.start(self.node, None)?;
                let crashed = self.ends().await?;
                self.come_back(crashed).await
            }
            Trigger::Database => {
                self.lead().await;
                self.arm().await?;
                self.ends_during(async || self.change_users().await).await
            }
            Trigger::Rotate if self.point == Point::RotateCommitted && self.random.clone().chance(50) => {
                self.ends_when_asked(ROTATE_ROOT).await
            }
            Trigger::Rotate => self.ends_when_asked("sys/rotate/keyring").await,
            Trigger::Seal => {
                self.arm().await?;
                let both = async || {
                    self.ask("sys/seal").await;
                    drop(self.cluster.unseal(self.node).await);
                };
                let crashed = self.ends_during(both).await?;
                self.come_back_sealed_or_not(crashed).await
            }
            // Done when no client works: see the epilogue.
            Trigger::Restore | Trigger::Init | Trigger::Found | Trigger::Promotion => Ok(false),
        }
    }

    /// Sets the node's fail point. Returns when a running node has read it.
    pub async fn arm(&self) -> anyhow::Result<()> {
        self.cluster.arm(self.node, &self.setting()).await
    }

    /// Waits until the node has ended at its point, and removes the point. Returns whether the node ended
    /// there.
    pub async fn ends(&self) -> anyhow::Result<bool> {
        let ended = self.ends_within(DEED_MAX).await?;
        self.disarmed(ended).await
    }

    /// Removes the fail point, and returns whether the node ended at it.
    async fn disarmed(&self, ended: Option<bool>) -> anyhow::Result<bool> {
        self.cluster.arm(self.node, "").await?;
        if let Some(crashed) = ended {
            return Ok(crashed);
        }

        // The node may have reached the point just before the point was removed.
        Ok(self.ends_within(Duration::ZERO).await?.unwrap_or(false))
    }

    /// Waits up to `limit` for the node to end, and returns whether it ended at its point, or `None` if it
    /// still runs.
    async fn ends_within(&self, limit: Duration) -> anyhow::Result<Option<bool>> {
        let began = Instant::now();
        loop {
            let ended = self.cluster.has_crashed(self.node, self.way, self.random.clone()).await?;
            if ended.is_some() || began.elapsed() >= limit {
                return Ok(ended);
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Repeats the step until the node has ended. The step then stays unfinished: a stopped node
    /// does not answer.
    async fn ends_during(&self, step: impl AsyncFn()) -> anyhow::Result<bool> {
        let repeat = async {
            let deadline = Instant::now() + DEED_MAX;
            while Instant::now() < deadline {
                step().await;
                tokio::task::yield_now().await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            ended = self.ends() => ended,
            () = repeat => Ok(false),
        }
    }

    async fn ends_when_asked(&self, path: &str) -> anyhow::Result<bool> {
        self.arm().await?;
        self.ends_during(async || self.ask(path).await).await
    }

    /// Checks that a node that crashed while leaving knows that it is out, and lets it join as a new node.
    async fn come_back(&self, crashed: bool) -> anyhow::Result<bool> {
        if crashed {
            self.cluster.start(self.node, None)?;
            // Until it has recorded durably that it left, it counts as a removed node.
            let wanted = match self.point {
                Point::FenceSave | Point::DraftWritten | Point::FenceSaved | Point::LeaveMark => {
                    Health::Removed
                }
                _ => Health::NotInitialized,
            };
            let is_out = self.waits_for(self.node, |health| health == wanted).await;
            anyhow::ensure!(
                is_out,
                "a node that is out is {:?} and not {wanted:?}",
                self.cluster.api(self.node).health().await
            );
        }

        let member = self.others()[0];
        if let Some(token) = self.token(self.node, member).await {
            self.cluster.wipe(self.node).await?;
            self.cluster.start(self.node, Some((&self.cluster.url(member), &token)))?;
            self.waits_for(self.node, Health::serves).await;
        }
        Ok(crashed)
    }

    /// Checks that a node that crashed while it was sealed or unsealed is sealed exactly if its mark is on
    /// disk, and then unseals it with the shares.
    async fn come_back_sealed_or_not(&self, crashed: bool) -> anyhow::Result<bool> {
        self.cluster.start(self.node, None)?;
        let here = |health| health == Health::Sealed || Health::serves(health);
        // Whether the node must be sealed after its restart, or `None` if both states are right.
        let wanted = match self.point {
            _ if !crashed => None,
            Point::SealMarked | Point::UnsealMark => Some(true),
            Point::UnsealMarked => Some(false),
            // The mark may be there or not: the seal was not acknowledged.
            _ => None,
        };

        if wanted == Some(false) {
            anyhow::ensure!(
                self.waits_for(self.node, Health::serves).await,
                "a node that was unsealed stays sealed"
            );
            return Ok(crashed);
        }

        self.waits_for(self.node, here).await;
        if wanted == Some(true) {
            tokio::time::sleep(STAYS_SEALED).await;
            let health = self.cluster.api(self.node).health().await;
            anyhow::ensure!(health == Health::Sealed, "a node that an operator sealed is {health:?}");
        }

        if self.cluster.api(self.node).health().await == Health::Sealed {
            self.cluster.unseal(self.node).await.context("it was sealed by an operator")?;
        }
        Ok(crashed)
    }

    /// Isolates the node as leader, and reconnects it, so that it must truncate entries that no other node
    /// has.
    async fn truncate(&self) -> anyhow::Result<bool> {
        self.arm().await?;
        let mut ended = None;
        for _ in 0..TRIES {
            self.lead().await;
            let cuts = Cuts::isolate(self.node, self.cluster.nodes());
            self.cluster.net.cut(self.cut, cuts).await?;
            // Entries that the isolated leader appends now exist on no other node.
            tokio::select! {
                () = self.is_replaced() => {}
                () = self.burst_at(vec![self.node]) => self.is_replaced().await,
            }
            tokio::time::sleep(WITHOUT).await;

            self.cluster.net.mend(self.cut).await?;
            ended = self.ends_within(BACK).await?;
            if ended.is_some() {
                break;
            }
        }
        self.disarmed(ended).await
    }

    /// Waits until another node leads, at most for `CUT_OFF_MAX`.
    async fn is_replaced(&self) {
        let began = Instant::now();
        while began.elapsed() < CUT_OFF_MAX {
            for other in self.others() {
                if self.cluster.api(other).health().await == Health::Leads {
                    return;
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Keeps the node down while the log grows, so that it must install a snapshot. Each try writes more.
    async fn install(&self) -> anyhow::Result<bool> {
        let mut ended = None;
        for attempt in 0..TRIES {
            drop(self.cluster.kill(self.node).await);
            for _ in 0..BURSTS_TO_PURGE + attempt {
                self.burst().await;
            }
            self.arm().await?;
            self.cluster.start(self.node, None)?;

            let began = Instant::now();
            while ended.is_none() && began.elapsed() < UP_MAX {
                ended = self.ends_within(POLL).await?;
                // A node that answers this has caught up, with or without a snapshot.
                let read = tokio::time::timeout(READ_MAX, self.value_at(self.node, BURST_KEY)).await;
                if matches!(read, Ok(Ok((200, _)))) {
                    break;
                }
            }

            if ended.is_some() {
                break;
            }
        }
        self.disarmed(ended).await
    }

    async fn join(&self) -> anyhow::Result<bool> {
        let member = self.others()[0];
        let Some(token) = self.token(self.node, member).await else { return Ok(false) };
        self.cluster.wipe(self.node).await?;
        self.arm().await?;
        let url = self.cluster.url(member);
        self.cluster.start(self.node, Some((&url, &token)))?;
        let crashed = self.ends().await?;

        // With the same token, the node must get the same place in the cluster.
        self.cluster.start(self.node, Some((&url, &token)))?;
        let serves = self.waits_for(self.node, Health::serves).await;
        anyhow::ensure!(serves || !crashed, "the node does not join with the same token");
        Ok(crashed)
    }

    /// Crashes the node as leader while it admits another node.
    async fn admit(&self) -> anyhow::Result<bool> {
        let newcomer = self.others()[0];
        self.lead().await;
        let Some(token) = self.token(newcomer, self.node).await else { return Ok(false) };
        self.cluster.wipe(newcomer).await?;
        self.arm().await?;
        self.cluster.start(newcomer, Some((&self.cluster.url(self.node), &token)))?;
        let crashed = self.ends().await?;

        // The newcomer asks again, with the same token.
        self.cluster.start(self.node, None)?;
        let serves = self.waits_for(newcomer, Health::serves).await;
        anyhow::ensure!(serves || !crashed, "the newcomer does not join with the same token");
        Ok(crashed)
    }
}
