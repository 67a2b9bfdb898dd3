//! What a decision notes for the audit records of its request.

use std::sync::Arc;

use conclave_access::token::Identified;
use conclave_kernel::MountTable;

use super::Decision;
use crate::failure::Failure;
use crate::pipeline::access::Target;
use crate::pipeline::audited::{AuditCaller, AuditContext};

impl Decision<'_> {
    /// Notes the caller, the mounts and the target of this decision for the audit records. The flag beside the
    /// caller says whether policies allow the request.
    pub(super) fn trace(
        &self,
        caller: Option<(&Identified, bool)>,
        table: &Arc<MountTable>,
        target: &Target,
    ) {
        if self.trace.is_none() {
            return;
        }
        let caller = caller.map(|(caller, allowed)| AuditCaller::new(caller, self.call, allowed, target));
        let mounts = Some(Arc::clone(table));
        self.note(AuditContext { caller, mounts, creates: target.creates, proves_identity_in_body: false });
    }

    /// Traces a request whose token is missing or not valid. Other failures say nothing about the caller.
    pub(super) fn trace_unauthenticated(&self, failure: &Failure) {
        if failure.is_denial() {
            self.note(AuditContext {
                mounts: self.unsealed.caches.mounts.load_full(),
                ..AuditContext::default()
            });
        }
    }

    /// Traces a request that needs no token, because its body has the proof.
    pub(super) fn trace_open(&self, table: &Arc<MountTable>) {
        self.note(AuditContext {
            mounts: Some(Arc::clone(table)),
            proves_identity_in_body: true,
            ..AuditContext::default()
        });
    }

    fn note(&self, seen: AuditContext) {
        if let Some(trace) = self.trace {
            trace.set_context(seen);
        }
    }
}
