//! All nodes stop and start again at new addresses, as after a move of virtual machines. No node
//! knows the others' new addresses; each is told the API address of one other.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene, down};

#[derive(Default)]
pub struct Relocate {
    killed: bool,
}

impl Fault for Relocate {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let cluster = scene.cluster;
            let killed =
                futures::future::try_join_all((0..cluster.nodes()).map(|node| cluster.kill(node))).await?;
            self.killed = killed.into_iter().any(|killed| killed);
            cluster.net.relocate()
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let nodes = scene.cluster.nodes();
            let step = 1 + scene.random().index((nodes - 1).max(1));
            // A member needs no token.
            (0..nodes).try_for_each(|node| {
                scene.cluster.start(node, Some((&scene.cluster.url((node + step) % nodes), "")))
            })
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        down(scene.all())
    }

    fn exercised(&self) -> Result<(), String> {
        if self.killed { Ok(()) } else { Err("no node ran".to_owned()) }
    }
}
