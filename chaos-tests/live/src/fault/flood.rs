//! Another user floods a node with logins or with large writes.

use std::time::Duration;

use conclave_stress::flood::{Answers, Flood, Load};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;

use super::{Effect, Fault, Scene, exercised_if};

const CONNECTIONS: usize = 400;
/// The most large writes of one flood. They must fit on a node's disk, where each is in the log, the state
/// and snapshots.
const WRITES_MAX: u64 = 600;

pub struct Flooding {
    load: Load,
    met: bool,
    running: Option<JoinHandle<anyhow::Result<Answers>>>,
    served: u64,
}

impl Flooding {
    pub fn new(load: Load) -> Self {
        Self { load, met: false, running: None, served: 0 }
    }

    fn flood(&self, scene: &Scene<'_>) -> Flood {
        Flood {
            load: self.load,
            connections: CONNECTIONS,
            lasts: Duration::from_millis(scene.planned.lasts_ms),
            served_max: if self.load == Load::LargeWrites { WRITES_MAX } else { u64::MAX },
        }
    }
}

impl Fault for Flooding {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = scene.meets_its_aim().await;
            let (flood, url, user) =
                (self.flood(scene), scene.cluster.url(scene.node), scene.shared.users.neighbour.clone());
            self.running = Some(tokio::spawn(async move { flood.run(&url, &user).await }));
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            if let Some(running) = self.running.take() {
                self.served = running.await??.served;
            }
            // The large values are shrunk, or each later snapshot of the run would be large.
            let node = scene.cluster.leader().await.unwrap_or(scene.node);
            self.flood(scene).shrink(&scene.cluster.url(node), &scene.shared.users.neighbour).await
        }
        .boxed()
    }

    fn effects(&self, _scene: &Scene<'_>) -> Vec<Effect> {
        Vec::new()
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.served > 0, "no request of the flood was served")
    }
}
