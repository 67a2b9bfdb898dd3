//! Cross-origin requests of browsers: preflights, and the headers that let a page read an answer.

use conclave_kernel::Error;
use conclave_system::cors::Cors;
use hyper::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_MAX_AGE, HOST, HeaderMap, HeaderValue, ORIGIN, VARY,
};
use hyper::{Method, Request};

use crate::failure::Failure;
use crate::pipeline::Service;

const METHODS: &str = "DELETE,GET,OPTIONS,POST,PUT,PATCH,LIST,SCAN";
/// How long a browser may keep the answer to a preflight, in seconds.
const PREFLIGHT_S: &str = "300";

/// A request from a page of another origin, while CORS is enabled.
pub enum CrossOrigin {
    /// The browser asks whether it may send a request. These headers are the whole answer.
    Preflight(HeaderMap),
    /// The request is answered as usual, with these headers.
    Allowed(HeaderMap),
    Refused(Failure),
}

impl CrossOrigin {
    /// Classifies a request, or returns `None` if CORS does not concern it. Uses this node's own state
    /// without a read index, because a browser caches a preflight for minutes anyway.
    pub fn classify<B>(request: &Request<B>, service: &Service) -> Option<Box<Self>> {
        let origin = request.headers().get(ORIGIN)?;

        // Browsers also send `Origin` with the writes of this node's own pages, which are not cross-origin.
        let host = request.uri().authority().map(|authority| authority.as_str().as_bytes());
        let host = host.or_else(|| request.headers().get(HOST).map(HeaderValue::as_bytes));
        let origin_text = origin.to_str().unwrap_or_default();
        let is_same_origin =
            origin_text.split_once("://").is_some_and(|(_, authority)| Some(authority.as_bytes()) == host);
        if is_same_origin {
            return None;
        }

        let cluster = service.node().cluster()?;
        let unsealed = cluster.seal.unsealed()?;
        // If the settings cannot be read, no CORS headers are sent. That is safe: without them, a browser
        // shows the page nothing.
        let cors = cluster.view(|view| Cors::load(view, &unsealed.barrier)).ok()??;
        if !cors.allows(origin_text) {
            let message = "origin not allowed: add it to allowed_origins of sys/config/cors";
            return Some(Box::new(Self::Refused(Error::refused(message).into())));
        }

        let mut headers = HeaderMap::new();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        headers.insert(VARY, HeaderValue::from_static("Origin"));
        if cors.allow_credentials {
            headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if request.method() != Method::OPTIONS {
            return Some(Box::new(Self::Allowed(headers)));
        }

        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS));
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, cors.allowed_headers.join(",").try_into().ok()?);
        headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(PREFLIGHT_S));
        Some(Box::new(Self::Preflight(headers)))
    }
}
