//! The HTTP edge: accepts, bounds and parses requests, and writes answers. It decides nothing.
//!
//! ```text
//! listener (TCP, TLS) -> connection (HTTP) -> request (limits, canonical path, headers) -> body -> service -> response
//! ```

mod activity;
mod aws;
mod azure;
mod bearer;
mod body;
mod client;
mod connection;
mod console;
mod cors;
mod events;
mod framed;
mod gcp;
mod listener;
mod login_page;
mod mounted;
mod opening;
mod request;
mod response;
mod socket;
mod wire_api;

pub use listener::Listener;
pub use request::parse_head;
