//! The rows for founding a cluster, for joining and leaving it, and for its members and their CA.

use std::sync::Arc;

use conclave_api::cluster::members::{ClusterMembers, HaStatus, RaftConfiguration};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::{Context, Error, Reply};

use super::{
    admission, autopilot, cluster_ca, create, handshake, init, join, members, placement, seal_admission,
};
use crate::cluster::Cluster;
use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Answering, Route, Special, ready, route};
use crate::pipeline::{Call, Service};

pub(crate) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/init", "Report whether the node is initialized: it belongs to a cluster.")
        .when_sealed(&|service, _| ready(Ok(init::status(service))))
        .unrecorded(),
    route(Sys, &[Write], "sys/init", "Initialize a new cluster with this node.")
        .when_sealed_with_payload(&|service, call, payload| Box::pin(init::init(service, call, payload)))
        .allow_unknown_fields(),
    route(
        Sys,
        &[Write],
        "sys/cluster/create",
        "Make the key shares of a new cluster, which exists once they are confirmed.",
    )
    .when_sealed_with_payload(&|service, call, payload| {
        Box::pin(create::begin(service.node(), call, payload))
    })
    .allow_unknown_fields(),
    route(
        Sys,
        &[Write],
        "sys/cluster/create/confirm",
        "Found the cluster with a quorum of its new key shares.",
    )
    .when_sealed_with_payload(&|service, call, payload| Box::pin(create::confirm(service, call, payload)))
    .allow_unknown_fields(),
    route(
        Sys,
        &[Read],
        "sys/cluster/connection",
        "Report the nodes' addresses, and the CA that clients need.",
    )
    .when_sealed(&|service, _| ready(create::connection(service)))
    .unrecorded(),
    route(Sys, &[Write], "sys/storage/raft/join", "Join this node to a cluster.")
        .when_sealed_with_payload(&|service, call, payload| Box::pin(join::join(service, call, payload)))
        .allow_unknown_fields(),
    route(Sys, &[Write], "sys/cluster/join", "Admit a node that has a join token.")
        .at_leader_with_payload(&|node, cluster, _, _, payload| {
            Box::pin(admission::admit(cluster, &node.config.data_dir, payload))
        })
        .middleware(change_members)
        .open()
        .allow_unknown_fields(),
    route(Sys, &[Read], "sys/cluster/address", "Report the address at which other members reach this node.")
        .when_sealed(&|service, _| ready(members::address(service)))
        .unrecorded(),
    route(
        Sys,
        &[Read],
        "sys/cluster/handshake",
        "Give another node a challenge, with which it proves the seal.",
    )
    .when_sealed(&|service, _| Box::pin(async move { Ok(handshake::challenge(service.node()).await) }))
    .unrecorded(),
    route(
        Sys,
        &[Write],
        "sys/cluster/handshake",
        "Tell a node that proves the seal whether this one is empty.",
    )
    .when_sealed_with_payload(&|service, call, payload| {
        Box::pin(handshake::state(service.node(), call, payload))
    })
    .allow_unknown_fields()
    .unrecorded(),
    route(Sys, &[Write], "sys/cluster/admit/{name}", "Admit a node that proves the seal or the key shares.")
        .when_sealed_with_payload(&|service, call, payload| {
            Box::pin(seal_admission::admit(service, call, payload))
        })
        .allow_unknown_fields(),
    route(Sys, &[Read], "sys/cluster/barred", "List the names under which no node is admitted.")
        .at_leader(&|_, cluster, _, _| Box::pin(seal_admission::list_barred(cluster)))
        .sudo(),
    route(
        Sys,
        &[Write, Delete],
        "sys/cluster/barred/{name}",
        "Bar a node's name from admission, or lift that.",
    )
    .at_leader(&|_, cluster, call, name| Box::pin(seal_admission::set_barred(cluster, call, name)))
    .sudo(),
    route(Sys, &[Write], "sys/cluster/moved/{name}", "Let the members unseal a node at its new address.")
        .at_leader_with_payload(&|_, cluster, _, name, payload| {
            Box::pin(seal_admission::approve_move(cluster, name, payload))
        })
        .sudo(),
    route(Sys, &[Write], "sys/cluster/join-token", "Create a join token.")
        .with_payload(&|ctx, request, payload| {
            members::plan_join_token(request.decision.cluster, ctx, payload)
        })
        .sudo(),
    route(Sys, &[Read], "sys/cluster/members", "List the cluster's nodes.")
        .on(&list_members)
        .special(Special::ListsMembers),
    route(Sys, &[Write], "sys/cluster/leave", "Remove this node from the cluster.")
        .local(&|service, _, call, _| Box::pin(members::leave(service, call)))
        .sudo(),
    route(Sys, &[Write], "sys/step-down", "Transfer leadership to another node.")
        .at_leader(&|_, cluster, _, _| Box::pin(members::step_down(cluster)))
        .middleware(change_members)
        .sudo(),
    route(Sys, &[Read], "sys/ha-status", "List the cluster's nodes in Vault's format.")
        .on(&read_ha_status)
        .special(Special::ListsMembers)
        .shape(Shape::Doubled),
    route(Sys, &[Read], "sys/storage/raft/configuration", "Read the Raft configuration.")
        .on(&read_raft_configuration)
        .special(Special::ListsMembers),
    route(Sys, &[Write], "sys/storage/raft/remove-peer", "Remove a node from the cluster permanently.")
        .at_leader_with_payload(&|_, cluster, call, _, payload| {
            Box::pin(members::remove_peer(cluster, call, payload))
        })
        .middleware(change_members)
        .allow_unknown_fields()
        .sudo(),
    route(Sys, &[Write], "sys/storage/raft/promote", "Make a non-voter or a spare a voter.")
        .at_leader_with_payload(&|_, cluster, call, _, payload| {
            Box::pin(placement::promote(cluster, call, payload))
        })
        .middleware(change_members)
        .sudo(),
    route(Sys, &[Write], "sys/storage/raft/demote", "Make a node a non-voter or a spare.")
        .at_leader_with_payload(&|_, cluster, call, _, payload| {
            Box::pin(placement::demote(cluster, call, payload))
        })
        .middleware(change_members)
        .sudo(),
    route(Sys, &[Write], "sys/cluster/switch", "Move all votes and the leadership to one zone.")
        .at_leader_with_payload(&|_, cluster, _, _, payload| Box::pin(placement::switch(cluster, payload)))
        .middleware(change_members)
        .sudo(),
    route(Sys, &[Read], "sys/storage/raft/autopilot/state", "Report the health of all nodes.")
        .at_leader(&|_, cluster, _, _| Box::pin(async move { Ok(autopilot::state(cluster).await?) })),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/autopilot/configuration",
        "Report when a new node becomes a voter, and when a dead one is removed.",
    )
    .on(&|ctx, _| autopilot::configuration(ctx)),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/autopilot/configuration",
        "Set when a new node becomes a voter, and when a dead one is removed.",
    )
    .with_payload(&|ctx, request, payload| autopilot::configure(request.decision.cluster, ctx, payload)),
    route(Sys, &[Read, Write], "sys/cluster/ca", "Read the cluster's CA, or move the end of its overlap.")
        .local_with_payload(&|service, cluster, call, _, payload| {
            Box::pin(cluster_ca::answer(service, cluster, call, payload))
        })
        .sudo(),
];

fn list_members(_: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<ClusterMembers>, Error> {
    Ok(Reply::of(&members::members(request.decision.cluster)))
}

fn read_ha_status(_: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<HaStatus>, Error> {
    Ok(Reply::of(&members::ha_status(request.decision.cluster)))
}

fn read_raft_configuration(
    _: &mut Context<'_>,
    request: &Permitted<'_>,
) -> Result<Reply<RaftConfiguration>, Error> {
    Ok(Reply::of(&members::raft_configuration(request.decision.cluster)))
}

fn change_members<'a>(
    service: &'a Arc<Service>,
    cluster: &'a Arc<Cluster>,
    route: &'static Route,
    call: &'a Call,
) -> Answering<'a> {
    Box::pin(service.change_members(cluster, route, call))
}
