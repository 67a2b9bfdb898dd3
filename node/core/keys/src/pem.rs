//! Keys and certificates as text (RFC 7468).

pub use conclave_proto::pem::write;
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use zeroize::Zeroizing;

/// The first public key in a text.
pub fn public_key(text: &str) -> Option<Vec<u8>> {
    section(text, SectionKind::PublicKey).into_iter().next()
}

/// The first private key in a text: in PKCS#8, or as older programs write it.
pub fn private_key(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let kinds = [SectionKind::PrivateKey, SectionKind::RsaPrivateKey, SectionKind::EcPrivateKey];
    kinds.into_iter().find_map(|kind| section(text, kind).into_iter().next()).map(Zeroizing::new)
}

/// All private keys in a text, in any of these forms.
pub fn private_keys(text: &str) -> Vec<Zeroizing<Vec<u8>>> {
    let kinds = [SectionKind::PrivateKey, SectionKind::RsaPrivateKey, SectionKind::EcPrivateKey];
    kinds.into_iter().flat_map(|kind| section(text, kind)).map(Zeroizing::new).collect()
}

/// The first certificate revocation list in a text.
pub fn crl(text: &str) -> Option<Vec<u8>> {
    section(text, SectionKind::Crl).into_iter().next()
}

/// All certificates in a text, in order.
pub fn certificates(text: &str) -> Vec<Vec<u8>> {
    section(text, SectionKind::Certificate)
}

/// A request for a certificate.
pub fn request(text: &str) -> Option<Vec<u8>> {
    section(text, SectionKind::Csr).into_iter().next()
}

fn section(text: &str, kind: SectionKind) -> Vec<Vec<u8>> {
    // The parser skips a block that does not begin its line, as after joining files without a final newline.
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
