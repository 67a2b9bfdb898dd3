//! A node's link becomes slow: what it sends queues up and is late, and some of it is dropped.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene, exercised_if};
use crate::net::QUEUE;

/// Rates in kbit/s: from a bad telephone line to one on which heartbeats just fit beside the load.
const RATES: std::ops::Range<u64> = 64..1500;

#[derive(Default)]
pub struct Slow {
    met: bool,
    late: u64,
}

impl Fault for Slow {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = scene.meets_its_aim().await;
            let rate = RATES.start + scene.random().below(RATES.end - RATES.start);
            scene.cluster.net.slow(scene.node, rate).await
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.late = scene.cluster.net.quicken(scene.node).await?;
            Ok(())
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        // The node counts as down, because its link may not carry the load, and its own clients use that link
        // too.
        vec![Effect::Down(scene.node), Effect::Delay(scene.node, QUEUE / 2)]
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.late > 0, "no packet had to wait")
    }
}
