//! Explains in plain words why TLS failed. The libraries' own messages are names of enum variants and lists
//! of bytes.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription as Alert, CertificateError, InvalidMessage, OtherError};

/// The explanation for an unknown authority. Commands search error messages for this text, and add a hint
/// about the setting that names the authority.
pub const UNTRUSTED: &str = "its certificate is signed by an authority that is not trusted here";
/// The explanation for a peer that accepts none of the offered protocols (ALPN). By this text, a joining node
/// recognizes that it has reached the cluster port.
pub const OTHER_PROTOCOL: &str = "it speaks another protocol over TLS: check the port of its address";
const MALFORMED: &str = "its certificate, or one of its chain, is malformed";
const INCOMPATIBLE: &str =
    "it has no TLS version, cipher or curve in common with this side: enable TLS 1.3 there";
const NAMES_SHOWN_MAX: usize = 5;

/// Describes what is wrong with the peer. Returns `None` if `error` was not caused by TLS.
pub fn explain(error: &(dyn Error + 'static)) -> Option<String> {
    use rustls::Error as Tls;

    let message = match tls_cause(error)? {
        Tls::InvalidCertificate(error) => return Some(explain_certificate(error)),
        Tls::AlertReceived(alert) => return Some(explain_alert(*alert)),
        Tls::General(message) => message.as_str(),
        Tls::NoCertificatesPresented => "it presented no certificate",
        Tls::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "it does not speak TLS: check the scheme and the port of its address"
        }
        Tls::PeerIncompatible(_) => INCOMPATIBLE,
        other => return Some(format!("it does not follow the TLS protocol ({other})")),
    };
    Some(message.to_owned())
}

/// Explains an alert with which the peer has ended TLS.
fn explain_alert(alert: Alert) -> String {
    let message = match alert {
        Alert::CertificateRequired => "it requires a client certificate",
        Alert::UnknownCA => "it does not trust the authority of the certificate that it was shown",
        Alert::CertificateExpired => "it was shown a certificate that has expired or is not valid yet",
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateRevoked
        | Alert::CertificateUnknown
        | Alert::AccessDenied
        | Alert::DecryptError => "it refused the certificate that it was shown, or requires one",

        Alert::NoApplicationProtocol => OTHER_PROTOCOL,
        Alert::UnrecognisedName => "it has no certificate for this host name",
        Alert::HandshakeFailure => {
            "it ended the TLS handshake: it requires a client certificate, or has no cipher or curve in common with this side"
        }
        Alert::ProtocolVersion | Alert::InsufficientSecurity => INCOMPATIBLE,
        other => return format!("it ended TLS with alert {}: see its log", u8::from(other)),
    };
    message.to_owned()
}

/// Whether TLS failed because this side refused the peer's certificate.
pub fn is_certificate_refused(error: &(dyn Error + 'static)) -> bool {
    match tls_cause(error) {
        Some(rustls::Error::InvalidCertificate(_)) => true,
        // This is the form in which the verifier reports that the trusted authorities cannot be loaded.
        Some(rustls::Error::General(message)) => message.starts_with(UNTRUSTED),
        _ => false,
    }
}

/// Finds the rustls error in the chain of causes of `error`.
fn tls_cause<'e>(mut error: &'e (dyn Error + 'static)) -> Option<&'e rustls::Error> {
    while !error.is::<rustls::Error>() {
        // The `source` of an IO error skips the error that it wraps.
        error = match error.downcast_ref::<io::Error>() {
            Some(wrapper) => wrapper.get_ref()?,
            None => error.source()?,
        };
    }
    error.downcast_ref()
}

fn explain_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => UNTRUSTED.to_owned(),
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("its certificate, or one of its chain, expired at {}", date(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("its certificate, or one of its chain, is not valid before {}: check the clocks", date(*not_before))
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate has the wrong extended key usage: servers need serverAuth, and clients clientAuth".to_owned()
        }
        CertificateError::BadSignature | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its signature cannot be verified: the key is not that of the certificate, or is RSA below 2048 bits".to_owned()
        }
        CertificateError::BadEncoding => MALFORMED.to_owned(),
        CertificateError::UnhandledCriticalExtension => {
            "its certificate, or one of its chain, has an unknown critical extension".to_owned()
        }
        CertificateError::Other(other) => other.0.to_string(),
        _ => "its certificate is not accepted here".to_owned(),
    }
}

/// Explains why [`find_issuer`](crate::find_issuer) has refused a certificate that does chain to a trusted
/// authority, for an error message to the certificate's holder.
///
/// Returns `None` for errors that a stranger can cause, because a stranger must not learn which authorities
/// are trusted.
pub fn explain_to_holder(error: &CertificateError) -> Option<String> {
    let has_valid_signatures = match error {
        CertificateError::Other(other) => other.0.is::<BrokenLimit>(),
        CertificateError::UnknownIssuer | CertificateError::BadEncoding => false,
        _ => true,
    };
    if has_valid_signatures { Some(explain_certificate(error)) } else { None }
}

/// The error for a certificate chain that has valid signatures, but violates a constraint for which rustls has no
/// error variant.
#[derive(Debug)]
struct BrokenLimit(String);

impl fmt::Display for BrokenLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Error for BrokenLimit {}

/// Creates the error for a path whose signatures are valid, but which violates a rule.
pub fn broken_limit(message: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(BrokenLimit(message.into()))))
}

/// Creates an error that a stranger can cause without any valid signature. Unlike a [`broken_limit`], it is not
/// passed on by [`explain_to_holder`].
pub fn unverified_error(why: &str) -> CertificateError {
    CertificateError::Other(OtherError(Arc::from(Box::<dyn Error + Send + Sync>::from(why))))
}

/// Explains that none of a certificate's `presented` names is the `expected` one.
pub fn wrong_name(expected: &str, presented: &[String]) -> String {
    let mut hosts: Vec<_> = presented.iter().map(|name| name.escape_debug().to_string()).collect();
    if hosts.is_empty() {
        return format!(
            "its certificate is not valid for {expected}: it names no host in subjectAltName, and the common name does not count"
        );
    }

    let more = if hosts.len() > NAMES_SHOWN_MAX { " and others" } else { "" };
    hosts.truncate(NAMES_SHOWN_MAX);
    format!("its certificate is not valid for {expected}, but for {}{more}", hosts.join(", "))
}

fn date(time: UnixTime) -> jiff::Timestamp {
    jiff::Timestamp::from_second(time.as_secs().cast_signed()).unwrap_or(jiff::Timestamp::MAX)
}
