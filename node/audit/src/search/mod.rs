//! Searches audit files for requests: those of this node for `sys/audit-query`, and any files for `conclave audit query`.
//!
//! A search for the requests of a person has two passes. The first learns their entities and child tokens from all logs
//! ([`Identities`]), since a token may be made at one node and used at another. The second selects the requests ([`Found`]).

mod findings;
mod folder;
mod identities;
mod offline;
mod paths;
mod query;
mod record;
mod searcher;

pub use findings::Found;
pub use folder::{Coverage, Folder};
pub use identities::Identities;
pub use offline::run;
pub use query::Query;
pub use searcher::Searcher;

#[cfg(test)]
mod tests;
