//! Requests to secrets engines, and about the leases of what they have made.

use conclave_core::Error;
use conclave_core::auth::token::{Identified, TokenKind};
use conclave_core::engine::mount::MountTable;
use conclave_core::engine::{self, cubbyhole};
use conclave_core::lease::{self, LeaseRequest};
use conclave_core::plan::{Context, Operation, PlanOutcome, Request, Requester};
use conclave_core::policy::Permit;
use serde_json::{Map, Value};

use super::super::access::{self, Target, permit_read};
use super::Decision;
use crate::failure::Failure;

impl Decision<'_> {
    pub(super) fn secret(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<PlanOutcome, Failure> {
        let query = self.call.query.paged(permit.page());
        if let Some(path) = cubbyhole::below(&self.call.path) {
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
        if self.call.operation == Operation::Write
            && let Some(source) = engine::source_of(mount, rest, body)?
        {
            permit_read(&caller.identity, source)?;
        }
        if let Some(what) = engine::of(mount)?.needs_sudo_for(rest, body) {
            let creates = engine::of(mount)?.creates(ctx, mount, rest)?;
            let target = Target { creates, kept: None, root_protected: true };
            access::permit(&caller.identity, self.call, &target)
                .map_err(|_| Error::refused(format!("permission denied: {what} needs sudo")))?;
        }
        let changed = self.call.changed.lock().clone();
        let hash = caller.hash();
        let request = Request {
            requester: requester(caller, &hash),
            changed: changed.as_deref(),
            ..Request::new(self.call.operation, rest, &query, body)
        };
        Ok(engine::handle(ctx, permit, mount, &request)?)
    }

    pub(super) fn lease(
        &self,
        ctx: &mut Context<'_>,
        request: LeaseRequest,
        permit: &Permit,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<PlanOutcome, Failure> {
        let captured = self.route.capture(&self.call.path).unwrap_or_default();
        let query = self.call.query.paged(permit.page());
        let changed = self.call.changed.lock().clone();
        Ok(lease::handle(ctx, request, captured, table, &query, body, changed.as_deref())?)
    }
}

/// The caller as engines know them. Nothing is stored of a batch token: its leases end with the token that made it.
fn requester<'a>(caller: &'a Identified, hash: &'a str) -> Requester<'a> {
    let is_batch = caller.entry.kind == TokenKind::Batch;
    Requester {
        owner: if is_batch { caller.entry.parent.as_deref().unwrap_or_default() } else { hash },
        display_name: &caller.entry.display_name,
        expires_at_ms: caller.expires_at_ms,
        is_batch,
    }
}
