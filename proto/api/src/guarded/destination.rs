//! Where a guarded key may be sent.

use std::net::Ipv6Addr;

use conclave_schema::{Invalid, Response};
use serde::{Deserialize, Serialize};

use super::presets::{PRESETS, Preset};
use super::{GuardRequest, rule};

const HTTPS_PORT: u16 = 443;
/// Maximum number of a key's hosts, and of its headers.
const NAMES_MAX: usize = 16;
/// Maximum number of the rules that allow, and of those that deny.
const RULES_MAX: usize = 64;
/// Maximum length of a host's or a header's name, in bytes.
const NAME_BYTES_MAX: usize = 253;
/// The headers that say where a request goes, and how it and its response are sent. They cannot carry a key.
const TRANSPORT_HEADERS: [&str; 11] = [
    "accept-encoding",
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-authorization",
    "range",
    "te",
    "transfer-encoding",
    "upgrade",
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Response, Serialize, Deserialize)]
pub struct Destination {
    /// The preset that the key was guarded with.
    #[api(omit_empty)]
    pub preset: String,
    /// The only hosts that get the key, each with its port.
    pub hosts: Vec<String>,
    /// The headers that may carry the key, in lower case.
    pub headers: Vec<String>,
    /// If there are any, only these requests get the key.
    #[api(omit_empty)]
    pub allow: Vec<String>,
    /// These requests never get the key.
    #[api(omit_empty)]
    pub deny: Vec<String>,
}

impl Destination {
    /// Checks a request, and completes it from its preset.
    pub fn from_request(request: &GuardRequest) -> Result<Self, Invalid> {
        let preset = Preset::find(&request.preset);
        if preset.is_none() && !request.preset.is_empty() {
            let names = Vec::from_iter(PRESETS.iter().map(|preset| preset.name));
            return Err(Invalid::new(format!("name a host, or one of the presets {}", names.join(", "))));
        }

        let hosts = given_or(&request.hosts, preset.map_or(&[], |preset| preset.hosts));
        let headers = given_or(&request.headers, preset.map_or(&["authorization"], |preset| preset.headers));
        let allow = given_or(&request.allow, preset.map_or(&[], |preset| preset.allow));
        let mut deny = given_or(&request.deny, &[]);
        deny.extend(preset.iter().flat_map(|preset| preset.deny));
        if hosts.is_empty() {
            return Err(Invalid::new("a guarded key needs a preset or a host"));
        }

        let host_form =
            "hosts, such as api.example.com or api.example.com:8443, without a scheme, a path or wildcards";
        let header_form = "names of headers, such as X-Api-Key, and none that belongs to the connection";
        let rule_form = "rules such as 'GET /v1/*', with + only as a whole segment and * only at the end";
        Ok(Self {
            preset: request.preset.clone(),
            hosts: normalize_all(&hosts, normalize_host, NAMES_MAX, host_form)?,
            headers: normalize_all(&headers, normalize_header, NAMES_MAX, header_form)?,
            allow: normalize_all(&allow, rule::normalize, RULES_MAX, rule_form)?,
            deny: normalize_all(&deny, rule::normalize, RULES_MAX, rule_form)?,
        })
    }

    pub fn preset(&self) -> Option<&'static Preset> {
        Preset::find(&self.preset)
    }

    /// Whether `authority`, which is a host with or without a port, may get the key.
    pub fn has_host(&self, authority: &str) -> bool {
        normalize_host(authority).is_some_and(|host| self.hosts.contains(&host))
    }

    /// Returns the hosts without ports and brackets.
    pub fn host_names(&self) -> impl Iterator<Item = &str> {
        self.hosts.iter().filter_map(|host| Some(split_host(host)?.0))
    }

    /// Lists the hosts for people.
    pub fn shown_hosts(&self) -> String {
        Vec::from_iter(self.hosts.iter().map(|host| host.strip_suffix(":443").unwrap_or(host))).join(", ")
    }

    /// Whether every request that gets the key at `other` would also get it here.
    pub fn covers(&self, other: &Self) -> bool {
        let covers_rules = |wide: &[String], narrow: &[String]| {
            narrow.iter().all(|narrow| wide.iter().any(|wide| rule::covers(wide, narrow)))
        };
        let allows_as_much =
            self.allow.is_empty() || (!other.allow.is_empty() && covers_rules(&self.allow, &other.allow));
        other.hosts.iter().all(|host| self.hosts.contains(host))
            && other.headers.iter().all(|header| self.headers.contains(header))
            && allows_as_much
            && covers_rules(&other.deny, &self.deny)
    }
}

fn given_or<'a>(given: &'a [String], default: &[&'static str]) -> Vec<&'a str> {
    if given.is_empty() { default.to_vec() } else { given.iter().map(String::as_str).collect() }
}

/// Normalizes the items of a list, and drops repeated ones. The error does not repeat an item, which may be a value that
/// was typed in the wrong place.
fn normalize_all(
    items: &[&str],
    normalize: fn(&str) -> Option<String>,
    count_max: usize,
    form: &str,
) -> Result<Vec<String>, Invalid> {
    let malformed = || Invalid::new(format!("a guarded key takes up to {count_max} {form}"));
    if items.len() > count_max {
        return Err(malformed());
    }

    let mut all = Vec::new();
    for item in items {
        let item = normalize(item).ok_or_else(malformed)?;
        if !all.contains(&item) {
            all.push(item);
        }
    }
    Ok(all)
}

/// Returns a host in lower case and with its port, or `None` if the text is anything else.
pub fn normalize_host(text: &str) -> Option<String> {
    let (name, port) = split_host(text)?;
    if text.starts_with('[') {
        return Some(format!("[{}]:{port}", name.parse::<Ipv6Addr>().ok()?));
    }
    let is_valid = name.len() <= NAME_BYTES_MAX && name.split('.').all(is_word);
    is_valid.then(|| format!("{}:{port}", name.to_ascii_lowercase()))
}

/// Splits an authority into its host, without brackets, and its port.
pub(super) fn split_host(text: &str) -> Option<(&str, u16)> {
    let (name, rest) = match text.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => text.split_at(text.find(':').unwrap_or(text.len())),
    };
    if rest.is_empty() {
        return Some((name, HTTPS_PORT));
    }

    let digits = rest.strip_prefix(':').filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    Some((name, digits.parse().ok().filter(|port| *port != 0)?))
}

fn normalize_header(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase();
    let is_valid =
        name.len() <= NAME_BYTES_MAX && is_word(&name) && !TRANSPORT_HEADERS.contains(&name.as_str());
    is_valid.then_some(name)
}

/// Whether a text can be a label of a host's name, the name of a header, or a scheme of authentication.
pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}
