//! The machine below all nodes is suspended: all stand still at once, and go on at once, each sure
//! that no time has passed.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene, down};

#[derive(Default)]
pub struct Suspend {
    stopped: usize,
    nodes: usize,
}

impl Fault for Suspend {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.nodes = scene.cluster.nodes();
            let paused = (0..self.nodes).map(|node| scene.cluster.pause(node));
            let paused = futures::future::try_join_all(paused).await?;
            self.stopped = paused.into_iter().filter(|paused| *paused).count();
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move { (0..self.nodes).try_for_each(|node| scene.cluster.resume(node)) }.boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down(scene.all())
    }

    fn exercised(&self) -> Result<(), String> {
        if self.stopped == self.nodes { Ok(()) } else { Err("not all nodes stood still".to_owned()) }
    }
}
