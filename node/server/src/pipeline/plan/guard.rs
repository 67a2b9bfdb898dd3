//! The guard: the one place that refuses a harmful change, for every route and all APIs.
//!
//! A handler reports the harms that only it can know, in its reply or in its change of another system. The guard
//! adds the harms that any change can do, and refuses unless the request accepts them. A request with the field `dry_run` gets
//! them in its reply, and one with `X-Conclave-Refuse: change` in its refusal.

use conclave_access::review::{Review, lifted, lock_out};
use conclave_access::token::Identified;
use conclave_kernel::effect::Effect;
use conclave_kernel::{Context, Error, Harm, HarmKind, MountTable, Plan, PlanOutcome, Reply};
use conclave_kv::references::Rights;
use conclave_proto::log::Txn;
use conclave_proto::wire::{REFUSAL_OF_HARMS, REFUSE_LOCK_OUT, WARNING_LOCK_OUT};
use conclave_schema::Request;
use conclave_teams::project::verdict::{PlannedChange, Verdict, dry_run};
use serde_json::{Map, Value};

use super::Decision;
use super::mount_harms::{harm_to_login_mounts, harms_to_mounts};
use crate::failure::Failure;
use crate::pipeline::dry_run::{harmless, unsupported};
use crate::pipeline::route::Special;
use crate::registry::METHODS;

/// The field with which some routes accept harms, as the header does. Their own types document it.
#[derive(Request)]
struct ForceField {
    force: bool,
}

/// Refuses a change with `harms`, unless it is forced. Returns the harms of a forced change, as its warnings.
pub(crate) fn admit(mut harms: Vec<Harm>, is_forced: bool) -> Result<Vec<String>, Failure> {
    harms.sort();
    harms.dedup();
    let code = harms.first().map(|harm| harm.kind.code());
    let texts = Vec::from_iter(harms.into_iter().map(|harm| harm.text));
    match code {
        // The harms come last in the message, because each may end in a command.
        Some(code) if !is_forced => {
            Err(Failure::coded(code, format!("{REFUSAL_OF_HARMS}\n{}", texts.join("\n"))))
        }
        _ => Ok(texts),
    }
}

/// Returns the refusal that ends a dry run: the refusal that `harms` would cause in a real run, whether forced or not.
/// Unless `is_whole`, the request has later steps, whose harms cannot be known.
fn end_of_dry_run(harms: Vec<Harm>, is_whole: bool) -> Failure {
    match admit(harms, false) {
        Err(refusal) => refusal,
        Ok(_) if is_whole => harmless(),
        Ok(_) => unsupported(),
    }
}

fn changes_anything(outcome: &PlanOutcome) -> bool {
    match outcome {
        PlanOutcome::Ready(plan) => !plan.txn.writes.is_empty(),
        PlanOutcome::Blocked(_, effect) => matches!(effect, Effect::Change(_)),
        PlanOutcome::Denied(..) => false,
    }
}

impl Decision<'_> {
    /// Finds the harms of a handler's outcome, and refuses it unless the request accepts them.
    pub(super) fn guard(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
        outcome: &mut PlanOutcome,
    ) -> Result<(), Failure> {
        // A handler that knows `dry_run` has left nothing to commit. No force turns a dry run into a real one.
        if changes_anything(outcome) && self.asks_for_dry_run(table, body) {
            return Err(unsupported());
        }

        let mut harms = outcome.take_harms();
        harms.extend(self.field_harms(ctx, caller, table, body, outcome)?);

        // No value that the guard reads reaches the caller, so none may count as read with temporary access.
        let ctx = &mut Context { view: self.view, rng: &mut *ctx.rng, ..*ctx };
        let plan = match outcome {
            PlanOutcome::Ready(plan) => plan,
            PlanOutcome::Blocked(_, Effect::Change(change)) => {
                harms.extend(harm_to_login_mounts(ctx, table, change)?);
                return self.admit_for_later(harms, body);
            }
            PlanOutcome::Blocked(..) | PlanOutcome::Denied(..) => return self.admit_for_later(harms, body),
        };

        let Plan { txn, reply } = plan;
        if let Some(mut trial) = reply.trial.take() {
            harms.extend(self.harms_of(ctx, caller, table, &mut trial, reply)?);
            let rights = Rights { caller: self.caller(ctx, caller, table)?, table };
            return Ok(dry_run::report(ctx, &rights, &trial, harms, reply)?);
        }

        harms.extend(self.harms_of(ctx, caller, table, txn, reply)?);
        self.admit_into(reply, harms, body)
    }

    /// Returns the harms that any transaction can do, and adds its lesser problems to the reply's warnings.
    fn harms_of(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        txn: &mut Txn,
        reply: &mut Reply,
    ) -> Result<Vec<Harm>, Error> {
        if txn.is_empty() {
            return Ok(Vec::new());
        }

        let change = PlannedChange {
            table,
            path: &self.call.path,
            consent: reply.consent,
            wants_cautions: self.call.headers.all_warnings,
            writes_references: reply.writes_references,
        };
        let Verdict { mut harms, cautions, .. } =
            change.judge(ctx, txn, |ctx| self.caller(ctx, caller, table))?;
        reply.warnings.extend(cautions);

        if !self.route.is_engine() {
            harms.extend(harms_to_mounts(ctx, self.route.pattern, table, txn)?);
            let review = Review { acl: caller.identity.acl(), mounts: table, methods: METHODS };
            harms.extend(lifted::by_mounts(ctx, review, txn)?);
            if self.call.path.starts_with("identity/entity") {
                harms.extend(lifted::by_identities(ctx, review, txn)?);
            }
            if self.call.path.starts_with("identity/group") {
                harms.extend(lifted::by_groups(ctx, txn, self.call.headers.is_strict)?);
            }
            if self.takes_last_administrator(ctx, caller, review, txn)? {
                harms.extend(self.harm_of_lock_out(ctx, txn, reply)?);
            }
        }
        Ok(harms)
    }

    /// Like [`Self::admit_into`], for a request that is decided again before it has a reply.
    fn admit_for_later(&self, harms: Vec<Harm>, body: &Map<String, Value>) -> Result<(), Failure> {
        if self.call.is_dry_run() {
            return Err(end_of_dry_run(harms, false));
        }
        if !harms.is_empty() {
            let accepted = admit(harms, self.is_forced(body)?)?;
            self.call.results.lock().accepted_harms.extend(accepted);
        }
        Ok(())
    }

    /// Refuses a change with `harms` unless the request accepts them, and else adds them to the reply's warnings.
    pub(super) fn admit_into(
        &self,
        reply: &mut Reply,
        harms: Vec<Harm>,
        body: &Map<String, Value>,
    ) -> Result<(), Failure> {
        if self.call.is_dry_run() {
            return Err(end_of_dry_run(harms, !reply.has_more_steps && reply.trial.is_none()));
        }

        let mut accepted = self.call.results.lock().accepted_harms.clone();
        if !harms.is_empty() {
            accepted.extend(admit(harms, self.is_forced(body)?)?);
        }
        if !accepted.is_empty() {
            reply.warnings.extend(accepted);
            // A client that forces a change knows Conclave, and so expects a body where Vault sends none.
            reply.show_warnings();
        }
        Ok(())
    }

    fn is_forced(&self, body: &Map<String, Value>) -> Result<bool, Error> {
        let has_field = !self.route.is_below_mount() && self.route.body.fields().has("force");
        Ok(self.call.headers.is_forced || (has_field && ForceField::parse(body)?.force))
    }

    fn takes_last_administrator(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        review: Review<'_>,
        txn: &mut Txn,
    ) -> Result<bool, Error> {
        let remembered = &self.unsealed.caches.administrator;
        let before = remembered.lock().clone();
        let mut last = before.clone();
        let locks_out = lock_out::takes_last_administrator(ctx, review, caller, txn, &mut last)?;
        if last != before {
            *remembered.lock() = last;
        }
        Ok(locks_out)
    }

    /// Returns the harm of taking away the last administrator. A revocation only warns of that, unless its client has asked
    /// for a refusal or a dry run.
    fn harm_of_lock_out(
        &self,
        ctx: &Context<'_>,
        txn: &Txn,
        reply: &mut Reply,
    ) -> Result<Option<Harm>, Error> {
        let is_revocation = self.route.is(Special::Offboards) || !lock_out::changes_rights(ctx, txn)?;
        if is_revocation && self.call.headers.refuse != Some(REFUSE_LOCK_OUT) && !self.call.is_dry_run() {
            reply.warnings.push(WARNING_LOCK_OUT.to_owned());
            return Ok(None);
        }
        Ok(Some(Harm::new(HarmKind::LastAdministrator, WARNING_LOCK_OUT)))
    }
}
