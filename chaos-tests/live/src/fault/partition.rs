//! Cut links between nodes, in the shapes in which real networks break. Clients still reach every node.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Kind, Scene, exercised_if};
use crate::net::Cuts;

pub struct Partition {
    kind: Kind,
    met: bool,
    dropped: u64,
}

impl Partition {
    pub fn new(kind: Kind) -> Self {
        Self { kind, met: false, dropped: 0 }
    }

    fn cuts(&self, scene: &Scene<'_>) -> Cuts {
        let nodes = scene.cluster.nodes();
        let other = (scene.node + 1 + scene.random().index(nodes - 1)) % nodes;
        match self.kind {
            Kind::CutLink => Cuts::between(&[scene.node], &[other]),
            Kind::OneWayLink if scene.planned.id.is_multiple_of(2) => Cuts::one_way(scene.node, other),
            Kind::OneWayLink => Cuts::one_way(other, scene.node),
            Kind::Mute => Cuts::mute(scene.node, nodes),
            Kind::Deafen => Cuts::deafen(scene.node, nodes),
            Kind::Bridge => {
                let others = scene.random().order(nodes).into_iter().filter(|node| *node != scene.node);
                Cuts::bridge(&std::iter::once(scene.node).chain(others).collect::<Vec<_>>())
            }
            Kind::Ring => Cuts::ring(&scene.random().order(nodes)),
            _ => Cuts::isolate(scene.node, nodes),
        }
    }
}

impl Fault for Partition {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = scene.meets_its_aim().await;
            scene.cluster.net.cut(scene.planned.id, self.cuts(scene)).await
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.dropped = scene.cluster.net.mend(scene.planned.id).await?;
            Ok(())
        }
        .boxed()
    }

    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect> {
        self.cuts(scene).effects()
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.dropped > 0, "no packet met the cut")
    }
}
