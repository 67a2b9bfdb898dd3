//! A project: folders of secrets by environment, and the policies and groups of its roles.

pub mod advice;
pub mod api;
pub mod audience;
pub mod drift;
mod generated;
pub mod group;
pub(crate) mod held;
pub(crate) mod ledger;
pub mod member;
mod object;
pub(crate) mod policies;
pub(crate) mod precedence;
mod record;

mod settings;
pub mod share;
pub mod sponsor;
#[cfg(test)]
mod tests;
pub mod unshared;

pub(crate) use self::generated::{begin, put, put_narrower};
pub(crate) use self::object::RECORD_TYPES;
pub(crate) use self::policies::check_literal;
pub use self::record::{Environment, Project, Role, Service, ServiceMethod, Shared, checked_name};
pub(crate) use self::settings::emergency_rank;
