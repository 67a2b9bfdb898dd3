//! Rate limits, CORS, the audit log, and alerts.

use conclave_api::system::{Alerts, WebhookKey};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::{Context, Error, Plan};
use conclave_system::alert::WebhookRequest;
use conclave_system::alert::api::{
    AlertRequest as A, AlertSilence, RuleRequest, RuleResponse, WebhookResponse,
};
use conclave_system::audit::{delete_header, list_headers, read_header, write_header};
use conclave_system::cors::{Cors, CorsRequest as C, CorsResponse};
use conclave_system::quota::api::{QuotaConfig, QuotaRequest as Q, RateLimit, RateLimitRequest};
use conclave_system::quota::lease_api::{LeaseCountQuota, LeaseCountRequest, LeaseQuotaRequest as L};
use conclave_system::{alert, cors, quota};

use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::Permitted;
use crate::pipeline::quotas::mounted;
use crate::pipeline::route::Label::{Quota, Sys};
use crate::pipeline::route::row::Format::{Any, Since};
use crate::pipeline::route::row::{Route, ready, route};
use crate::registry::ENGINES;
use crate::routes::{audit, audit_query, leak};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/config/cors", "Read the origins whose pages may call the API.")
        .plan(Since(cors::SINCE_FORMAT), |ctx, request| cors::handle(ctx, C::Read, request.fields))
        .returns::<CorsResponse>()
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Write], "sys/config/cors", "Allow pages of other origins to call the API.")
        .plan(Since(cors::SINCE_FORMAT), |ctx, request| cors::handle(ctx, C::Write, request.fields))
        .fields(&[Cors::FIELDS])
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Delete], "sys/config/cors", "Disable CORS.")
        .plan(Since(cors::SINCE_FORMAT), |ctx, request| cors::handle(ctx, C::Delete, request.fields))
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Read], "sys/audit", "List this node's audit devices.")
        .local(&|service, cluster, _, _| ready(audit::list(service, cluster)))
        .sudo(),
    route(Sys, &[Write], "sys/audit/{id}", "Enable an audit device on all nodes.")
        .local_with_payload(&|service, cluster, call, _, payload| {
            Box::pin(audit::enable(service, cluster, call, payload))
        })
        .allow_unknown_fields()
        .sudo(),
    route(Sys, &[Delete], "sys/audit/{id}", "Disable an audit device on all nodes.")
        .local(&|service, cluster, call, _| Box::pin(audit::disable(service, cluster, call)))
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/audit-hash/{id}",
        "Return the hash that stands for a text in an audit device's log.",
    )
    .local_with_payload(&|service, cluster, call, _, payload| {
        ready(audit::hash(service, cluster, call, payload))
    })
    .allow_unknown_fields(),
    route(Sys, &[Write], "sys/audit-query", "Search the audit files of all nodes for requests.")
        .local_with_payload(&|service, cluster, call, _, payload| {
            Box::pin(audit_query::handle(service, cluster, call, payload))
        })
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/leaked",
        "Identify a credential and what it has read and created, or revoke all that.",
    )
    .local_with_payload(&|service, cluster, call, _, payload| {
        Box::pin(leak::handle(service, cluster, call, payload))
    })
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/audit-anchors",
        "List the anchors of all nodes' audit logs, for `conclave audit verify --anchors`.",
    )
    .local(&|_, cluster, _, _| ready(audit::anchors(cluster)))
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/config/auditing/request-headers",
        "List the request headers that audit records contain.",
    )
    .on(Any, &|ctx, _| list_headers(ctx))
    .shape(Shape::Doubled)
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/config/auditing/request-headers/{name}",
        "Read how audit records show a request header.",
    )
    .on(Any, &|ctx, request| read_header(ctx, request.captured))
    .shape(Shape::Doubled)
    .sudo()
    .in_lower_case(),
    route(
        Sys,
        &[Write],
        "sys/config/auditing/request-headers/{name}",
        "Add a request header to audit records.",
    )
    .with_payload(Any, &|ctx, request, payload| write_header(ctx, request.captured, payload))
    .shape(Shape::Doubled)
    .sudo()
    .in_lower_case(),
    route(
        Sys,
        &[Delete],
        "sys/config/auditing/request-headers/{name}",
        "Remove a request header from audit records.",
    )
    .on(Any, &|ctx, request| delete_header(ctx, request.captured))
    .shape(Shape::Doubled)
    .sudo()
    .in_lower_case(),
    // Alerts show who reads what, and a silence hides that, so all these routes need `sudo`.
    route(Sys, &[Read], "sys/alerts", "Read the recent alerts about unusual requests.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::Read))
        .returns::<Alerts>()
        .sudo(),
    route(Sys, &[List], "sys/alerts/rules", "List the rules that raise alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleList))
        .sudo(),
    route(Sys, &[Read], "sys/alerts/rules/{name}", "Read a rule that raises alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleRead))
        .returns::<RuleResponse>()
        .sudo(),
    route(Sys, &[Write], "sys/alerts/rules/{name}", "Tune a rule that raises alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleWrite))
        .unchecked_fields(&[RuleRequest::FIELDS])
        .sudo(),
    route(Sys, &[Delete], "sys/alerts/rules/{name}", "Reset a rule that raises alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleDelete))
        .sudo(),
    route(Sys, &[List], "sys/alerts/silences", "List the silences of alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceList))
        .sudo(),
    route(Sys, &[Read], "sys/alerts/silences/{name}", "Read a silence.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceRead))
        .returns::<AlertSilence>()
        .sudo(),
    route(Sys, &[Write], "sys/alerts/silences/{name}", "Silence alerts for a time.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceWrite))
        .fields(&[AlertSilence::FIELDS])
        .sudo(),
    route(Sys, &[Delete], "sys/alerts/silences/{name}", "End a silence.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceDelete))
        .sudo(),
    route(Sys, &[Read], "sys/alerts/webhook", "Read the webhook that gets alerts, without its key.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::WebhookRead))
        .returns::<WebhookResponse>()
        .sudo(),
    route(Sys, &[Write], "sys/alerts/webhook", "Have alerts sent to a webhook.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::WebhookWrite))
        .unchecked_fields(&[WebhookRequest::FIELDS])
        .returns::<WebhookKey>()
        .sudo(),
    route(Sys, &[Delete], "sys/alerts/webhook", "Send no more alerts to the webhook.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::WebhookDelete))
        .sudo(),
    route(Quota, &[Read], "sys/quotas/config", "Read the settings of all rate limits.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::ReadConfig))
        .returns::<QuotaConfig>(),
    route(Quota, &[Write], "sys/quotas/config", "Change the settings of all rate limits.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::WriteConfig))
        .fields(&[QuotaConfig::FIELDS]),
    route(Quota, &[List], "sys/quotas/rate-limit", "List all rate limits.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::List)),
    route(Quota, &[Read], "sys/quotas/rate-limit/{name}", "Read a rate limit.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::Read))
        .returns::<RateLimit>(),
    route(Quota, &[Write], "sys/quotas/rate-limit/{name}", "Create or update a rate limit.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::Write))
        .fields(&[RateLimitRequest::FIELDS]),
    route(Quota, &[Delete], "sys/quotas/rate-limit/{name}", "Delete a rate limit.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::Delete)),
    route(Quota, &[List], "sys/quotas/lease-count", "List all lease count quotas.")
        .plan(Any, |ctx, request| lease_count(ctx, request, L::List)),
    route(
        Quota,
        &[Read],
        "sys/quotas/lease-count/{name}",
        "Read a lease count quota, and how many leases count towards it.",
    )
    .plan(Any, |ctx, request| lease_count(ctx, request, L::Read))
    .returns::<LeaseCountQuota>(),
    route(Quota, &[Write], "sys/quotas/lease-count/{name}", "Create or update a lease count quota.")
        .plan(Any, |ctx, request| lease_count(ctx, request, L::Write))
        .fields(&[LeaseCountRequest::FIELDS]),
    route(Quota, &[Delete], "sys/quotas/lease-count/{name}", "Delete a lease count quota.")
        .plan(Any, |ctx, request| lease_count(ctx, request, L::Delete)),
];

fn alert(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: A) -> Result<Plan, Error> {
    let api_path = |typed: &str| {
        let known = ENGINES.api_path(request.mounts, Read, typed);
        known.map_or_else(|| typed.to_owned(), |(_, path)| path)
    };
    alert::api::handle(ctx, &request.caller.maker(), kind, request.captured, request.fields, &api_path)
}

fn rate_limit(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: Q) -> Result<Plan, Error> {
    quota::api::handle(ctx, kind, request.captured, request.fields, &|path| mounted(request.mounts, path))
}

fn lease_count(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: L) -> Result<Plan, Error> {
    quota::lease_api::handle(ctx, kind, request.captured, request.fields, &|path| {
        mounted(request.mounts, path)
    })
}
