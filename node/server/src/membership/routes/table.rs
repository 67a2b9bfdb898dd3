//! The members of the cluster, and how nodes join and leave it.

use std::sync::Arc;

use conclave_api::cluster::autopilot::{AutopilotConfig, AutopilotConfigRequest, AutopilotState};
use conclave_api::cluster::join::{
    BarredNodes, JoinTokenRequest, NewJoinToken, RaftJoinRequest, RaftJoinResult,
};
use conclave_api::cluster::members::{
    ClusterMembers, DemotePeerRequest, HaStatus, PromotePeerRequest, RaftConfiguration, RemovePeerRequest,
};
use conclave_api::cluster::site::{
    ClusterRecovery, ClusterRecoveryRequest, ZonePromotion, ZonePromotionCredential, ZonePromotionRequest,
    ZoneSwitch, ZoneSwitchRequest,
};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::Reply;
use conclave_kernel::backend::schema::{Field, integer, secret, text, texts};
use conclave_schema::Object;

use super::super::Label::Sys;
use super::super::row::Format::Any;
use super::super::row::{Answering, Route, Special, ready, route};
use crate::cluster::Cluster;
use crate::discovery::MemberAddress;
use crate::envelope::Shape;
use crate::service::sys::{
    admission, autopilot, clock, handshake, join, membership, placement, promotion, recovery, seal_admission,
};
use crate::service::{Call, Service};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Write], "sys/storage/raft/join", "Join this node to a cluster.")
        .when_sealed(|service, call| Box::pin(join::join(service, call)))
        .unchecked_fields(&[RaftJoinRequest::FIELDS])
        .returns_bare::<RaftJoinResult>(),
    route(Sys, &[Write], "sys/cluster/join", "Admit a node that has a join token.")
        .at_leader(|node, cluster, call, _| Box::pin(admission::admit(cluster, &node.config.data_dir, call)))
        .middleware(change_members)
        .open()
        .unchecked_fields(&[ADMISSION])
        .returns::<admission::JoinResponse>(),
    route(Sys, &[Read], "sys/cluster/address", "Report the address at which other members reach this node.")
        .when_sealed(|service, _| ready(membership::address(service)))
        .unrecorded()
        .returns_bare::<MemberAddress>(),
    route(
        Sys,
        &[Read],
        "sys/cluster/handshake",
        "Give another node a challenge, with which it proves the seal.",
    )
    .when_sealed(|service, _| Box::pin(async move { Ok(handshake::challenge(service.node()).await) }))
    .unrecorded()
    .returns_bare::<Object>(),
    route(
        Sys,
        &[Write],
        "sys/cluster/handshake",
        "Tell a node that proves the seal whether this one is empty.",
    )
    .when_sealed(|service, call| Box::pin(handshake::state(service.node(), call)))
    .unchecked_fields(&[handshake::Signed::FIELDS])
    .unrecorded()
    .returns_bare::<handshake::SignedAnswer>(),
    route(Sys, &[Write], "sys/cluster/admit/{name}", "Admit a node that proves the seal or the key shares.")
        .when_sealed(|service, call| Box::pin(seal_admission::admit(service, call)))
        .unchecked_fields(&[handshake::Signed::FIELDS])
        .returns_bare::<handshake::SignedAnswer>(),
    route(Sys, &[Read], "sys/cluster/barred", "List the names under which no node is admitted.")
        .at_leader(|_, cluster, call, name| Box::pin(seal_admission::bars(cluster, call, name)))
        .sudo()
        .returns::<BarredNodes>(),
    route(
        Sys,
        &[Write, Delete],
        "sys/cluster/barred/{name}",
        "Bar a node's name from admission, or lift that.",
    )
    .at_leader(|_, cluster, call, name| Box::pin(seal_admission::bars(cluster, call, name)))
    .no_fields()
    .sudo(),
    route(Sys, &[Write], "sys/cluster/join-token", "Create a join token.")
        .decide(Any, |ctx, request| {
            Ok(membership::plan_join_token(request.decision.cluster, ctx, request.fields)?.into())
        })
        .fields(&[JoinTokenRequest::FIELDS])
        .sudo()
        .returns::<NewJoinToken>(),
    route(Sys, &[Read], "sys/cluster/members", "List the cluster's nodes.")
        .reply(|_, request| Ok(Reply::legacy(&membership::members(request.decision.cluster))))
        .special(Special::ListsMembers)
        .returns::<ClusterMembers>(),
    route(Sys, &[Write], "sys/cluster/leave", "Remove this node from the cluster.")
        .local(|service, _, call, _| Box::pin(membership::leave(service, call)))
        .no_fields()
        .sudo(),
    route(
        Sys,
        &[Write],
        crate::service::plan::PROMOTION_PATH,
        "Make this node's zone the cluster, when the voters are gone.",
    )
    .local(|_, cluster, call, _| Box::pin(promotion::promote(cluster, call)))
    .special(Special::EndsOutage)
    .unchecked_fields(&[ZonePromotionRequest::FIELDS])
    .sudo()
    .returns::<ZonePromotion>(),
    route(
        Sys,
        &[Write],
        crate::service::plan::RECOVERY_PATH,
        "Go on with the newest data that is left, when most voters are lost.",
    )
    .local(|service, _, call, _| Box::pin(recovery::recover(service.node(), call)))
    .special(Special::EndsOutage)
    .unchecked_fields(&[ClusterRecoveryRequest::FIELDS])
    .sudo()
    .returns::<ClusterRecovery>(),
    route(
        Sys,
        &[Write],
        "sys/recover-root/promote",
        "Promote this node's zone without a token: by key shares, or by its data and seal.",
    )
    .when_sealed(|service, call| Box::pin(promotion::promote_without_token(service, call)))
    .unchecked_fields(&[ZonePromotionRequest::FIELDS, ZonePromotionCredential::FIELDS])
    .returns::<ZonePromotion>(),
    route(
        Sys,
        &[Write],
        "sys/clock/accept",
        "Confirm that the nodes' clocks are right, after they have jumped.",
    )
    .at_leader(|_, cluster, _, _| Box::pin(clock::accept(cluster)))
    .no_fields()
    .sudo()
    .returns::<clock::AcceptedClock>(),
    route(Sys, &[Write], "sys/step-down", "Transfer leadership to another node.")
        .at_leader(|_, cluster, _, _| Box::pin(membership::step_down(cluster)))
        .middleware(change_members)
        .no_fields()
        .sudo(),
    route(Sys, &[Read], "sys/ha-status", "List the cluster's nodes in Vault's format.")
        .reply(|_, request| Ok(Reply::legacy(&membership::ha_status(request.decision.cluster))))
        .special(Special::ListsMembers)
        .shape(Shape::Doubled)
        .returns::<HaStatus>(),
    route(Sys, &[Read], "sys/storage/raft/configuration", "Read the Raft configuration.")
        .reply(|_, request| Ok(Reply::legacy(&membership::raft_configuration(request.decision.cluster))))
        .special(Special::ListsMembers)
        .returns::<RaftConfiguration>(),
    route(Sys, &[Write], "sys/storage/raft/remove-peer", "Remove a node from the cluster permanently.")
        .at_leader(|_, cluster, call, _| Box::pin(membership::remove_peer(cluster, call)))
        .middleware(change_members)
        .unchecked_fields(&[RemovePeerRequest::FIELDS])
        .sudo(),
    route(Sys, &[Write], "sys/storage/raft/promote", "Make a non-voter or a spare a voter.")
        .at_leader(|_, cluster, call, _| Box::pin(placement::promote(cluster, call)))
        .middleware(change_members)
        .fields(&[PromotePeerRequest::FIELDS])
        .sudo(),
    route(Sys, &[Write], "sys/storage/raft/demote", "Make a node a non-voter or a spare.")
        .at_leader(|_, cluster, call, _| Box::pin(placement::demote(cluster, call)))
        .middleware(change_members)
        .fields(&[DemotePeerRequest::FIELDS])
        .sudo(),
    route(Sys, &[Write], "sys/cluster/switch", "Move all votes and the leadership to one zone.")
        .at_leader(|_, cluster, call, _| Box::pin(placement::switch(cluster, call)))
        .middleware(change_members)
        .fields(&[ZoneSwitchRequest::FIELDS])
        .sudo()
        .returns::<ZoneSwitch>(),
    route(Sys, &[Read], "sys/storage/raft/autopilot/state", "Report the health of all nodes.")
        .at_leader(|_, cluster, _, _| Box::pin(async move { Ok(autopilot::state(cluster).await?) }))
        .returns::<AutopilotState>(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/autopilot/configuration",
        "Report when a new node becomes a voter, and when a dead one is removed.",
    )
    .reply(|ctx, _| autopilot::configuration(ctx))
    .returns::<AutopilotConfig>(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/autopilot/configuration",
        "Set when a new node becomes a voter, and when a dead one is removed.",
    )
    .plan(Any, |ctx, request| autopilot::configure(request.decision.cluster, ctx, request.fields))
    .fields(&[AutopilotConfigRequest::FIELDS]),
];

/// The fields of [`admission::JoinRequest`], a message between nodes.
const ADMISSION: &[Field] = &[
    secret("token", "The proof that the node has a join token, bound to this request.").required(),
    text("csr", "The request for the node's certificate, as PEM.").required(),
    text("name", "The node's name.").required(),
    text("api_addr", "The address at which clients reach the node.").required(),
    text("cluster_addr", "The address at which members reach the node.").required(),
    texts("names", "The host names and addresses for its certificate.").required(),
    integer("storage_format", "The newest storage format that the node reads."),
    text("zone", "The node's zone."),
    text("suffrage", "`voter` (default), `non-voter` or `spare`."),
];

fn change_members<'a>(
    service: &'a Arc<Service>,
    cluster: &'a Arc<Cluster>,
    route: &'static Route,
    call: &'a Call,
) -> Answering<'a> {
    Box::pin(service.change_members(cluster, route, call))
}
