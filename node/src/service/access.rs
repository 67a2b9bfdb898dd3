//! Checks a request against policies, and returns the permit.

use std::borrow::Cow;
use std::sync::Arc;

use conclave_access::policy::iam::{Origin, Question};
use conclave_access::policy::{
    Access, Caller, Identity, Permit, Ruling, authorize, authorize_with_statements,
};
use conclave_access::rights;
use conclave_access::token::{self, Identified, TokenKind};
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation};
use conclave_kv::statements;
use serde_json::{Map, Value};

use super::call::Call;
use super::route::{self, Action, Route, Sent};
use crate::failure::Failure;
use crate::registry::ENGINES;

/// The state's data on the target of a request.
#[derive(Default)]
pub struct Target {
    /// It would create a record that is not there yet.
    pub creates: bool,
    /// [`Access::kept`].
    pub kept: Option<String>,
    /// Policies must grant `sudo`, which the route does not say.
    pub root_protected: bool,
    /// The body has no fields for policies to judge.
    pub has_raw_body: bool,
    /// `None`: no statement in IAM's language has a say.
    pub judged: Option<Box<Judged>>,
}

/// A request as statements in IAM's language see it.
pub struct Judged {
    pub caller: Caller,
    pub question: Question,
}

/// The caller with all that statements can ask about them.
pub fn caller_of(
    ctx: &Context<'_>,
    by: &Identified,
    mounts: &MountTable,
    origin: Origin,
) -> Result<Caller, Error> {
    if by.identity.is_root() {
        return Ok(by.identity.plain_caller());
    }
    token::caller_of(ctx, mounts, (&by.entry, by.resolved.as_deref()), by.identity.shared_acl(), origin)
}

/// A path with its names as they are kept, if it is not spelled so.
pub fn kept(operation: Operation, path: &str, mounts: &MountTable) -> Option<String> {
    if path.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return None;
    }
    let path = path.trim_end_matches('/');
    let names = match route::find(operation, path).ok()? {
        route if route.action == Action::Auth => mounts.resolve(path)?.1,
        route if route.lower_case => route.capture(path)?,
        _ => return None,
    };
    let prefix = path.strip_suffix(names)?;
    Some(format!("{prefix}{}", names.to_lowercase())).filter(|kept| kept != path)
}

/// The properties of a path on which rights depend beside the rules, as far as the caller may know them.
pub fn place_of(
    operation: Operation,
    path: &str,
    mounts: &MountTable,
    caller: &Caller,
) -> rights::PathProperties {
    let is_known = |mount: &Mount| statements::reaches(caller, mount);
    let api_path = ENGINES.api_path(mounts, operation, path).filter(|(mount, _)| is_known(mount));
    let api_path = api_path.map(|(_, api_path)| api_path);
    let path = api_path.as_deref().unwrap_or(path);
    let route = route::find(operation, path).ok();
    rights::PathProperties {
        root_protected: route.is_some_and(|route| route.sudo) || ENGINES.needs_sudo(mounts, operation, path),
        kept: kept(operation, path, mounts),
        distinguishes_create: route.is_some_and(Route::distinguishes_create),
        api_path,
    }
}

/// Decides whether `identity` may carry out `call`. The body is parsed last, so that unauthorized clients
/// cannot make the node parse bodies.
///
/// # Errors
/// [`Failure::Rule`] with a denial; the body is no JSON.
pub fn permit(identity: &Identity, call: &Call, target: &Target) -> Result<Permit, Failure> {
    // For a path without a route only the policy rules count: there is nothing to do at it.
    let route = route::find(call.operation, &call.path).ok();
    let nothing = Map::new();
    let root_protected = target.root_protected || route.is_some_and(|route| route.sudo);
    let access = Access { root_protected, ..access(call, target, &nothing) };
    let judged = target.judged.as_deref().map(|judged| (&judged.caller, &judged.question));
    match judged.map(|(caller, question)| caller.ruling(&access, question)) {
        None | Some(Ruling::Silent) => identity.screen(&access).map_err(|error| refused(call, error))?,
        Some(Ruling::Denied) => return Err(refused(call, Error::Denied)),
        Some(Ruling::Allowed) => {}
    }
    let has_fields = !target.has_raw_body && route.is_none_or(|route| route.sends == Sent::Fields);
    let parameters = match (call.changes(), has_fields) {
        (true, true) => Cow::Borrowed(call.json()?),
        (true, false) => Cow::Borrowed(&nothing),
        (false, _) => Cow::Owned(query(call)),
    };
    let access = Access { parameters: &parameters, ..access };
    let permit = match judged {
        None => authorize(identity, &access),
        Some(judged) => authorize_with_statements(identity, &access, judged),
    };
    permit.map_err(|error| refused(call, error))
}

/// Checks that `identity` may read another path as well, whose content a request hands on.
pub fn permit_read(identity: &Identity, path: String) -> Result<(), Failure> {
    let access = Access {
        operation: Operation::Read,
        path: &path,
        kept: None,
        creates: false,
        root_protected: false,
        parameters: &Map::new(),
        wrap_ttl_s: None,
        list_limit: None,
    };
    match authorize(identity, &access) {
        Ok(_) => Ok(()),
        Err(Error::Denied) => Err(Failure::NotAllowed { operation: Operation::Read, path }),
        Err(error) => Err(error.into()),
    }
}

fn refused(call: &Call, error: Error) -> Failure {
    match error {
        Error::Denied => Failure::NotAllowed { operation: call.operation, path: call.path.clone() },
        error => error.into(),
    }
}

/// The policies by which `call` is allowed, if it is.
pub fn granting(identity: &Identity, call: &Call, target: &Target) -> Vec<Arc<str>> {
    match &target.judged {
        None => identity.acl().granting(&access(call, target, &Map::new())),
        Some(judged) => judged.caller.granting(&access(call, target, &Map::new()), &judged.question),
    }
}

fn access<'c>(call: &'c Call, target: &'c Target, parameters: &'c Map<String, Value>) -> Access<'c> {
    Access {
        operation: call.operation,
        path: &call.path,
        kept: target.kept.as_deref(),
        creates: target.creates,
        root_protected: false,
        parameters,
        wrap_ttl_s: call.headers.wrap_ttl_s,
        list_limit: call.query.first("limit"),
    }
}

/// The query's parameters; of one that is given twice the first, as engines take it.
fn query(call: &Call) -> Map<String, Value> {
    let pairs = call.query.0.iter().rev();
    pairs.map(|(name, value)| (name.clone(), Value::from(value.as_str()))).collect()
}

/// The caller as engines know them. Nothing is stored of a batch token: its leases end with the token that made it.
pub fn requester<'a>(caller: &'a Identified, hash: &'a str) -> Requester<'a> {
    let is_batch = caller.entry.kind == TokenKind::Batch;
    Requester {
        owner: if is_batch { caller.entry.parent.as_deref().unwrap_or_default() } else { hash },
        display_name: &caller.entry.display_name,
        expires_at_ms: caller.expires_at_ms,
        is_batch,
        entity_id: &caller.entry.entity_id,
        login: caller.entry.login.as_ref().map(|login| (login.mount_uuid.as_str(), login.subject.as_str())),
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, Method, Uri};
    use serde_json::json;

    use super::*;
    use crate::http::parse_head;

    /// Rules must judge the value that the engine will use.
    #[test]
    fn of_a_parameter_given_twice_the_first_counts() {
        let uri = Uri::from_static("/v1/secret/data/x?version=2&a=b&version=1");
        let call = parse_head(&Method::GET, &uri, &HeaderMap::new(), String::new()).unwrap();
        assert_eq!(Value::from(query(&call)), json!({"version": "2", "a": "b"}));
        assert_eq!(call.query.first("version"), Some("2"));
    }
}
