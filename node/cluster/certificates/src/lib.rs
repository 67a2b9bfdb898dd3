//! The identity of a node: the cluster's certificate authority, this node's key and certificate, and the TLS built on them.
//!
//! - [`ca`]: makes the cluster's authority and issues node certificates;
//! - [`authorities`]: the stages of replacing that authority;
//! - [`pin`]: which of a member's keys is current;
//! - [`Possession`]: the proof that a node has a member's key, current or not;
//! - [`FileCertificate`]: the operator's own certificate for the API;
//! - [`peer`]: the name a certificate gives its holder: one cluster, one node;
//! - [`store`]: the identity on disk, replaced as a whole or not at all;
//! - [`tls`]: rustls configurations for the cluster port, the API port and joining.
//!
//! A certificate identifies the caller, and never says what it may do: membership decides that (I10), in
//! the Raft crate's `server` module. A node's private keys go only to rustls and into files with mode 0600.

pub mod authorities;
pub mod ca;
mod file_certificate;
mod handshake;
pub mod peer;
pub mod pin;
mod possession;
pub mod store;
pub mod tls;

pub use authorities::Authorities;
pub use ca::{CaFingerprint, ClusterCa, certificate_der, public_key_of_request, validity_of};
pub use file_certificate::FileCertificate;
pub use handshake::{ClientCertificates, Handshake};
pub use peer::{ClusterId, PeerIdentity};
pub use pin::{KeyOrigin, KeyPin};
pub use possession::Possession;
pub use store::{Identity, IdentityStore, NodeKey};
pub use tls::{Link, LiveTls};

/// The errors of an identity. Their messages name files and reasons, never key material.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{action} {path}: {source}")]
    Io { action: &'static str, path: std::path::PathBuf, source: std::io::Error },
    #[error("the certificate is not valid: {0}")]
    Certificate(String),
    #[error("the certificate request is not valid: {0}")]
    Request(String),
    #[error("the private key is not valid")]
    Key,
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    #[error("{0:?} is neither a DNS name nor an IP address")]
    Name(String),
    #[error("the certificate names {found}, expected {expected}")]
    WrongHolder { expected: String, found: String },
    #[error("the identity file {path} is damaged: {reason}")]
    Damaged { path: std::path::PathBuf, reason: String },
    #[error(
        "copies from different times were mixed, and have left identities of several clusters: {0}. Move \
         away the identities of clusters that this node no longer belongs to, or restore the newest copy \
         into an empty directory"
    )]
    SeveralClusters(String),
    #[error("this node is not a member of a cluster yet")]
    NotMember,
    #[error("this node has no key for its peers until it is unsealed")]
    NoPeerKey,
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
}
