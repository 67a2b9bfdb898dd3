//! Who has access to what: reviews, offboarding and leaks.

mod access;
mod credentials;
mod exposure;
mod leak;
mod offboard;
mod tokens;

pub use self::access::{
    AccessDifferences, AccessVerdict, CitedRule, PagePosition, PathAccess, PolicyDryRun, PolicyDryRunRequest,
    PrincipalAccess, PrincipalChanges, PrincipalReach, ReachReport, ReachRequest, ReachedPath,
    ReadableSecrets, RightsChange, SharedSecret,
};
pub use self::credentials::{CredentialCounts, CredentialMaker, CredentialSummary, CredentialTally};
pub use self::leak::{LeakActivity, LeakReport, LeakRequest, LeakStatus, LeakedCredential};
pub use self::offboard::{
    Belongings, Exposure, ExposureReads, KnownKeys, OffboardReport, OffboardRequest, PersonSummary,
};
pub use self::tokens::{MatchingToken, MatchingTokens, RevokeMatchingRequest, RevokedTokens, TokenFilter};
pub use crate::policy::{PrincipalKind, PrincipalName};
