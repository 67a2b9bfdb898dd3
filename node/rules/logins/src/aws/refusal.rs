//! Finds out why AWS refused a request, from the error code in its response. Error messages never repeat
//! anything from the response, except known error codes.

use conclave_kernel::external_call::ExternalResponse;

use super::xml::{self, Form};

/// Maximum size of a response, in bytes. A real one has about 400.
const RESPONSE_BYTES_MAX: usize = 16 * 1024;
const NODES_MAX: u32 = 64;
/// Temporary errors. AWS returns them with status 400, though the same request can succeed a moment
/// later.
const TEMPORARY: [&str; 4] =
    ["Throttling", "ThrottlingException", "RequestLimitExceeded", "ServiceUnavailable"];
/// Errors that the client or an operator can correct.
const CAUSES: [(&str, &str); 6] = [
    ("AccessDenied", "an AWS policy denies it"),
    ("ExpiredToken", "the credentials that signed the request have expired"),
    ("IncompleteSignature", "the signature is incomplete"),
    ("InvalidClientTokenId", "the access key does not exist"),
    ("RegionDisabledException", "the account has not activated STS in this region"),
    (
        "SignatureDoesNotMatch",
        "the signature is wrong, or older than 15 minutes, or the signer's clock is wrong",
    ),
];

pub enum Refusal {
    /// The request can be retried. Holds the error code.
    Temporary(&'static str),
    /// The cause, for the error message.
    Cause(&'static str),
    Unknown,
}

impl Refusal {
    /// Parses an error response of the service with this XML namespace.
    pub fn read(response: &ExternalResponse, namespace: &'static str) -> Self {
        let form =
            Form { namespace, root: "ErrorResponse", bytes_max: RESPONSE_BYTES_MAX, nodes_max: NODES_MAX };
        let Some(code) = form.read(response, |root| xml::child_text(xml::only_child(root, "Error")?, "Code"))
        else {
            return Self::Unknown;
        };

        if let Some(known) = TEMPORARY.into_iter().find(|known| *known == code) {
            return Self::Temporary(known);
        }
        let cause = CAUSES.into_iter().find(|(known, _)| *known == code);
        cause.map_or(Self::Unknown, |(_, cause)| Self::Cause(cause))
    }
}

#[cfg(test)]
mod tests {
    use super::super::iam::NAMESPACE as IAM;
    use super::super::sts::NAMESPACE as STS;
    use super::super::testing::{refusal, response};
    use super::*;

    #[test]
    fn only_known_codes_of_the_service_that_was_asked_are_read() {
        let read =
            |body: &str, namespace| Refusal::read(&response(400, "text/xml", body).unwrap(), namespace);
        assert!(matches!(read(&refusal(STS, "Throttling"), STS), Refusal::Temporary("Throttling")));
        assert!(matches!(read(&refusal(IAM, "RequestLimitExceeded"), IAM), Refusal::Temporary(_)));
        assert!(matches!(read(&refusal(STS, "ExpiredToken"), STS), Refusal::Cause(_)));
        for (body, namespace) in [
            (refusal(STS, "canary"), STS),
            (refusal(IAM, "Throttling"), STS),
            (refusal(STS, "Throttling</Code><Code>x"), STS),
            ("Throttling".to_owned(), STS),
            (String::new(), STS),
        ] {
            assert!(matches!(read(&body, namespace), Refusal::Unknown), "{body}");
        }
    }
}
