//! Lets a program see a request instead of sending it.

use std::sync::Arc;

use reqwest::Url;

use crate::request::Method;

/// A request that is about to be sent. It has no `Debug`: its path and body are secret.
#[derive(Clone)]
pub struct Outgoing {
    pub method: Method,
    /// The path below `/v1/`, not escaped.
    pub path: String,
    /// The request's URL at the first node, with the query.
    pub url: String,
    /// The JSON body. `None` if there is no body, and for the upload of a file.
    pub body: Option<String>,
    pub is_upload: bool,
}

pub(crate) type Interceptor = Arc<dyn Fn(Outgoing) -> bool + Send + Sync>;

impl Outgoing {
    pub(crate) fn new(method: Method, path: &str, url: &Url) -> Self {
        Self { method, path: path.to_owned(), url: url.to_string(), body: None, is_upload: false }
    }
}
