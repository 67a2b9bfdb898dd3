//! All clocks are months to years ahead: while the servers run, or from their start.

use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::sleep;

use super::{Effect, Fault, Scene, down, exercised_if};
use crate::cluster::Health;

const DAY_MS: u64 = 86_400_000;
/// How long the servers run before the leap. A server that has run for less cannot tell a jump from a long
/// outage.
const SETTLED: Duration = Duration::from_secs(6);
/// How long the clocks stay ahead before the fault's own time begins. Both together are longer than clocks
/// must agree for a small jump to be accepted.
const AGREED: Duration = Duration::from_secs(6);

#[derive(Default)]
pub struct ClockLeap {
    is_at_start: bool,
    was_seen: bool,
}

impl Fault for ClockLeap {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let (cluster, mut random) = (scene.cluster, scene.random());
            let clocks = cluster.clocks().context("the run does not bend clocks")?;
            let ahead_ms = i64::try_from((40 + random.below(1_000)) * DAY_MS)?;

            self.is_at_start = random.chance(50);
            if self.is_at_start {
                // The clients pause, because their credentials are rightly refused meanwhile.
                scene.shared.gate.shut().await?;
                cluster.stop().await?;
            } else {
                sleep(SETTLED).await;
            }

            scene.all().try_for_each(|node| clocks.set(node, ahead_ms))?;
            if self.is_at_start {
                scene.all().try_for_each(|node| cluster.start(node, None))?;
                cluster.await_health(0, |health| health == Health::Sealed).await?;
                cluster.unseal(0).await?;
            }

            sleep(AGREED).await;
            let told_ms = *cluster.api(0).wall_clock_ms().await?.start();
            self.was_seen = told_ms > jiff::Timestamp::now().as_millisecond() + ahead_ms / 2;
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            if self.is_at_start {
                scene.cluster.stop().await?;
                scene.shared.gate.open();
            }
            scene.cluster.clocks().context("the run does not bend clocks")?.right_all()
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down(scene.all().filter(|_| self.is_at_start))
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(true, self.was_seen, "the node never told a wrong time")
    }
}
