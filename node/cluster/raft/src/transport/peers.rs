//! Requests to other nodes that are not Raft: forwarding, unsealing, certificates, status, the read index.
//!
//! Every call has a deadline. Long links extend it, except in an exchange of standings. Every failure says
//! whether the peer may have acted, because a caller must never blindly repeat a request that may have been
//! carried out. In case of doubt, the peer may have acted.

use std::future::Future;
use std::sync::Arc;

use conclave_proto::peer::cluster_client::ClusterClient;
use conclave_proto::peer::{
    AskRequest, AskResponse, CheckMembershipRequest, CheckMembershipResponse, ForwardRequest,
    ForwardResponse, FoundEpochRequest, KnownAddresses, PingRequest, PingResponse, Promotion, ProposeRequest,
    ProposeResponse, ReadIndexRequest, ReadIndexResponse, RecallRequest, RecallResponse, RejoinRequest,
    RejoinResponse, RenewCertificateRequest, RenewCertificateResponse, ReportActivityRequest,
    ReportActivityResponse, Standing, StatusRequest, StatusResponse, UnsealRequest, UnsealResponse,
    UpdateAddressRequest, UpdateAddressResponse,
};
use conclave_storage::types::Node;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio::time::error::Elapsed;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::roster::deadlines::{Deadlines, timeout_with_grace};
use crate::roster::fence::Fence;
use crate::roster::membership_in;
use crate::roster::refusal;
use crate::transport::channel::PeerChannel;
use crate::transport::dial::{Dialer, Purpose};
use crate::transport::network::{describe, is_dial_error};
use crate::transport::wire::CALL_MESSAGE_BYTES_MAX;

/// A call to another node failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PeerError {
    /// No connection: the peer has seen nothing. Safe to repeat, there or elsewhere.
    #[error("the node cannot be reached: {0}")]
    NotSent(String),
    /// The peer refused the request before it did anything, for example because it does not know this node as a
    /// member. Safe to repeat elsewhere.
    #[error("the node refused: {0}")]
    Refused(String),
    /// The request went out and no certain answer came back: it may have been done.
    #[error("the node did not answer: {0}")]
    Unknown(String),
}

/// Calls to members, by Raft node id. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    dialer: Dialer,
    fence: Arc<Fence>,
}

impl Peers {
    pub fn new(dialer: Dialer, fence: Arc<Fence>) -> Self {
        Self { dialer, fence }
    }

    /// Forwards a client's request to the leader.
    pub async fn forward(
        &self,
        node_id: u64,
        request: ForwardRequest,
        deadline: Instant,
        deadlines: &Deadlines,
    ) -> Result<ForwardResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        let answered = deadlines.timeout_at(deadline, client.forward(request)).await;
        Ok(self.check_answer(node_id, answered)?.into_inner())
    }

    /// Sends transactions to the leader that they were planned for.
    pub async fn propose(
        &self,
        node_id: u64,
        request: ProposeRequest,
        deadline: Instant,
    ) -> Result<ProposeResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Proposals);
        Ok(self.await_answer(node_id, deadline, client.propose(request)).await?.into_inner())
    }

    /// Asks a node for its status. The answer also carries the node's committed membership, which is adopted
    /// if it is newer.
    pub async fn status(&self, node_id: u64, deadline: Instant) -> Result<StatusResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        let epoch = self.dialer.roster().epochs.current();
        let response = self.await_answer(node_id, deadline, client.status(StatusRequest {})).await?;
        if let Some(membership) = membership_in(response.metadata()) {
            self.dialer.roster().vouch(membership, epoch);
        }
        Ok(response.into_inner())
    }

    /// Pings a node and returns its report.
    pub async fn ping(&self, node_id: u64, deadline: Instant) -> Result<PingResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Heartbeat);
        Ok(self.await_answer(node_id, deadline, client.ping(PingRequest {})).await?.into_inner())
    }

    /// Opens the connection for `purpose`, unless it is open or the node cannot be reached.
    pub async fn connect(&self, node_id: u64, purpose: Purpose, deadline: Instant) {
        let mut client = self.client(node_id, purpose);
        drop(self.await_answer(node_id, deadline, client.ping(PingRequest::default())).await);
    }

    pub async fn unseal(
        &self,
        node_id: u64,
        request: UnsealRequest,
        deadline: Instant,
    ) -> Result<UnsealResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.unseal(request)).await?.into_inner())
    }

    pub async fn renew_certificate(
        &self,
        node_id: u64,
        request: RenewCertificateRequest,
        deadline: Instant,
    ) -> Result<RenewCertificateResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.renew_certificate(request)).await?.into_inner())
    }

    pub async fn update_address(
        &self,
        node_id: u64,
        request: UpdateAddressRequest,
        deadline: Instant,
    ) -> Result<UpdateAddressResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.update_address(request)).await?.into_inner())
    }

    /// Asks a node to check whether it is still a member. `address` is the node's last known record.
    pub async fn check_membership(
        &self,
        node_id: u64,
        address: &Node,
        deadline: Instant,
    ) -> Result<CheckMembershipResponse, PeerError> {
        // A removed node is in no membership any more, so its address must be given.
        self.dialer.roster().hint(node_id, address);
        let mut client = self.client(node_id, Purpose::Calls);
        let call = client.check_membership(CheckMembershipRequest {});
        Ok(self.await_answer(node_id, deadline, call).await?.into_inner())
    }

    /// Reports this node's client activity to the leader.
    pub async fn report_activity(
        &self,
        node_id: u64,
        request: ReportActivityRequest,
        deadline: Instant,
    ) -> Result<ReportActivityResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.report_activity(request)).await?.into_inner())
    }

    /// Asks a node for something that only it knows. A node refuses a question that is newer than its release.
    pub async fn ask(
        &self,
        node_id: u64,
        request: AskRequest,
        deadline: Instant,
    ) -> Result<AskResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        let call = async {
            client.ask(request).await.map_err(|status| match status.code() {
                Code::Unimplemented => Status::unimplemented("it runs an earlier release: upgrade it"),
                _ => status,
            })
        };
        Ok(self.await_answer(node_id, deadline, call).await?.into_inner())
    }

    /// Reports this node's start to a member, and returns that member's record of it.
    pub async fn recall(
        &self,
        node_id: u64,
        request: RecallRequest,
        deadline: Instant,
    ) -> Result<RecallResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.recall(request)).await?.into_inner())
    }

    /// Exchanges the known addresses of members.
    pub async fn exchange_addresses(
        &self,
        node_id: u64,
        known: KnownAddresses,
        deadline: Instant,
    ) -> Result<KnownAddresses, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.exchange_addresses(known)).await?.into_inner())
    }

    /// Asks a member to readmit this node, which has lost its stored data.
    pub async fn rejoin(
        &self,
        node_id: u64,
        request: RejoinRequest,
        deadline: Instant,
    ) -> Result<RejoinResponse, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.rejoin(request)).await?.into_inner())
    }

    pub(crate) async fn exchange_standings(
        &self,
        node_id: u64,
        own: Standing,
        deadline: Instant,
    ) -> Result<Standing, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        // The deadline is not extended for long links. Standings are exchanged with all members at once, and
        // each such round waits until the deadline for the nodes that are gone.
        let answered = tokio::time::timeout_at(deadline, client.exchange_standings(own)).await;
        Ok(self.check_answer(node_id, answered)?.into_inner())
    }

    pub(crate) async fn found_epoch(
        &self,
        node_id: u64,
        request: FoundEpochRequest,
        deadline: Instant,
    ) -> Result<Promotion, PeerError> {
        let mut client = self.client(node_id, Purpose::Calls);
        Ok(self.await_answer(node_id, deadline, client.found_epoch(request)).await?.into_inner())
    }

    fn client(&self, node_id: u64, purpose: Purpose) -> ClusterClient<PeerChannel> {
        ClusterClient::new(self.dialer.channel(node_id, purpose))
            .max_decoding_message_size(CALL_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(CALL_MESSAGE_BYTES_MAX)
    }

    /// Awaits `call` until `deadline`, which is extended on long links, and classifies a failure.
    async fn await_answer<T>(
        &self,
        node_id: u64,
        deadline: Instant,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, PeerError> {
        let grace = || self.dialer.roster().health.member_call_grace();
        self.check_answer(node_id, timeout_with_grace(deadline, grace, call).await)
    }

    /// Converts a call's failure into a `PeerError`. Refusals for this node's epoch or membership are also
    /// passed to the epoch and the fence.
    fn check_answer<T>(
        &self,
        node_id: u64,
        answered: Result<Result<T, Status>, Elapsed>,
    ) -> Result<T, PeerError> {
        let status = match answered {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => status,
            Err(_) => return Err(PeerError::Unknown("no answer within the deadline".into())),
        };

        self.dialer.roster().epochs.observe_refusal(&status);
        if let Some(membership_index) = refusal::membership_index(&status) {
            let roster = self.dialer.roster();
            self.fence.observe_refusal(node_id, membership_index, &roster.committed(), roster.leader());
        }
        Err(classify(&status))
    }
}

/// Asks the leader for its read index, over a stream that stays open from one question to the next.
pub struct ReadIndexChannel {
    peers: Peers,
    open: Option<OpenChannel>,
}

struct OpenChannel {
    node_id: u64,
    questions: mpsc::Sender<ReadIndexRequest>,
    answers: Streaming<ReadIndexResponse>,
}

impl ReadIndexChannel {
    pub fn new(peers: Peers) -> Self {
        Self { peers, open: None }
    }

    /// Asks `node_id`, which must be the leader, for its read index.
    pub async fn ask(
        &mut self,
        node_id: u64,
        question: ReadIndexRequest,
        deadline: Instant,
    ) -> Result<ReadIndexResponse, PeerError> {
        // The stream is taken out, and put back only once it has answered, so that a late answer can never be
        // mistaken for the answer to a later question.
        if let Some(mut stream) = self.open.take()
            && stream.node_id == node_id
        {
            stream.questions.try_send(question).ok();
            // The stream may have broken while it was idle. The question has no effect, so after a failure it
            // is asked again on a new stream.
            if let Ok(answer) = self.peers.await_answer(node_id, deadline, stream.next()).await {
                self.open = Some(stream);
                return Ok(answer);
            }
        }

        let (answer, stream) =
            self.peers.await_answer(node_id, deadline, self.open_with_question(node_id, question)).await?;
        self.open = Some(stream);
        Ok(answer)
    }

    async fn open_with_question(
        &self,
        node_id: u64,
        question: ReadIndexRequest,
    ) -> Result<(ReadIndexResponse, OpenChannel), Status> {
        let (questions, outgoing) = mpsc::channel(1);
        // The question is queued first, so that it travels with the call that opens the stream.
        questions.try_send(question).ok();
        let mut client = self.peers.client(node_id, Purpose::ReadIndex);
        let answers = client.read_index(ReceiverStream::new(outgoing)).await?.into_inner();
        let mut stream = OpenChannel { node_id, questions, answers };
        let answer = stream.next().await?;
        Ok((answer, stream))
    }
}

impl OpenChannel {
    async fn next(&mut self) -> Result<ReadIndexResponse, Status> {
        self.answers.message().await?.ok_or_else(|| Status::unknown("the stream ended"))
    }
}

/// Decides from a failed call's status whether the peer may have acted.
fn classify(status: &Status) -> PeerError {
    let text = describe(status);
    if is_dial_error(status) {
        return PeerError::NotSent(text);
    }

    // A status that this node made from a broken connection has a source error. A status that the peer sent
    // has none.
    let came_from_peer = std::error::Error::source(status).is_none();
    let means_not_done = matches!(
        status.code(),
        Code::Unavailable
            | Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::Unimplemented
            | Code::ResourceExhausted
    );
    if came_from_peer && means_not_done { PeerError::Refused(text) } else { PeerError::Unknown(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statuses_that_rule_out_an_effect_count_as_refusals() {
        assert!(matches!(classify(&Status::unavailable("not the leader")), PeerError::Refused(_)));
        assert!(matches!(classify(&Status::permission_denied("no")), PeerError::Refused(_)));
        for status in [
            Status::unknown("?"),
            Status::internal("Missing grpc-status header"),
            Status::cancelled("gone"),
            Status::deadline_exceeded("late"),
            Status::out_of_range("answer too large"),
        ] {
            assert!(matches!(classify(&status), PeerError::Unknown(_)), "{status}");
        }
    }

    #[test]
    fn a_connection_that_broke_leaves_the_fate_open() {
        let broken = Status::from_error(Box::new(std::io::Error::other("connection reset")));
        assert!(matches!(classify(&broken), PeerError::Unknown(_)));
    }
}
