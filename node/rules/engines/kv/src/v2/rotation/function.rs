//! Rotation by a function that was written for AWS. The function is sent only the step, the secret's ARN and
//! a token, and does the rest through AWS's API. It stores the new value with the token as its version ID and
//! the label `AWSPENDING`, and finally moves `AWSCURRENT` to that version.
//!
//! An error response never ends such a rotation, because the service may already have the pending value. A
//! step is repeated until it succeeds, or until somebody removes the label.

use conclave_kernel::{Context, Error};

use super::steps::Target;
use super::webhook::Step;
use super::{Rotation, Run};
use crate::v2::Meta;
use crate::v2::details::PENDING;

/// Returns the number of the version that was written with this token, if that version is current or pending.
fn staged_version(meta: &Meta, token: &str) -> Result<Option<u64>, Error> {
    let details = meta.details()?;
    let is_staged = |number: &u64| *number == meta.current() || details.labels.get(PENDING) == Some(number);
    Ok(meta.number_of_id(&details, token).filter(is_staged))
}

/// Returns the token of a rotation that was not completed, which the next rotation continues with.
fn unfinished_token(meta: &Meta) -> Result<Option<String>, Error> {
    let details = meta.details()?;
    let pending = details.labels.get(PENDING).filter(|number| **number != meta.current());
    let id = pending.and_then(|number| meta.version_id(&details, *number));
    // The token is sent in a header, so it must be printable ASCII.
    Ok(id.filter(|id| id.bytes().all(|byte| byte.is_ascii_graphic())))
}

impl Rotation {
    /// Begins a rotation if one is due, or ends the running one if its pending version is gone.
    pub(super) fn prepare_call(&mut self, ctx: &mut Context<'_>, target: &Target<'_>) -> Result<(), Error> {
        let meta = target.meta(ctx)?.filter(|meta| meta.deleted_ms == 0);
        let is_lost = match (&self.run, &meta) {
            (None, _) => false,
            (Some(run), Some(meta)) => {
                run.step != Step::Create && staged_version(meta, &run.token)?.is_none()
            }
            (Some(_), None) => true,
        };

        if is_lost {
            self.run = None;
            self.note(ctx.now_ms, None, Some(format!("the version with {PENDING} was removed meanwhile")));
            self.recover();
            self.plan_next(ctx);
        } else if self.run.is_none()
            && self.may_begin(ctx, meta.as_ref())
            && let Some(meta) = meta
        {
            let token = self.next_token(ctx);
            self.run = Some(Run {
                token: unfinished_token(&meta)?.unwrap_or(token),
                secret_id: self.aws.as_ref().map(|aws| aws.secret_arn.clone()).unwrap_or_default(),
                version: meta.current(),
                step: Step::Create,
                pending: None,
                is_cancelled: false,
            });
        }
        Ok(())
    }

    /// Advances the rotation after the function has returned. Returns an error message if the secret does not
    /// show the effect that the step must have.
    pub(super) fn complete_call(
        &mut self,
        ctx: &Context<'_>,
        target: &Target<'_>,
    ) -> Result<Option<String>, Error> {
        let (Some(run), Some(meta)) = (&mut self.run, target.meta(ctx)?) else { return Ok(None) };
        match (run.step, staged_version(&meta, &run.token)?) {
            (Step::Create, None) => {
                return Ok(Some(format!(
                    "the function has not stored a version with {PENDING} in createSecret"
                )));
            }
            (Step::Create, _) => run.step = Step::Set,
            (Step::Set, _) => run.step = Step::Test,
            (Step::Test, _) => run.step = Step::Finish,
            (_, Some(number)) if number == meta.current() => {
                self.completed = self.run.take().map(|run| (run.token, number));
                self.note(ctx.now_ms, Some(number), None);
                self.recover();
                self.plan_next(ctx);
            }
            _ => return Ok(Some("the function has not moved AWSCURRENT in finishSecret".to_owned())),
        }
        Ok(None)
    }
}
