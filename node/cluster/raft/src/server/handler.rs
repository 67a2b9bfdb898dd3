//! The trait for the calls between nodes that are not Raft's own. The node implements it, and the cluster port
//! calls it.

use std::net::SocketAddr;

use conclave_proto::peer::{
    AskRequest, AskResponse, CheckMembershipRequest, CheckMembershipResponse, ForwardRequest,
    ForwardResponse, ProposeRequest, ProposeResponse, ReadIndexResponse, RejoinRequest, RejoinResponse,
    RenewCertificateRequest, RenewCertificateResponse, ReportActivityRequest, ReportActivityResponse,
    StatusRequest, StatusResponse, UnsealRequest, UnsealResponse, UpdateAddressRequest,
    UpdateAddressResponse,
};
use tonic::Status;

use crate::comparison::DataReporter;

/// Answers the calls of members. `peer` is the caller's Raft node id, proven by its certificate; except for
/// `rejoin` and `has_forked_from`, the server has checked that it is a member at this moment.
///
/// `is_sealed`, `has_forked_from`, `read_index` and `propose` run on Raft's runtime and must not block or
/// compute; the others run on the API's.
///
/// The status of an error decides what the caller may do. `Unavailable`, `FailedPrecondition`, `InvalidArgument`,
/// `PermissionDenied` and `ResourceExhausted` mean that nothing was done, so that the caller may try again
/// elsewhere; any other means that it may have been done (see [`crate::PeerError`]).
#[tonic::async_trait]
pub trait ClusterHandler: DataReporter {
    /// Whether this node is sealed. Answers to pings report that, because a sealed node is a poor choice as a
    /// leader.
    fn is_sealed(&self) -> bool;

    /// Whether this node and `peer` have each committed entries that the other lacks. Returns `false` if that
    /// cannot be found out.
    async fn has_forked_from(&self, peer: u64) -> bool;

    /// Returns the read index for a follower. An implementation only has to call
    /// [`crate::ReadIndexService::answer_read_index`].
    async fn read_index(&self) -> Result<ReadIndexResponse, Status>;

    async fn forward(&self, peer: u64, request: ForwardRequest) -> Result<ForwardResponse, Status>;

    async fn propose(&self, peer: u64, request: ProposeRequest) -> Result<ProposeResponse, Status>;

    async fn status(&self, peer: u64, request: StatusRequest) -> Result<StatusResponse, Status>;

    async fn unseal(
        &self,
        peer: u64,
        address: Option<SocketAddr>,
        request: UnsealRequest,
    ) -> Result<UnsealResponse, Status>;

    async fn renew_certificate(
        &self,
        peer: u64,
        request: RenewCertificateRequest,
    ) -> Result<RenewCertificateResponse, Status>;

    async fn update_address(
        &self,
        peer: u64,
        request: UpdateAddressRequest,
    ) -> Result<UpdateAddressResponse, Status>;

    /// Makes this node ask the leader whether it is still a member. The caller's word is not enough to fence
    /// this node: the leader must refuse it.
    async fn check_membership(
        &self,
        peer: u64,
        request: CheckMembershipRequest,
    ) -> Result<CheckMembershipResponse, Status>;

    /// Accepts another node's report of its clients' activity, if this node leads.
    async fn report_activity(
        &self,
        peer: u64,
        request: ReportActivityRequest,
    ) -> Result<ReportActivityResponse, Status>;

    /// Answers a question that only this node can answer.
    async fn ask(&self, peer: u64, request: AskRequest) -> Result<AskResponse, Status>;

    /// Readmits a node that lost its stored data, if this node leads. `peer` need not be a member: the
    /// handler decides.
    async fn rejoin(&self, peer: u64, request: RejoinRequest) -> Result<RejoinResponse, Status>;
}
