//! The steps that the logins of all methods share: checking the client's address, and turning the method's
//! verdict into a plan.

use conclave_access::login::AcceptedLogin;
use conclave_access::mfa;
use conclave_access::params::{TokenParams, is_within};
use conclave_kernel::external_call::Halt;
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request};

/// Checks that the client's address is within the bound CIDRs of `params`. Methods call this before they ask
/// another server, so that a client from elsewhere causes no request.
pub fn check_client_address(params: &TokenParams, request: &Request<'_>) -> Result<(), Error> {
    let bound = &params.bound_cidrs;
    if bound.is_empty() || is_within(bound, request.from) { Ok(()) } else { Err(Error::Denied) }
}

/// A method's verdict on a login. The method itself creates no token.
pub enum LoginOutcome {
    Accepted(AcceptedLogin),
    /// The login is denied, or must wait for an effect such as a password check.
    Other(PlanOutcome),
}

impl LoginOutcome {
    /// Converts the result of a login that may have to ask another server first.
    pub fn from_result(accepted: Result<AcceptedLogin, Halt>) -> Result<Self, Error> {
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
