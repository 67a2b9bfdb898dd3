//! Makes the head of the request that the provider gets.

use conclave_cloud::http::Url;
use conclave_kernel::Error;
use conclave_kernel::outbound::Outbound;
use conclave_proto::frames::RequestHead;
use conclave_proto::secret::Secret;
use http::header::{ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderValue, Method};

/// The headers that concern only one connection.
const HOP_HEADERS: [&str; 9] = [
    "connection",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
/// The headers that the relay sets itself, and those that ask for a response in pieces or in an encoding, where a key
/// could not be masked.
const DROPPED_HEADERS: [&str; 10] = [
    "accept-charset",
    "accept-encoding",
    "content-length",
    "expect",
    "host",
    "if-range",
    "range",
    "request-range",
    "sec-websocket-extensions",
    "trailer",
];

/// A request that has its key. It has no `Debug` for that reason.
pub struct Request {
    pub(crate) url: Url,
    pub(crate) method: Method,
    pub(crate) headers: HeaderMap,
    /// The length of the body, if the program has announced it.
    pub(crate) length: Option<u64>,
    pub(crate) is_websocket: bool,
    pub(crate) placeholder: String,
    pub(crate) key: Secret<String>,
    pub(crate) outbound: Outbound,
}

impl Request {
    /// Makes the request of `head` for the checked `host` and `port`. `filled` is the position of the header that carries
    /// the key, and its new value.
    pub fn new(
        head: &RequestHead,
        (host, port): (&str, u16),
        filled: (usize, &str),
        key: Secret<String>,
        outbound: Outbound,
    ) -> Result<Self, Error> {
        // One name gives the address, the name in the certificate and the header Host.
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let url = Url::parse(&format!("https://{host}:{port}{}", head.target)).ok();
        let url = url
            .filter(|url| url.host_str() == Some(host.as_str()) && url.port_or_known_default() == Some(port));
        let url = url.ok_or_else(|| Error::invalid("the host and the path do not make a URL"))?;
        let method = Method::from_bytes(head.method.as_bytes())
            .map_err(|_| Error::invalid("the method is invalid"))?;

        let mut headers = HeaderMap::with_capacity(head.headers.len());
        for (position, (name, value)) in head.headers.iter().enumerate() {
            if position == filled.0 {
                let value = HeaderValue::from_str(filled.1);
                let mut value = value.map_err(|_| Error::invalid("the key cannot stand in a header"))?;
                value.set_sensitive(true);
                headers.append(name, value);
            } else if !DROPPED_HEADERS.contains(&name.as_str()) {
                headers.append(name, value.clone());
            }
        }
        remove_hop_headers(&mut headers);
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));

        let is_websocket = method == Method::GET && is_websocket(&head.headers);
        if is_websocket {
            add_websocket_headers(&mut headers);
        }
        let length = announced_length(&head.headers)?;
        Ok(Self {
            url,
            method,
            headers,
            length,
            is_websocket,
            placeholder: head.placeholder.clone(),
            key,
            outbound,
        })
    }

    /// Sets the headers that say where the body ends.
    pub(crate) fn declare_body(&mut self, has_body: bool) -> Result<(), Error> {
        let expects_body = [Method::POST, Method::PUT, Method::PATCH].contains(&self.method);
        match self.length {
            Some(length) if (length > 0) != has_body => {
                return Err(Error::invalid(
                    "the body does not have the length that Content-Length announces",
                ));
            }
            Some(length) => drop(self.headers.insert(CONTENT_LENGTH, length.into())),
            None if has_body => {
                drop(self.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked")))
            }
            None if expects_body => drop(self.headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"))),
            None => {}
        }

        // A server that ignores this body would take it for the beginning of the next request, which has the key.
        if has_body && !expects_body {
            self.headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(())
    }
}

fn announced_length(headers: &HeaderMap) -> Result<Option<u64>, Error> {
    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    let Some(first) = values.next() else { return Ok(None) };
    let length = first.to_str().ok().and_then(|text| text.parse().ok()).filter(|_| values.next().is_none());
    length.map(Some).ok_or_else(|| Error::invalid("Content-Length must be one number"))
}

pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

pub(crate) fn add_websocket_headers(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// Removes the headers that concern only one connection, including those that `Connection` names.
pub(crate) fn remove_hop_headers(headers: &mut HeaderMap) {
    for name in listed(headers, "connection").iter().map(String::as_str).chain(HOP_HEADERS) {
        headers.remove(name);
    }
}

/// Returns the items of a header that is a list, in lower case.
pub(crate) fn listed(headers: &HeaderMap, name: &str) -> Vec<String> {
    let mut items = Vec::new();
    for value in headers.get_all(name) {
        let text = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
        items.extend(text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned));
    }
    items
}
