//! Connections to other nodes. Each channel uses mutual TLS, goes to the node's current address, and accepts
//! only that node.
//!
//! A channel connects when it is first used, and again whenever its connection broke; it looks the address up each
//! time, so that a node that moved is found. Channels are kept by node and purpose: heartbeats, replication and
//! snapshots never wait behind one another, and a vote needs no handshake.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_node_certificates::tls::peer_has_expired;
use conclave_node_certificates::{KeyPin, Link, LiveTls};
use conclave_runtime::dns::Names;
use futures::future::{BoxFuture, select_ok};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Endpoint;

use crate::roster::{Access, Roster};
pub use crate::transport::channel::Purpose;
use crate::transport::channel::{Carrier, PeerChannel, Transport};

/// How long each address of a node has for a TCP connection and its handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for a host to refuse a connection, when testing whether a node's process has ended.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(50);
/// How often an idle or silent connection is probed, and how long the answer may take. A peer that hangs, or
/// whose packets are dropped, is noticed after the sum of the two.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longer keepalive timeout of snapshot connections. On a narrow link, the probe waits behind a whole
/// window of chunks.
const SNAPSHOT_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that may be under way unacknowledged, per stream and per connection.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// The URI that HTTP/2 demands; the connector decides where to connect, and TLS which node answers.
pub(crate) const ORIGIN: &str = "http://conclave.invalid";
/// Bytes that are read from a connection at once. TLS alone asks for 4 KiB, and a log entry is larger.
const READ_BYTES: usize = 32 * 1024;

/// A connection between nodes, below TLS.
pub type Socket = BufReader<TcpStream>;

pub(crate) fn buffered(stream: TcpStream) -> Socket {
    BufReader::with_capacity(READ_BYTES, stream)
}

/// No connection could be made, so nothing was sent.
#[derive(Debug, thiserror::Error)]
#[error("node {node_id} cannot be reached: {source}")]
pub struct DialError {
    pub node_id: u64,
    pub source: io::Error,
}

/// Makes and keeps channels. Cheap to clone.
#[derive(Clone)]
pub struct Dialer {
    inner: Arc<Inner>,
}

struct Inner {
    connectivity: Connectivity,
    roster: Arc<Roster>,
    channels: Mutex<HashMap<(u64, Purpose), Carrier>>,
}

/// How other nodes are reached.
enum Connectivity {
    Tls(Tls),
    Given(Arc<dyn Transport>),
}

struct Tls {
    live: Arc<LiveTls>,
    names: Names,
    /// The runtime that drives Raft's connections.
    raft: Handle,
    /// The runtime that drives the connections for the read index and for other calls.
    calls: Handle,
    closed: CancellationToken,
    _closes_on_drop: DropGuard,
}

/// Runs the tasks of a channel, which own its connection, until the dialer is closed.
#[derive(Clone)]
struct ChannelExecutor {
    runtime: Handle,
    closed: CancellationToken,
}

impl hyper::rt::Executor<BoxFuture<'static, ()>> for ChannelExecutor {
    fn execute(&self, task: BoxFuture<'static, ()>) {
        self.runtime.spawn(self.closed.clone().run_until_cancelled_owned(task));
    }
}

impl Dialer {
    pub fn new(tls: Arc<LiveTls>, names: Names, roster: Arc<Roster>, raft: Handle, calls: Handle) -> Self {
        let closed = CancellationToken::new();
        let tls = Tls { live: tls, names, raft, calls, _closes_on_drop: closed.clone().drop_guard(), closed };
        Self::with_connectivity(Connectivity::Tls(tls), roster)
    }

    /// Creates a dialer that reaches other nodes through `transport` instead of TLS, as in a simulation.
    pub fn over(transport: Arc<dyn Transport>, roster: Arc<Roster>) -> Self {
        Self::with_connectivity(Connectivity::Given(transport), roster)
    }

    fn with_connectivity(connectivity: Connectivity, roster: Arc<Roster>) -> Self {
        Self { inner: Arc::new(Inner { connectivity, roster, channels: Mutex::new(HashMap::new()) }) }
    }

    pub fn roster(&self) -> &Arc<Roster> {
        &self.inner.roster
    }

    /// The channel to `node_id` for `purpose`. Does not connect yet.
    pub fn channel(&self, node_id: u64, purpose: Purpose) -> PeerChannel {
        let mut channels = self.inner.channels.lock();
        let carrier =
            channels.entry((node_id, purpose)).or_insert_with(|| self.open(node_id, purpose)).clone();
        PeerChannel { carrier, node_id, roster: Arc::clone(&self.inner.roster) }
    }

    /// Ends all connections for good. While one is open, its peer refuses this node's next incarnation.
    pub fn close(&self) {
        if let Connectivity::Tls(tls) = &self.inner.connectivity {
            tls.closed.cancel();
        }
    }

    /// Forgets the nodes that are no longer members, and the channels to them.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.inner.channels.lock().retain(|(node_id, _), _| is_member(*node_id));
        self.inner.roster.retain(is_member);
    }

    /// Whether all addresses of the node refuse connections, which shows that its process has ended. If the
    /// process merely waits for a processor, its system still accepts connections. No answer within
    /// `REFUSAL_TIMEOUT` does not count as a refusal.
    pub async fn is_refused(&self, node_id: u64) -> bool {
        let tls = match &self.inner.connectivity {
            Connectivity::Tls(tls) => tls,
            Connectivity::Given(transport) => {
                let answer = tokio::time::timeout(REFUSAL_TIMEOUT, transport.is_refused(node_id)).await;
                return answer == Ok(true);
            }
        };

        let addresses = self.inner.roster.addresses(node_id);
        let asked = addresses.iter().map(|address| tls.names.is_refused(address, REFUSAL_TIMEOUT));
        let refused = futures::future::join_all(asked).await;
        !refused.is_empty() && refused.into_iter().all(|refused| refused)
    }

    /// Creates the carrier of a new channel, which connects when it is first used.
    fn open(&self, node_id: u64, purpose: Purpose) -> Carrier {
        let tls = match &self.inner.connectivity {
            Connectivity::Tls(tls) => tls,
            Connectivity::Given(transport) => {
                return Carrier::Given { transport: Arc::clone(transport), purpose };
            }
        };

        // The reference is weak, because the channel's task must not keep alive the map that keeps the
        // channel.
        let weak = Arc::downgrade(&self.inner);
        let connector = tower::service_fn(move |_origin: http::Uri| {
            let inner = weak.upgrade();
            async move {
                let connected = match inner.as_deref() {
                    Some(Inner { connectivity: Connectivity::Tls(tls), roster, .. }) => {
                        connect(tls, roster, node_id, purpose.link()).await
                    }
                    _ => Err(io::Error::other("the node is stopping")),
                };
                connected.map(TokioIo::new).map_err(|source| DialError { node_id, source })
            }
        });

        let timeout =
            if purpose == Purpose::Snapshot { SNAPSHOT_KEEPALIVE_TIMEOUT } else { KEEPALIVE_TIMEOUT };
        let endpoint = Endpoint::from_static(ORIGIN)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(timeout)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);

        // The runtime is chosen by the purpose, so that the channel's tasks run where its users do. It must not
        // depend on which task happens to ask for the channel first.
        let runtime = match purpose {
            Purpose::Calls | Purpose::ReadIndex => &tls.calls,
            Purpose::Replication | Purpose::Heartbeat | Purpose::Snapshot | Purpose::Proposals => &tls.raft,
        };
        let executor = ChannelExecutor { runtime: runtime.clone(), closed: tls.closed.clone() };
        Carrier::Tls(endpoint.executor(executor).connect_with_connector_lazy(connector))
    }
}

/// Connects to `node_id` at the first of its addresses that completes a handshake, and checks that its key is
/// current.
async fn connect(tls: &Tls, roster: &Roster, node_id: u64, link: Link) -> io::Result<TlsStream<Socket>> {
    // Fail early if this node has no identity to show.
    tls.live.cluster_server().map_err(io::Error::other)?;

    let addresses = roster.addresses(node_id);
    if addresses.is_empty() {
        return Err(io::Error::other("its address is not known"));
    }

    // A node that has moved, or is said to have, has two addresses. Both are tried at once, because the old
    // address may be silent.
    let attempts = addresses
        .iter()
        .map(|address| Box::pin(handshake(&tls.live, &tls.names, Some(node_id), address, link)));
    let began = tokio::time::Instant::now();
    let (stream, _others) = select_ok(attempts).await?;

    if peer_has_expired(stream.get_ref().1) && roster.access(node_id) != Access::Member {
        return Err(io::Error::other(
            "its certificate has expired by this node's clock, and it is not known as a member",
        ));
    }

    let key = stream.get_ref().1.peer_certificates().and_then(|chain| KeyPin::of(chain.first()?).ok());
    if roster.key_pin(node_id).is_some_and(|pin| key.is_none_or(|key| pin.supersedes(&key))) {
        return Err(io::Error::other("it has a key that was replaced, so it is an older copy"));
    }

    roster.health.hear_handshake(node_id, began.elapsed());
    Ok(stream)
}

/// Connects to `cluster_addr`, where exactly `node_id` must answer, or with `None` any node of this cluster.
pub async fn handshake(
    tls: &LiveTls,
    names: &Names,
    node_id: Option<u64>,
    cluster_addr: &str,
    link: Link,
) -> io::Result<TlsStream<Socket>> {
    let connector = TlsConnector::from(tls.cluster_client(node_id, link).map_err(io::Error::other)?);
    let name = ServerName::try_from("conclave.invalid").expect("a constant DNS name");
    names
        .connect(cluster_addr, CONNECT_TIMEOUT, |stream| connector.connect(name.clone(), buffered(stream)))
        .await
}
