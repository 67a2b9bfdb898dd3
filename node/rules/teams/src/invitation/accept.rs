//! The requests of the invited person. They have no token yet, so the invitation's code is their credential.

use conclave_access::mfa::enrolment::{Enrolment, fingerprint_in};
use conclave_api::identity::EnrolmentRequest;
use conclave_api::teams::{AcceptedInvitation, InvitationCode, InvitationState, OpenInvitation};
use conclave_kernel::backend::RecordTypes;
use conclave_kernel::password_hash::{PasswordDone, PasswordWork};
use conclave_kernel::plan::Requester;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, base62};
use conclave_logins::invited;
use conclave_schema::Request;
use conclave_schema::payload::Payload;
use conclave_system::invitation::Invitation;
use zeroize::Zeroizing;

use super::account;
use super::standing;
use crate::draft::Draft;

const FIRST_PASSCODE_CHARS: usize = 32;

#[derive(Request)]
pub struct InvitedPassword {
    /// The new password, of at least 12 characters.
    #[api(required)]
    password: Zeroizing<String>,
}

/// An open invitation, with a draft that creates or resets its account.
struct Opened {
    invitation: Invitation,
    mount: Mount,
    draft: Draft<'static>,
    enrolment: Enrolment,
}

pub fn look_up(
    ctx: &mut Context<'_>,
    types: RecordTypes,
    payload: Payload<'_, InvitationCode>,
) -> Result<Plan<OpenInvitation>, Error> {
    let Opened { invitation, enrolment, .. } = open(ctx, types, payload)?;
    let shown = OpenInvitation {
        invitation: standing::show(&invitation, InvitationState::Open),
        totp: enrolment.offer(ctx, &invitation.name)?,
    };
    Ok(Reply::of(&shown).into())
}

/// Accepts an invitation, and sets the account's password and second factor. Hashing a password is expensive,
/// so it is requested only after all other checks have passed.
pub fn accept(
    ctx: &mut Context<'_>,
    types: RecordTypes,
    payload: Payload<'_, (InvitationCode, InvitedPassword, EnrolmentRequest)>,
    hashed: Option<&PasswordDone>,
) -> Result<PlanOutcome<AcceptedInvitation>, Error> {
    let (code_field, password_field, _) = payload.split();
    let Opened { mut invitation, mount, mut draft, enrolment } = open(ctx, types, code_field)?;
    let InvitedPassword { password } = password_field.parse()?;
    invited::check_length(&password)?;
    let first_passcode = Zeroizing::new(base62::random(FIRST_PASSCODE_CHARS, ctx.rng));
    draft.step(ctx, "identity", |ctx, _, txn| {
        txn.append(enrolment.plan(ctx, payload.json(), Some(&first_passcode))?);
        Ok(())
    })?;

    // After a reset, neither the old second factor nor the old password may be used again.
    let revoked = invited::revoked(ctx, &mount, &invitation.name)?;
    if fingerprint_in(ctx, payload.json())?.is_some_and(|given| revoked.totp_fingerprints.contains(&given)) {
        return Err(Error::invalid("this is your old second factor: set up the secret that is offered"));
    }
    let hash = match hashed {
        None if revoked.password.is_some() => {
            return Ok(PlanOutcome::needs(PasswordWork::verify(password, revoked.password)));
        }
        Some(PasswordDone::Verified { matches: true, .. }) => {
            return Err(Error::invalid("this is your old password: choose a new one"));
        }
        Some(PasswordDone::Hashed(hash)) => hash,
        _ => return Ok(PlanOutcome::needs(PasswordWork::hash(password))),
    };

    invitation.accepted_ms = Some(ctx.now_ms);
    let name = &invitation.name;
    // The password records its maker, so that it can be revoked if the link or the inviter's token has leaked.
    let maker = invitation.maker.through(&invitation.id);
    draft.step(ctx, &format!("{}users/{name}", mount.path()), |ctx, _, txn| {
        txn.append(invited::set_password(ctx, &mount, name, hash.clone(), maker)?);
        invitation.put(ctx, txn)
    })?;

    let shown = AcceptedInvitation {
        invitation: standing::show(&invitation, InvitationState::Accepted),
        login_path: format!("{}login/{name}", mount.path()),
        first_passcode,
    };
    // The draft's warnings are meant for the projects' maintainers, not for the invited person.
    draft.warnings.clear();
    let mut plan = draft.finish(Reply::of(&shown));
    crate::grant::track(ctx, &mut plan.txn, || invitation.maker.through(&invitation.id))?;
    Ok(plan.into())
}

/// Loads the invitation for the request's code, checks that it is still open, and plans its account.
fn open(
    ctx: &mut Context<'_>,
    types: RecordTypes,
    payload: Payload<'_, InvitationCode>,
) -> Result<Opened, Error> {
    let InvitationCode { code } = payload.parse()?;
    let found = Invitation::load(ctx, &Invitation::id_of(ctx.barrier, code.trim()))?.ok_or_else(|| {
        Error::refused(
            "this invitation is not known: the link is incomplete, old, or was revoked. Ask for a new one",
        )
    })?;
    let invitation = standing::with_present_names(ctx, found.value)?;

    let mut draft = Draft::new(types, Requester { display_name: "invitation", ..Requester::default() });
    let mount = draft.step(ctx, "sys/invitations", |ctx, mounts, txn| {
        txn.require(Invitation::key(ctx.barrier, &invitation.id), found.revision);
        require_open(&invitation, standing::state(ctx, txn, mounts, &invitation)?)?;
        let mount = mounts.iter().find(|mount| mount.uuid() == invitation.mount_uuid).cloned();
        mount.ok_or_else(|| Error::refused("logins with a password were disabled: ask for a new invitation"))
    })?;

    let enrolment = account::plan(ctx, &mut draft, &mount, &invitation)?;
    Ok(Opened { invitation, mount, draft, enrolment })
}

fn require_open(invitation: &Invitation, state: InvitationState) -> Result<(), Error> {
    let ended_ms = invitation.accepted_ms.unwrap_or(invitation.expires_ms);
    let name = &invitation.name;
    let time = time_text(ended_ms - ended_ms % 1_000);
    let noun = if invitation.reset.is_some() { "reset link" } else { "invitation" };

    let message = match state {
        InvitationState::Open => return Ok(()),
        InvitationState::Accepted => format!(
            "this {noun} was already used at {time}. If that was you, log in as {name}. If not, tell the sender at once"
        ),
        InvitationState::Expired => format!("this {noun} expired at {time}: ask for a new one"),
        InvitationState::Suspended if invitation.reset.is_some() => {
            "the account was disabled or changed after this reset link was made, or its sender has lost the right to it: ask for a new one".to_owned()
        }
        InvitationState::Suspended => {
            "the sender of this invitation can no longer invite you, or its project or team is gone: ask for a new one".to_owned()
        }
    };
    Err(Error::refused(message))
}
