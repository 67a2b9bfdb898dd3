//! Rate limits, CORS, the audit log, and alerts.

use conclave_core::alert::api::AlertRequest as A;
use conclave_core::audit::HeaderRequest as H;
use conclave_core::cors::CorsRequest as C;
use conclave_core::quota::api::QuotaRequest as Q;
use conclave_core::quota::lease_api::LeaseQuotaRequest as L;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

const fn limit(
    request: Q,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Quota(request), operations, pattern, Scope::Replicated, summary)
}

const fn lease_count(
    request: L,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::LeaseQuota(request), operations, pattern, Scope::Replicated, summary)
}

const fn cors(request: C, operations: &'static [Operation], summary: &'static str) -> Route {
    token(Action::Cors(request), operations, "sys/config/cors", Scope::Replicated, summary).with_sudo()
}

const HEADER: &str = "sys/config/auditing/request-headers/:name";

const fn header(
    request: H,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::AuditHeader(request), operations, pattern, Scope::Replicated, summary)
}

/// Alerts tell who reads what, and a silence hides that.
const fn alert(
    request: A,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Alert(request), operations, pattern, Scope::Replicated, summary).with_sudo()
}

pub(super) const ROUTES: &[Route] = &[
    cors(C::Read, &[Read], "Read the origins whose pages may call the API."),
    cors(C::Write, &[Write], "Allow pages of other origins to call the API."),
    cors(C::Delete, &[Delete], "Disable CORS."),
    token(Action::ListAudit, &[Read], "sys/audit", Scope::Node, "List this node's audit devices.")
        .with_sudo(),
    token(
        Action::EnableAudit,
        &[Write],
        "sys/audit/:id",
        Scope::Node,
        "Enable an audit device on all nodes.",
    )
    .with_sudo(),
    token(
        Action::DisableAudit,
        &[Delete],
        "sys/audit/:id",
        Scope::Node,
        "Disable an audit device on all nodes.",
    )
    .with_sudo(),
    token(
        Action::AuditHash,
        &[Write],
        "sys/audit-hash/:id",
        Scope::Node,
        "Return the hash that stands for a text in an audit device's log.",
    ),
    token(
        Action::AuditQuery,
        &[Write],
        "sys/audit-query",
        Scope::Node,
        "Search the audit files of all nodes for requests.",
    )
    .with_sudo(),
    token(
        Action::AuditAnchors,
        &[Read],
        "sys/audit-anchors",
        Scope::Node,
        "List the anchors of all nodes' audit logs, for `conclave audit verify --anchors`.",
    )
    .with_sudo(),
    header(
        H::List,
        &[Read],
        "sys/config/auditing/request-headers",
        "List the request headers that audit records contain.",
    )
    .with_sudo(),
    header(H::Read, &[Read], HEADER, "Read how audit records show a request header.")
        .with_sudo()
        .in_lower_case(),
    header(H::Write, &[Write], HEADER, "Add a request header to audit records.").with_sudo().in_lower_case(),
    header(H::Delete, &[Delete], HEADER, "Remove a request header from audit records.")
        .with_sudo()
        .in_lower_case(),
    alert(A::Read, &[Read], "sys/alerts", "Read the recent alerts about unusual requests."),
    alert(A::RuleList, &[List], "sys/alerts/rules", "List the rules that raise alerts."),
    alert(A::RuleRead, &[Read], "sys/alerts/rules/:name", "Read a rule that raises alerts."),
    alert(A::RuleWrite, &[Write], "sys/alerts/rules/:name", "Tune a rule that raises alerts."),
    alert(A::RuleDelete, &[Delete], "sys/alerts/rules/:name", "Reset a rule that raises alerts."),
    alert(A::SilenceList, &[List], "sys/alerts/silences", "List the silences of alerts."),
    alert(A::SilenceRead, &[Read], "sys/alerts/silences/:name", "Read a silence."),
    alert(A::SilenceWrite, &[Write], "sys/alerts/silences/:name", "Silence alerts for a time."),
    alert(A::SilenceDelete, &[Delete], "sys/alerts/silences/:name", "End a silence."),
    alert(
        A::WebhookRead,
        &[Read],
        "sys/alerts/webhook",
        "Read the webhook that gets alerts, without its key.",
    ),
    alert(A::WebhookWrite, &[Write], "sys/alerts/webhook", "Have alerts sent to a webhook."),
    alert(A::WebhookDelete, &[Delete], "sys/alerts/webhook", "Send no more alerts to the webhook."),
    limit(Q::ReadConfig, &[Read], "sys/quotas/config", "Read the settings of all rate limits."),
    limit(Q::WriteConfig, &[Write], "sys/quotas/config", "Change the settings of all rate limits."),
    limit(Q::List, &[List], "sys/quotas/rate-limit", "List all rate limits."),
    limit(Q::Read, &[Read], "sys/quotas/rate-limit/:name", "Read a rate limit."),
    limit(Q::Write, &[Write], "sys/quotas/rate-limit/:name", "Create or update a rate limit."),
    limit(Q::Delete, &[Delete], "sys/quotas/rate-limit/:name", "Delete a rate limit."),
    lease_count(L::List, &[List], "sys/quotas/lease-count", "List all lease count quotas."),
    lease_count(
        L::Read,
        &[Read],
        "sys/quotas/lease-count/:name",
        "Read a lease count quota, and how many leases count towards it.",
    ),
    lease_count(L::Write, &[Write], "sys/quotas/lease-count/:name", "Create or update a lease count quota."),
    lease_count(L::Delete, &[Delete], "sys/quotas/lease-count/:name", "Delete a lease count quota."),
];
