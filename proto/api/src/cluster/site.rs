//! Moving a cluster between its zones, and the data that a superseded site has set aside.

use std::collections::BTreeMap;

use conclave_schema::{Request, Response, Value};

#[derive(Request)]
#[api(client)]
pub struct ZoneSwitchRequest {
    /// The zone whose nodes become the voters.
    #[api(required)]
    pub zone: String,
    /// Go ahead even if fewer than three voters remain.
    pub force: bool,
}

#[derive(Response)]
pub struct ZoneSwitch {
    pub zone: String,
    pub leader: Option<String>,
    pub voters: Vec<String>,
    pub non_voters: Vec<String>,
}

#[derive(Request)]
#[api(client)]
pub struct ZonePromotionRequest {
    /// The zone of this node. Its members become the voters.
    #[api(required)]
    pub zone: String,
    /// Only check whether the promotion is possible, and report what may be lost.
    pub dry_run: bool,
}

/// The credential that a caller without a token adds to a [`ZonePromotionRequest`]. Exactly one of the fields must
/// be present. A field that is `null` counts as present.
#[derive(Request)]
#[api(client)]
pub struct ZonePromotionCredential<'a> {
    /// As many key shares or recovery keys as the threshold, separated by commas.
    #[api(secret)]
    pub keys: Option<&'a Value>,
    /// Instead of `keys`: the proof that `conclave operator site promote -config` sends.
    pub proof: Option<&'a Value>,
}

#[derive(Response)]
pub struct ZonePromotion {
    pub zone: String,
    pub promoted: bool,
    pub epoch: u64,
    /// The member whose data the zone goes on with.
    pub node: String,
    pub voters: Vec<String>,
    /// The members in other zones.
    pub left_out: Vec<String>,
    /// The index of the last log entry that the zone has received from the old site.
    pub cut_index: u64,
    pub complete_until: String,
    pub may_be_lost: Vec<String>,
}

#[derive(Request)]
#[api(client)]
pub struct ClusterRecoveryRequest {
    /// Only report what a recovery would do.
    pub dry_run: bool,
}

#[derive(Response)]
pub struct ClusterRecovery {
    /// Whether the nodes were told to recover. They do so within seconds.
    pub ordered: bool,
    /// The member whose data the cluster goes on with.
    pub node: String,
    /// The time of that member's last change.
    pub data_time: String,
    pub remaining: Vec<RemainingData>,
    /// The voters that do not answer, or whose data is damaged.
    pub left_out: Vec<String>,
    pub may_be_lost: Vec<String>,
}

/// How far the data of a member reaches, if the member still answers.
#[derive(Response)]
pub struct RemainingData {
    pub node: String,
    pub last_term: u64,
    pub last_index: u64,
    pub data_time: String,
}

#[derive(Response)]
pub struct LostFolders {
    /// The folders, beginning with the one whose data reaches furthest.
    pub folders: Vec<LostFolder>,
    pub unanswered: Vec<UnansweredMember>,
}

#[derive(Response)]
pub struct UnansweredMember {
    pub node: String,
    pub error: String,
}

#[derive(Response)]
pub struct LostFolder {
    pub node: String,
    pub api_addr: Option<String>,
    #[api(flatten)]
    pub summary: LostFolderSummary,
}

/// A folder of data that a node has set aside. Members also send this struct to each other.
#[derive(Response)]
pub struct LostFolderSummary {
    pub folder: String,
    #[api(flatten)]
    pub extent: Option<LostFolderExtent>,
    /// Why the folder cannot be opened.
    #[api(omit_empty)]
    pub error: Option<String>,
}

#[derive(Response)]
pub struct LostFolderExtent {
    pub epoch: u64,
    pub last_term: u64,
    pub last_index: u64,
    pub last_time: String,
    /// The last log entry that both sites have.
    pub cut_index: u64,
}

#[derive(Request)]
#[api(client)]
pub struct LostFolderQuery {
    /// The member that has the folder. Default: this node.
    pub node: Option<String>,
}

#[derive(Response)]
pub struct LostChanges {
    pub changes: Vec<LostChange>,
    /// The number of changes on all pages.
    pub total: u64,
    /// The value of `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// The number of changes on all pages, by class.
    pub counts: BTreeMap<String, u64>,
    /// How many changes the caller may not see.
    pub hidden: u64,
}

#[derive(Response)]
pub struct LostChange {
    pub class: String,
    #[api(rename = "type")]
    pub kind: String,
    /// The path of what was changed, or the ID of a credential.
    pub path: String,
    pub change: String,
    /// When the change was made. Null if that is not known.
    pub time: Option<String>,
    pub by: Option<String>,
    /// Whether the promoted site has written the same record since.
    pub changed_here: bool,
    pub advice: String,
}
