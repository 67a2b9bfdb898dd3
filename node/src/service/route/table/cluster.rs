//! The members of the cluster, and how nodes join and leave it.

use std::sync::Arc;

use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::Reply;
use conclave_kernel::backend::schema::{
    Field, boolean, duration, ignored, integer, object, secret, text, texts,
};

use super::super::Label::Sys;
use super::super::row::Format::Any;
use super::super::row::{Answering, Route, Special, ready, route};
use crate::cluster::Cluster;
use crate::envelope::Shape;
use crate::service::sys::{
    admission, autopilot, clock, handshake, join, membership, placement, promotion, seal_admission,
};
use crate::service::{Call, Service};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Write], "sys/storage/raft/join", "Join this node to a cluster.")
        .when_sealed(|service, call| Box::pin(join::join(service, call)))
        .unchecked_fields(&[JOIN]),
    route(Sys, &[Write], "sys/cluster/join", "Admit a node that has a join token.")
        .at_leader(|node, cluster, call, _| Box::pin(admission::admit(cluster, &node.config.data_dir, call)))
        .middleware(change_members)
        .open()
        .unchecked_fields(&[ADMISSION]),
    route(Sys, &[Read], "sys/cluster/address", "Report the address at which other members reach this node.")
        .when_sealed(|service, _| ready(membership::address(service)))
        .unrecorded(),
    route(
        Sys,
        &[Read],
        "sys/cluster/handshake",
        "Give another node a challenge, with which it proves the seal.",
    )
    .when_sealed(|service, _| Box::pin(async move { Ok(handshake::challenge(service.node()).await) }))
    .unrecorded(),
    route(
        Sys,
        &[Write],
        "sys/cluster/handshake",
        "Tell a node that proves the seal whether this one is empty.",
    )
    .when_sealed(|service, call| Box::pin(handshake::state(service.node(), call)))
    .unchecked_fields(&[SIGNED])
    .unrecorded(),
    route(Sys, &[Write], "sys/cluster/admit/{name}", "Admit a node that proves the seal or the key shares.")
        .when_sealed(|service, call| Box::pin(seal_admission::admit(service, call)))
        .unchecked_fields(&[SIGNED]),
    route(Sys, &[Read], "sys/cluster/barred", "List the names under which no node is admitted.")
        .at_leader(|_, cluster, call, name| Box::pin(seal_admission::bars(cluster, call, name)))
        .sudo(),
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
        .fields(&[JOIN_TOKEN])
        .sudo(),
    route(Sys, &[Read], "sys/cluster/members", "List the cluster's nodes.")
        .reply(|_, request| Ok(Reply::json(&membership::members(request.decision.cluster))))
        .special(Special::ListsMembers),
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
    .unchecked_fields(&[ZONE_PROMOTION])
    .sudo(),
    route(
        Sys,
        &[Write],
        "sys/recover-root/promote",
        "Promote this node's zone without a token: by key shares, or by its data and seal.",
    )
    .when_sealed(|service, call| Box::pin(promotion::promote_without_token(service, call)))
    .unchecked_fields(&[ZONE_PROMOTION, PROMOTION_PROOF]),
    route(
        Sys,
        &[Write],
        "sys/clock/accept",
        "Confirm that the nodes' clocks are right, after they have jumped.",
    )
    .at_leader(|_, cluster, _, _| Box::pin(clock::accept(cluster)))
    .no_fields()
    .sudo(),
    route(Sys, &[Write], "sys/step-down", "Transfer leadership to another node.")
        .at_leader(|_, cluster, _, _| Box::pin(membership::step_down(cluster)))
        .middleware(change_members)
        .no_fields()
        .sudo(),
    route(Sys, &[Read], "sys/ha-status", "List the cluster's nodes in Vault's format.")
        .reply(|_, request| Ok(Reply::json(&membership::ha_status(request.decision.cluster))))
        .special(Special::ListsMembers)
        .shape(Shape::Doubled),
    route(Sys, &[Read], "sys/storage/raft/configuration", "Read the Raft configuration.")
        .reply(|_, request| Ok(Reply::json(&membership::raft_configuration(request.decision.cluster))))
        .special(Special::ListsMembers),
    route(Sys, &[Write], "sys/storage/raft/remove-peer", "Remove a node from the cluster permanently.")
        .at_leader(|_, cluster, call, _| Box::pin(membership::remove_peer(cluster, call)))
        .middleware(change_members)
        .unchecked_fields(&[SERVER])
        .sudo(),
    route(Sys, &[Write], "sys/storage/raft/promote", "Make a non-voter or a spare a voter.")
        .at_leader(|_, cluster, call, _| Box::pin(placement::promote(cluster, call)))
        .middleware(change_members)
        .fields(&[SERVER])
        .sudo(),
    route(Sys, &[Write], "sys/storage/raft/demote", "Make a node a non-voter or a spare.")
        .at_leader(|_, cluster, call, _| Box::pin(placement::demote(cluster, call)))
        .middleware(change_members)
        .fields(&[SERVER, DEMOTION])
        .sudo(),
    route(Sys, &[Write], "sys/cluster/switch", "Move all votes and the leadership to one zone.")
        .at_leader(|_, cluster, call, _| Box::pin(placement::switch(cluster, call)))
        .middleware(change_members)
        .fields(&[SWITCH])
        .sudo(),
    route(Sys, &[Read], "sys/storage/raft/autopilot/state", "Report the health of all nodes.")
        .at_leader(|_, cluster, _, _| Box::pin(async move { Ok(autopilot::state(cluster).await?) })),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/autopilot/configuration",
        "Report when a new node becomes a voter, and when a dead one is removed.",
    )
    .reply(|ctx, _| autopilot::configuration(ctx)),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/autopilot/configuration",
        "Set when a new node becomes a voter, and when a dead one is removed.",
    )
    .plan(Any, |ctx, request| autopilot::configure(request.decision.cluster, ctx, request.fields))
    .fields(&[AUTOPILOT]),
];

const JOIN: &[Field] = &[
    text("leader_api_addr", "The API address of any member.").required(),
    secret("token", "A join token. Without one, the node proves the seal or waits for key shares."),
    text("leader_ca_cert", "Without a token: the CA of the member's certificate, as PEM."),
    text("leader_tls_servername", "Without a token: the name that the member's certificate must have."),
    text("leader_client_cert", "Without a token: a client certificate to show the member, as PEM."),
    secret("leader_client_key", "The key of that certificate, as PEM."),
    boolean("retry", "Without a token: keep trying in the background if this attempt fails."),
    boolean("non_voter", "Join as a node that does not vote."),
    ignored("auto_join"),
];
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
const SIGNED: &[Field] = &[
    text("nonce", "The nonce of the receiver's challenge.").required(),
    text("own_nonce", "The sender's nonce, to which the answer is bound.").required(),
    object("basis", "Where the MAC's key comes from: `seal` or `shares`.").required(),
    text("message", "The sender's request, as JSON.").required(),
    text("mac", "The MAC of the nonces and the message.").required(),
];
const JOIN_TOKEN: &[Field] = &[
    duration("ttl", "How long the token can be used. Default: 10 minutes."),
    text("replace", "The name of a lost member whose place the new node takes."),
];
const SERVER: &[Field] = &[text("server_id", "The name of the node.").required()];
const DEMOTION: &[Field] = &[boolean("spare", "Let the node take the place of a voter that dies.")];
const SWITCH: &[Field] = &[
    text("zone", "The zone whose nodes become the voters.").required(),
    boolean("force", "Go ahead even if fewer than three voters remain."),
];
const ZONE_PROMOTION: &[Field] = &[
    text("zone", "The zone of this node. Its members become the voters.").required(),
    boolean("dry_run", "Only check whether it is possible, and report what may be lost."),
];
const PROMOTION_PROOF: &[Field] = &[
    secret("keys", "As many key shares or recovery keys as the threshold, separated by commas."),
    object("proof", "In their place: the proof of `conclave operator site promote -config`."),
];
const AUTOPILOT: &[Field] = &[
    boolean("cleanup_dead_servers", "Remove dead members automatically."),
    duration("dead_server_last_contact_threshold", "A member is dead after this silence. Default: 24h."),
    duration("last_contact_threshold", "A member is unhealthy after this silence. Default: 10s."),
    integer("max_trailing_logs", "A member that lacks more log entries is unhealthy. Default: 1000."),
    integer("min_quorum", "The voters that a cleanup must leave. At least 3 if it is on."),
    duration("server_stabilization_time", "How long a new node must be healthy before it votes."),
    text("leader_zone", "The zone that leads while it has a fit voter. Empty: any."),
    duration("spare_promotion_threshold", "A spare replaces a voter after this silence. Default: 30s."),
    ignored("disable_upgrade_migration"),
];

fn change_members<'a>(
    service: &'a Arc<Service>,
    cluster: &'a Arc<Cluster>,
    route: &'static Route,
    call: &'a Call,
) -> Answering<'a> {
    Box::pin(service.change_members(cluster, route, call))
}
