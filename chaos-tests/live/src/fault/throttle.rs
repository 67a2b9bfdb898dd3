//! A node's processor is throttled, as by a container's limit: it runs for a part of each period only.

use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustix::process::{Signal, pidfd_send_signal};
use tokio::task::JoinHandle;

use super::{Effect, Fault, Scene, exercised_if};

const PERIOD: Duration = Duration::from_millis(100);
/// The node runs for a half, a fifth or a tenth of the time.
const SLOWER: [u32; 3] = [2, 5, 10];

#[derive(Default)]
pub struct Throttle {
    met: bool,
    times: u32,
    throttling: Option<JoinHandle<u64>>,
    stops: u64,
}

impl Fault for Throttle {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = scene.meets_its_aim().await;
            self.times = SLOWER[scene.random().index(SLOWER.len())];
            let until = Instant::now() + Duration::from_millis(scene.planned.lasts_ms);
            let process = scene.cluster.pidfd(scene.node);
            self.throttling =
                process.map(|process| tokio::spawn(throttle(process, PERIOD / self.times, until)));
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, _scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            if let Some(throttling) = self.throttling.take() {
                self.stops = throttling.await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        vec![Effect::Throttle(scene.node, self.times)]
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.stops > 0, "a process had ended already")
    }
}

/// Lets the process run only for `runs` in each period, and returns how often it was stopped.
async fn throttle(process: OwnedFd, runs: Duration, until: Instant) -> u64 {
    let mut stops = 0;
    while Instant::now() < until && pidfd_send_signal(&process, Signal::STOP).is_ok() {
        tokio::time::sleep(PERIOD - runs).await;
        stops += u64::from(pidfd_send_signal(&process, Signal::CONT).is_ok());
        tokio::time::sleep(runs).await;
    }
    stops
}
