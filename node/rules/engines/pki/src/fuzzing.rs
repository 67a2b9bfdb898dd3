//! Exposes the engine's parsers to fuzzers, without a mount. In a whole request, most inputs would never get
//! past a signature check or base64.

use conclave_kernel::Context;

pub use crate::acme::fuzzing::parse as parse_acme;
use crate::x509::certificate::Certificate;
use crate::x509::csr::Csr;
use crate::x509::name::{COMMON_NAME, GeneralName, host_name};
use crate::x509::serial::Serial;
use crate::x509::{constraints, der, extension};
use crate::{crl, ocsp};

/// Gives `input` to every parser.
///
/// # Panics
/// A parsed name or serial number changes when it is encoded and parsed again.
pub fn parse(ctx: &Context<'_>, input: &[u8]) {
    let _ = (
        Csr::from_der(ctx, input),
        crl::encoding::parse(input),
        ocsp::is_request(input),
        COMMON_NAME.values_in(input),
    );

    if let Some(certificate) = Certificate::parse(input) {
        let _ = (
            certificate.is_issued_by(ctx, &certificate),
            certificate.path_length(),
            certificate.key_usage(),
            certificate.key_id(),
        );
        constraints::allow(
            certificate.extension(extension::NAME_CONSTRAINTS).unwrap_or_default(),
            &certificate.names(),
        );
    }

    if let Some(names) = GeneralName::parse_all(input) {
        let again = GeneralName::parse_all(&der::list(der::SEQUENCE, names.iter().map(GeneralName::der)));
        assert!(again == Some(names), "a name has two readings");
    }
    constraints::allow(
        input,
        &[GeneralName::Dns("*.example.com".to_owned()), GeneralName::Ip([10, 0, 0, 1].into())],
    );

    let text = String::from_utf8_lossy(input);
    let _ = (der::oid(&text), host_name(&text), GeneralName::parse_other(&text));
    if let Some(serial) = Serial::parse(&text) {
        assert!(Serial::parse(&serial.text()) == Some(serial), "a serial number has two spellings");
    }
}
