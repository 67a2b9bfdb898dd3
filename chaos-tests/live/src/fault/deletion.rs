//! Somebody deletes files of a data directory, and the rest still has all that was acknowledged.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::sleep;

use super::{Effect, Fault, Scene, down, exercised_if};
use crate::disk::damage::{Part, delete_all};

/// A running server looks at its files once a second. This leaves room for a busy machine.
const NOTICED: Duration = Duration::from_secs(5);

/// Deletes a node's `*.log` files, either after a clean stop, or while the server runs, which is then killed.
#[derive(Default)]
pub struct DeleteLogs {
    met: bool,
    deleted: usize,
}

impl Fault for DeleteLogs {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let (cluster, node) = (scene.cluster, scene.node);
            self.met = scene.meets_its_aim().await;
            if scene.random().chance(50) {
                cluster.terminate(node).await?;
            }
            self.deleted = delete_all(&cluster.data(node), Part::Log);
            sleep(NOTICED).await;
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            scene.cluster.kill(scene.node).await?;
            scene.cluster.start(scene.node, None)
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down([scene.node])
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.deleted > 0, "there was no such file")
    }
}

/// Stops all nodes and deletes their `log` folders, as somebody would who mistakes them for logs of messages.
/// Only the states are left.
#[derive(Default)]
pub struct DeleteLogFolders {
    was_recovered: bool,
}

impl Fault for DeleteLogFolders {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let cluster = scene.cluster;
            for node in scene.all() {
                cluster.terminate(node).await?;
                cluster.excuse(node);
                std::fs::remove_dir_all(cluster.data(node).join("log"))?;
            }
            scene.all().try_for_each(|node| cluster.start(node, None))?;
            sleep(NOTICED).await;
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.was_recovered = scene.cluster.recover_as_advised().await?;
            Ok(())
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down(scene.all())
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(true, self.was_recovered, "doctor found nothing to recover")
    }
}
