//! Why a node cannot start, or cannot go on.

use std::io;
use std::net::SocketAddr;

use conclave_storage::StorageError;
use conclave_storage::format::OLDEST_LIVE;

use crate::certificates::IdentityError;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the file listed-as in the data directory cannot be used: {0}")]
    Entry(std::io::Error),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Raft(#[from] crate::raft::RaftError),
    #[error(transparent)]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
    #[error("cannot listen on the {port} port {addr}: {source}. Is another program using it?")]
    Bind { port: &'static str, addr: SocketAddr, source: io::Error },
    #[error("the API's certificate: {0}")]
    Certificate(String),
    #[error("the authorities of tls_client_ca_file cannot be used: {0}")]
    ClientAuthorities(String),
    #[error("pid_file cannot be written: {0}")]
    PidFile(io::Error),
    #[error("development mode cannot start: {0}")]
    Dev(String),
    #[error(
        "{0} holds the data of a cluster, but the node's identity (tls/) is missing: restore it, or empty \
         the directory to start over"
    )]
    Orphaned(std::path::PathBuf),
    #[error(
        "this release cannot work beside members that use a storage format before {OLDEST_LIVE}: {0}. This node's data is \
         unchanged. Stop all nodes, and start them with this release. To upgrade without downtime, first restart one node \
         after the other with release 0.6.0 and without max_storage_format"
    )]
    OutdatedMembers(String),
    #[error(
        "max_storage_format is {max}, but this release needs at least format {OLDEST_LIVE}: remove that setting at every node. \
         This node's data is unchanged. Once it has format {OLDEST_LIVE}, only a backup leads back to a release before 0.6.0"
    )]
    FormatKept { max: u32 },
    #[error("the members that this node last knew cannot be read from its data directory: {0}")]
    Members(io::Error),
    #[error("the data of the cluster that this node left could not be removed: {0}")]
    Leaving(io::Error),
    #[error(
        "{error}; this node knows no other member that could readmit it. If you can, put the files back \
         as they were. If not, 'conclave doctor -data-dir={}' shows which data is left, and the command \
         that recovers from it",
        .data_dir.display()
    )]
    DamagedAlone { error: StorageError, data_dir: std::path::PathBuf },
    /// The data is intact, but the node must not take part with it.
    #[error(transparent)]
    Rejected(crate::raft::Rejection),
    #[error(
        "the disk of {} is full, and the node's reserve is used up: free {missing_mib} MiB, or enlarge the disk. Delete \
         nothing in its folders log and state",
        .data_dir.display()
    )]
    DiskFull { data_dir: std::path::PathBuf, missing_mib: u64 },
    #[error(
        "the disk of {} has run out of inodes, and the node's reserve is used up: delete {missing} other files on that \
         disk, or enlarge it. Delete nothing in its folders log and state",
        .data_dir.display()
    )]
    NoInodes { data_dir: std::path::PathBuf, missing: u64 },
    #[error("the disk is full, and the reserve {} cannot be released: {error}. Delete it", .path.display())]
    Ballast { path: std::path::PathBuf, error: io::Error },
    #[error("the loss of this node's data could not be handled: {0}")]
    Rejoining(io::Error),
    #[error(transparent)]
    Audit(#[from] crate::audit::OpenError),
    #[error("the node stopped: {0}")]
    Fault(String),
    #[error("an earlier attempt to start the node's cluster failed: restart the node")]
    Again,
}
