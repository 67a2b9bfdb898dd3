//! `sys/policies/explain`.

use conclave_schema::{Object, Request, Response};

use super::PrincipalName;

#[derive(Default, Request)]
#[api(client)]
pub struct ExplainRequest<'a> {
    /// An API path, or a secret as `kv get` takes it.
    #[api(required)]
    pub path: String,
    /// A capability, `write` for create and update, or an AWS action. Default: `read`.
    pub operation: String,
    /// The fields of the request, for rules that restrict them.
    pub parameters: Option<&'a Object>,
    /// The TTL with which the request would ask for response wrapping.
    #[api(duration)]
    pub wrap_ttl: i64,
    /// Explain for this token instead of the caller's. Needs `sudo`.
    pub accessor: Option<String>,
    /// Explain for this user, role, group or entity, which needs no token. An accessor is taken too. Needs `sudo`.
    pub name: Option<String>,
}

/// Why a request is allowed or denied.
#[derive(Default, Response)]
pub struct Explanation {
    /// The path that was checked, if it differs from the requested path. Rules must name the checked path.
    #[api(omit_empty)]
    pub path: Option<String>,
    /// With `name`: the user, role, group, entity or token that was checked. Of several, it is the first that is allowed.
    #[api(omit_empty)]
    pub principal: Option<PrincipalName>,
    pub allowed: bool,
    /// The capabilities that the operation needs.
    pub needed: Vec<String>,
    /// The actions that statements in IAM's language must allow, if such statements apply.
    #[api(omit_empty)]
    pub actions: Vec<String>,
    /// The statements that deny the request, or else those that allow it.
    #[api(omit_empty)]
    pub statements: Vec<ExplainedRule>,
    /// The reason, in one line.
    pub reason: String,
    /// The rules for the pattern that decided, from all policies that have it.
    #[api(omit_empty)]
    pub decided_by: Option<ExplainedGrant>,
    /// A rule that would allow the request if it were added to one of the caller's policies. Absent if no rule can help, or none is needed.
    #[api(omit_empty)]
    pub would_allow: Option<String>,
    /// Less specific rules that match and would grant the request.
    #[api(omit_empty)]
    pub outranked: Vec<ExplainedGrant>,
    /// Rules without effect for this caller, because a template in their path has no valid value.
    #[api(omit_empty)]
    pub without_value: Vec<ExplainedRule>,
}

/// All rules for one pattern.
#[derive(Response)]
pub struct ExplainedGrant {
    /// The pattern, with the values of its templates filled in.
    pub path: String,
    pub capabilities: Vec<String>,
    pub rules: Vec<ExplainedRule>,
}

#[derive(Response)]
pub struct ExplainedRule {
    pub policy: String,
    /// The rule's path as it is written, or the resources of a statement.
    pub path: String,
    /// For a statement in IAM's language: its number in the policy.
    #[api(omit_empty)]
    pub statement: Option<usize>,
    #[api(omit_empty)]
    pub line: Option<u32>,
    pub capabilities: Vec<String>,
    #[api(omit_empty)]
    pub comment: Option<String>,
}
