//! A node is taken out of the cluster or leaves it, is wiped, and joins again under its old name.

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene, down};
use crate::cluster::{Cluster, Health};

/// How long the request is repeated, as an operator would, because another fault may have stopped all nodes.
const REPEATED_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

pub struct Churn {
    /// Whether the node is asked to leave. Otherwise another node is asked to remove it.
    leaves: bool,
    met: bool,
    removed: Result<(), &'static str>,
    joined: bool,
}

impl Churn {
    pub fn removed() -> Self {
        Self {
            leaves: false,
            met: false,
            removed: Err("a minority has lost its data already"),
            joined: false,
        }
    }

    pub fn leaving() -> Self {
        Self { leaves: true, ..Self::removed() }
    }

    async fn take_out(&self, cluster: &Cluster, node: usize) -> Result<(), &'static str> {
        let began = Instant::now();
        while began.elapsed() < REPEATED_MAX {
            // While another fault holds the node's disk, the node could not be wiped.
            if !cluster.is_taken(node) {
                let gone = if self.leaves { cluster.leave(node).await } else { cluster.remove(node).await };
                if gone.is_ok() || cluster.api(node).health().await == Health::Removed {
                    return Ok(());
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err("the node was not removed")
    }
}

impl Fault for Churn {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = scene.meets_its_aim().await;
            let (cluster, node) = (scene.cluster, scene.node);
            if cluster.spoil(node) {
                self.removed = self.take_out(cluster, node).await;
            }
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            // If another fault keeps the node from joining now, healing lets it join later.
            self.joined = self.removed.is_ok() && scene.cluster.join_again(scene.node).await.is_ok();
            Ok(())
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down([scene.node])
    }

    fn exercised(&self) -> Result<(), String> {
        match (self.met, self.removed, self.joined) {
            (false, ..) => Err("the node did not lead any more".to_owned()),
            (_, Err(why), _) => Err(why.to_owned()),
            (.., false) => Err("the node could not join again at once".to_owned()),
            _ => Ok(()),
        }
    }
}
