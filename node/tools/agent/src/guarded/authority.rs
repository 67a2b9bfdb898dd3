//! The certificate authority of one proxy. It can vouch only for the guarded hosts, and its key is dropped as soon as
//! it has signed their certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CidrSubnet, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints,
};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::TlsAcceptor;

use super::keys::Key;
use super::message::BoxError;
use super::routing::LOOPBACK;

/// A name that no host has. It is in the constraints, because they would allow all DNS names if they had only addresses.
/// It is in each certificate, because GnuTLS takes the subject for a DNS name if there is no other.
const NOWHERE: &str = "conclave.invalid";
/// Apple's verifier refuses certificates that last longer than 825 days.
const LIFETIME: Duration = Duration::from_hours(800 * 24);
/// How far the certificates are backdated, in case the clock is set back.
const BACKDATING: Duration = Duration::from_hours(24);

pub struct Authority {
    /// The authority's certificate.
    pub pem: String,
    /// The servers' settings, by host name. Each host has a certificate of its own, so that no client of HTTP/2 sends
    /// the requests for several hosts over one connection.
    acceptors: BTreeMap<String, TlsAcceptor>,
}

impl Authority {
    /// Makes an authority, and certificates for the hosts of `keys` and for the proxy's own address.
    pub fn new(keys: &[Key]) -> Result<Self, BoxError> {
        let names: BTreeSet<&str> =
            keys.iter().flat_map(|key| key.destination.host_names()).chain([LOOPBACK]).collect();

        // The subject is random, because a bundle has several such authorities if one run starts another.
        let subject = format!("Conclave guarded keys {}", hex::encode(rand::random::<[u8; 8]>()));
        let mut own = parameters(&subject, &[])?;
        own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        own.name_constraints = Some(NameConstraints {
            permitted_subtrees: names.iter().copied().chain([NOWHERE]).map(subtree).collect(),
            excluded_subtrees: Vec::new(),
        });
        let issuer = CertifiedIssuer::self_signed(own, new_key()?)?;

        let mut acceptors = BTreeMap::new();
        for name in names {
            acceptors.insert(name.to_owned(), acceptor(name, &issuer)?);
        }
        Ok(Self { pem: issuer.pem(), acceptors })
    }

    /// Returns the settings of a server with this name, which has neither a port nor brackets.
    pub fn acceptor(&self, name: &str) -> Option<&TlsAcceptor> {
        self.acceptors.get(name)
    }
}

fn acceptor(name: &str, issuer: &CertifiedIssuer<'_, KeyPair>) -> Result<TlsAcceptor, BoxError> {
    let mut server = parameters("Conclave guarded host", &[name, NOWHERE])?;
    server.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // Python refuses a certificate without this extension.
    server.use_authority_key_identifier_extension = true;
    let key = new_key()?;
    let certificate = server.signed_by(&key, issuer)?;

    let mut config = ServerConfig::builder_with_provider(conclave_tls::provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        )?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn parameters(subject: &str, names: &[&str]) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string)))?;
    parameters.distinguished_name.push(DnType::CommonName, subject);
    parameters.not_before = (SystemTime::now() - BACKDATING).into();
    parameters.not_after = (SystemTime::now() + LIFETIME).into();
    Ok(parameters)
}

fn subtree(name: &str) -> GeneralSubtree {
    match name.parse() {
        Ok(IpAddr::V4(address)) => GeneralSubtree::IpAddress(CidrSubnet::V4(address.octets(), [u8::MAX; 4])),
        Ok(IpAddr::V6(address)) => GeneralSubtree::IpAddress(CidrSubnet::V6(address.octets(), [u8::MAX; 16])),
        Err(_) => GeneralSubtree::DnsName(name.to_owned()),
    }
}
