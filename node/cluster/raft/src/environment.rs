//! What a simulation gives a node in the place of sockets, its disk and the system's clocks.

use std::sync::Arc;

use conclave_storage::disk::Disk;
use futures::future::BoxFuture;

use crate::server::Services;
use crate::timing::clock::WallClock;
use crate::transport::channel::Transport;

/// A simulated node's network, disk and clocks. Such a node runs entirely on the runtime that it is started on.
#[derive(Clone)]
pub struct Environment {
    pub transport: Arc<dyn ServerTransport>,
    pub disk: Arc<dyn Disk>,
    pub clock: WallClock,
    /// The number of log entries that are kept behind a snapshot. A simulation's logs are short, so it keeps
    /// only a few. Otherwise a node that was away would never need a snapshot.
    pub entries_kept: u64,
    /// The speed of the clock by which this node measures leases and promises, where 1 is exact.
    pub clock_rate: f64,
}

/// A transport that also brings the calls of other nodes to this one.
pub trait ServerTransport: Transport {
    /// Passes the calls for this node to `services`, until `stopped` completes.
    fn serve(&self, services: Services, stopped: BoxFuture<'static, ()>);
}
