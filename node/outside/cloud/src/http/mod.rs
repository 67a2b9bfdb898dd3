//! The HTTP client for all other servers: clouds, identity providers, stores, collectors, and the member
//! through which a node joins.
//!
//! ```text
//! Request -> Client -> proxy: directly, or through which? -> Answer or Error -> retry: again, and when?
//! ```
//!
//! Whatever a server answers is bounded in time and bytes. No error repeats an answer, or the path or password of a URL.

mod answer;
mod client;
mod proxy;
mod request;
mod retry;
mod tls;
mod urls;

pub use reqwest::Method;
pub use url::Url;

pub use self::answer::{Answer, code};
pub use self::client::{Client, Settings, USER_AGENT};
pub use self::proxy::disable_proxies;
pub use self::request::{DOCUMENT_BYTES_MAX, RETRIES, Request};
pub use self::retry::Backoff;
pub use self::tls::Tls;
pub use self::urls::{authority, below, is_loopback, parse_url};
pub(crate) use self::urls::{plain_url, secure_url};

#[cfg(test)]
mod tests;
