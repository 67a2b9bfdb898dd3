//! The certificates of a TLS handshake, which are read before the peer has proved anything.

use std::time::Duration;

use conclave_tls::{Usage, find_issuer, is_signed_by, verify_name};
use rustls_pki_types::{CertificateDer, UnixTime, alg_id};

/// The root certificate, which has signed the other seeds.
const ROOT: &[u8] = include_bytes!("../../corpus/x509_chain/root");
/// In 2033, when all seeds are valid.
const NOW: Duration = Duration::from_secs(2_000_000_001);

/// Fuzzes one certificate in DER, at each place of a chain.
pub fn chain(input: &[u8]) {
    let now = UnixTime::since_unix_epoch(NOW);
    let (given, root) = ([CertificateDer::from(input)], [CertificateDer::from(ROOT)]);
    if let Ok(issuer) = find_issuer(input, &given, &root, Usage::Client, now) {
        assert!(issuer == ROOT || issuer == input, "the issuer is not returned as it was given");
    }
    // A certificate's dates and constraints are read only when it is trusted.
    let _trusted = find_issuer(input, &[], &given, Usage::Server, now);
    let _named = verify_name(input, "a.example");
    assert!(!is_signed_by(input, alg_id::ECDSA_SHA256.as_ref(), b"message", b""), "no signature is needed");
}
