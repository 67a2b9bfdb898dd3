//! The reports that the server's code gives to the commands that work on a node's files. No request is
//! involved.

use std::collections::BTreeMap;

use conclave_schema::Response;

use super::node::DoctorFinding;
use super::seals::SealVersion;

/// The report of a recovery from the loss of the quorum. The node also stores it in its record of recoveries.
#[derive(Response)]
pub struct QuorumRecovery {
    pub node: String,
    pub node_id: u64,
    pub cluster_id: String,
    pub last_term: u64,
    pub last_index: u64,
    pub applied_index: u64,
    pub excluded: Vec<ExcludedMember>,
    /// The folder that the data was taken from, if the node had set that data aside.
    pub from: Option<String>,
    pub damage: Option<String>,
    pub recovered: bool,
}

#[derive(Response)]
pub struct ExcludedMember {
    pub node_id: u64,
    pub node: String,
    pub cluster_addr: String,
    /// Identifies the key that the member had at that time.
    pub key_pin: String,
}

#[derive(Response)]
pub struct DataInventory {
    pub findings: Vec<DoctorFinding>,
    pub data: Vec<DataSet>,
    /// Whether the nodes should simply be started, because they will go on with the newest data by themselves.
    pub can_start: bool,
    /// How to recover. `None` if the nodes can start, or if no recovery can use any of the data.
    pub recovery: Option<RecoveryAdvice>,
}

/// One set of a node's data.
#[derive(Response)]
pub struct DataSet {
    pub node: String,
    pub data_dir: String,
    /// The folder in which the data was set aside. `None` for the data that the node starts with.
    pub folder: Option<String>,
    /// How far the data reaches. `None` if no recovery can use it.
    #[api(flatten)]
    pub extent: Option<DataExtent>,
    pub problem: Option<String>,
}

#[derive(Response)]
pub struct DataExtent {
    pub last_term: u64,
    pub last_index: u64,
    pub last_write: String,
}

#[derive(Response)]
pub struct RecoveryAdvice {
    pub node: String,
    pub command: String,
    /// The voters whose data was not examined. If there are any, the command only shows what it would do.
    pub unexamined: Vec<String>,
}

#[derive(Response)]
pub struct RecoveredRootToken {
    pub token: String,
    pub accessor: String,
    /// The token's lifetime, in seconds.
    pub ttl: u64,
}

#[derive(Response)]
pub struct VerifiedBackup {
    pub format: u32,
    /// The release that has made the backup.
    pub made_by: Option<String>,
    pub made_at: String,
    pub cluster_id: String,
    pub index: u64,
    /// The number of records of each kind.
    pub records: BTreeMap<String, u64>,
    pub seal: Option<BackupSealConfig>,
    pub restores_anywhere: bool,
    /// The configured seal that has opened the backup.
    #[api(omit_empty)]
    pub opened_by: Option<String>,
}

#[derive(Default, Response)]
pub struct BackupSealConfig {
    #[api(rename = "type")]
    pub kind: String,
    pub seals: Vec<BackupSeal>,
    pub shares: u8,
    pub threshold: u8,
    pub shares_made_at: Option<String>,
    pub static_key: Option<String>,
}

#[derive(Response)]
pub struct BackupSeal {
    #[api(flatten)]
    pub seal: SealVersion,
    pub key_name: String,
}
