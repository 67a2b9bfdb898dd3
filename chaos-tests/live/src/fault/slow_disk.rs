//! Makes syncs slow, or lets them hang, at one node, the followers or all nodes. The fault hits the data, the
//! audit log, or both.

use std::time::Duration;

use conclave_stress::syncs::HUNG;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Kind, Scene, down, exercised_if};

const DELAYS_MS: [u64; 5] = [100, 400, 700, 1_200, 2_000];
/// How often the audit log is on the data's disk, in percent.
const SHARED_PERCENT: u64 = 30;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    One,
    Followers,
    All,
}

#[derive(Default)]
pub struct SlowDisk {
    met: bool,
    nodes: Vec<usize>,
    effects: Vec<Effect>,
    held_before: u64,
    held: u64,
}

impl SlowDisk {
    async fn slow(&mut self, scene: &Scene<'_>) -> anyhow::Result<()> {
        let (cluster, kind, mut random) = (scene.cluster, scene.planned.kind, scene.random());
        let reach = match kind {
            Kind::SlowDiskFollowers => Reach::Followers,
            Kind::SlowDiskAll => Reach::All,
            Kind::HungDiskMajority => [Reach::Followers, Reach::All][random.index(2)],
            Kind::SlowAudit => [Reach::One, Reach::Followers, Reach::All][random.index(3)],
            _ => Reach::One,
        };
        self.met = reach == Reach::All || scene.meets_its_aim().await;
        let spared = if reach == Reach::Followers { cluster.leader().await } else { None };
        self.nodes = match reach {
            Reach::One => vec![scene.node],
            Reach::Followers | Reach::All => scene.all().filter(|node| Some(*node) != spared).collect(),
        };

        let hangs = matches!(kind, Kind::HungDisk | Kind::HungDiskMajority | Kind::HungAudit);
        let delay =
            if hangs { HUNG } else { Duration::from_millis(DELAYS_MS[random.index(DELAYS_MS.len())]) };
        let is_shared = random.chance(SHARED_PERCENT);

        self.held_before = self.count(scene)?;
        for node in self.nodes.iter().copied() {
            let (data, audit) = (Effect::Sync(node, delay), Effect::AuditSync(node, delay));
            let (below, effects) = match kind {
                Kind::SlowAudit | Kind::HungAudit => (Some(cluster.disks.audit_dir(node)), vec![audit]),
                _ if is_shared => (None, vec![data, audit]),
                _ => (Some(cluster.data(node)), vec![data]),
            };
            self.effects.extend(if hangs { down([node]) } else { effects });
            cluster.syncs()?.delay(node, scene.planned.id, delay, below.as_deref())?;
        }
        Ok(())
    }

    fn count(&self, scene: &Scene<'_>) -> anyhow::Result<u64> {
        let syncs = scene.cluster.syncs()?;
        Ok(self.nodes.iter().map(|node| syncs.held(*node)).sum())
    }
}

impl Fault for SlowDisk {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        self.slow(scene).boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.held = self.count(scene)? - self.held_before;
            self.nodes.iter().try_for_each(|node| scene.cluster.syncs()?.release(*node, scene.planned.id))
        }
        .boxed()
    }

    fn effects(&self, _scene: &Scene<'_>) -> Vec<Effect> {
        self.effects.clone()
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.held > 0, "no sync had to wait")
    }
}
