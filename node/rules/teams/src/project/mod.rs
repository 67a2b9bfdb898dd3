//! A project: folders of secrets by environment, and the policies and groups of its roles.

pub mod advice;
pub mod api;
pub mod audience;
pub mod confinement;
pub mod doubtful;
pub mod drift;
pub mod empty;
pub mod expiry;
mod generated;
pub mod group;
pub(crate) mod held;
pub(crate) mod index;
pub(crate) mod ledger;
pub(crate) mod lockout;
pub mod member;
pub mod moved;
pub mod names;
mod object;
pub mod overwrite;
mod passing_on;
pub(crate) mod policies;
mod precedence;
pub(crate) mod promotion;
mod record;
pub mod resolution;
mod service_record;
pub(crate) mod settings;
pub mod share;
mod share_record;
pub mod sponsor;
pub mod startup;
pub mod team;
#[cfg(test)]
mod tests;
pub mod undeliverable;
pub mod unshared;
pub mod verdict;

pub(crate) use self::generated::{begin, put, put_narrower};
pub(crate) use self::object::RECORD_TYPES;
pub(crate) use self::passing_on::PassedOn;
pub(crate) use self::policies::check_literal;
pub use self::record::{Aliases, Environment, Preview, Project, Shared, checked_name, parse_role};
pub use self::service_record::{Service, default_login_mount, has_login_role};
pub(crate) use self::settings::emergency_rank;
pub use self::share_record::{Share, ShareId, Shares, Source};
