//! The HTTP edge: accepts, bounds and parses requests, and writes answers. It decides nothing.
//!
//! ```text
//! listener (TCP, TLS) -> connection (HTTP) -> request (limits, canonical path, headers) -> body -> service -> response
//! ```

mod activity;
mod body;
mod client;
mod connection;
mod cors;
mod events;
mod file_certificate;
mod listener;
mod login_page;
pub mod method;
mod opening;
mod request;
mod response;

pub use file_certificate::FileCertificate;
pub use listener::{Listener, ServeError};
pub use request::{
    canonical_path, idempotency_key, is_request_id, parse_head, parse_query, target, wrap_ttl_s,
};
