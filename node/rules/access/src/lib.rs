//! Who a caller is and what they may do: policies, identities, tokens, and the part of a login that all methods share.

pub mod certificate_status;
pub mod identity;
pub mod login;
mod memory;
pub mod method;
pub mod mfa;
pub mod old_names;
pub mod params;
pub mod person;
pub mod policy;
pub mod principals;
pub mod review;
pub mod rights;
pub mod token;
pub mod token_api;
pub mod token_import;
pub mod wrapping;
