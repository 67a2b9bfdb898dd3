//! The rows for founding a cluster, for joining and leaving it, and for its members and their CA.

use std::sync::Arc;

use conclave_api::cluster::autopilot::{AutopilotConfig, AutopilotConfigRequest, AutopilotState};
use conclave_api::cluster::init::{InitRequest, InitResult, InitStatus};
use conclave_api::cluster::join::{
    BarredNodes, JoinTokenRequest, NewJoinToken, RaftJoinRequest, RaftJoinResult,
};
use conclave_api::cluster::members::{
    ClusterMembers, DemotePeerRequest, HaStatus, PromotePeerRequest, RaftConfiguration, RemovePeerRequest,
};
use conclave_api::cluster::seals::ClusterCaStatus;
use conclave_api::cluster::site::{ZoneSwitch, ZoneSwitchRequest};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::Reply;
use conclave_kernel::backend::schema::{Field, integer, secret, text, texts};
use conclave_schema::Object;

use super::{admission, autopilot, cluster_ca, handshake, init, join, members, placement, seal_admission};
use crate::cluster::Cluster;
use crate::membership::discovery::MemberAddress;
use crate::pipeline::envelope::Shape;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::Any;
use crate::pipeline::route::row::{Answering, Route, Special, ready, route};
use crate::pipeline::{Call, Service};

pub(crate) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/init", "Report whether the node is initialized: it belongs to a cluster.")
        .when_sealed(|service, _| ready(Ok(init::status(service))))
        .unrecorded()
        .returns_bare::<InitStatus>(),
    route(Sys, &[Write], "sys/init", "Initialize a new cluster with this node.")
        .when_sealed(|service, call| Box::pin(init::init(service, call)))
        .unchecked_fields(&[InitRequest::FIELDS])
        .returns_bare::<InitResult>(),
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
        .when_sealed(|service, _| ready(members::address(service)))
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
            Ok(members::plan_join_token(request.decision.cluster, ctx, request.fields)?.into())
        })
        .fields(&[JoinTokenRequest::FIELDS])
        .sudo()
        .returns::<NewJoinToken>(),
    route(Sys, &[Read], "sys/cluster/members", "List the cluster's nodes.")
        .reply(|_, request| Ok(Reply::legacy(&members::members(request.decision.cluster))))
        .special(Special::ListsMembers)
        .returns::<ClusterMembers>(),
    route(Sys, &[Write], "sys/cluster/leave", "Remove this node from the cluster.")
        .local(|service, _, call, _| Box::pin(members::leave(service, call)))
        .no_fields()
        .sudo(),
    route(Sys, &[Write], "sys/step-down", "Transfer leadership to another node.")
        .at_leader(|_, cluster, _, _| Box::pin(members::step_down(cluster)))
        .middleware(change_members)
        .no_fields()
        .sudo(),
    route(Sys, &[Read], "sys/ha-status", "List the cluster's nodes in Vault's format.")
        .reply(|_, request| Ok(Reply::legacy(&members::ha_status(request.decision.cluster))))
        .special(Special::ListsMembers)
        .shape(Shape::Doubled)
        .returns::<HaStatus>(),
    route(Sys, &[Read], "sys/storage/raft/configuration", "Read the Raft configuration.")
        .reply(|_, request| Ok(Reply::legacy(&members::raft_configuration(request.decision.cluster))))
        .special(Special::ListsMembers)
        .returns::<RaftConfiguration>(),
    route(Sys, &[Write], "sys/storage/raft/remove-peer", "Remove a node from the cluster permanently.")
        .at_leader(|_, cluster, call, _| Box::pin(members::remove_peer(cluster, call)))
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
    route(Sys, &[Read, Write], "sys/cluster/ca", "Read the cluster's CA, or move the end of its overlap.")
        .local(|service, cluster, call, _| Box::pin(cluster_ca::answer(service, cluster, call)))
        .fields(&[cluster_ca::OverlapRequest::FIELDS])
        .sudo()
        .returns::<ClusterCaStatus>(),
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
