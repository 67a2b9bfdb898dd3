//! rustls configurations: the cluster port, the API port, and joining.
//!
//! - Cluster port: TLS 1.3, certificates on both sides, and the caller usually expects one specific node.
//! - API port: TLS 1.2 and 1.3. The chain includes the authority's certificate, so that a join token can pin it.
//! - Joining: no authority is known yet; the chain must end in the one whose fingerprint the join token carries.
//!
//! Every server's certificate is verified, and so is every client's at the cluster port. By default the API
//! port accepts any client certificate, which a login verifies later. No cluster session is resumed, because a
//! resumed session would skip the certificate check.
//!
//! Between members the dates of a certificate are ignored, so that nodes which were off for months find each
//! other and can renew. This is safe, because the membership says which nodes and keys are accepted. Dates are
//! also ignored when nodes compare their data. A joining node checks them, because it knows no membership yet.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore,
    ServerConfig, SignatureScheme,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use super::NodeKey;
use super::ca::{first_certificate, is_for_peers, is_signed_by_any, validity_of_der};
use super::{CaFingerprint, ClusterId, Identity, IdentityError, PeerIdentity};

const ALPN_HTTP2: &[u8] = b"h2";
const ALPN_HTTP1: &[u8] = b"http/1.1";
const ALPN_RAFT: &[u8] = b"conclave-raft/1";
const ALPN_CALLS: &[u8] = b"conclave-calls/1";
/// An ALPN protocol that a client offers at the API port to say that it can verify only the cluster's own
/// certificates. The server never selects it.
const ALPN_PINNED: &[u8] = b"conclave-pinned/1";

/// The purpose of a connection on the cluster port, agreed upon in the handshake (ALPN).
///
/// The two are served by different runtimes, so that forwarded requests never delay a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Link {
    /// Raft's own messages, pings, proposals, and requests for the read index.
    Raft,
    /// Everything else that nodes ask each other.
    Calls,
}

impl Link {
    /// Returns the link that the handshake's ALPN protocol names, or `None` if the client offered no link.
    pub fn negotiated(alpn: Option<&[u8]>) -> Option<Self> {
        match alpn {
            Some(ALPN_RAFT) => Some(Self::Raft),
            Some(ALPN_CALLS) => Some(Self::Calls),
            _ => None,
        }
    }

    fn alpn(self) -> Vec<u8> {
        match self {
            Self::Raft => ALPN_RAFT.to_vec(),
            Self::Calls => ALPN_CALLS.to_vec(),
        }
    }
}

/// Whether a certificate must be valid now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dates {
    Checked,
    /// Only for a caller that checks the holder against the membership.
    Ignored,
}

/// The TLS configuration of a node's identity. Renewal, init and join replace it while connections are open.
pub struct LiveTls {
    provider: Arc<CryptoProvider>,
    current: ArcSwap<Material>,
}

/// The keys, certificates and configuration that are built once for each identity.
struct Material {
    identity: Identity,
    /// The certificate for API clients.
    for_api: Arc<CertifiedKey>,
    /// The certificate for peers. While there is no key for peers, this is the API's certificate.
    for_peers: Arc<CertifiedKey>,
    /// The CAs that peers trust. While there is no key for peers, these are the CAs that API clients trust.
    roots: Arc<RootCertStore>,
    /// The configuration of the cluster port. `None` before init or join, and without a key for peers.
    cluster_server: Option<Arc<ServerConfig>>,
}

impl LiveTls {
    /// # Errors
    /// [`IdentityError::Tls`] if the key or a certificate is not usable.
    pub fn new(identity: Identity) -> Result<Arc<Self>, IdentityError> {
        let provider = Arc::new(conclave_tls::provider());
        let material = Material::new(&provider, identity)?;
        Ok(Arc::new(Self { provider, current: ArcSwap::from_pointee(material) }))
    }

    /// Uses `identity` for all connections from now on. Open connections stay.
    ///
    /// # Errors
    /// As [`LiveTls::new`]; the old identity then stays in use.
    pub fn replace(&self, identity: Identity) -> Result<(), IdentityError> {
        self.current.store(Arc::new(Material::new(&self.provider, identity)?));
        Ok(())
    }

    pub fn identity(&self) -> Identity {
        self.current.load().identity.clone()
    }

    /// This node's cluster and node id.
    ///
    /// # Errors
    /// [`IdentityError::NotMember`] before init or join.
    pub fn peer(&self) -> Result<PeerIdentity, IdentityError> {
        self.current.load().identity.peer().ok_or(IdentityError::NotMember)
    }

    /// Configures one incoming cluster connection. It requires TLS 1.3 and a client certificate of this
    /// cluster, whose dates are ignored.
    ///
    /// # Errors
    /// [`IdentityError::NotMember`] before init or join. [`IdentityError::NoPeerKey`] while the node has no key
    /// for the cluster port.
    pub fn cluster_server(&self) -> Result<Arc<ServerConfig>, IdentityError> {
        self.peer()?;
        self.current.load().cluster_server.clone().ok_or(IdentityError::NoPeerKey)
    }

    /// Whether this node is a member that has no key for the cluster port, and so cannot talk to its peers.
    pub fn lacks_peer_key(&self) -> bool {
        matches!(self.cluster_server(), Err(IdentityError::NoPeerKey))
    }

    /// Returns the holder of a certificate for the cluster port, if a CA that is trusted now has issued it.
    pub fn verify_peer(&self, certificate: &CertificateDer<'_>) -> Result<PeerIdentity, IdentityError> {
        let algorithms = &self.provider.signature_verification_algorithms;
        Ok(verify_peer_certificate(certificate, &self.current.load().roots, algorithms)?)
    }

    /// Like [`LiveTls::verify_peer`], but also accepts a certificate that is only for the API.
    pub(crate) fn verify_holder(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> Result<PeerIdentity, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_node_certificate(
            certificate,
            &[],
            &self.current.load().roots,
            validity_start(certificate)?,
            algorithms,
        )
    }

    /// Whether a CA that this node trusts for its peers has made `signature` by [`super::ClusterCa::sign`].
    pub fn is_signed_by_ca(&self, statement: &[u8], signature: &[u8]) -> bool {
        let Some(credential) = self.identity().peer_credential() else { return false };
        is_signed_by_any(&credential.ca_pem, &self.provider, statement, signature)
    }

    /// Configures one connection to the cluster port of node `node_id`. Any other node is refused. With
    /// `None`, every node of this cluster is accepted.
    ///
    /// # Errors
    /// [`IdentityError::NotMember`] before init or join.
    pub fn cluster_client(
        &self,
        node_id: impl Into<Option<u64>>,
        link: Link,
    ) -> Result<Arc<ClientConfig>, IdentityError> {
        let material = self.current.load();
        let own = material.identity.peer().ok_or(IdentityError::NotMember)?;
        let expectation =
            ThisNode { cluster_id: own.cluster_id, node_id: node_id.into(), roots: material.roots.clone() };
        let verifier = Verifier { expectation, algorithms: self.provider.signature_verification_algorithms };
        let own_certificate = SingleCertAndKey::from(material.for_peers.clone());

        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(own_certificate));
        config.alpn_protocols = vec![link.alpn()];
        config.enable_sni = false;
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    /// Configures a client for the API port of any node of this cluster, even across a renewal of the CA.
    ///
    /// # Errors
    /// As [`pinned_client`].
    pub fn api_client(&self, dates: Dates) -> Result<ClientConfig, IdentityError> {
        api_client(AnyNode { roots: self.current.load().roots.clone(), dates })
    }

    /// Configures the API port. The result never goes stale: each handshake uses the current certificate.
    ///
    /// # Errors
    /// [`IdentityError::Tls`] if the provider lacks a protocol version.
    pub fn api_server(self: &Arc<Self>) -> Result<Arc<ServerConfig>, IdentityError> {
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
            .with_client_cert_verifier(conclave_tls::client_verifier(None))
            .with_cert_resolver(Arc::new(ApiCertificateResolver { operator: None, live: self.clone() }));
        config.alpn_protocols = vec![ALPN_HTTP2.to_vec(), ALPN_HTTP1.to_vec()];
        Ok(Arc::new(config))
    }

    /// Returns a copy of `api`, which is a configuration with the operator's certificate. In the copy, clients
    /// that pin the cluster's CA get this node's own certificate instead.
    pub fn beside(self: &Arc<Self>, api: &ServerConfig) -> Arc<ServerConfig> {
        let mut config = api.clone();
        config.cert_resolver = Arc::new(ApiCertificateResolver {
            operator: Some(Arc::clone(&api.cert_resolver)),
            live: Arc::clone(self),
        });
        Arc::new(config)
    }
}

impl fmt::Debug for LiveTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LiveTls({:?})", self.current.load().identity)
    }
}

/// Configures a joining node's client, which trusts only the authority with this fingerprint, at any address.
///
/// The name in the certificate is not compared with the address: the fingerprint already proves that the server
/// is a node of the right cluster.
///
/// # Errors
/// [`IdentityError::Tls`] if the provider lacks a protocol version.
pub fn pinned_client(pin: CaFingerprint) -> Result<ClientConfig, IdentityError> {
    api_client(AnyNodeOfPinnedCa(pin))
}

fn api_client(expectation: impl Expectation + 'static) -> Result<ClientConfig, IdentityError> {
    let provider = Arc::new(conclave_tls::provider());
    let verifier = Verifier { expectation, algorithms: provider.signature_verification_algorithms };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN_HTTP2.to_vec(), ALPN_HTTP1.to_vec(), ALPN_PINNED.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

impl Material {
    fn new(provider: &Arc<CryptoProvider>, identity: Identity) -> Result<Self, IdentityError> {
        let (for_api, roots) =
            chain_and_roots(provider, identity.key(), identity.certificate_pem(), identity.ca_pem())?;

        // A provisional identity has no peers, although its certificate allows client authentication.
        let is_member = identity.peer().is_some();
        let credential = if is_member { identity.peer_credential() } else { None };
        let Some(credential) = credential else {
            let for_peers = for_api.clone();
            return Ok(Self { identity, for_api, for_peers, roots, cluster_server: None });
        };

        let (for_peers, roots) =
            chain_and_roots(provider, &credential.key, &credential.certificate_pem, &credential.ca_pem)?;
        let cluster_server = Some(Arc::new(cluster_server(provider, &roots, &for_peers)?));
        Ok(Self { identity, for_api, for_peers, roots, cluster_server })
    }
}

fn chain_and_roots(
    provider: &CryptoProvider,
    key: &NodeKey,
    certificate_pem: &str,
    ca_pem: &str,
) -> Result<(Arc<CertifiedKey>, Arc<RootCertStore>), IdentityError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca_pem.as_bytes()).map_while(Result::ok));

    // The chain includes the authority, because a joining client must compare it with its pin.
    let chain = vec![first_certificate(certificate_pem)?, first_certificate(ca_pem)?];
    let key = PrivateKeyDer::from_pem_slice(key.pem().expose().as_bytes()).map_err(|_| IdentityError::Key)?;
    Ok((Arc::new(CertifiedKey::from_der(chain, key, provider)?), Arc::new(roots)))
}

fn cluster_server(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    certified: &Arc<CertifiedKey>,
) -> Result<ServerConfig, IdentityError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .map_err(|error| IdentityError::Certificate(error.to_string()))?;
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(DateIgnoringVerifier(verifier)))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified.clone())));
    config.alpn_protocols = vec![Link::Raft.alpn(), Link::Calls.alpn()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Whether the other end's certificate has expired or cannot be read. Handshakes at the cluster port ignore
/// dates, so a caller that needs them checks them with this function.
pub fn peer_has_expired(session: &rustls::CommonState) -> bool {
    let validity = session.peer_certificates().and_then(|chain| validity_of_der(chain.first()?).ok());
    validity.is_none_or(|(_, until)| until < SystemTime::now())
}

/// Returns the start of the certificate's validity. Verifying at that time ignores the dates.
fn validity_start(certificate: &CertificateDer<'_>) -> Result<UnixTime, rustls::Error> {
    let (from, _) = validity_of_der(certificate).map_err(invalid_certificate)?;
    Ok(UnixTime::since_unix_epoch(from.duration_since(UNIX_EPOCH).unwrap_or_default()))
}

/// Verifies a client's certificate in every respect except its dates.
#[derive(Debug)]
struct DateIgnoringVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for DateIgnoringVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.0.verify_client_cert(end_entity, intermediates, validity_start(end_entity)?)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Chooses the certificate at the API port. Clients that pin the cluster's CA get the certificate for peers,
/// because they can verify no other. All other clients get the API's current certificate.
#[derive(Debug)]
struct ApiCertificateResolver {
    /// The operator's own certificate, if there is one.
    operator: Option<Arc<dyn ResolvesServerCert>>,
    live: Arc<LiveTls>,
}

impl ResolvesServerCert for ApiCertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let pins_ca = hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == ALPN_PINNED));
        if pins_ca {
            return Some(self.live.current.load().for_peers.clone());
        }

        match &self.operator {
            Some(operator) => operator.resolve(hello),
            None => Some(self.live.current.load().for_api.clone()),
        }
    }
}

/// Decides whether a server's certificate is trusted, and belongs to the server that the client expects.
trait Expectation: fmt::Debug + Send + Sync {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), rustls::Error>;
}

/// Checks a server's signatures, and that it is the expected one.
#[derive(Debug)]
struct Verifier<E> {
    expectation: E,
    algorithms: WebPkiSupportedAlgorithms,
}

impl<E: Expectation> ServerCertVerifier for Verifier<E> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.expectation.check(end_entity, intermediates, now, &self.algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Expects one specific member of one cluster.
#[derive(Debug)]
struct ThisNode {
    cluster_id: ClusterId,
    /// `None` stands for any node of the cluster.
    node_id: Option<u64>,
    roots: Arc<RootCertStore>,
}

impl Expectation for ThisNode {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), rustls::Error> {
        let found = verify_peer_certificate(end_entity, &self.roots, algorithms)?;
        let expected =
            PeerIdentity { cluster_id: self.cluster_id, node_id: self.node_id.unwrap_or(found.node_id) };
        if found != expected {
            return Err(invalid_certificate(IdentityError::WrongHolder {
                expected: expected.to_string(),
                found: found.to_string(),
            }));
        }
        Ok(())
    }
}

/// Expects any node of this node's cluster.
#[derive(Debug)]
struct AnyNode {
    roots: Arc<RootCertStore>,
    dates: Dates,
}

impl Expectation for AnyNode {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), rustls::Error> {
        let at = match self.dates {
            Dates::Checked => now,
            Dates::Ignored => validity_start(end_entity)?,
        };
        verify_node_certificate(end_entity, intermediates, &self.roots, at, algorithms).map(drop)
    }
}

/// Expects any node of the cluster whose authority has this fingerprint.
#[derive(Debug)]
struct AnyNodeOfPinnedCa(CaFingerprint);

impl Expectation for AnyNodeOfPinnedCa {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), rustls::Error> {
        let pinned = intermediates
            .iter()
            .find(|certificate| CaFingerprint::of(certificate) == self.0)
            .ok_or(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(pinned.clone().into_owned())?;
        verify_node_certificate(end_entity, intermediates, &roots, now, algorithms).map(drop)
    }
}

/// Returns the node that a certificate for the cluster port names, if one of `roots` has issued it. The
/// certificate's dates are ignored.
fn verify_peer_certificate(
    certificate: &CertificateDer<'_>,
    roots: &RootCertStore,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<PeerIdentity, rustls::Error> {
    if !is_for_peers(certificate) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    verify_node_certificate(certificate, &[], roots, validity_start(certificate)?, algorithms)
}

/// Returns the node that a certificate names, if signatures, dates and usage are valid up to one of `roots`.
fn verify_node_certificate(
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<PeerIdentity, rustls::Error> {
    let parsed = ParsedCertificate::try_from(end_entity)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms.all)?;
    PeerIdentity::from_certificate(end_entity).map_err(invalid_certificate)
}

fn invalid_certificate(error: IdentityError) -> rustls::Error {
    rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::{ClusterCa, ClusterId, NodeKey};

    fn authority() -> ClusterCa {
        ClusterCa::generate(ClusterId::random(), SystemTime::now()).unwrap()
    }

    fn member_at(ca: &ClusterCa, node_id: u64, now: SystemTime) -> Identity {
        let key = NodeKey::generate().unwrap();
        let pem = ca.issue(&key.csr_pem().unwrap(), node_id, &["localhost".to_owned()], now).unwrap();
        let peer = PeerIdentity { cluster_id: ca.cluster_id(), node_id };
        Identity::member("n", peer, key, pem, ca.certificate_pem()).unwrap()
    }

    fn member(ca: &ClusterCa, node_id: u64) -> Identity {
        member_at(ca, node_id, SystemTime::now())
    }

    /// Shakes hands over a real socket. Gives the client's error, or the certificate that the server showed.
    async fn shake(server: Arc<ServerConfig>, client: ClientConfig) -> Result<Vec<u8>, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serving = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = TlsAcceptor::from(server).accept(stream).await?;
            // The client learns only from the answer whether the server took its certificate.
            stream.write_all(b"!").await?;
            stream.shutdown().await
        });
        let stream = TcpStream::connect(address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let shaken = async {
            let mut stream = TlsConnector::from(Arc::new(client)).connect(name, stream).await?;
            stream.read_exact(&mut [0]).await?;
            let (_, session) = stream.get_ref();
            Ok::<_, std::io::Error>(session.peer_certificates().unwrap()[0].to_vec())
        };
        let result = shaken.await.map_err(|error| error.to_string());
        let _served = serving.await.unwrap();
        result
    }

    fn client_of(tls: &LiveTls, node_id: u64) -> ClientConfig {
        Arc::unwrap_or_clone(tls.cluster_client(node_id, Link::Calls).unwrap())
    }

    #[tokio::test]
    async fn members_of_one_cluster_meet_on_the_cluster_port() {
        let ca = authority();
        let (one, two) = (LiveTls::new(member(&ca, 1)).unwrap(), LiveTls::new(member(&ca, 2)).unwrap());
        shake(one.cluster_server().unwrap(), client_of(&two, 1)).await.unwrap();
    }

    #[tokio::test]
    async fn another_node_than_the_one_that_is_meant_is_refused() {
        let ca = authority();
        let (one, two) = (LiveTls::new(member(&ca, 1)).unwrap(), LiveTls::new(member(&ca, 2)).unwrap());
        let refused = shake(one.cluster_server().unwrap(), client_of(&two, 3)).await.unwrap_err();
        assert!(refused.contains("WrongHolder"), "{refused}");
    }

    #[tokio::test]
    async fn another_clusters_node_is_refused_by_either_side() {
        let (ours, theirs) = (authority(), authority());
        let one = LiveTls::new(member(&ours, 1)).unwrap();
        let foreign = LiveTls::new(member(&theirs, 1)).unwrap();
        shake(foreign.cluster_server().unwrap(), client_of(&one, 1)).await.unwrap_err();
        shake(one.cluster_server().unwrap(), client_of(&foreign, 1)).await.unwrap_err();
        shake(foreign.api_server().unwrap(), one.api_client(Dates::Ignored).unwrap()).await.unwrap_err();
    }

    #[tokio::test]
    async fn an_expired_node_meets_members_but_nobody_joins_through_it() {
        let ca = authority();
        let long_ago = SystemTime::now() - std::time::Duration::from_secs(31 * 24 * 60 * 60);
        let expired = LiveTls::new(member_at(&ca, 2, long_ago)).unwrap();
        let valid = LiveTls::new(member(&ca, 1)).unwrap();
        shake(expired.cluster_server().unwrap(), client_of(&valid, 2)).await.unwrap();
        shake(valid.cluster_server().unwrap(), client_of(&expired, 1)).await.unwrap();
        shake(expired.api_server().unwrap(), valid.api_client(Dates::Ignored).unwrap()).await.unwrap();
        for strict in [pinned_client(ca.fingerprint()), valid.api_client(Dates::Checked)] {
            let refused = shake(expired.api_server().unwrap(), strict.unwrap()).await.unwrap_err();
            assert!(refused.contains("expired"), "{refused}");
        }
    }

    #[tokio::test]
    async fn nodes_from_before_and_after_a_renewal_of_the_authority_meet() {
        let founded = SystemTime::now() - crate::ca::CA_VALIDITY * 2;
        let ca = ClusterCa::generate(ClusterId::random(), founded).unwrap();
        let old = LiveTls::new(member_at(&ca, 1, founded)).unwrap();
        let new = LiveTls::new(member(&ca.renewed(SystemTime::now()).unwrap().unwrap(), 2)).unwrap();
        shake(new.cluster_server().unwrap(), client_of(&old, 2)).await.unwrap();
        shake(old.cluster_server().unwrap(), client_of(&new, 1)).await.unwrap();
        shake(new.api_server().unwrap(), old.api_client(Dates::Checked).unwrap()).await.unwrap();
    }

    #[tokio::test]
    async fn nodes_whose_clocks_are_a_day_off_either_way_take_each_others_fresh_certificates() {
        let ahead = SystemTime::now() + std::time::Duration::from_secs(2 * 24 * 60 * 60);
        let ca = ClusterCa::generate(ClusterId::random(), ahead).unwrap();
        let fresh = LiveTls::new(member_at(&ca, 2, ahead)).unwrap();
        let other = LiveTls::new(member(&ca, 1)).unwrap();
        shake(fresh.api_server().unwrap(), other.api_client(Dates::Checked).unwrap()).await.unwrap();
    }

    #[tokio::test]
    async fn the_cluster_port_demands_a_certificate() {
        let ca = authority();
        let tls = LiveTls::new(member(&ca, 1)).unwrap();
        let mut nobody = pinned_client(ca.fingerprint()).unwrap();
        nobody.alpn_protocols = vec![Link::Calls.alpn()];
        shake(tls.cluster_server().unwrap(), nobody).await.unwrap_err();
    }

    #[tokio::test]
    async fn a_joining_node_trusts_the_pinned_authority_and_no_other() {
        let (ours, theirs) = (authority(), authority());
        let tls = LiveTls::new(member(&ours, 1)).unwrap();
        shake(tls.api_server().unwrap(), pinned_client(ours.fingerprint()).unwrap()).await.unwrap();
        shake(tls.api_server().unwrap(), pinned_client(theirs.fingerprint()).unwrap()).await.unwrap_err();
        // The pinned authority in the chain is worth nothing if it did not sign the certificate.
        let impostor = member(&theirs, 1);
        let forged = Identity::member(
            "x",
            impostor.peer().unwrap(),
            impostor.key().clone(),
            impostor.certificate_pem(),
            ours.certificate_pem(),
        );
        let forged = LiveTls::new(forged.unwrap()).unwrap();
        shake(forged.api_server().unwrap(), pinned_client(ours.fingerprint()).unwrap()).await.unwrap_err();
    }

    #[tokio::test]
    async fn who_pins_the_authority_is_shown_its_certificate_whatever_the_api_shows_to_others() {
        let (ca, operators) = (authority(), authority());
        let tls = LiveTls::new(member(&ca, 1)).unwrap();
        let shown = LiveTls::new(member(&operators, 7)).unwrap();
        let api = tls.beside(&shown.api_server().unwrap());
        shake(api.clone(), pinned_client(ca.fingerprint()).unwrap()).await.unwrap();
        let mut other = pinned_client(operators.fingerprint()).unwrap();
        other.alpn_protocols = vec![ALPN_HTTP1.to_vec()];
        shake(api, other).await.unwrap();
    }

    #[tokio::test]
    async fn the_api_port_serves_a_new_identity_without_a_restart() {
        let ca = authority();
        let provisional = Identity::provisional("n", &["localhost".to_owned()], SystemTime::now()).unwrap();
        let tls = LiveTls::new(provisional).unwrap();
        assert!(matches!(tls.cluster_server(), Err(IdentityError::NotMember)));
        let api = tls.api_server().unwrap();
        let adopted = member(&ca, 1);
        tls.replace(adopted.clone()).unwrap();
        let shown = shake(api, pinned_client(ca.fingerprint()).unwrap()).await.unwrap();
        assert_eq!(shown, adopted.certificate().unwrap().to_vec());
        assert!(tls.cluster_server().is_ok());
    }

    #[tokio::test]
    async fn any_https_client_that_trusts_the_authority_can_use_the_api_by_name() {
        let ca = authority();
        let tls = LiveTls::new(member(&ca, 1)).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.certificate_pem().as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(conclave_tls::provider());
        for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
            let client = ClientConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_no_client_auth();
            shake(tls.api_server().unwrap(), client).await.unwrap();
        }
    }
}
