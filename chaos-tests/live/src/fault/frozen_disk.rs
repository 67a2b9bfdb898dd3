//! A node's file system is frozen, as for a snapshot of its volume: not only syncs hang, but all writes.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene, down, exercised_if};
use crate::disk::Frozen;

#[derive(Default)]
pub struct FrozenDisk {
    met: bool,
    frozen: Option<Frozen>,
}

impl Fault for FrozenDisk {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = scene.meets_its_aim().await;
            self.frozen = Some(scene.cluster.disks.freeze(scene.node).await?);
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, _scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            match &mut self.frozen {
                Some(frozen) => frozen.thaw().await,
                None => Ok(()),
            }
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down([scene.node])
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.frozen.is_some(), "the disk was not frozen")
    }
}
