//! Compares the members' wall clocks. Warns when this node's wall clock or the cluster's time differs from the
//! time that most of them agree on.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::StatusResponse;
use futures::future::join_all;
use tokio::time::Instant;

use crate::roster::Roster;
use crate::timing::clock::{ClusterClock, Offsets, SLACK_MS};
use crate::transport::peers::Peers;

/// Pause between two comparisons of the members' clocks.
const PAUSE: Duration = Duration::from_secs(5);
/// The shorter pause while the clocks do not agree, or this node has no time from a leader yet.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// How long a member may take to answer. The later an answer arrives, the less it says about the member's
/// clock.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Compares the clocks of all voters from time to time.
pub async fn run(node_id: u64, roster: Arc<Roster>, peers: Peers, clock: Arc<ClusterClock>) {
    let mut log = DriftLog::default();
    loop {
        let voters: Vec<u64> = roster.committed().membership().voter_ids().collect();
        let others = voters.iter().filter(|voter| **voter != node_id);
        let readings = others.map(|voter| async {
            let status = peers.status(*voter, Instant::now() + TIMEOUT).await;
            if let Ok(StatusResponse { wall_clock_ms, .. }) = status {
                clock.hear(*voter, wall_clock_ms);
            }
        });
        join_all(readings).await;

        let was_led = clock.led_ms().is_some();
        let offsets = clock.compare(node_id, &voters);
        if let Some(offsets) = offsets {
            log.update(offsets);
        }

        let pause = if offsets.is_some() && was_led { PAUSE } else { FIRST_PAUSE };
        tokio::time::sleep(pause).await;
    }
}

/// Remembers which warnings are in effect, so that only changes are logged.
#[derive(Default)]
struct DriftLog {
    /// Whether this node's wall clock is off.
    wall: bool,
    /// Whether the cluster's time is off.
    cluster: bool,
}

impl DriftLog {
    fn update(&mut self, offsets: Offsets) {
        let Offsets { wall_ms, cluster_ms } = offsets;
        metrics::gauge!("conclave_cluster_time_ahead_seconds").set(cluster_ms as f64 / 1_000.0);

        if self.wall != is_off(wall_ms) {
            self.wall = is_off(wall_ms);
            match self.wall {
                true => tracing::warn!(
                    ahead_ms = wall_ms,
                    "this node's clock differs from those of most members: set it, and synchronize it with a \
                     time server"
                ),
                false => tracing::info!("this node's clock agrees with those of most members again"),
            }
        }

        if self.cluster != is_off(cluster_ms) {
            self.cluster = is_off(cluster_ms);
            match self.cluster {
                true if cluster_ms > 0 => tracing::warn!(
                    ahead_ms = cluster_ms,
                    "the cluster's time is ahead of most members' clocks: it runs slower until it is right"
                ),
                true => tracing::warn!(
                    ahead_ms = cluster_ms,
                    "the cluster's time is behind most members' clocks: it follows them within minutes, or 'conclave doctor' says why not"
                ),
                false => tracing::info!("the cluster's time is right again"),
            }
        }
    }
}

fn is_off(ahead_ms: i64) -> bool {
    ahead_ms.unsigned_abs() > SLACK_MS
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut as _, BytesMut};
    use conclave_proto::log;
    use conclave_storage::convert::stored_membership_from_proto;
    use futures::future::{BoxFuture, FutureExt as _, ready};
    use http::{HeaderMap, Request, Response};
    use http_body_util::{BodyExt as _, Full};
    use prost::Message as _;
    use tonic::body::Body;

    use super::*;
    use crate::roster::fence::Fence;
    use crate::timing::clock::{WallClock, runtime_clock};
    use crate::transport::channel::{BoxError, Purpose, Transport};
    use crate::transport::dial::Dialer;

    const NOON_MS: u64 = 1_800_000_000_000;
    const REQUEST_DELAY: Duration = Duration::from_millis(900);

    /// A link that holds up each request, as at the end of a partition. The answer returns at once, with the
    /// time of this clock.
    struct SlowRequests(WallClock);

    impl Transport for SlowRequests {
        fn call(
            &self,
            _: u64,
            _: Purpose,
            _: Request<Body>,
        ) -> BoxFuture<'static, Result<Response<Body>, BoxError>> {
            let wall = Arc::clone(&self.0);
            Box::pin(async move {
                tokio::time::sleep(REQUEST_DELAY).await;
                Ok(grpc_response(&StatusResponse { wall_clock_ms: wall(), ..Default::default() }))
            })
        }

        fn is_refused(&self, _: u64) -> BoxFuture<'static, bool> {
            ready(false).boxed()
        }

        fn node_at(&self, _: &str) -> Option<u64> {
            None
        }
    }

    fn grpc_response(status: &StatusResponse) -> Response<Body> {
        let mut frame = BytesMut::new();
        frame.put_u8(0);
        frame.put_u32(status.encoded_len().try_into().unwrap());
        status.encode(&mut frame).unwrap();

        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", 0_u16.into());
        Response::new(Body::new(Full::new(frame.freeze()).with_trailers(ready(Some(Ok(trailers))))))
    }

    fn roster_of(voters: &[u64]) -> Arc<Roster> {
        let membership = stored_membership_from_proto(log::StoredMembership {
            log_id: Some(log::LogId { term: 1, node_id: 1, index: 1 }),
            membership: Some(log::Membership {
                configs: vec![log::membership::Config { voters: voters.to_vec() }],
                nodes: voters.iter().map(|voter| (*voter, log::Node::default())).collect(),
            }),
        });
        let roster = Roster::new();
        roster.vouch(membership.unwrap(), roster.epochs.current());
        roster
    }

    /// A time that is ahead would make a promotion claim writes that it lacks.
    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_does_not_set_the_clusters_time_ahead() {
        let steady = runtime_clock();
        let wall_from = |start_ms: u64| -> WallClock {
            let steady = Arc::clone(&steady);
            Arc::new(move || start_ms + u64::try_from(steady().as_millis()).unwrap())
        };
        // This node's own clock is behind, so the right time can come only from the other voters' answers.
        let right = wall_from(NOON_MS);
        let clock = Arc::new(ClusterClock::new(wall_from(NOON_MS - 3_000), Arc::clone(&steady)));

        let dir = tempfile::tempdir().unwrap();
        let roster = roster_of(&[1, 2, 3]);
        let dialer = Dialer::over(Arc::new(SlowRequests(Arc::clone(&right))), Arc::clone(&roster));
        let peers = Peers::new(dialer, Arc::new(Fence::open(dir.path(), 1).unwrap()));
        tokio::spawn(run(1, roster, peers, Arc::clone(&clock)));

        tokio::time::sleep(TIMEOUT).await;
        assert_eq!(clock.lead_ms(0), right());
    }
}
