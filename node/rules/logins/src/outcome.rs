//! Turns a method's verdict on a login into a plan.

use conclave_access::login::AcceptedLogin;
use conclave_access::mfa;
use conclave_kernel::external_call::Halt;
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request};

/// A method's verdict on a login. The method itself creates no token.
pub enum LoginOutcome {
    Accepted(AcceptedLogin),
    /// The login is denied, or must wait for an effect such as a password check.
    Other(PlanOutcome),
}

impl LoginOutcome {
    /// Converts the result of a login that may have to ask another server first.
    pub fn of(accepted: Result<AcceptedLogin, Halt>) -> Result<Self, Error> {
        match accepted {
            Ok(login) => Ok(Self::Accepted(login)),
            Err(Halt::Refused(error)) => Err(error),
            Err(Halt::Blocked(request)) => Ok(PlanOutcome::needs(request).into()),
        }
    }

    /// Issues the token of an accepted login, or asks for a second factor.
    pub fn complete(
        self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        match self {
            Self::Accepted(login) => mfa::complete_login(ctx, mount, request, login),
            Self::Other(outcome) => Ok(outcome),
        }
    }
}

impl From<PlanOutcome> for LoginOutcome {
    fn from(outcome: PlanOutcome) -> Self {
        Self::Other(outcome)
    }
}
