//! The client library for Conclave clusters.
//!
//! A [`Client`] has the addresses of one or more nodes and prefers a near one: every node answers linearizable
//! reads and accepts writes. It retries requests within limits, where that is safe: writes carry an
//! idempotency key, so that a retry is not applied twice. A write without one is never sent again once a
//! node may have received it: its outcome is then *unknown*, not failed ([`Error::Unknown`]).
//!
//! [`Error::outcome`] says what has become of a failed request. Branch on that and on [`Error::code`], never on a
//! status or a message. A response that the API has not sent, such as a proxy's error page, is an outage whatever
//! its status is.
//!
//! This crate must never print a token, a secret or a path, be it in a log line, a `Debug` or an error
//! message; never follow a redirect, which would pass on the token; and never wait without a time limit.
//!
//! ```no_run
//! # async fn example() -> Result<(), conclave_client::Error> {
//! use conclave_client::{Client, Request};
//!
//! let client = Client::from_environment()?;
//! let answer = client.send(Request::get("secret/data/payment")).await?;
//! let password = &answer.data()["data"]["password"];
//! # let _ = password;
//! # Ok(())
//! # }
//! ```
//!
//! [`Client::kv`] reads and writes secrets as your own types, [`Client::watch`] reports their changes, and [`Client::keep_token`]
//! renews the token meanwhile:
//!
//! ```no_run
//! # async fn example() -> Result<(), conclave_client::Error> {
//! use conclave_client::Client;
//!
//! #[derive(serde::Deserialize)]
//! struct Database {
//!     url: String,
//!     password: String,
//! }
//!
//! let client = Client::from_environment()?;
//! let kv = client.kv("secret");
//! let mut database = kv.get::<Database>("shop/database").await?.expect("it was written");
//! let mut watch = client.watch("secret/shop/database").since(database.index);
//! loop {
//!     connect(&database.data.url, &database.data.password);
//!     watch.next().await?;
//!     database = kv.get("shop/database").await?.expect("it was not deleted");
//! }
//! # fn connect(_: &str, _: &str) {}
//! # }
//! ```
//!
//! With an [`OfflineCache`], a program keeps working with the last secrets while no node responds:
//!
//! ```no_run
//! # fn example() -> Result<(), conclave_client::Error> {
//! use std::time::Duration;
//!
//! use conclave_client::{Client, Environment, OfflineCache};
//!
//! let cache = OfflineCache::new("/var/cache/shop", Duration::from_secs(24 * 60 * 60));
//! let client = Client::builder().offline_cache(cache).environment(Environment::read()?).build()?;
//! # let _ = client;
//! # Ok(())
//! # }
//! ```

mod address;
mod answer;
mod attempt;
mod builder;
mod client;
mod envelope;
mod environment;
mod error;
mod failover;
mod forward;
mod intercept;
mod kv;
mod nearest;
mod offline;
mod origin;
mod preference;
mod relay;
mod renewal;
mod request;
mod retry;
mod round_robin;
mod sealed_file;
#[cfg(test)]
mod testing;
mod transfer;
mod vault_errors;
mod waiting;
mod watch;

pub use answer::{Answer, access_ttl};
pub use builder::{ADDRESS_DEFAULT, Builder, Staleness};
pub use client::Client;
pub use conclave_proto::error_code::{ErrorCode, ErrorKind};
pub use conclave_proto::path::PathError;
pub use conclave_proto::secret::Secret;
pub use conclave_tls::UNTRUSTED;
pub use envelope::is_encrypted;
pub use environment::Environment;
pub use error::{Error, NodeFailure, Outcome, Refusal};
pub use forward::Body;
pub use intercept::Outgoing;
pub use kv::{Kv, Versioned};
pub use offline::{Kept, OfflineCache};
pub use origin::is_proven;
pub use relay::RelayedBody;
pub use request::{Method, Request};
pub use sealed_file::SealedFile;
pub use watch::{Changed, Event, Progress, Watch};
