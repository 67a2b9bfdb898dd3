//! The outcome of a decision: the transaction to commit, and the answer once it is committed.

use std::marker::PhantomData;
use std::time::Duration;

use conclave_kernel::effect::Effect;
use conclave_kernel::{Plan, PlanOutcome, Reply};
use conclave_proto::wire::WARNING_LOCK_OUT;
use conclave_schema::response::Undeclared;

use super::answer::Answer;
use super::call::Call;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;

/// The outcome of a decision: the transaction to commit, and the reply to send once it is committed.
///
/// `T` is the type of the reply's `data`, as in [`Reply`].
pub struct Decided<T = Undeclared> {
    pub plan: Plan,
    pub(crate) shape: Shape,
    /// If set, the request is refused with this failure. The transaction only records the attempt, or takes
    /// back its intent.
    pub(crate) refusal: Option<Failure>,
    /// If set, nothing is decided yet. The transaction records the intent, if there is one, and then this
    /// effect must be run.
    pub(super) blocked_by: Option<Effect>,
    /// Whether the request itself changes records. Changes that only come from answering it do not count: the
    /// use of a token, or the record of a wrapped response.
    pub(super) acts: bool,
    pub(super) data_type: PhantomData<fn(T)>,
}

impl<T> Decided<T> {
    pub(crate) fn new(plan: Plan<T>, shape: Shape) -> Self {
        let acts = !plan.txn.is_empty();
        Self { plan: plan.erase_type(), shape, refusal: None, blocked_by: None, acts, data_type: PhantomData }
    }

    /// Converts a handler's outcome into a decision whose reply is sent in `shape`.
    pub(crate) fn from_outcome(outcome: PlanOutcome<T>, shape: Shape) -> Self {
        match outcome {
            PlanOutcome::Ready(plan) => Self::new(plan, shape),
            PlanOutcome::Denied(txn, error) => {
                let plan = Plan { txn, reply: Reply::no_content() };
                Self { refusal: Some(error.into()), ..Self::new(plan, shape) }
            }
            PlanOutcome::Blocked(txn, effect) => Self {
                blocked_by: Some(effect),
                ..Self::new(Plan { txn, reply: Reply::no_content() }, shape)
            },
        }
    }

    /// See [`Reply::erase_type`].
    pub(crate) fn erase_type(self) -> Decided {
        self.assume_type()
    }

    /// Changes the declared type of `data`, without any check.
    pub(super) fn assume_type<U>(self) -> Decided<U> {
        let Self { plan, shape, refusal, blocked_by, acts, data_type: _ } = self;
        Decided { plan, shape, refusal, blocked_by, acts, data_type: PhantomData }
    }

    /// Returns whether an effect must be run before there is an answer.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked_by.is_some()
    }

    /// Whether the next step sends a secret to another system.
    pub(super) fn sends_secrets(&self) -> bool {
        self.blocked_by.as_ref().is_some_and(Effect::sends_secrets)
    }

    /// Returns whether the reply is the request's answer: the request is not refused and waits for no effect.
    pub(crate) fn answers(&self) -> bool {
        self.refusal.is_none() && !self.is_blocked()
    }

    /// Returns whether the answer only acknowledges the request's own change. The transaction's preconditions
    /// make such an answer linearizable, so it needs no read barrier.
    pub fn only_changes(&self, call: &Call) -> bool {
        call.changes() && self.refusal.is_none() && self.acts && !self.locks_out()
    }

    /// Returns whether this decision is only one step of the request. The next step is decided once this one
    /// is committed.
    pub fn has_more_steps(&self) -> bool {
        self.plan.reply.has_more_steps
    }

    /// Returns whether the change takes away the last administrator.
    pub(super) fn locks_out(&self) -> bool {
        self.plan.reply.warnings.iter().any(|warning| warning == WARNING_LOCK_OUT)
    }

    pub fn into_answer(self, stale_for: Option<Duration>) -> Answer {
        debug_assert!(!self.is_blocked(), "a decision that waits for an effect has no answer yet");
        match &self.refusal {
            Some(refusal) => Answer { stale_for, ..Answer::failure(refusal) },
            None => Answer::from_reply(self.plan.reply, self.shape, stale_for),
        }
    }
}

/// Makes a decision whose reply is sent in Vault's usual envelope.
pub(crate) fn envelope<T>(plan: Plan<T>) -> Decided<T> {
    Decided::new(plan, Shape::Envelope)
}
