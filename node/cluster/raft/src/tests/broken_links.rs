//! A node joins over a link that never lasts for a whole snapshot.

use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::*;

const CONNECTION_BYTES_MAX: u64 = 2_500_000;
const VALUE_BYTES: usize = 100_000;
const VALUES: usize = 60;

/// Passes connections on to `target`, and breaks each after [`CONNECTION_BYTES_MAX`]. After the first break it waits for `mended`.
async fn relay(
    listener: tokio::net::TcpListener,
    target: SocketAddr,
    breaks: watch::Sender<u32>,
    mended: watch::Receiver<bool>,
) {
    while let Ok((mut near, _)) = listener.accept().await {
        if *breaks.borrow() > 0 && !*mended.borrow() {
            continue;
        }
        let Ok(mut far) = TcpStream::connect(target).await else { continue };
        let breaks = breaks.clone();
        tokio::spawn(async move {
            let ((from_near, mut to_near), (mut from_far, mut to_far)) = (near.split(), far.split());
            let there = async {
                let copied = tokio::io::copy(&mut from_near.take(CONNECTION_BYTES_MAX), &mut to_far).await;
                // The receiver drops what it has not read when the connection ends.
                tokio::time::sleep(10 * PAUSE).await;
                breaks.send_modify(|count| *count += u32::from(copied.ok() == Some(CONNECTION_BYTES_MAX)));
            };
            tokio::select! {
                () = there => {}
                _ = tokio::io::copy(&mut from_far, &mut to_near) => {}
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_resumes_and_the_log_after_it_is_kept_meanwhile() {
    let options = RaftOptions { snapshot_after_entries: 20, entries_kept: 5, ..options() };
    let mut cluster = Cluster::start_with(1, options).await;
    let value = "v".repeat(VALUE_BYTES);
    for number in 0..VALUES {
        cluster.put(&format!("k{number}"), &value).await;
    }
    cluster.boot(2).await;
    let (leader, newcomer) = (cluster.node(1), cluster.node(2));
    let purged = || leader.metrics().purged.map(|purged| purged.index());
    eventually("the log is purged", purged).await;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = Node { cluster_addr: listener.local_addr().unwrap().to_string(), ..cluster.info(2) };
    let (breaks, mended) = (watch::Sender::new(0), watch::Sender::new(false));
    tokio::spawn(relay(listener, cluster.member(2).address, breaks.clone(), mended.subscribe()));
    leader.membership.add_learner(2, node).await.unwrap();
    eventually("the link breaks", || (*breaks.borrow() > 0).then_some(())).await;
    let first = cluster.put("meanwhile", "v").await;
    let write_many = async || {
        for number in 0..50 {
            cluster.put("meanwhile", &number.to_string()).await;
        }
    };
    write_many().await;
    assert!(purged() < Some(first), "{:?}, and it needs all from {first}", purged());

    mended.send_replace(true);
    eventually("it catches up", || newcomer.read_stale("meanwhile").filter(|last| last == "49")).await;
    assert!(*breaks.borrow() >= 2 && newcomer.read_stale("k0") == Some(value));

    let incoming = cluster.member(2).dir.path().join("incoming");
    eventually("nothing is left over", || incoming.read_dir().unwrap().next().is_none().then_some(())).await;
    let deadline = Instant::now() + PATIENCE;
    while purged() < Some(first) {
        assert!(Instant::now() < deadline, "the log is still kept");
        write_many().await;
    }
}
