//! The outcome of a decision: the transaction to commit, and the answer once it is committed.

use std::time::Duration;

use bytes::Bytes;
use conclave_core::auth::rights::RightsRequest;
use conclave_core::external_call::ExternalCall;
use conclave_core::external_change::ExternalChange;
use conclave_core::plan::{Plan, PlanOutcome, Reply};
use conclave_core::policy::api::Form;
use conclave_core::seal::ceremony;

use super::answer::Answer;
use super::call::Call;
use super::route::{Action, AuthMountRequest};
use crate::failure::Failure;

/// A decision: the transaction to commit, and the answer once it is.
pub struct Decided {
    pub plan: Plan,
    pub(super) shape: Shape,
    /// The answer is no; only the fact of the request is committed.
    pub(super) refusal: Option<Failure>,
    /// Nothing is decided yet: this must be done first.
    pub(super) blocked_by: Option<ExternalCall>,
    /// Nothing is decided yet: the leader must make this change first, once the transaction, which records the intent, is
    /// committed.
    pub(super) intended: Option<Box<ExternalChange>>,
    /// The request itself changes records, beside those that its answering changes: the uses of a token, or the record of an
    /// answer that is wrapped.
    pub(super) acts: bool,
}

/// How the answer is wrapped.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Envelope,
    /// Fields at the top and under `data`.
    Doubled,
    /// The data alone.
    Bare,
}

impl Decided {
    pub(super) fn new(plan: Plan, shape: Shape) -> Self {
        let acts = !plan.txn.is_empty();
        Self { plan, shape, refusal: None, blocked_by: None, intended: None, acts }
    }

    /// As `outcome` says, and answered in `shape`.
    pub(super) fn of(outcome: PlanOutcome, shape: Shape) -> Self {
        match outcome {
            PlanOutcome::Ready(plan) => Self::new(plan, shape),
            PlanOutcome::Denied(txn, error) => {
                let plan = Plan { txn, reply: Reply::no_content() };
                Self { refusal: Some(error.into()), ..Self::new(plan, shape) }
            }
            PlanOutcome::Blocked(call) => {
                Self { blocked_by: Some(call), ..Self::new(Reply::no_content().into(), shape) }
            }
            PlanOutcome::Intended(txn, change) => {
                let plan = Plan { txn, reply: Reply::no_content() };
                Self { intended: Some(change), ..Self::new(plan, shape) }
            }
        }
    }

    /// Whether something must be done elsewhere before there is an answer.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked_by.is_some() || self.intended.is_some()
    }

    /// Whether the next step sends a secret to another system.
    pub(super) fn sends_secrets(&self) -> bool {
        let asks =
            matches!(&self.blocked_by, Some(ExternalCall::Request(request)) if request.tells_secrets());
        asks || self.intended.is_some()
    }

    /// Whether there is an answer to give, and not a refusal or something to be done first.
    pub(super) fn answers(&self) -> bool {
        self.refusal.is_none() && !self.is_blocked()
    }

    /// Whether the answer reveals nothing of the state and is no refusal, so that the transaction's
    /// preconditions make it linearizable.
    pub fn only_changes(&self, call: &Call) -> bool {
        call.changes() && self.refusal.is_none() && self.acts
    }

    /// Whether it is one part of the request, so that the next one is to be decided once this one is committed.
    pub fn has_more_steps(&self) -> bool {
        self.plan.reply.has_more_steps
    }

    pub fn into_answer(self, request_id: &str, stale_for: Option<Duration>) -> Answer {
        let granted = self.plan.reply.granted.as_ref().map(|text| Bytes::copy_from_slice(text));
        let answer = Answer { granted, ..self.render(request_id, stale_for) };
        self.plan.reply.wipe();
        answer
    }

    /// The answer, as the client gets it.
    fn render(&self, request_id: &str, stale_for: Option<Duration>) -> Answer {
        if let Some(refusal) = &self.refusal {
            return Answer { stale_for, ..Answer::failure(refusal) };
        }
        let reply = &self.plan.reply;
        if reply.wrap_info.is_some() {
            return Answer::enveloped(request_id, reply, stale_for);
        }
        match (self.shape, reply.data.as_deref()) {
            (Shape::Doubled, Some(data)) => match serde_json::from_slice(data) {
                Ok(data) => Answer { stale_for, ..Answer::doubled(request_id, &data, &reply.warnings) },
                Err(_) => Answer::enveloped(request_id, reply, stale_for),
            },
            (Shape::Bare, Some(data)) => Answer { stale_for, ..Answer::new(reply.status, data.to_vec()) },
            _ => Answer::enveloped(request_id, reply, stale_for),
        }
    }
}

impl Shape {
    pub fn of(action: Action) -> Self {
        match action {
            Action::ListMounts
            | Action::ReadMount
            | Action::ReadMountTune
            | Action::AuthMount(
                AuthMountRequest::List | AuthMountRequest::Read | AuthMountRequest::ReadTune,
            )
            | Action::Remount
            | Action::AuditHeader(_)
            | Action::Cors(_)
            | Action::KeyStatus
            | Action::HaStatus
            | Action::Ceremony(ceremony::Step::RekeyBackup, ceremony::Form::Vault)
            | Action::Policy(_, Form::Policy)
            | Action::Rights(
                RightsRequest::Capabilities
                | RightsRequest::CapabilitiesSelf
                | RightsRequest::CapabilitiesAccessor,
            ) => Self::Doubled,
            Action::Oidc(request) if request.answers_bare() => Self::Bare,
            Action::OpenApi | Action::PathHelp | Action::Ceremony(_, ceremony::Form::Vault) => Self::Bare,
            _ => Self::Envelope,
        }
    }
}

pub(super) fn envelope(plan: Plan) -> Decided {
    Decided::new(plan, Shape::Envelope)
}
