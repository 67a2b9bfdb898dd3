//! Keys and certificates as text (RFC 7468).

pub use conclave_proto::pem::write;
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use zeroize::Zeroizing;

/// Returns the first public key in a PEM text, as DER.
pub fn public_key(text: &str) -> Option<Vec<u8>> {
    sections_of_kind(text, SectionKind::PublicKey).into_iter().next()
}

/// Returns a private key from a PEM text, as DER: the first in PKCS#8, or else the first in PKCS#1, or else
/// the first in SEC 1.
pub fn private_key(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let kinds = [SectionKind::PrivateKey, SectionKind::RsaPrivateKey, SectionKind::EcPrivateKey];
    kinds.into_iter().find_map(|kind| sections_of_kind(text, kind).into_iter().next()).map(Zeroizing::new)
}

/// Returns all private keys in a PEM text, in PKCS#8, PKCS#1 or SEC 1.
pub fn private_keys(text: &str) -> Vec<Zeroizing<Vec<u8>>> {
    let kinds = [SectionKind::PrivateKey, SectionKind::RsaPrivateKey, SectionKind::EcPrivateKey];
    kinds.into_iter().flat_map(|kind| sections_of_kind(text, kind)).map(Zeroizing::new).collect()
}

/// Returns the first certificate revocation list in a PEM text, as DER.
pub fn crl(text: &str) -> Option<Vec<u8>> {
    sections_of_kind(text, SectionKind::Crl).into_iter().next()
}

/// Returns all certificates in a PEM text, in order, as DER.
pub fn certificates(text: &str) -> Vec<Vec<u8>> {
    sections_of_kind(text, SectionKind::Certificate)
}

/// Returns the first certificate signing request in a PEM text, as DER.
pub fn request(text: &str) -> Option<Vec<u8>> {
    sections_of_kind(text, SectionKind::Csr).into_iter().next()
}

fn sections_of_kind(text: &str, kind: SectionKind) -> Vec<Vec<u8>> {
    // The parser skips a block that does not start on a new line, which happens when files without a final
    // newline are concatenated. So insert the missing line breaks.
    let parts: Vec<&str> = text.trim_start_matches('\u{feff}').split("----------BEGIN ").collect();
    let text = Zeroizing::new(parts.join("-----\n-----BEGIN "));

    let sections = <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes());
    sections.filter_map(Result::ok).filter(|(found, _)| *found == kind).map(|(_, der)| der).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_may_be_joined_without_a_newline() {
        let [one, key] = ["CERTIFICATE", "PRIVATE KEY"].map(|label| write(label, b"der"));
        let bundle = [one.trim(), one.trim(), key.trim()].concat();
        assert_eq!((certificates(&bundle).len(), private_keys(&bundle).len()), (2, 1));
    }
}
