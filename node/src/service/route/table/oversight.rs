//! Rate limits, CORS, the audit log, and alerts.

use conclave_core::alert::api::AlertRequest as A;
use conclave_core::audit::{HeaderRequest as H, handle_headers};
use conclave_core::cors::CorsRequest as C;
use conclave_core::quota::api::QuotaRequest as Q;
use conclave_core::quota::lease_api::LeaseQuotaRequest as L;
use conclave_core::{alert, cors, quota};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, integer, number, object, pairs, secret, text, texts, time,
};
use conclave_kernel::{Context, Error, Plan};

use super::super::Label::{Quota, Sys};
use super::super::row::Format::{Any, Since};
use super::super::row::{Route, ready, route};
use crate::envelope::Shape;
use crate::registry::ENGINES;
use crate::service::plan::Permitted;
use crate::service::quotas::mounted;
use crate::service::sys::{audit, audit_query, leak};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/config/cors", "Read the origins whose pages may call the API.")
        .plan(Since(cors::SINCE_FORMAT), |ctx, request| cors::handle(ctx, C::Read, request.fields))
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Write], "sys/config/cors", "Allow pages of other origins to call the API.")
        .plan(Since(cors::SINCE_FORMAT), |ctx, request| cors::handle(ctx, C::Write, request.fields))
        .fields(&[CORS])
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Delete], "sys/config/cors", "Disable CORS.")
        .plan(Since(cors::SINCE_FORMAT), |ctx, request| cors::handle(ctx, C::Delete, request.fields))
        .shape(Shape::Doubled)
        .sudo(),
    route(Sys, &[Read], "sys/audit", "List this node's audit devices.")
        .local(|service, cluster, _, _| ready(audit::list(service, cluster)))
        .sudo(),
    route(Sys, &[Write], "sys/audit/{id}", "Enable an audit device on all nodes.")
        .local(|service, cluster, call, _| Box::pin(audit::enable(service, cluster, call)))
        .unchecked_fields(&[DEVICE])
        .sudo(),
    route(Sys, &[Delete], "sys/audit/{id}", "Disable an audit device on all nodes.")
        .local(|service, cluster, call, _| Box::pin(audit::disable(service, cluster, call)))
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/audit-hash/{id}",
        "Return the hash that stands for a text in an audit device's log.",
    )
    .local(|service, cluster, call, _| ready(audit::hash(service, cluster, call)))
    .unchecked_fields(&[AUDIT_HASH]),
    route(Sys, &[Write], "sys/audit-query", "Search the audit files of all nodes for requests.")
        .local(|service, cluster, call, _| Box::pin(audit_query::handle(service, cluster, call)))
        .fields(&[AUDIT_QUERY])
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/leaked",
        "Say whose a credential is and what it has read and created, or end all that.",
    )
    .local(|service, cluster, call, _| Box::pin(leak::handle(service, cluster, call)))
    .fields(&[LEAKED])
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/audit-anchors",
        "List the anchors of all nodes' audit logs, for `conclave audit verify --anchors`.",
    )
    .local(|_, cluster, _, _| ready(audit::anchors(cluster)))
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/config/auditing/request-headers",
        "List the request headers that audit records contain.",
    )
    .plan(Any, |ctx, request| header(ctx, request, H::List))
    .shape(Shape::Doubled)
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/config/auditing/request-headers/{name}",
        "Read how audit records show a request header.",
    )
    .plan(Any, |ctx, request| header(ctx, request, H::Read))
    .shape(Shape::Doubled)
    .sudo()
    .in_lower_case(),
    route(
        Sys,
        &[Write],
        "sys/config/auditing/request-headers/{name}",
        "Add a request header to audit records.",
    )
    .plan(Any, |ctx, request| header(ctx, request, H::Write))
    .fields(&[HEADER])
    .shape(Shape::Doubled)
    .sudo()
    .in_lower_case(),
    route(
        Sys,
        &[Delete],
        "sys/config/auditing/request-headers/{name}",
        "Remove a request header from audit records.",
    )
    .plan(Any, |ctx, request| header(ctx, request, H::Delete))
    .shape(Shape::Doubled)
    .sudo()
    .in_lower_case(),
    // Alerts tell who reads what, and a silence hides that: so all of these need `sudo`.
    route(Sys, &[Read], "sys/alerts", "Read the recent alerts about unusual requests.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::Read))
        .sudo(),
    route(Sys, &[List], "sys/alerts/rules", "List the rules that raise alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleList))
        .sudo(),
    route(Sys, &[Read], "sys/alerts/rules/{name}", "Read a rule that raises alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleRead))
        .sudo(),
    route(Sys, &[Write], "sys/alerts/rules/{name}", "Tune a rule that raises alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleWrite))
        .unchecked_fields(&[ALERT_RULE])
        .sudo(),
    route(Sys, &[Delete], "sys/alerts/rules/{name}", "Reset a rule that raises alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::RuleDelete))
        .sudo(),
    route(Sys, &[List], "sys/alerts/silences", "List the silences of alerts.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceList))
        .sudo(),
    route(Sys, &[Read], "sys/alerts/silences/{name}", "Read a silence.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceRead))
        .sudo(),
    route(Sys, &[Write], "sys/alerts/silences/{name}", "Silence alerts for a time.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceWrite))
        .fields(&[SILENCE])
        .sudo(),
    route(Sys, &[Delete], "sys/alerts/silences/{name}", "End a silence.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::SilenceDelete))
        .sudo(),
    route(Sys, &[Read], "sys/alerts/webhook", "Read the webhook that gets alerts, without its key.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::WebhookRead))
        .sudo(),
    route(Sys, &[Write], "sys/alerts/webhook", "Have alerts sent to a webhook.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::WebhookWrite))
        .unchecked_fields(&[WEBHOOK])
        .sudo(),
    route(Sys, &[Delete], "sys/alerts/webhook", "Send no more alerts to the webhook.")
        .plan(Since(alert::SINCE_FORMAT), |ctx, request| alert(ctx, request, A::WebhookDelete))
        .sudo(),
    route(Quota, &[Read], "sys/quotas/config", "Read the settings of all rate limits.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::ReadConfig)),
    route(Quota, &[Write], "sys/quotas/config", "Change the settings of all rate limits.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::WriteConfig))
        .fields(&[QUOTA_CONFIG]),
    route(Quota, &[List], "sys/quotas/rate-limit", "List all rate limits.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::List)),
    route(Quota, &[Read], "sys/quotas/rate-limit/{name}", "Read a rate limit.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::Read)),
    route(Quota, &[Write], "sys/quotas/rate-limit/{name}", "Create or update a rate limit.")
        .plan(Any, |ctx, request| rate_limit(ctx, request, Q::Write))
        .fields(&[QUOTA, RATE_LIMIT]),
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
    .plan(Any, |ctx, request| lease_count(ctx, request, L::Read)),
    route(Quota, &[Write], "sys/quotas/lease-count/{name}", "Create or update a lease count quota.")
        .plan(Any, |ctx, request| lease_count(ctx, request, L::Write))
        .fields(&[QUOTA, LEASE_COUNT]),
    route(Quota, &[Delete], "sys/quotas/lease-count/{name}", "Delete a lease count quota.")
        .plan(Any, |ctx, request| lease_count(ctx, request, L::Delete)),
];

const CORS: &[Field] = &[
    texts("allowed_origins", "The origins whose pages may call the API, or `*` for all.").required(),
    texts("allowed_headers", "Request headers that they may send, beside the usual ones."),
    boolean("allow_credentials", "Let browsers send cookies and client certificates."),
    ignored("enable enabled"),
];
const DEVICE: &[Field] = &[
    choice("type", "file syslog socket http", "Where the records go.").required(),
    pairs("options", "The settings of that type, such as `file_path`."),
    text("description", "What the device is for."),
    ignored("local"),
];
const AUDIT_HASH: &[Field] = &[secret("input", "The text to look for in the log.").required()];
const AUDIT_QUERY: &[Field] = &[
    texts("paths", "Only requests about these secrets or API paths. A final `*` means all below."),
    object("versions", "Only these versions: for each secret's path, a list of numbers."),
    text("by", "Only requests of this user, role, entity or credential."),
    choice("operation", "create read update write delete list patch scan", "Only requests of this kind."),
    time("since", "Only requests from this time on."),
    boolean("refused", "Only requests that were refused."),
    boolean("reads", "Only requests that have read a secret."),
    boolean("summary", "Count the requests by caller and path, instead of listing them."),
    integer("limit", "The most rows to return. Default: 1000."),
];
const LEAKED: &[Field] = &[
    secret(
        "credential",
        "A token, accessor, access key, secret ID or serial number, or a text that has one.",
    )
    .required(),
    boolean("revoke", "End it, and all that was created with it."),
];
const HEADER: &[Field] =
    &[boolean("hmac", "Record a hash instead of the header's value."), ignored("header")];
const ALERT_RULE: &[Field] = &[
    boolean("enabled", "Whether the rule raises alerts."),
    duration("repeat_interval", "The least time between two alerts about one client."),
    integer("threshold", "For a rule that counts: the count that raises an alert."),
    duration("window", "For a rule that counts: the time in which it counts."),
    duration("learning_time", "For a rule about what is new: how long it only observes a client."),
];
const SILENCE: &[Field] = &[
    duration("ttl", "How long the silence lasts.").required(),
    text("rule", "Only the alerts of this rule."),
    text("accessor", "Only alerts about the token with this accessor."),
    text("entity_id", "Only alerts about this entity."),
    text("path", "Only alerts about this path."),
    text("comment", "Why these alerts are expected."),
    ignored("name"),
];
pub(super) const WEBHOOK: &[Field] = &[
    text("url", "Where messages are posted. A new webhook needs it."),
    text("ca_cert", "The CAs to trust for it, as PEM."),
    secret("secret_key", "The key that signs the requests. Default: the server makes one and returns it."),
];
const QUOTA_CONFIG: &[Field] = &[
    boolean("enable_rate_limit_audit_logging", "Write refusals by rate limits to the audit log."),
    boolean(
        "enable_rate_limit_response_headers",
        "Tell clients in headers how many requests they have left.",
    ),
    texts("rate_limit_exempt_paths", "Paths to which no rate limit applies."),
    ignored("absolute_rate_limit_exempt_paths"),
];
const QUOTA: &[Field] = &[
    text("path", "The mount, or the path below one, to which it applies. Default: all."),
    text("role", "Only logins with this role, if `path` is an auth mount."),
    ignored("name type inheritable"),
];
const RATE_LIMIT: &[Field] = &[
    number("rate", "The requests that a client's address may make in an interval. A new limit needs it."),
    duration("interval", "That interval. Default: 1s."),
    duration("block_interval", "How long a client is refused after it has exceeded the rate."),
    ignored("group_by secondary_rate"),
];
const LEASE_COUNT: &[Field] = &[integer("max_leases", "The most leases at one time. A new quota needs it.")];

fn header(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: H) -> Result<Plan, Error> {
    handle_headers(ctx, kind, request.captured, request.fields)
}

fn alert(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: A) -> Result<Plan, Error> {
    let api_path = |typed: &str| {
        let known = ENGINES.api_path(request.mounts, Read, typed);
        known.map_or_else(|| typed.to_owned(), |(_, path)| path)
    };
    alert::api::handle(ctx, kind, request.captured, request.fields, &api_path)
}

fn rate_limit(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: Q) -> Result<Plan, Error> {
    quota::api::handle(ctx, kind, request.captured, request.fields, &|path| mounted(request.mounts, path))
}

fn lease_count(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: L) -> Result<Plan, Error> {
    quota::lease_api::handle(ctx, kind, request.captured, request.fields, &|path| {
        mounted(request.mounts, path)
    })
}
