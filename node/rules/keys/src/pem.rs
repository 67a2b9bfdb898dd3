//! Keys and certificates as text (RFC 7468).

pub use conclave_proto::pem::write;
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use zeroize::Zeroizing;

/// The kinds of sections that hold a private key, in order of preference.
const PRIVATE_KINDS: [SectionKind; 3] =
    [SectionKind::PrivateKey, SectionKind::RsaPrivateKey, SectionKind::EcPrivateKey];

/// Returns the first public key in a PEM text, as DER.
pub fn public_key(text: &str) -> Option<Vec<u8>> {
    public_sections(text, SectionKind::PublicKey).next()
}

/// Returns a private key from a PEM text, as DER: the first in PKCS#8, or else the first in PKCS#1, or else
/// the first in SEC 1.
pub fn private_key(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    PRIVATE_KINDS.into_iter().find_map(|kind| sections_of_kind(text, kind).into_iter().next())
}

/// Returns all private keys in a PEM text, in PKCS#8, PKCS#1 or SEC 1.
pub fn private_keys(text: &str) -> Vec<Zeroizing<Vec<u8>>> {
    PRIVATE_KINDS.into_iter().flat_map(|kind| sections_of_kind(text, kind)).collect()
}

/// Returns the first certificate revocation list in a PEM text, as DER.
pub fn crl(text: &str) -> Option<Vec<u8>> {
    public_sections(text, SectionKind::Crl).next()
}

/// Returns all certificates in a PEM text, in order, as DER.
pub fn certificates(text: &str) -> Vec<Vec<u8>> {
    public_sections(text, SectionKind::Certificate).collect()
}

/// Returns the first certificate signing request in a PEM text, as DER.
pub fn request(text: &str) -> Option<Vec<u8>> {
    public_sections(text, SectionKind::Csr).next()
}

/// Returns the sections of a kind that is not secret, and so need not be wiped.
fn public_sections(text: &str, kind: SectionKind) -> impl Iterator<Item = Vec<u8>> {
    sections_of_kind(text, kind).into_iter().map(|mut der| std::mem::take(&mut *der))
}

/// Returns the sections of one kind, as DER. The parser decodes all sections, and a bundle may have private
/// keys beside the wanted sections, so the others are wiped.
fn sections_of_kind(text: &str, kind: SectionKind) -> Vec<Zeroizing<Vec<u8>>> {
    // The parser skips a block that does not start on a new line, which happens when files without a final
    // newline are concatenated. So insert the missing line breaks.
    let parts: Vec<&str> = text.trim_start_matches('\u{feff}').split("----------BEGIN ").collect();
    let text = Zeroizing::new(parts.join("-----\n-----BEGIN "));

    let mut wanted = Vec::new();
    for (found, der) in <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()).filter_map(Result::ok) {
        let der = Zeroizing::new(der);
        if found == kind {
            wanted.push(der);
        }
    }
    wanted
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

    #[test]
    fn a_bundle_gives_each_kind_its_own_sections() {
        let sections = [("EC PRIVATE KEY", b"ec"), ("CERTIFICATE", b"ce"), ("PRIVATE KEY", b"p8")];
        let bundle = sections.map(|(label, der)| write(label, der)).join("\n");
        assert_eq!(certificates(&bundle), [b"ce".to_vec()]);
        assert_eq!(*private_key(&bundle).unwrap(), b"p8");
        assert_eq!(private_keys(&bundle), [b"p8", b"ec"].map(|der| Zeroizing::new(der.to_vec())));
    }
}
