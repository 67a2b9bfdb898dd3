//! The receivers of alerts, requests, findings and changes, and the deploy hooks of projects.

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::outbound;
use conclave_system::alert::outbox::api;
use conclave_teams::activity::comparison::PROJECTS;
use conclave_teams::activity::hooks::{self, HookPath};

use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};
use crate::routes::receivers::{test, test_hook};

const PATH: &str = "sys/alerts/receivers/{name}";
const HOOK_PATH: &str = "sys/projects/{project}/hooks/{environment}/{name}";
const OUTBOUND_PATH: &str = "sys/config/outbound";

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[List], "sys/alerts/receivers", "List the receivers of messages, with their failures.")
        .on(&|ctx, _| api::list(ctx, PROJECTS))
        .sudo()
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/alerts/receivers/{name}/test",
        "Send a test message, and wait until it is accepted.",
    )
    .local(&|_, cluster, _, name| Box::pin(test(cluster, name)))
    .sudo(),
    route(Sys, &[Read], PATH, "Read a receiver, without its URL, key and headers.")
        .on(&|ctx, request| api::read(ctx, PROJECTS, request.captured))
        .sudo(),
    route(Sys, &[Write], PATH, "Have alerts, requests, findings and changes sent to a chat or a webhook.")
        .with_payload(&|ctx, request, payload| {
            api::write(ctx, PROJECTS, &request.caller.maker(), request.captured, payload)
        })
        .allow_unknown_fields()
        .scanning()
        .sudo(),
    route(Sys, &[Delete], PATH, "Remove a receiver, with the messages that wait for it.")
        .on(&|ctx, request| api::delete(ctx, request.captured))
        .sudo(),
    route(
        Sys,
        &[Read],
        "sys/projects/{project}/hooks",
        "List a project's deploy hooks, with their failures.",
    )
    .on(&|ctx, request| hooks::list(ctx, request.param("project"))),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/hooks/{environment}/{name}/test",
        "Call a deploy hook now, and wait until it has accepted that.",
    )
    .local(&|_, cluster, call, _| Box::pin(test_hook(cluster, &call.path))),
    route(Sys, &[Write], HOOK_PATH, "Have a URL called whenever the values of an environment have changed.")
        .with_payload(&|ctx, request, payload| {
            hook_path(request).write(ctx, &request.caller.maker(), payload)
        })
        .allow_unknown_fields()
        .scanning(),
    route(Sys, &[Delete], HOOK_PATH, "Remove a deploy hook.")
        .on(&|ctx, request| hook_path(request).delete(ctx)),
    route(
        Sys,
        &[Read],
        OUTBOUND_PATH,
        "Read the private networks that projects' hooks, guarded keys, syncs and rotators may reach.",
    )
    .on(&|ctx, _| outbound::read(ctx))
    .sudo(),
    route(
        Sys,
        &[Write],
        OUTBOUND_PATH,
        "Open private networks to projects' hooks, guarded keys, syncs and rotators, and trust a private CA.",
    )
    .with_payload(&|ctx, _, payload| outbound::write(ctx, payload))
    .sudo(),
    route(
        Sys,
        &[Delete],
        OUTBOUND_PATH,
        "Let projects' hooks, guarded keys, syncs and rotators reach only public addresses.",
    )
    .on(&|ctx, _| outbound::delete(ctx))
    .sudo(),
];

fn hook_path<'a>(request: &'a Permitted<'_>) -> HookPath<'a> {
    let [project, environment, name] = ["project", "environment", "name"].map(|part| request.param(part));
    HookPath { project, environment, name }
}
