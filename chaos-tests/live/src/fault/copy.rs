//! Somebody boots a copy of a node's machine beside it. Later the node itself is restarted.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene, down, exercised_if};
use crate::cluster::Process;
use crate::disk::damage::copy;
use crate::node::name;

const RUNS_MIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct BootCopy {
    met: bool,
    copy: Option<Process>,
    has_run: bool,
}

impl Fault for BootCopy {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let (cluster, node) = (scene.cluster, scene.node);
            self.met = scene.meets_its_aim().await;

            let data = cluster.disks.older(node);
            cluster.halt(node)?;
            cluster.rest(node).await?;
            copy(&cluster.data(node), &data)?;
            cluster.resume(node)?;
            // Machines take longer than this to boot.
            tokio::time::sleep(Duration::from_secs(2)).await;

            let [api, peers] = [8300, 8301].map(|port| format!("{}:{port}", cluster.net.home(node)));
            let mut command = cluster.net.command(node, cluster.program());
            command.args(["server", "--tls-disable", "--node-name", &name(node), "--data-dir"]).arg(data);
            command.args(["--api-listen", &api, "--api-addr", &format!("http://{api}")]);
            command.args(["--cluster-listen", &peers, "--cluster-addr", &peers]);
            self.copy = Some(Process::start(command, &cluster.log(node).with_extension("copy.log"))?);
            tokio::time::sleep(RUNS_MIN).await;
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let (cluster, node) = (scene.cluster, scene.node);
            self.has_run = self.copy.take().is_some_and(|mut copy| copy.ended().is_none());
            std::fs::remove_dir_all(cluster.disks.older(node))?;
            cluster.terminate(node).await?;
            cluster.start(node, None)
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down([scene.node])
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.has_run, "the copy has ended by itself")
    }
}
