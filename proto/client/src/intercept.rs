//! Lets a program see a request instead of sending it.

use std::sync::Arc;

use reqwest::Url;

use crate::client::Client;
use crate::error::Error;
use crate::request::Method;

/// A request that is about to be sent. It has no `Debug`: its path and body are secret.
#[derive(Clone)]
pub struct Outgoing {
    pub method: Method,
    /// Below `/v1/`, not escaped.
    pub path: String,
    /// At the first node, with the query.
    pub url: String,
    /// JSON. `None` also for the upload of a file.
    pub body: Option<String>,
    pub is_upload: bool,
}

pub(crate) type Interceptor = Arc<dyn Fn(Outgoing) -> bool + Send + Sync>;

impl Outgoing {
    pub(crate) fn new(method: Method, path: &str, url: &Url) -> Self {
        Self { method, path: path.to_owned(), url: url.to_string(), body: None, is_upload: false }
    }
}

impl Client {
    /// A copy of this client that first shows each request and transfer to `holds_back`. If that returns true, it is not sent, and
    /// fails with [`Error::Configuration`]. Watches and forwarded requests are not shown.
    #[must_use]
    pub fn with_interceptor(&self, holds_back: impl Fn(Outgoing) -> bool + Send + Sync + 'static) -> Self {
        Self { interceptor: Some(Arc::new(holds_back)), ..self.clone() }
    }

    pub(crate) fn intercept(&self, request: Outgoing) -> Result<(), Error> {
        match self.interceptor.as_ref().is_some_and(|holds_back| holds_back(request)) {
            true => Err(Error::Configuration("the request was held back".to_owned())),
            false => Ok(()),
        }
    }
}
