//! Entities, groups and second factors.

mod alias;
mod entity;
mod group;
mod lookup;
mod mfa;

pub use self::alias::{AliasDetails, EntityAlias, EntityAliasRequest, NameAtMount};
pub use self::entity::{CreatedEntity, EntityRequest, EntityResponse, EntitySettings};
pub use self::group::{GroupAlias, GroupKind, GroupRequest, GroupResponse, GroupSettings};
pub use self::lookup::{IdentityLookupRequest, PersonEntity, PersonRequest, WriteTarget, non_empty};
pub use self::mfa::{
    EnrolmentRequest, LoginEnforcementRequest, MfaMethodName, MfaValidateRequest, TotpAdminRequest,
    TotpAlgorithm, TotpMethod, TotpMethodId, TotpMethodRequest, TotpOffer, TotpScheme, TotpSecret,
};
