//! Logins, which are their own proof of identity, and the other requests below auth mounts.

use conclave_access::mfa;
use conclave_access::policy::Permit;
use conclave_access::token::Identified;
use conclave_api::identity::MfaValidateRequest;
use conclave_kernel::{Context, MountTable, PlanOutcome, Request};
use serde_json::{Map, Value};

use super::{Decision, mounts, not_wrappable};
use crate::failure::Failure;
use crate::pipeline::LazyPayload;
use crate::pipeline::access::requester;
use crate::pipeline::decided::Decided;
use crate::pipeline::envelope::Shape;
use crate::registry::METHODS;

impl Decision<'_> {
    /// Decides a login, which is its own proof of identity. Returns `None` if the request is not a login.
    pub(super) fn login(&self, ctx: &mut Context<'_>) -> Result<Option<Decided>, Failure> {
        let table = mounts(ctx.view, self.unsealed, self.loaded_mounts)?;
        let Some((mount, rest)) = table.resolve(&self.call.path) else { return Ok(None) };
        let Some(method) = METHODS.of(mount).filter(|method| method.is_login(rest)) else { return Ok(None) };

        self.trace_open(&table);
        // A dry run would tell a right secret from a wrong one, without counting the attempt.
        if self.call.is_dry_run() {
            return Err(crate::pipeline::dry_run::unsupported());
        }

        let body = self.call.json()?;
        let results = self.call.results.lock().clone();
        let request = self.call.to_request(rest, body, &results);
        // A repeat may get the stored answer, because its body has the same secret as the first request.
        let decided = self.once(ctx, |ctx| {
            let outcome = method.login(ctx, mount, &request)?;
            self.finish_login(ctx, outcome)
        })?;
        Ok(Some(decided))
    }

    /// Turns the outcome of a login into a decision, and wraps its response if the client asked for that.
    fn finish_login(&self, ctx: &mut Context<'_>, outcome: PlanOutcome) -> Result<Decided, Failure> {
        if let PlanOutcome::Ready(plan) = &outcome
            && plan.reply.auth.is_none()
            && self.call.headers.wrap_ttl_s.is_some()
        {
            // The caller is not known yet and gets no token, so no wrapped response may be stored for them.
            return Err(not_wrappable());
        }

        let mut decided = Decided::from_outcome(outcome, Shape::Envelope);
        if decided.answers() {
            self.wrap(ctx, &mut decided, None)?;
        }
        Ok(decided)
    }

    /// Completes a login that waits for a second factor.
    pub fn validate(
        &self,
        ctx: &mut Context<'_>,
        body: LazyPayload<'_, MfaValidateRequest<'static>>,
    ) -> Result<Decided, Failure> {
        let table = mounts(ctx.view, self.unsealed, self.loaded_mounts)?;
        self.trace_open(&table);
        let payload = body.read()?;
        let from = self.call.client.map(|client| client.ip());
        self.once(ctx, |ctx| {
            let outcome = mfa::validate(ctx, &table, payload, from)?;
            self.finish_login(ctx, outcome)
        })
    }

    /// Decides a request below an auth mount that is not a login, and so comes with a token.
    pub(super) fn below_auth(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<PlanOutcome, Failure> {
        let found = table.resolve(&self.call.path);
        let found = found.and_then(|(mount, rest)| Some((METHODS.of(mount)?, mount, rest)));
        let (method, mount, rest) = found.ok_or_else(|| Failure::NoRoute { path: self.call.path.clone() })?;

        let results = self.call.results.lock().clone();
        let query = self.call.query.paged(permit.page());
        let hash = caller.hash();
        let request = Request {
            query: &query,
            requester: requester(caller, &hash),
            ..self.call.to_request(rest, body, &results)
        };
        Ok(method.handle(ctx, permit, mount, &request)?)
    }
}
