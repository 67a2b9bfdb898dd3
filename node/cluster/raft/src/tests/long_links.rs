//! The leader's lease over a long link.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(300);

/// Passes a connection on to `target`, where all arrives [`ROUND_TRIP`] later.
async fn delay(mut near: TcpStream, target: SocketAddr) -> std::io::Result<()> {
    let mut far = TcpStream::connect(target).await?;
    let ((mut from_near, mut to_near), (mut from_far, mut to_far)) = (near.split(), far.split());
    let (sent, mut under_way) = mpsc::channel(1024);
    let send = async {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(count @ 1..) = from_near.read(&mut buffer).await {
            sent.send((Instant::now() + ROUND_TRIP, buffer[..count].to_vec())).await.unwrap();
        }
    };
    let deliver = async {
        while let Some((due, bytes)) = under_way.recv().await {
            tokio::time::sleep_until(due).await;
            to_far.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::select! {
        () = send => Ok(()),
        ended = deliver => ended,
        ended = tokio::io::copy(&mut from_far, &mut to_near) => ended.map(drop),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_waits_for_a_lease_that_has_grown() {
    let mut cluster = Cluster::start_with(1, RaftOptions::default()).await;
    cluster.put("key", "v").await;
    cluster.boot(2).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = Node { cluster_addr: listener.local_addr().unwrap().to_string(), ..cluster.info(2) };
    let target = cluster.member(2).address;
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            tokio::spawn(delay(near, target));
        }
    });
    cluster.node(1).membership.add_learner(2, far).await.unwrap();
    cluster.change(|membership| async move { membership.promote(2).await }).await;
    let lease = &cluster.node(1).lease;
    let used =
        eventually("the lease grows", || lease.proven_for().filter(|age| *age > ROUND_TRIP * 7 / 4)).await;

    let voter = &cluster.node(2).dependencies.leadership;
    let outlasts = |kept: &Duration| *kept > used * 4 / 3;
    eventually("the promise outlasts it", || {
        Some(voter.with(|machine| machine.promise.left())).filter(outlasts)
    })
    .await;
}
