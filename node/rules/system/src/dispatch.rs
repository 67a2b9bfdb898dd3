//! The two ways to an engine's handlers: with a [`Permit`], or to an endpoint that is open to all (I3).

use conclave_access::policy::Permit;
use conclave_kernel::backend::endpoint;
use conclave_kernel::{Context, Error, Mount, Operation, PlanOutcome, Request};

/// Plans a request that policies have allowed.
pub fn permitted(
    ctx: &mut Context<'_>,
    permit: &Permit,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<PlanOutcome, Error> {
    if permit.operation() != request.operation {
        return Err(Error::Denied);
    }
    let engine = request.engines.of(mount)?;
    if !engine.endpoints().iter().any(|endpoint| endpoint.supports(request.operation)) {
        return Err(Error::Unsupported);
    }
    if matches!(request.operation, Operation::Write | Operation::Patch) && request.path.ends_with('/') {
        return Err(Error::invalid("cannot write to a path ending in '/'"));
    }

    engine.handle(ctx, mount, request)
}

/// Plans a request without a token.
pub fn open(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<PlanOutcome, Error> {
    let engine = request.engines.of(mount)?;
    if !endpoint::find(engine.endpoints(), request.path).is_some_and(|endpoint| endpoint.open) {
        return Err(Error::Denied);
    }
    engine.handle(ctx, mount, request)
}
