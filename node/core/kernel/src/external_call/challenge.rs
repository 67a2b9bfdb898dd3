//! Where the proof of an ACME challenge is fetched from. The driver only fetches it; the PKI engine judges it.

use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Each type says what the request's `url` is, and what the response's body is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeType {
    /// A URL, and the document there.
    #[serde(rename = "http-01")]
    Http,
    /// The name of TXT records, and their values, a line each.
    #[serde(rename = "dns-01")]
    Dns,
    /// A host or an address, and the certificate that it shows, in DER.
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub challenge_type: ChallengeType,
    /// `None`: the name servers of the node's system.
    pub resolver: Option<SocketAddr>,
    /// The networks that may be connected to; empty: all that are not the node's own or its link's.
    pub permitted: Vec<IpNet>,
    pub excluded: Vec<IpNet>,
    /// The account has neither a binding nor a certificate. Such probes wait in a queue of their own.
    pub is_for_stranger: bool,
}
