//! Requests to secrets engines.

use std::sync::Arc;

use conclave_access::policy::{Permit, Scope};
use conclave_access::token::Identified;
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::read_rights::ReadRights as _;
use conclave_kernel::{Context, Error, MountTable, Operation, PlanOutcome, Request};
use conclave_kv::{dialects, rollback, statements};
use conclave_system::{cubbyhole, dispatch};
use serde_json::{Map, Value};

use super::references::Reader;
use super::{Decision, not_wrappable};
use crate::failure::Failure;
use crate::pipeline::access::{self, Target, permit_read, requester};
use crate::pipeline::decided::Decided;
use crate::pipeline::envelope::Shape;
use crate::registry::ENGINES;

impl Decision<'_> {
    /// Decides a permitted request to a secrets engine or to the cubbyhole.
    pub(super) fn secret(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<PlanOutcome, Failure> {
        let query = self.call.query.paged(permit.page());
        if self.call.cloud.is_none()
            && let Some(path) = cubbyhole::below(&self.call.path)
        {
            let request = Request::new(self.call.operation, path, &query, body);
            return Ok(cubbyhole::handle(ctx, permit, caller, &request)?.into());
        }

        let (mount, rest) = table
            .resolve(&self.call.path)
            .ok_or_else(|| Failure::NoRoute { path: self.call.path.clone() })?;
        if self.call.operation == Operation::Patch && !self.call.headers.merge_patch {
            return Err(Failure::UnsupportedMediaType(
                "PATCH requires Content-Type of application/merge-patch+json".to_owned(),
            ));
        }

        // Some requests need more rights than the permit for their path shows.
        let engine = ENGINES.of(mount)?;
        if self.call.operation == Operation::Write
            && let Some(source) = engine.source_of(rest, body)?
        {
            permit_read(&caller.identity, &table.resolve_path(&source))?;
        }
        if let Some(what) = engine.sudo_reason(rest, body) {
            let creates = engine.creates(ctx, mount, rest)?;
            let scope = Scope::from_path(&table.resolve_path(&self.call.path));
            let target = Target { creates, scope, root_protected: true, ..Target::default() };
            access::permit(self.routes, &caller.identity, self.call, &target)
                .map_err(|_| Error::refused(format!("permission denied: {what} needs sudo")))?;
        }

        let hash = caller.hash();
        let reader = Reader { decision: self, caller, table };
        let endpoint = ENGINES.endpoint(table, self.call.operation, &self.call.path);
        self.with_request(endpoint, rest, body, |request| {
            let request = Request {
                query: &query,
                requester: requester(caller, &hash),
                read_rights: Some(&reader),
                ..request
            };
            let outcome = if let Some(cloud) = self.call.cloud {
                let rights = self.caller_at(ctx, caller, table, mount)?;
                dialects::handle(ctx, cloud, permit, rights, table, &self.unsealed.caches.listings, &request)?
                    .into()
            } else if matches!(self.call.operation, Operation::List | Operation::Scan)
                && mount.is_kv()
                && (caller.identity.plain_caller().is_judged(mount.record.has_resource_policies)
                    || (self.call.operation == Operation::Scan && caller.identity.acl().has_denying_rule()))
            {
                let rights = self.caller(ctx, caller, table)?;
                let list = |ctx: &mut Context<'_>, request: &Request<'_>| {
                    dispatch::permitted(ctx, permit, mount, request)
                };
                statements::list(ctx, permit, rights, mount, &request, list)?
            } else if let Some(plan) =
                rollback::plan(ctx, permit, mount, &request, &|ctx| self.caller(ctx, caller, table))?
            {
                plan.into()
            } else {
                dispatch::permitted(ctx, permit, mount, &request)?
            };

            // Remember when each secret was last read.
            if self.call.operation == Operation::Read && mount.is_kv() {
                let path = if mount.is_versioned() { rest.strip_prefix("data/") } else { Some(rest) };
                if let Some(path) = path
                    && let PlanOutcome::Ready(plan) = &outcome
                    && plan.reply.status == 200
                {
                    reader.note_read(ctx, mount, path);
                }
            }
            Ok(outcome)
        })
    }

    /// Decides a request to an endpoint that needs no token. Returns `None` if the request is for any other
    /// endpoint.
    pub(super) fn open_endpoint(
        &self,
        ctx: &mut Context<'_>,
        table: &Arc<MountTable>,
    ) -> Result<Option<Decided>, Failure> {
        let endpoint = ENGINES.endpoint(table, self.call.operation, &self.call.path);
        let Some(endpoint) = endpoint.filter(|endpoint| endpoint.open) else { return Ok(None) };
        let Some((mount, rest)) = table.resolve(&self.call.path) else { return Ok(None) };

        // A caller without a token must not be able to create wrapping tokens.
        if self.call.headers.wrap_ttl_s.is_some() {
            return Err(not_wrappable());
        }

        self.trace_open(table);
        if self.call.is_dry_run() {
            return Err(crate::pipeline::dry_run::unsupported());
        }

        let decide = |ctx: &mut Context<'_>, body: &Map<String, Value>| {
            let outcome = self
                .with_request(Some(endpoint), rest, body, |request| dispatch::open(ctx, mount, &request))?;
            Ok(Decided::from_outcome(outcome, Shape::Envelope))
        };
        self.with_fields(ctx, endpoint.takes_raw_body(), decide).map(Some)
    }

    /// Calls `plan` with the request, which has the headers and the raw body if the endpoint asks for them.
    fn with_request<T>(
        &self,
        endpoint: Option<&Endpoint>,
        path: &str,
        body: &Map<String, Value>,
        plan: impl FnOnce(Request<'_>) -> T,
    ) -> T {
        let results = self.call.results.lock().clone();
        let headers = self.call.sent_headers(endpoint.map_or(&[], |endpoint| endpoint.headers));
        let raw_body: &[u8] =
            if endpoint.is_some_and(|endpoint| endpoint.takes_raw_body()) { &self.call.body } else { &[] };
        plan(Request { headers: &headers, raw_body, ..self.call.to_request(path, body, &results) })
    }
}
