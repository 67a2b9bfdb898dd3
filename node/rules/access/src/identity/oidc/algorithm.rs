//! The algorithms that identity tokens are signed with: those that OpenBao offers, which leaves out PSS.

use conclave_kernel::Error;
use conclave_keys::jose::Algorithm;
use conclave_schema::Choice;

#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum OfferedAlgorithm {
    #[api(rename = "RS256")]
    Rs256,
    #[api(rename = "RS384")]
    Rs384,
    #[api(rename = "RS512")]
    Rs512,
    #[api(rename = "ES256")]
    Es256,
    #[api(rename = "ES384")]
    Es384,
    #[api(rename = "ES512")]
    Es512,
    #[api(rename = "EdDSA")]
    EdDsa,
}

pub fn names() -> Vec<String> {
    OfferedAlgorithm::ALL.iter().map(OfferedAlgorithm::to_string).collect()
}

/// Parses the name of an offered algorithm, ignoring case.
pub fn parse(name: &str) -> Result<Algorithm, Error> {
    let offered = OfferedAlgorithm::from_name_ignoring_case(name).ok_or_else(|| {
        Error::invalid(format!("unknown signing algorithm: must be one of {}", names().join(", ")))
    })?;
    Ok(match offered {
        OfferedAlgorithm::Rs256 => Algorithm::Rs256,
        OfferedAlgorithm::Rs384 => Algorithm::Rs384,
        OfferedAlgorithm::Rs512 => Algorithm::Rs512,
        OfferedAlgorithm::Es256 => Algorithm::Es256,
        OfferedAlgorithm::Es384 => Algorithm::Es384,
        OfferedAlgorithm::Es512 => Algorithm::Es512,
        OfferedAlgorithm::EdDsa => Algorithm::EdDsa,
    })
}
