//! Lengthens the links of one node or of all nodes. Packets are delayed by varying times, so that they
//! overtake each other, and some arrive twice.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Kind, Scene, exercised_if};
use crate::net::Wire;

/// One way, in milliseconds: from another building to another continent.
const DELAY_MS: std::ops::Range<u64> = 1..90;
/// How often all nodes are far from each other, in percent.
const ALL_PERCENT: u64 = 40;
const DOUBLED_MAX: u64 = 3;
/// Round trips of [`Kind::LongLinks`], each of which passes four wires, and their jitter.
const ROUND_TRIPS_MS: [u64; 4] = [80, 200, 300, 400];
const JITTER_PERCENT: u64 = 10;

#[derive(Default)]
pub struct Latency {
    met: bool,
    nodes: Vec<usize>,
    packets: u64,
    effects: Vec<Effect>,
}

impl Fault for Latency {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let mut random = scene.random();
            let long = (scene.planned.kind == Kind::LongLinks).then(|| {
                let delay_ms = ROUND_TRIPS_MS[random.index(ROUND_TRIPS_MS.len())] / 4;
                Wire { delay_ms, jitter_ms: delay_ms * JITTER_PERCENT / 100, doubled: 0 }
            });
            let all = long.is_some() || random.chance(ALL_PERCENT);
            self.met = all || scene.meets_its_aim().await;
            self.nodes = if all { (0..scene.cluster.nodes()).collect() } else { vec![scene.node] };

            for node in &self.nodes {
                let delay_ms = DELAY_MS.start + random.below(DELAY_MS.end - DELAY_MS.start);
                let jitter_ms = random.below(delay_ms + 1);
                let wire =
                    long.unwrap_or(Wire { delay_ms, jitter_ms, doubled: random.below(DOUBLED_MAX + 1) });
                self.effects
                    .push(Effect::Delay(*node, Duration::from_millis(wire.delay_ms + wire.jitter_ms)));
                scene.cluster.net.lengthen(*node, wire).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            for node in &self.nodes {
                self.packets += scene.cluster.net.shorten(*node).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn effects(&self, _scene: &Scene<'_>) -> Vec<Effect> {
        self.effects.clone()
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.packets > 0, "no packet was late")
    }
}
