//! What happens after data or a quorum is lost.
//!
//! | what has happened | remedy | code |
//! |---|---|---|
//! | a node has lost its data, or has another history | the node rejoins by itself | `task/rejoin/`, `routes/readmission.rs` |
//! | most voters are lost | `operator recover` | `routes/recover.rs`; for a stopped node, `command/recover.rs` |
//! | the voters' site is lost | another site is promoted | `routes/promotion.rs`, `promoted.rs` |
//! | writes were lost in one of these ways | they are listed, and their revocations are repeated | `routes/lost/`, `task/lost_revocations.rs` |
//! | no token is left | `operator recover-root` | `command/recover_root.rs`, `routes/root_token.rs` |
//!
//! [`loss`], [`aside`] and `record` keep the facts in the data directory. The steps that stop a node's Raft, compare
//! its data and start it again are methods of the node, in `node/comparison.rs`, `node/parting.rs` and
//! `node/recovery.rs`.

pub mod aside;
pub mod command;
pub mod loss;
pub mod promoted;
pub(crate) mod record;
pub mod routes;
pub mod stamp;
pub mod task;
