//! Describes where the proof of an ACME challenge is fetched from. The driver only fetches the proof, and the
//! PKI engine verifies it.

use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The type of an ACME challenge. It determines what the request's `url` holds, and what the response's body
/// is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeType {
    /// `url` is a URL, and the body is the document there.
    #[serde(rename = "http-01")]
    Http,
    /// `url` is a DNS name, and the body has the values of its TXT records, one on each line.
    #[serde(rename = "dns-01")]
    Dns,
    /// `url` is a host or an address, and the body is the certificate that it presents, in DER.
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn,
}

/// The settings for fetching the proof of one challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub challenge_type: ChallengeType,
    /// The DNS resolver to ask. `None` selects the name servers of the node's system.
    pub resolver: Option<SocketAddr>,
    /// The networks that may be connected to. If empty, all addresses are allowed except loopback, link-local
    /// and multicast ones, and the clouds' metadata services. The node's other addresses are allowed too.
    pub permitted: Vec<IpNet>,
    /// The networks that must not be connected to, even if they are permitted.
    pub excluded: Vec<IpNet>,
    /// Whether the ACME account has neither an external account binding nor a certificate. Such probes wait
    /// in a queue of their own.
    pub is_for_stranger: bool,
}
