//! Keeps a dry run from changing anything.
//!
//! Any change can be tried with the header `X-Conclave-Refuse: change`. Its outcome is always a [`Failure`], which has
//! no transaction, effect or credential: the guard refuses it with its harms, and `plan::decide` refuses what has passed
//! no guard. A route that acts outside of a decision is refused here, before it runs.
//!
//! Some routes also have a field `dry_run`, and answer it with their own details. At any other route, the guard refuses
//! that field once the plan has something to commit. A route that passes no guard, such as a login or `sys/seal`, must
//! declare the field, or is refused before it runs.

use conclave_kernel::backend::schema::Body;
use conclave_proto::error_code::ErrorCode;
use conclave_schema::lenient;
use serde_json::{Map, Value};

use super::call::Call;
use super::route::{Planner, Route};
use crate::failure::Failure;

const DRY_RUN: &str = "dry_run";
/// No route takes this spelling, so a request with it is never carried out.
const DASHED: &str = "dry-run";

pub(crate) fn unsupported() -> Failure {
    Failure::coded(
        ErrorCode::NoDryRun,
        "this request has no dry run, so nothing is changed: remove dry_run or X-Conclave-Refuse to make the change",
    )
}

pub(super) fn harmless() -> Failure {
    Failure::coded(ErrorCode::DryRun, "this is a dry run, so nothing is changed. It has found no harm")
}

pub(super) fn is_in_query(call: &Call) -> bool {
    let mut given = [DRY_RUN, DASHED].into_iter().filter_map(|name| call.query.first(name));
    given.any(|text| text.is_empty() || is_on(&text.into()))
}

/// Whether a body says `dry_run`, itself or in its `options`.
pub(super) fn is_in_body(body: &Map<String, Value>) -> bool {
    [body.get(DRY_RUN), body.get(DASHED), body.get("options").and_then(|options| options.get(DRY_RUN))]
        .into_iter()
        .flatten()
        .any(is_on)
}

fn is_on(value: &Value) -> bool {
    lenient::boolean_of(value) != Some(false)
}

/// Whether all that `route` does follows from a decision that may reach the guard.
fn only_decides(route: &Route) -> bool {
    let may_be_guarded = matches!(
        route.planner(),
        Some(Planner::Engine | Planner::LoginMethod | Planner::Permitted(..) | Planner::Authenticated(..))
    );
    may_be_guarded && route.middleware.is_none()
}

/// Refuses a dry run that `route` would carry out for real, without the guard seeing it first.
pub(super) fn check(route: &Route, call: &Call) -> Result<(), Failure> {
    if call.is_dry_run() && !(call.changes() && only_decides(route)) {
        return Err(unsupported());
    }

    // A wrapping token is used up even by a request that the guard refuses.
    let is_guarded = matches!(route.planner(), Some(Planner::Engine | Planner::Permitted(..)))
        && !route.pattern.starts_with("sys/wrapping/");
    if is_guarded || !call.changes() || route.pattern.ends_with(DASHED) {
        return Ok(());
    }

    // The caller is not known yet, so only a body that may have the word is parsed.
    let has_word = || memchr::memmem::find(&call.body, b"\"dry").is_some();
    let ignores_body = || !matches!(route.body, Body::Any) && !route.body.fields().has(DRY_RUN);
    let takes_query =
        route.parameters.has(DRY_RUN) && call.query.first(DRY_RUN).is_some_and(|text| !text.is_empty());
    if (is_in_query(call) && !takes_query)
        || (has_word() && ignores_body() && call.json().is_ok_and(is_in_body))
    {
        return Err(unsupported());
    }
    Ok(())
}
