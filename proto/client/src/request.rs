//! A request: method, path, query, body, and whether it may be retried.
//!
//! A request has no `Debug`: its path and body are secret.

use std::sync::Arc;

use serde_json::Value;

/// The HTTP methods of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Put,
    Post,
    /// A JSON merge patch (RFC 7386).
    Patch,
    Delete,
}

impl Method {
    /// Whether the request may change something, so that a retry requires an idempotency key.
    pub fn changes(self) -> bool {
        self != Self::Get
    }

    pub(crate) fn http(self) -> reqwest::Method {
        match self {
            Self::Get => reqwest::Method::GET,
            Self::Put => reqwest::Method::PUT,
            Self::Post => reqwest::Method::POST,
            Self::Patch => reqwest::Method::PATCH,
            Self::Delete => reqwest::Method::DELETE,
        }
    }
}

/// A request below `/v1/`.
#[derive(Clone)]
pub struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) query: Vec<(String, String)>,
    pub(crate) headers: Vec<(&'static str, &'static str)>,
    /// Shared, so that cloning a request does not copy its body.
    pub(crate) body: Option<Arc<Value>>,
    pub(crate) any_status: bool,
    pub(crate) unwrapped: bool,
    pub(crate) long_running: bool,
    pub(crate) repeat: Repeat,
}

/// Whether a change may be retried.
#[derive(Clone)]
pub(crate) enum Repeat {
    /// Retry with an idempotency key that the client generates for this request.
    WithNewKey,
    /// Retry with the caller's idempotency key.
    WithKey(String),
    /// Never retry once a node may have received the request.
    Never,
}

impl Request {
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            query: Vec::new(),
            headers: Vec::new(),
            body: None,
            any_status: false,
            unwrapped: false,
            long_running: false,
            repeat: Repeat::WithNewKey,
        }
    }

    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::Get, path)
    }

    /// Lists the names directly below `path`.
    pub fn list(path: impl Into<String>) -> Self {
        Self::get(path).query("list", "true")
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether the request asks for the names directly below its path.
    pub fn is_list(&self) -> bool {
        self.query.iter().any(|(name, value)| name == "list" && value == "true")
    }

    /// Lists the names below `path` recursively.
    pub fn scan(path: impl Into<String>) -> Self {
        Self::get(path).query("scan", "true")
    }

    pub fn put(path: impl Into<String>, body: Value) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::Put, path) }
    }

    pub fn post(path: impl Into<String>, body: Value) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::Post, path) }
    }

    pub fn patch(path: impl Into<String>, body: Value) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::Patch, path) }
    }

    pub fn delete(path: impl Into<String>) -> Self {
        Self::new(Method::Delete, path)
    }

    #[must_use]
    pub fn query(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.query.push((name.into(), value.into()));
        self
    }

    /// Adds a header to this request.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.push((name, value));
        self
    }

    #[must_use]
    pub fn body(self, body: Value) -> Self {
        Self { body: Some(body.into()), ..self }
    }

    /// Requests an unwrapped response, even if [`Builder::wrap_ttl`](crate::Builder::wrap_ttl) is set.
    #[must_use]
    pub fn unwrapped(mut self) -> Self {
        self.unwrapped = true;
        self
    }

    /// Lets one node take the client's whole time limit, as a search may. Otherwise a request that can safely be
    /// repeated goes to the next node after 10 seconds.
    #[must_use]
    pub fn long_running(mut self) -> Self {
        self.long_running = true;
        self
    }

    /// Accepts every status as a response instead of an error: the status of `sys/health` is its result.
    #[must_use]
    pub fn any_status(mut self) -> Self {
        self.any_status = true;
        self
    }

    /// Sets the idempotency key, so that a program can retry this change, even after its own restart, and the
    /// change is applied once.
    #[must_use]
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.repeat = Repeat::WithKey(key.into());
        self
    }

    /// Never sends this change again once a node may have received it, and sends it without an idempotency
    /// key. For requests that concern one node, or whose keys the cluster cannot store, such as `sys/init`.
    #[must_use]
    pub fn once(mut self) -> Self {
        self.repeat = Repeat::Never;
        self
    }
}
