//! Lets users set their own second factor. A stolen token must not be enough to take over the account, so a
//! change needs the same proofs as a login.

use conclave_access::mfa::enrolment::{Enrolment, required_passcode};
use conclave_api::identity::{EnrolmentRequest, TotpOffer};
use conclave_kernel::password_hash::{PasswordDone, PasswordWork};
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request};
use conclave_schema::{Deferred, Payload, Request, Response};
use zeroize::Zeroizing;

use super::user::{self, User};
use crate::lockout::failures;
use crate::named;
use crate::setting::required;

#[derive(Request)]
pub struct PresentFactors {
    /// The caller's password.
    #[api(required)]
    current_password: Option<Zeroizing<String>>,
    /// A code from the caller's current device, if their logins require one.
    current_passcode: Deferred<Zeroizing<String>>,
}

#[derive(Response)]
pub struct SecondFactor {
    /// Whether the caller's logins need a code already.
    required: bool,
    totp: TotpOffer,
}

/// Offers the caller a new TOTP secret. Nothing is stored until the caller confirms the secret with `set`.
pub fn offer(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<SecondFactor>, Error> {
    let name = user::own_name(mount, request)?;
    let enrolment = Enrolment::of(ctx, mount, request.requester.entity_id)?;
    Ok(Reply::of(&SecondFactor { required: enrolment.is_required(), totp: enrolment.offer(ctx, name)? }))
}

/// Makes a TOTP secret the caller's second factor. This needs the caller's password, and also a code of the
/// current device if logins require one.
pub fn set(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (PresentFactors, EnrolmentRequest)>,
) -> Result<PlanOutcome, Error> {
    let name = user::own_name(mount, request)?;
    let (present_factors, new_factor) = payload.split();
    let given = present_factors.parse()?;
    let password = required(given.current_password, "current_password")?;

    let failure_count = failures::load_unless_locked(ctx, mount, name)?;

    let enrolment = Enrolment::of(ctx, mount, request.requester.entity_id)?;
    let enrolment_txn = enrolment.plan(ctx, new_factor.json(), None)?;

    // Check the password. A wrong one counts towards the lockout, as at a login.
    let found = named::load::<User>(ctx, mount.uuid(), name)?.ok_or(Error::Denied)?;
    let hash = Some(found.value.hash);
    let matches = match request.password() {
        Some(PasswordDone::Verified { against, matches }) if *against == hash => *matches,
        _ => return Ok(PlanOutcome::needs(PasswordWork::verify(password, hash))),
    };
    let mut txn = mount.guarded_txn(ctx);
    if !matches {
        failures::add(ctx, mount, name, &failure_count, &mut txn)?;
        return Ok(PlanOutcome::Denied(txn, Error::invalid("the current password is wrong")));
    }

    if enrolment.is_required() {
        let passcode = required_passcode(&given.current_passcode.get()?, "current_passcode")?;
        let (passcode_txn, is_right) = enrolment.check_present(ctx, &passcode)?;
        if !is_right {
            let message = "the passcode of your present device is wrong or was already used: wait for its \
                next code. If the device is lost, ask an administrator for a reset link";
            return Ok(PlanOutcome::Denied(passcode_txn, Error::invalid(message)));
        }
        // The old secret is being replaced, so its code does not have to be marked as used.
        txn.preconditions.extend(passcode_txn.preconditions);
    }

    txn.append(enrolment_txn);
    txn.require(named::key::<User>(ctx, mount.uuid(), name), found.revision);
    failures::reset(ctx, mount, name, &failure_count, &mut txn);
    Ok(Plan { txn, reply: Reply::no_content() }.into())
}
