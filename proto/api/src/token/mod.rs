//! Tokens.

mod envelope;
mod lookup;
mod request;

pub use self::envelope::{Auth, Envelope, MfaChoice, MfaConstraint, MfaRequirement, WrapInfo};
pub use self::lookup::{TokenLookup, WrappingLookup};
pub use self::request::{
    ByAccessorRequest, ByTokenRequest, TokenCreateRequest, TokenOrOwnRequest, TokenRenewRequest,
};
