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
    /// Entries kept behind a snapshot: few, where logs are short and a node that was away is to need one.
    pub entries_kept: u64,
    /// How fast the clock runs by which this node measures leases and promises.
    pub clock_rate: f64,
}

/// A transport that also brings the calls of other nodes to this one.
pub trait ServerTransport: Transport {
    /// Calls to this node are answered by `services`, until it has `stopped`.
    fn serve(&self, services: Services, stopped: BoxFuture<'static, ()>);
}
