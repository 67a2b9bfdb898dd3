//! The gRPC services of the cluster port. Calls are authorised by the membership that is current at that moment
//! (I10). Non-members with a certificate of the cluster may still ask to rejoin, ask for this node's standing,
//! and compare data (`comparison.rs`). A new node that knows no membership yet accepts Raft's messages from
//! them too.
//!
//! The caller's node id comes from its certificate and from nowhere else; a Raft message that claims to be from
//! another node is refused. Streams are checked at each message, so that a node that is removed is cut off in the
//! middle of a stream it opened before. The same holds for a caller of another epoch (I16).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::log;
use conclave_proto::peer::cluster_server::Cluster;
use conclave_proto::peer::raft_server::Raft as RaftRpc;
use conclave_proto::peer::{
    AppendRequest, AppendResponse, AskRequest, AskResponse, CheckMembershipRequest, CheckMembershipResponse,
    ForwardRequest, ForwardResponse, FoundEpochRequest, KnownAddresses, PingRequest, PingResponse, Promotion,
    ProposeRequest, ProposeResponse, ReadIndexRequest, ReadIndexResponse, RecallRequest, RecallResponse,
    RejoinRequest, RejoinResponse, RenewCertificateRequest, RenewCertificateResponse, ReportActivityRequest,
    ReportActivityResponse, SnapshotPart, SnapshotProgressRequest, SnapshotProgressResponse,
    SnapshotResponse, Standing, StatusRequest, StatusResponse, TransferLeaderRequest, TransferLeaderResponse,
    UnsealRequest, UnsealResponse, UpdateAddressRequest, UpdateAddressResponse, VoteRequest, VoteResponse,
};
use conclave_storage::convert::{log_id_from_proto, stored_membership_to_proto, vote_to_proto};
use conclave_storage::types::{self, AppendEntriesRequest};
use conclave_storage::{Raft, SnapshotInbox, StateReader};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use prost::Message as _;
use tonic::metadata::BinaryMetadataValue;
use tonic::{Request, Response, Status, Streaming};

use crate::leadership::{self, Leadership, leader_id};
use crate::promotion::Promotions;
use crate::roster::MEMBERSHIP_KEY;
use crate::roster::epoch;
use crate::roster::incarnation::Rejection;
use crate::roster::peer_book::PeerBook;
use crate::roster::refusal;
use crate::roster::{Access, Roster};
use crate::server::divergence;
use crate::server::handler::ClusterHandler;
use crate::timing::clock::ClusterClock;
use crate::timing::silence::Silence;
use crate::transport::rollback_check::StartupGate;
use crate::transport::{rollback_check, transfer, wire};

/// The most elections that may have been held while a node was away. At one election every 100 ms, this
/// covers 13 years.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// The node at the other end of a connection, as its certificate identifies it. Every request has this in its
/// extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    pub node_id: u64,
    pub address: SocketAddr,
}

/// Implements both gRPC services of the cluster port, `Raft` and `Cluster`.
#[derive(Clone)]
pub struct PeerService {
    pub node_id: u64,
    pub raft: Raft,
    pub roster: Arc<Roster>,
    pub inbox: SnapshotInbox,
    pub reader: StateReader,
    pub leadership: Arc<Leadership>,
    pub silence: Arc<Silence>,
    pub promotions: Arc<Promotions>,
    pub book: Arc<PeerBook>,
    pub startup_gate: StartupGate,
    pub clock: Arc<ClusterClock>,
    pub handler: Arc<dyn ClusterHandler>,
}

impl PeerService {
    /// Returns the caller's node id, if it may send Raft messages to this node.
    fn raft_caller<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let node_id = caller(request)?;
        self.check_takes_part()?;

        let epochs = &self.roster.epochs;
        // Only a node that knows no membership adopts the caller's epoch. Having started without a log is not
        // enough, because the node that founds a cluster has started that way too.
        if self.roster.access(node_id) == Access::NothingKnown {
            epochs
                .adopt_if_blank(request.metadata())
                .map_err(|error| Status::unavailable(error.to_string()))?;
        }

        epochs.admit(epoch::caller_epoch(request.metadata()))?;
        admit_raft_sender(&self.roster, node_id)?;
        Ok(node_id)
    }

    /// Checks and decodes a candidate's request for a vote or a pre-vote.
    fn check_candidacy(&self, request: &Request<VoteRequest>) -> Result<types::VoteRequest, Status> {
        let caller = self.raft_caller(request)?;
        check_vote(&self.roster, request.get_ref().vote.as_ref(), caller)?;
        let message = wire::vote_request_from_proto(request.get_ref()).map_err(malformed_status)?;
        if !self.roster.epochs.state().is_eligible(request.get_ref().last_log_id) {
            return Err(Status::failed_precondition("the candidate has no entry of this epoch"));
        }
        Ok(message)
    }

    /// Refuses a call until this node has passed its startup check, which makes sure that its data is not an
    /// older copy.
    fn check_takes_part(&self) -> Result<(), Status> {
        if self.startup_gate.is_open() {
            return Ok(());
        }
        Err(Status::unavailable("this node has just started and is checking its state with other members"))
    }

    /// Checks and decodes a leader's message. Unless that leader is deposed, also promises to hold back this
    /// node's vote for the length of the lease that the message states.
    fn accept_append(&self, caller: u64, message: AppendRequest) -> Result<AppendEntriesRequest, Status> {
        check_vote(&self.roster, message.vote.as_ref(), caller)?;
        admit_raft_sender(&self.roster, caller)?;
        let lease = Duration::from_millis(message.read_lease_ms().into());
        let request = wire::append_from_proto(message).map_err(malformed_status)?;
        self.check_history(&request)?;

        // A deposed leader gets no promise, because Raft refuses its messages.
        let leader = request.vote.leader_id;
        if leader.term >= self.roster.term() {
            self.silence.hear(leader);
            self.roster.incarnations.hear_leader(caller, leader.term);
            self.leadership.with(|machine| machine.promise.renew(leader_id(leader), lease));
        }
        Ok(request)
    }

    /// Rejects this node as diverged if the current leader lacks an entry that this node has applied.
    fn check_history(&self, request: &AppendEntriesRequest) -> Result<(), Status> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        let Some(reason) = applied.and_then(|applied| divergence::find(request, applied)) else {
            return Ok(());
        };

        // A deposed leader may rightly lack the entry, so only a message of the current leader counts. The vote
        // is read after `applied`, so that it is no older than the vote under which that entry was committed.
        let vote = self.reader.latest_vote();
        let leader = request.vote.leader_id;
        if !vote.is_for(leader) && leader.term <= vote.term() {
            return Ok(());
        }

        Err(self.reject_as_diverged(reason))
    }

    /// Ends this node's part in its cluster, and returns the refusal for the leader's message.
    fn reject_as_diverged(&self, reason: String) -> Status {
        let rejection = Rejection::Diverged(reason);
        self.roster.incarnations.reject(rejection.clone());
        Status::failed_precondition(rejection.to_string())
    }

    /// Adds the cluster's time and this node's wall clock to the answer for a candidate.
    fn with_time(&self, answer: VoteResponse) -> VoteResponse {
        VoteResponse { time_ms: self.clock.led_ms().unwrap_or(0), wall_ms: self.clock.wall_ms(), ..answer }
    }

    /// Returns the caller's node id, if it is a member in this node's epoch and may make calls other than
    /// Raft's.
    fn member_caller<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let node_id = caller(request)?;
        self.check_takes_part()?;
        self.roster.epochs.admit(epoch::caller_epoch(request.metadata()))?;
        self.check_member(node_id)?;
        Ok(node_id)
    }

    /// Returns the caller's node id if it is a member, whatever its epoch.
    ///
    /// A non-member from another epoch is told that its epoch differs, and not that it is no member. The latter
    /// refusal carries a log index, which would mean nothing in the caller's log.
    fn member_caller_of_any_epoch<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let node_id = caller(request)?;
        if let Err(refusal) = self.check_member(node_id) {
            self.roster.epochs.admit(epoch::caller_epoch(request.metadata()))?;
            return Err(refusal);
        }
        Ok(node_id)
    }

    fn check_member(&self, node_id: u64) -> Result<(), Status> {
        match self.roster.access(node_id) {
            Access::Member => Ok(()),
            Access::NothingKnown => Err(Status::unavailable("this node does not know its cluster yet")),
            Access::Refused { membership_index } => Err(refusal::not_a_member(node_id, membership_index)),
        }
    }
}

fn caller<T>(request: &Request<T>) -> Result<u64, Status> {
    // The server adds this extension to every request. Without it, nothing is known of the caller.
    let caller = request.extensions().get::<Caller>();
    caller.map(|caller| caller.node_id).ok_or_else(|| Status::unauthenticated("no certificate"))
}

/// Refuses a sender of Raft messages that is no member. A node that was just added has no membership until
/// the leader's first append, so it accepts any node whose certificate shows that it belongs to this cluster.
fn admit_raft_sender(roster: &Roster, node_id: u64) -> Result<(), Status> {
    match roster.access(node_id) {
        Access::Member | Access::NothingKnown => Ok(()),
        Access::Refused { membership_index } => Err(refusal::not_a_member(node_id, membership_index)),
    }
}

/// Refuses a message whose vote is missing, is in another node's name, or has a term of another epoch.
///
/// Also refuses a term that is too high for elections to have reached. A node that believed such a term would
/// spread it, and soon no later term would be left to elect a leader in.
pub(crate) fn check_vote(roster: &Roster, vote: Option<&log::Vote>, caller: u64) -> Result<(), Status> {
    let own_term = roster.term().max(epoch::first_term(roster.epochs.current().number));
    match vote {
        Some(vote) if vote.term > own_term.saturating_add(TERMS_AHEAD_MAX) => {
            Err(Status::invalid_argument("the term is too far ahead of this node's"))
        }
        Some(vote) if !roster.epochs.is_own_term(vote.term) => {
            Err(Status::failed_precondition("the term is of another epoch"))
        }
        Some(vote) if vote.node_id == caller => Ok(()),
        Some(_) => Err(Status::permission_denied("a node may only send its own vote")),
        None => Err(Status::invalid_argument("the message has no vote")),
    }
}

fn malformed_status(error: impl std::error::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped_status(error: impl std::error::Error) -> Status {
    Status::unavailable(format!("raft has stopped: {error}"))
}

#[tonic::async_trait]
impl RaftRpc for PeerService {
    type AppendStream = BoxStream<'static, Result<AppendResponse, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let caller = self.raft_caller(&request)?;

        // Holds the error that has ended the incoming stream, if any. The caller gets it after the answers to
        // its earlier messages.
        let failure = Arc::new(Mutex::new(None));
        // Set while a heartbeat waits for its answer, so that the wait does not count as the leader's
        // silence.
        let owed = Arc::new(Mutex::new(None));
        let input = {
            let service = self.clone();
            let failure = failure.clone();
            let owed = owed.clone();

            // The input ends at the first invalid message, because skipping a message would leave a gap in
            // the log.
            request.into_inner().scan(true, move |is_first, message| {
                let checked = message.and_then(|message| service.accept_append(caller, message));
                let next = match checked {
                    Ok(request) => Some(request),
                    Err(status) => {
                        *failure.lock() = Some(status);
                        None
                    }
                };

                // Each heartbeat has a stream of its own, so only a stream's first message can be a
                // heartbeat.
                let silence = &service.silence;
                let is_heartbeat = |request: &AppendEntriesRequest| {
                    request.entries.is_empty() && silence.leader() == Some(request.vote.leader_id)
                };
                if *is_first && next.as_ref().is_some_and(is_heartbeat) {
                    *owed.lock() = Some(silence.owe_answer());
                }
                *is_first = false;
                futures::future::ready(next)
            })
        };

        let answers = self.raft.stream_append(input).map(move |result| {
            owed.lock().take();
            result.map(|result| wire::append_result_to_proto(&result)).map_err(stopped_status)
        });
        let last = futures::stream::once(async move { failure.lock().take().map(Err) })
            .filter_map(futures::future::ready);

        // Respond before the first message has arrived, because the caller's stream opens only with this
        // response.
        Ok(Response::new(answers.chain(last).boxed()))
    }

    async fn vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteResponse>, Status> {
        let message = self.check_candidacy(&request)?;
        let answer = leadership::vote(&self.raft, message).await.map_err(stopped_status)?;
        // A granted vote must not leave this node while an earlier leader may still rely on its promise.
        if answer.vote_granted {
            self.leadership.hold_vote(answer.vote.leader_id).await;
        }
        Ok(Response::new(self.with_time(wire::vote_response_to_proto(&answer))))
    }

    async fn pre_vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteResponse>, Status> {
        let candidate = self.check_candidacy(&request)?.vote.leader_id.node_id;
        let their_last = request.get_ref().last_log_id;
        let answer = self
            .leadership
            .ask(move |machine, situation| {
                let own = situation.raft.vote;
                let vote = types::Vote {
                    committed: own.is_committed,
                    ..types::Vote::new(own.leader.term, own.leader.node_id)
                };
                let last = situation.raft.last().as_ref().map(log_id_from_proto);
                let is_granted = machine.grants_pre_vote(situation, candidate, their_last);
                types::VoteResponse::new(vote, last, is_granted)
            })
            .await?;
        Ok(Response::new(self.with_time(wire::vote_response_to_proto(&answer))))
    }

    async fn snapshot_progress(
        &self,
        request: Request<SnapshotProgressRequest>,
    ) -> Result<Response<SnapshotProgressResponse>, Status> {
        self.raft_caller(&request)?;
        Ok(Response::new(transfer::progress(self.inbox.clone()).await?))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<SnapshotResponse>, Status> {
        let caller = self.raft_caller(&request)?;

        // Conflicting entries would reveal a forked history, but a snapshot would simply overwrite it. So the
        // histories are compared first.
        if self.handler.has_forked_from(caller).await {
            return Err(self.reject_as_diverged("the leader lacks entries that it has applied".to_owned()));
        }

        // The transfer may take long, so the sender is checked again while it lasts.
        let roster = self.roster.clone();
        let theirs = epoch::caller_epoch(request.metadata());
        let check_sender = move |vote: Option<&log::Vote>| {
            roster.epochs.admit(theirs)?;
            admit_raft_sender(&roster, caller)?;
            if vote.is_some() {
                check_vote(&roster, vote, caller)?;
            }
            Ok(())
        };

        let parts = request.into_inner();
        let answer = transfer::receive(parts, check_sender, self.inbox.clone(), self.raft.clone()).await?;
        Ok(Response::new(SnapshotResponse { vote: Some(vote_to_proto(&answer.vote)) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let caller = self.raft_caller(&request)?;
        check_vote(&self.roster, request.get_ref().from_leader.as_ref(), caller)?;
        let message = wire::transfer_from_proto(request.get_ref()).map_err(malformed_status)?;

        self.silence.hear_handover(message.from_leader().leader_id);
        self.leadership.release_promise(message.from_leader().leader_id);
        let answer = self.raft.handle_transfer_leader(message).await.map_err(stopped_status)?;
        Ok(Response::new(wire::transfer_response_to_proto(&answer)))
    }
}

#[tonic::async_trait]
impl Cluster for PeerService {
    type ReadIndexStream = BoxStream<'static, Result<ReadIndexResponse, Status>>;

    async fn read_index(
        &self,
        request: Request<Streaming<ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStream>, Status> {
        let peer = self.member_caller(&request)?;
        let service = self.clone();
        let theirs = epoch::caller_epoch(request.metadata());

        // The first refusal ends the stream.
        let answers = request.into_inner().then(move |question| {
            let service = service.clone();
            async move {
                service.roster.epochs.admit(theirs)?;
                service.check_member(peer)?;
                question?;
                service.handler.read_index().await
            }
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn forward(&self, request: Request<ForwardRequest>) -> Result<Response<ForwardResponse>, Status> {
        let peer = self.member_caller(&request)?;
        Ok(Response::new(self.handler.forward(peer, request.into_inner()).await?))
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let peer = self.member_caller(&request)?;
        Ok(Response::new(self.handler.propose(peer, request.into_inner()).await?))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let peer = self.member_caller(&request)?;
        let mut response = Response::new(self.handler.status(peer, request.into_inner()).await?);
        let membership = stored_membership_to_proto(&self.roster.committed()).encode_to_vec();
        response.metadata_mut().insert_bin(MEMBERSHIP_KEY, BinaryMetadataValue::from_bytes(&membership));
        Ok(response)
    }

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        self.member_caller(&request)?;
        let sync = self.reader.disk_latency().peak();
        Ok(Response::new(PingResponse {
            sync_ms: sync.as_millis().try_into().unwrap_or(u32::MAX),
            reached: self.roster.health.reached().into_keys().collect(),
            sealed: self.handler.is_sealed(),
            deduplicating_term: self.roster.term(),
            delay_ms: Some(self.roster.health.reported_delay().as_millis() as u32),
        }))
    }

    async fn unseal(&self, request: Request<UnsealRequest>) -> Result<Response<UnsealResponse>, Status> {
        let peer = self.member_caller(&request)?;
        let address = request.extensions().get::<Caller>().map(|caller| caller.address);
        Ok(Response::new(self.handler.unseal(peer, address, request.into_inner()).await?))
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        let peer = self.member_caller(&request)?;
        Ok(Response::new(self.handler.renew_certificate(peer, request.into_inner()).await?))
    }

    async fn update_address(
        &self,
        request: Request<UpdateAddressRequest>,
    ) -> Result<Response<UpdateAddressResponse>, Status> {
        let peer = self.member_caller(&request)?;
        Ok(Response::new(self.handler.update_address(peer, request.into_inner()).await?))
    }

    async fn check_membership(
        &self,
        request: Request<CheckMembershipRequest>,
    ) -> Result<Response<CheckMembershipResponse>, Status> {
        let peer = self.member_caller(&request)?;
        Ok(Response::new(self.handler.check_membership(peer, request.into_inner()).await?))
    }

    async fn report_activity(
        &self,
        request: Request<ReportActivityRequest>,
    ) -> Result<Response<ReportActivityResponse>, Status> {
        let peer = self.member_caller(&request)?;
        Ok(Response::new(self.handler.report_activity(peer, request.into_inner()).await?))
    }

    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<AskResponse>, Status> {
        let peer = self.member_caller(&request)?;
        Ok(Response::new(self.handler.ask(peer, request.into_inner()).await?))
    }

    /// Tells a member that has just started what this node remembers of it.
    ///
    /// The call is answered even before this node takes part, because all nodes of a cluster may start at
    /// once. It is also answered across epochs, because an older copy of a node may be from before a
    /// promotion.
    async fn recall(&self, request: Request<RecallRequest>) -> Result<Response<RecallResponse>, Status> {
        let caller = self.member_caller_of_any_epoch(&request)?;
        let known = rollback_check::answer(&self.book, &self.raft.metrics(), caller, *request.get_ref());

        Ok(Response::new(known))
    }

    /// Exchanges the members' addresses. The call is answered even before this node takes part, because a
    /// node that starts looks for the others first.
    async fn exchange_addresses(
        &self,
        request: Request<KnownAddresses>,
    ) -> Result<Response<KnownAddresses>, Status> {
        let caller = self.member_caller_of_any_epoch(&request)?;
        self.roster.hear_addresses(request.into_inner(), Some(caller), self.node_id);
        Ok(Response::new(self.roster.known_addresses()))
    }

    async fn rejoin(&self, request: Request<RejoinRequest>) -> Result<Response<RejoinResponse>, Status> {
        let caller = caller(&request)?;
        self.check_takes_part()?;

        // The caller may be in an earlier epoch than this node. If it is in a later one, this node is out of
        // date.
        let own = self.roster.epochs.active();
        let theirs = epoch::caller_epoch(request.metadata());
        if own.is_none() || own < theirs {
            return Err(Status::failed_precondition("a promotion has left this node behind"));
        }
        Ok(Response::new(self.handler.rejoin(caller, request.into_inner()).await?))
    }

    /// Exchanges standings, which describe a node's epoch and log. This node acts only on the standings of
    /// members. But it also answers former members, which must learn that a promotion has left them behind. It
    /// answers even before it takes part.
    async fn exchange_standings(&self, request: Request<Standing>) -> Result<Response<Standing>, Status> {
        if self.roster.access(caller(&request)?) == Access::Member {
            self.promotions.hear(request.into_inner()).await;
        }
        Ok(Response::new(self.promotions.standing().await?))
    }

    async fn found_epoch(&self, request: Request<FoundEpochRequest>) -> Result<Response<Promotion>, Status> {
        self.member_caller_of_any_epoch(&request)?;
        self.check_takes_part()?;
        Ok(Response::new(self.promotions.found_epoch(request.into_inner()).await?))
    }
}
