//! The HTTP client for other servers: clouds, identity providers, stores, collectors, and the member through which
//! a node joins.
//!
//! ```text
//! Request -> Client -> proxy: directly, or through which? -> Answer or Error -> retry: again, and when?
//! ```
//!
//! A response is bounded in time and bytes, unless it is downloaded to a file. No error repeats more of a response
//! than a short code. No error has the path or password of a URL.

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
pub use self::proxy::{Proxies, disable_proxies, is_excepted, is_proxied};
pub use self::request::{DOCUMENT_BYTES_MAX, RETRIES, Request};
pub use self::retry::Backoff;
pub use self::tls::Tls;
pub use self::urls::{authority, below, is_loopback, parse_url};
pub(crate) use self::urls::{plain_url, secure_url};

#[cfg(test)]
mod tests;
