//! A request as a backend sees it, whichever wire API it came by.

use std::net::IpAddr;

use bytes::Bytes;
use serde_json::{Map, Value};

use super::Engines;
use super::mfa_codes::Codes;
use super::read_rights::ReadRights;
use crate::Operation;
use crate::effect::EffectResults;
use crate::external_call::ExternalResponses;
use crate::external_change::ChangeResult;
use crate::password_hash::PasswordDone;
use crate::plan::Requester;
use crate::query::Query;

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub operation: Operation,
    /// A read whose answer goes without its body.
    pub is_head: bool,
    /// Below the mount, decoded, without a leading slash; lists may end in one slash.
    pub path: &'a str,
    /// With the mount.
    pub full_path: &'a str,
    /// That of the endpoint, once the request is routed: see [`Request::param`].
    pub pattern: &'static str,
    pub query: &'a Query,
    /// Empty if there is none, or if the endpoint takes a raw body.
    pub body: &'a Map<String, Value>,
    /// Empty unless the endpoint takes a raw body.
    pub raw_body: &'a [u8],
    /// Those of the headers that the endpoint has asked for and the client has sent.
    pub headers: &'a [(String, String)],
    pub requester: Requester<'a>,
    /// The client's address, if it is known.
    pub from: Option<IpAddr>,
    /// The client's certificates from the TLS handshake, its own first; `None`: there was no handshake.
    pub certificates: Option<&'a [Bytes]>,
    /// Second factors that were sent with a login.
    pub codes: &'a Codes,
    /// Of the effects that earlier decisions about this request have asked for.
    pub results: &'a EffectResults,
    /// For an engine that reads from another engine's mount.
    pub engines: Engines,
    /// For references between secrets. `None`: all are refused.
    pub read_rights: Option<&'a dyn ReadRights>,
}

impl<'a> Request<'a> {
    /// A request of a caller of whom nothing is known, before any effect.
    pub fn new(operation: Operation, path: &'a str, query: &'a Query, body: &'a Map<String, Value>) -> Self {
        Self {
            operation,
            is_head: false,
            path,
            full_path: path,
            pattern: "",
            query,
            body,
            raw_body: &[],
            headers: &[],
            requester: Requester::default(),
            from: None,
            certificates: None,
            codes: Codes::none(),
            results: EffectResults::none(),
            engines: Engines(&[]),
            read_rights: None,
        }
    }

    /// The segment that `{name}` stands for in the endpoint's pattern. `{path}` gives all the rest, with its last slash.
    /// Empty if the pattern has no such name.
    pub fn param(&self, name: &str) -> &'a str {
        let mut rest = self.path;
        for part in self.pattern.split('/') {
            let (segment, after) = rest.split_once('/').unwrap_or((rest, ""));
            if part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) == Some(name) {
                return if name == "path" { rest } else { segment };
            }
            rest = after;
        }
        ""
    }

    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.iter().find(|(sent, _)| sent == name).map(|(_, value)| value.as_str())
    }

    pub fn responses(&self) -> &'a ExternalResponses {
        &self.results.responses
    }

    pub fn password(&self) -> Option<&'a PasswordDone> {
        self.results.password.as_ref()
    }

    /// The result of the last change in another system.
    pub fn changed(&self) -> Option<&'a ChangeResult> {
        self.results.change.as_deref()
    }
}
