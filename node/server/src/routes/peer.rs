//! This node's answers to other members, besides Raft itself. The cluster port has proven the caller's
//! identity, and that it is a member at this moment. Only `report` and `rejoin` are also open to former
//! members.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::log::Txn;
use conclave_proto::peer::{
    AskRequest, AskResponse, CheckMembershipRequest, CheckMembershipResponse, CompareRequest, DataReport,
    ForwardRequest, ForwardResponse, PeerAddress, ProposeRequest, ProposeResponse, ReadIndexResponse,
    RejoinRequest, RejoinResponse, RenewCertificateRequest, RenewCertificateResponse, ReportActivityRequest,
    ReportActivityResponse, StatusRequest, StatusResponse, UnsealRequest, UnsealResponse,
    UpdateAddressRequest, UpdateAddressResponse,
};
use conclave_storage::types::Node as Member;
use tokio::time::Instant;
use tonic::Status;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::routes::node_key;
use crate::pipeline::Service;
use crate::pipeline::forward::Unanswered;
use crate::raft::comparison::DataReporter;
use crate::raft::{ClusterHandler, ProposeError};
use crate::recovery::routes::readmission;
use crate::seal::routes::peer_unseal;
use crate::seal::{keyring_revision, redact_outdated};

/// How long it may take to confirm a membership: a peer's, before it gets the root key or a certificate, or
/// this node's own.
const MEMBERSHIP_PROOF_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers members for one node.
pub struct PeerService(pub Arc<Service>);

impl PeerService {
    fn cluster(&self) -> Result<Arc<Cluster>, Status> {
        self.0.node().cluster().ok_or_else(|| Status::unavailable("the node is starting"))
    }

    /// Returns the cluster if this node is its leader.
    fn leading(&self) -> Result<Arc<Cluster>, Status> {
        let cluster = self.cluster()?;
        if cluster.leader() == Some(cluster.node_id) {
            Ok(cluster)
        } else {
            Err(Status::failed_precondition("this node is not the leader"))
        }
    }
}

#[tonic::async_trait]
impl DataReporter for PeerService {
    async fn report(&self, request: CompareRequest) -> Result<DataReport, Status> {
        let report = self.0.node().answer_comparison(request);
        report.ok_or_else(|| Status::unavailable("this node has no report at present"))
    }
}

#[tonic::async_trait]
impl ClusterHandler for PeerService {
    async fn has_forked_from(&self, peer: u64) -> bool {
        self.0.node().has_forked_from(peer).await
    }

    fn is_sealed(&self) -> bool {
        self.0.node().cluster().is_none_or(|cluster| cluster.seal.is_sealed())
    }

    async fn read_index(&self) -> Result<ReadIndexResponse, Status> {
        self.cluster()?.read_index.answer_read_index().await
    }

    async fn forward(&self, _peer: u64, request: ForwardRequest) -> Result<ForwardResponse, Status> {
        self.0.answer_forwarded(request).await.map_err(|unanswered| match unanswered {
            Unanswered::NotTaken => Status::failed_precondition("this node is not the leader, or is sealed"),
            Unanswered::Unknown => Status::unknown("leadership was lost during the request"),
        })
    }

    async fn propose(&self, _peer: u64, mut request: ProposeRequest) -> Result<ProposeResponse, Status> {
        let cluster = self.leading()?;
        let values: usize = request.txns.iter().map(Txn::values).sum();
        let revision = cluster.optimistic_now(|view, _| keyring_revision(view));
        let revision = revision.map_err(|error| Status::failed_precondition(error.to_string()))?;
        redact_outdated(&mut request.txns, revision);

        cluster.accept(request).map_err(|error| match error {
            ProposeError::Overloaded => Status::resource_exhausted(error.to_string()),
            _ => Status::failed_precondition(error.to_string()),
        })?;

        // The leader counts how often the keys were used in the whole cluster.
        if let Some(unsealed) = cluster.seal.unsealed() {
            unsealed.barrier.count_more(values as u64);
        }
        Ok(ProposeResponse {})
    }

    async fn status(&self, _peer: u64, _request: StatusRequest) -> Result<StatusResponse, Status> {
        self.cluster()?.own_status().map_err(|error| Status::internal(error.to_string()))
    }

    async fn unseal(
        &self,
        peer: u64,
        address: Option<SocketAddr>,
        request: UnsealRequest,
    ) -> Result<UnsealResponse, Status> {
        let cluster = self.cluster()?;
        let unsealed =
            cluster.seal.unsealed().ok_or_else(|| Status::failed_precondition("this node is sealed"))?;

        confirm_membership(&cluster, peer).await?;
        peer_unseal::admit(&self.0, &cluster, peer, address, &request.ticket)
            .await
            .map_err(|failure| Status::permission_denied(failure.to_string()))?;
        Ok(UnsealResponse { root_key: Bytes::copy_from_slice(unsealed.root_key.expose()) })
    }

    async fn renew_certificate(
        &self,
        peer: u64,
        request: RenewCertificateRequest,
    ) -> Result<RenewCertificateResponse, Status> {
        let cluster = self.cluster()?;
        confirm_membership(&cluster, peer).await?;
        node_key::sign(&cluster, peer, &request).map_err(|failure| match failure {
            Failure::Sealed => Status::failed_precondition("this node is sealed"),
            failure => Status::invalid_argument(failure.messages().concat()),
        })
    }

    async fn update_address(
        &self,
        peer: u64,
        request: UpdateAddressRequest,
    ) -> Result<UpdateAddressResponse, Status> {
        let cluster = self.leading()?;
        let known = cluster.node(peer).ok_or_else(|| Status::permission_denied("not a member"))?;
        let zone = request.zone.filter(|zone| crate::config::is_zone(zone)).unwrap_or(known.zone);
        let member = Member { api_addr: request.api_addr, cluster_addr: request.cluster_addr, zone, ..known };

        cluster
            .membership
            .update_address(peer, member)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(UpdateAddressResponse {})
    }

    async fn check_membership(
        &self,
        _peer: u64,
        _request: CheckMembershipRequest,
    ) -> Result<CheckMembershipResponse, Status> {
        // The result does not matter: a node that was removed gets fenced when it asks for a read index.
        let _unproven = self.cluster()?.read_index.catch_up(Instant::now() + MEMBERSHIP_PROOF_TIMEOUT).await;
        Ok(CheckMembershipResponse {})
    }

    async fn report_activity(
        &self,
        _peer: u64,
        request: ReportActivityRequest,
    ) -> Result<ReportActivityResponse, Status> {
        let cluster = self.leading()?;
        // A sealed leader cannot evaluate the reports, and may be about to hand leadership over.
        if cluster.seal.is_sealed() {
            return Err(Status::unavailable("this node is sealed"));
        }
        cluster.reported.add(request.activities);
        Ok(ReportActivityResponse {})
    }

    async fn ask(&self, _peer: u64, request: AskRequest) -> Result<AskResponse, Status> {
        let question = serde_json::from_slice(&request.question)
            .map_err(|_| Status::unimplemented("this node does not know the question"))?;
        let answer =
            super::questions::answer(&self.0, question).await.map_err(Status::failed_precondition)?;
        Ok(AskResponse { answer: answer.to_string().into() })
    }

    async fn rejoin(&self, peer: u64, request: RejoinRequest) -> Result<RejoinResponse, Status> {
        let cluster = self.cluster()?;
        if cluster.fence.is_fenced() {
            return Err(Status::failed_precondition("this node was removed from its cluster"));
        }

        let leader = cluster.leader();
        if leader == Some(cluster.node_id) {
            // The readmission runs in a task of its own, so that a caller that disconnects does not leave it
            // half made.
            let taking = tokio::spawn(async move { readmission::readmit(&cluster, peer, request).await });
            return taking.await.map_err(|error| Status::internal(error.to_string()))?;
        }

        // Only the leader can readmit a node, so tell the caller where it is.
        let leader = leader
            .and_then(|id| Some(PeerAddress { node_id: id, cluster_addr: cluster.node(id)?.cluster_addr }));
        Ok(RejoinResponse { leader, ..RejoinResponse::default() })
    }
}

/// Confirms that `peer` is a member in the cluster's current state. This node's membership may be outdated,
/// and a removed node must get nothing from a member that has not heard of the removal. Sealed nodes vote, so
/// there is a quorum to ask.
async fn confirm_membership(cluster: &Cluster, peer: u64) -> Result<(), Status> {
    let proven = cluster.read_index.catch_up(Instant::now() + MEMBERSHIP_PROOF_TIMEOUT).await;
    if proven.is_err() || cluster.member(peer).is_none() {
        return Err(Status::unavailable("the caller's membership could not be confirmed"));
    }
    Ok(())
}
