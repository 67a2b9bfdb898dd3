//! Every link between nodes loses packets at random.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Scene};
use crate::net::Cuts;

/// How many of a thousand packets are lost: from a bad line to one on which TCP hardly moves.
const LOST: std::ops::Range<u16> = 20..350;
/// The most losses per thousand at which a link counts as usable. TCP doubles its pause with each loss in a
/// row, so a link that loses more is at times silent for seconds.
const USABLE_LOST: u16 = 100;
/// TCP's first pause before a retransmission, by which a round trip may take longer.
const RETRANSMISSION: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Loss {
    lost: u16,
    dropped: u64,
}

impl Fault for Loss {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let span = u64::from(LOST.end - LOST.start);
            self.lost = LOST.start + u16::try_from(scene.random().below(span))?;
            scene.cluster.net.cut(scene.planned.id, Cuts::loss(scene.cluster.nodes(), self.lost)).await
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
        if self.lost > USABLE_LOST {
            return Cuts::everywhere(scene.cluster.nodes()).effects();
        }
        scene.all().map(|node| Effect::Delay(node, RETRANSMISSION / 4)).collect()
    }

    fn exercised(&self) -> Result<(), String> {
        if self.dropped == 0 { Err("no packet was lost".to_owned()) } else { Ok(()) }
    }
}
