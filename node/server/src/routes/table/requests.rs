//! Requests for access and for changes, and their webhook.

use conclave_api::system::WebhookKey;
use conclave_api::teams::{AccessRequest, ApprovalDetails, ApprovalFilter, ApprovalList, DecisionRequest};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::format::TEAMS;
use conclave_kernel::{Context, Error, Plan};
use conclave_system::alert::WebhookRequest;
use conclave_system::alert::api::{AlertRequest, WebhookResponse, handle_webhook};
use conclave_system::alert::outbox::REQUESTS_WEBHOOK;
use conclave_teams::request::{self as requests, Verdict};

use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::Since;
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/requests", "List your own requests, and those of the projects that you manage.")
        .legacy_personal(Since(TEAMS), |ctx, actor, fields| {
            Ok(requests::list(ctx, actor, None, fields)?.into())
        })
        .parameters(&[ApprovalFilter::FIELDS])
        .returns::<ApprovalList>(),
    route(
        Sys,
        &[Read],
        "sys/requests/webhook",
        "Read the webhook that is told of requests, without its key.",
    )
    .plan(Since(TEAMS), |ctx, request| webhook(ctx, request, AlertRequest::WebhookRead))
    .returns::<WebhookResponse>()
    .sudo(),
    route(Sys, &[Write], "sys/requests/webhook", "Have the requests of all projects sent to a webhook.")
        .plan(Since(TEAMS), |ctx, request| webhook(ctx, request, AlertRequest::WebhookWrite))
        .unchecked_fields(&[WebhookRequest::FIELDS])
        .returns::<WebhookKey>()
        .sudo(),
    route(Sys, &[Delete], "sys/requests/webhook", "Send no more requests to the webhook.")
        .plan(Since(TEAMS), |ctx, request| webhook(ctx, request, AlertRequest::WebhookDelete))
        .sudo(),
    route(Sys, &[Read], "sys/projects/{project}/requests", "List the requests of a project.")
        .reply(|ctx, request| {
            requests::list(ctx, &request.actor(), Some(request.param("project")), request.fields)
        })
        .parameters(&[ApprovalFilter::FIELDS])
        .returns::<ApprovalList>(),
    route(Sys, &[Write], "sys/projects/{project}/requests", "Ask to read an environment for a time.")
        .plan(Since(TEAMS), |ctx, request| {
            requests::ask_for_access(ctx, &request.actor(), request.param("project"), request.fields)
        })
        .fields(&[AccessRequest::FIELDS])
        .returns::<ApprovalDetails>(),
    route(
        Sys,
        &[Read],
        "sys/projects/{project}/requests/{id}",
        "Read a request, with what was read or what it changes.",
    )
    .reply(|ctx, request| {
        requests::show(ctx, &request.actor(), request.param("project"), request.param("id"))
    })
    .returns::<ApprovalDetails>(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/requests/{id}/approve",
        "Grant the access, or write the change.",
    )
    .plan(Since(TEAMS), |ctx, request| {
        let rights = request.rights(ctx)?;
        decide(ctx, request, Verdict::Approve(rights))
    })
    .fields(&[DecisionRequest::FIELDS])
    .returns::<ApprovalDetails>(),
    route(Sys, &[Write], "sys/projects/{project}/requests/{id}/refuse", "Refuse a request.")
        .plan(Since(TEAMS), |ctx, request| decide(ctx, request, Verdict::Refuse))
        .fields(&[DecisionRequest::FIELDS])
        .returns::<ApprovalDetails>(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/requests/{id}/cancel",
        "Withdraw a request, or revoke its access now.",
    )
    .plan(Since(TEAMS), |ctx, request| decide(ctx, request, Verdict::Cancel))
    .fields(&[DecisionRequest::FIELDS])
    .returns::<ApprovalDetails>(),
];

fn decide(ctx: &mut Context<'_>, request: &Permitted<'_>, verdict: Verdict<'_>) -> Result<Plan, Error> {
    requests::decide(
        ctx,
        &request.actor(),
        (request.param("project"), request.param("id")),
        verdict,
        request.fields,
    )
}

fn webhook(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: AlertRequest) -> Result<Plan, Error> {
    handle_webhook(ctx, &request.caller.maker(), kind, REQUESTS_WEBHOOK, request.fields)
}
