//! Decides whether a request gets a guarded key, and fills the key into its header.
//!
//! Only a header that is nothing but the placeholder is filled. Anywhere else, a provider might store the value or send it
//! back in a form that cannot be masked.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_proto::secret::Secret;
use zeroize::Zeroizing;

use super::destination::{Destination, is_word, normalize_host, split_host};
use super::rule;

/// The methods that echo a request, or open a tunnel.
const REFUSED_METHODS: [&str; 3] = ["CONNECT", "TRACE", "TRACK"];
/// The headers with which some servers take another method or path than that of the request.
const OVERRIDING_HEADERS: [&str; 5] =
    ["x-http-method", "x-http-method-override", "x-method-override", "x-original-url", "x-rewrite-url"];
/// The query parameters that do the same.
const OVERRIDING_PARAMETERS: [&str; 2] = ["_method", "$httpMethod"];

/// A request that a program wants to send with a guarded key.
#[derive(Clone, Copy)]
pub struct Outgoing<'a> {
    /// The host, with or without a port.
    pub host: &'a str,
    pub method: &'a str,
    /// The path and the query, as they are sent.
    pub target: &'a str,
    pub headers: &'a [(&'a str, &'a [u8])],
}

/// Where a request goes, and the header that has the key.
#[derive(Debug)]
pub struct Filled {
    /// The name to resolve, and to verify in the certificate. An IPv6 address has no brackets.
    pub host: String,
    pub port: u16,
    /// The position of the header among those of the request.
    pub header_index: usize,
    pub header_value: Secret<String>,
    /// The texts that the response must not show.
    pub masks: Vec<Secret<String>>,
}

/// Why a request does not get the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The request is well-formed, but the key is not for it.
    NotAllowed(String),
    Malformed(&'static str),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAllowed(text) => f.write_str(text),
            Self::Malformed(text) => f.write_str(text),
        }
    }
}

/// How a header carries the placeholder.
enum Carrier<'a> {
    /// The placeholder follows this text, which is empty or a scheme with a space.
    Plain(&'a str),
    /// The placeholder is the user or the password of Basic authentication, and stands between these bytes.
    Basic { before: Vec<u8>, after: Vec<u8> },
}

impl<'a> Carrier<'a> {
    fn parse(header: &'a [u8], placeholder: &str) -> Option<Self> {
        let header = str::from_utf8(header).ok()?.trim_matches([' ', '\t']);
        let Some((scheme, credential)) = header.split_once(' ') else {
            return (header == placeholder).then_some(Self::Plain(""));
        };
        let credential = credential.trim_start_matches(' ');
        if credential == placeholder {
            return is_word(scheme).then(|| Self::Plain(&header[..=scheme.len()]));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }

        let pair = STANDARD.decode(credential).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        if pair[colon + 1..] == *placeholder.as_bytes() {
            return Some(Self::Basic { before: pair[..=colon].to_vec(), after: Vec::new() });
        }
        (pair[..colon] == *placeholder.as_bytes())
            .then(|| Self::Basic { before: Vec::new(), after: pair[colon..].to_vec() })
    }

    /// Returns the header with the value, and the texts to mask.
    fn fill(&self, value: &str) -> (Secret<String>, Vec<Secret<String>>) {
        let mut masks = vec![Secret::new(value.to_owned())];
        let header = match self {
            Self::Plain(scheme) => [*scheme, value].concat(),
            Self::Basic { before, after } => {
                let pair = Zeroizing::new([before.as_slice(), value.as_bytes(), after.as_slice()].concat());
                let encoded = Secret::new(STANDARD.encode(pair.as_slice()));
                let header = ["Basic ", encoded.expose().as_str()].concat();
                masks.push(encoded);
                header
            }
        };
        (Secret::new(header), masks)
    }
}

impl Destination {
    /// Returns the position of the first declared header that carries the placeholder.
    pub fn find_carrier(&self, placeholder: &str, headers: &[(&str, &[u8])]) -> Option<usize> {
        self.carrier(placeholder, headers).map(|(index, _)| index)
    }

    fn carrier<'h>(&self, placeholder: &str, headers: &[(&str, &'h [u8])]) -> Option<(usize, Carrier<'h>)> {
        headers.iter().enumerate().find_map(|(index, &(name, value))| {
            self.headers.iter().find(|own| own.eq_ignore_ascii_case(name))?;
            Some((index, Carrier::parse(value, placeholder)?))
        })
    }

    /// Checks a request, and returns its header with `value` in place of `placeholder`.
    pub fn fill(&self, placeholder: &str, value: &str, request: &Outgoing<'_>) -> Result<Filled, Refusal> {
        let authority = normalize_host(request.host).filter(|host| self.hosts.contains(host));
        let Some((host, port)) = authority.as_deref().and_then(split_host) else {
            return Err(Refusal::NotAllowed(format!("the key works only at {}", self.shown_hosts())));
        };
        for (_, named) in request.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("host")) {
            if str::from_utf8(named).ok().and_then(normalize_host) != authority {
                return Err(Refusal::Malformed(
                    "the header Host names another host than the request goes to",
                ));
            }
        }

        if !rule::is_method(request.method) || REFUSED_METHODS.contains(&request.method) {
            return Err(Refusal::NotAllowed("the key is never sent with this method".to_owned()));
        }
        let is_printable = request.target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
        if !request.target.starts_with('/') || !is_printable {
            return Err(Refusal::Malformed("the path must begin with a slash, and be percent-encoded"));
        }
        if !self.allow.is_empty() || !self.deny.is_empty() {
            self.check_rules(request)?;
        }

        let (header_index, carrier) = self.carrier(placeholder, request.headers).ok_or(Refusal::Malformed(
            "the key's header must be exactly the placeholder, alone or after a scheme such as Bearer, or have it \
             as the user or the password of Basic authentication",
        ))?;
        let (header_value, masks) = carrier.fill(value);
        Ok(Filled { host: host.to_owned(), port, header_index, header_value, masks })
    }

    fn check_rules(&self, &Outgoing { method, target, headers, .. }: &Outgoing<'_>) -> Result<(), Refusal> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = rule::unambiguous_path(path).ok_or(Refusal::Malformed(
            "the key has rules for paths, so a path cannot have dot segments, empty segments or encoded separators",
        ))?;

        let is_among = |names: &[&str], name: &str| names.iter().any(|own| own.eq_ignore_ascii_case(name));
        let has_header =
            headers.iter().any(|(name, _)| is_among(&OVERRIDING_HEADERS, &name.replace('_', "-")));
        let has_parameter = query.split(['&', ';']).any(|pair| {
            let name = pair.split_once('=').map_or(pair, |(name, _)| name);
            is_among(&OVERRIDING_PARAMETERS, &percent_encoding::percent_decode_str(name).decode_utf8_lossy())
        });
        if has_header || has_parameter {
            return Err(Refusal::Malformed(
                "the key has rules for paths, so no header or parameter can override the method or the path",
            ));
        }

        if let Some(denial) = self.deny.iter().find(|own| rule::matches_loosely(own, method, &path)) {
            return Err(Refusal::NotAllowed(format!("the key is never sent with '{denial}'")));
        }
        if !self.allow.is_empty() && !self.allow.iter().any(|own| rule::matches(own, method, &path)) {
            return Err(Refusal::NotAllowed(format!(
                "the key is sent only with '{}'",
                self.allow.join("', '")
            )));
        }
        Ok(())
    }
}
