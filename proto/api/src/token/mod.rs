//! Tokens.

mod envelope;
mod kind;
mod lookup;
mod narrow;
mod request;

pub use self::envelope::{Auth, Envelope, MfaChoice, MfaConstraint, MfaRequirement, WrapInfo};
pub use self::kind::{TokenKind, TokenKindSetting};
pub use self::lookup::{TokenLookup, WrappingLookup};
pub use self::narrow::{
    NARROW_TOKENS_PATH, NARROW_TOKENS_REVOKE_PATH, NarrowRevokeRequest, NarrowToken, NarrowTokenRequest,
    NarrowTokens, TokenAccess,
};
pub use self::request::{
    ByAccessorRequest, ByTokenRequest, TokenCreateRequest, TokenOrOwnRequest, TokenRenewRequest,
};
