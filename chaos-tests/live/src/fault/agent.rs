//! What is done to the agents: their token or their database user is revoked, or they start anew, also without a cluster.

use std::time::{Duration, Instant};

use conclave_oracle::delivery::{CACHE_GRACE_US, GRACE_US};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::quorum::NoQuorum;
use super::{Effect, Fault, Kind, Observations, Scene};
use crate::agents::Observer;

/// How long the quorum stays away at most while the agents' files are not back. This is long enough for the
/// oracle to decide.
const OUTAGE_MAX: Duration = Duration::from_micros(2 * CACHE_GRACE_US);
/// How much longer the quorum stays away, so that the applications see the files.
const NOTICED: Duration = Duration::from_secs(2);
/// How long the next episode waits for the agents after a revocation. It must wait, because a restart would
/// cure an agent that does not recover by itself.
const RECOVERY_MAX: Duration = Duration::from_micros(2 * GRACE_US);
const POLL: Duration = Duration::from_millis(50);

pub struct AgentFault {
    kind: Kind,
    outage: Option<NoQuorum>,
    met: bool,
}

impl AgentFault {
    pub fn new(kind: Kind) -> Self {
        Self { kind, outage: (kind == Kind::AgentOutage).then(NoQuorum::default), met: false }
    }

    async fn play(&mut self, scene: &Scene<'_>) -> anyhow::Result<()> {
        let (agents, api) = (&scene.shared.agents.all, scene.cluster.api(scene.node));
        if let Some(outage) = &mut self.outage {
            // The outage waits until the agents' caches are filled, because an empty cache would prove
            // nothing.
            let began = Instant::now();
            wait(RECOVERY_MAX, || agents.iter().all(|observer| observer.has_worked_since(began))).await;
            outage.begin(scene).await?;
        }

        for observer in agents {
            self.met |= match self.kind {
                Kind::AgentToken => observer.revoke_token(&api).await,
                Kind::AgentLease => observer.revoke_users(&api).await,
                _ => {
                    let had_files = observer.has_files();
                    observer.agent.restart().await?;
                    had_files
                }
            };
        }

        let done = Instant::now();
        if self.outage.is_some() {
            wait(OUTAGE_MAX, || agents.iter().all(Observer::has_files)).await;
            tokio::time::sleep(NOTICED).await;
        } else if self.met && self.kind != Kind::AgentRestart {
            wait(RECOVERY_MAX, || agents.iter().all(|observer| observer.has_worked_since(done))).await;
        }
        Ok(())
    }
}

/// Waits until the condition holds, at most for `max`. The oracle judges whether it held in time.
async fn wait(max: Duration, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() && began.elapsed() < max {
        tokio::time::sleep(POLL).await;
    }
}

impl Fault for AgentFault {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        self.play(scene).boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        match &mut self.outage {
            Some(outage) => outage.end(scene),
            None => async { Ok(()) }.boxed(),
        }
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        self.outage.as_ref().map(|outage| outage.effects(scene)).unwrap_or_default()
    }

    fn exercised(&self) -> Result<(), String> {
        match self.kind {
            _ if self.met => Ok(()),
            Kind::AgentToken | Kind::AgentLease => Err("no revocation was confirmed".to_owned()),
            _ => Err("no agent had written its files".to_owned()),
        }
    }

    fn noted(&mut self) -> Observations {
        self.outage.as_mut().map(NoQuorum::noted).unwrap_or_default()
    }
}
