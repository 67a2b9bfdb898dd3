//! SIGKILL, of one node or of all at once: the process ends in the middle of any operation.
//!
//! Half of the time, all nodes are killed while no request is in flight: then the last entry in
//! each log was acknowledged, and no node may lose it.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene, down};

/// How often all are killed while clients stand still, in percent.
const QUIET_PERCENT: u64 = 50;

pub struct Kill {
    all: bool,
    met: bool,
    killed: bool,
}

impl Kill {
    pub fn one() -> Self {
        Self { all: false, met: false, killed: false }
    }

    pub fn all() -> Self {
        Self { all: true, met: false, killed: false }
    }

    fn nodes(&self, scene: &Scene<'_>) -> Vec<usize> {
        if self.all { (0..scene.cluster.nodes()).collect() } else { vec![scene.node] }
    }
}

impl Fault for Kill {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = self.all || scene.meets_its_aim().await;
            let quiet = self.all && scene.random().chance(QUIET_PERCENT);
            if quiet {
                scene.shared.gate.shut().await?;
            }
            let killed = self.nodes(scene).into_iter().map(|node| scene.cluster.kill(node));
            let killed = futures::future::try_join_all(killed).await;
            if quiet {
                scene.shared.gate.open();
            }

            let killed = killed?;
            // When all are killed, one may be down already: it is enough that none runs.
            self.killed = killed.iter().any(|killed| *killed);
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move { self.nodes(scene).into_iter().try_for_each(|node| scene.cluster.start(node, None)) }
            .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down(self.nodes(scene))
    }

    fn exercised(&self) -> Result<(), String> {
        match (self.met, self.killed) {
            (true, true) => Ok(()),
            (false, _) => Err("the node did not lead any more".to_owned()),
            (_, false) => Err("a process had ended already".to_owned()),
        }
    }
}
