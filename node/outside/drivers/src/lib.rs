//! Drivers of systems outside the cluster.
//!
//! - [`ExternalExecutor`] makes the changes that engines ask for, such as a new user of a database. [`PooledExecutor`] is
//!   the real one: it keeps a pool of sessions for each system, with one module for each protocol.
//! - [`external_client`] sends the HTTP and LDAP requests that a decision depends on, and caches their responses.
//! - [`platform`] lists and changes the variables of the platforms that syncs serve.
//! - [`outbound`] connects to the servers that members of projects have chosen, if their addresses are allowed.
//!
//! Nothing here decides anything, or knows the cluster.

mod aws;
mod bounded;
mod challenge;
mod executor;
pub mod external_client;
mod kubernetes;
mod ldap;
mod login;
mod mongodb;
mod mysql;
pub mod outbound;
pub mod platform;
mod pool;
mod postgresql;
mod rabbitmq;
mod redis;
mod server_clock;
mod session;
mod tls_files;
mod trust;

pub use aws::xml::leaves as aws_answer;
pub use executor::{ChangeError, ExternalExecutor, execute};
pub use ldap::response as ldap_response;
pub use pool::PooledExecutor;
