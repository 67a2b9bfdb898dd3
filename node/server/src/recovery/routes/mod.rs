//! The requests that end an outage, readmit a node, or show what was lost.

pub mod lost;
pub mod origin;
pub mod promotion;
pub mod readmission;
pub mod recover;
pub mod root_token;
pub(crate) mod table;
