//! TLS for every part of Conclave: one cryptography provider, one verifier, and one wording of errors.
//!
//! - [`Roots`] and [`Identity`]: the certificates that are trusted, and the one that is presented;
//! - [`client_config`] and [`client_verifier`]: how servers and clients are verified in a handshake;
//! - [`find_issuer`]: the path validation below both, without clock or IO, which logins use too;
//! - [`explain()`]: a failed handshake as an error message.
//!
//! Members of a cluster have stricter rules for each other, in `conclave-node-certificates`.

mod algorithm;
mod certificate;
mod chain;
mod explain;
mod host;
mod limits;
mod names;
mod pem;
mod verifier;

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};

pub use chain::{find_issuer, is_signed_by, is_well_formed};
pub use explain::{OTHER_PROTOCOL, UNTRUSTED, explain, explain_to_holder, is_certificate_refused};
pub use host::verify_name;
pub use limits::Usage;
pub use pem::{Error, Identity, Roots, certificates, private_key_der};
pub use verifier::{Verify, client_config, client_verifier};

/// Returns the cryptography provider for every TLS configuration.
pub fn provider() -> CryptoProvider {
    // The post-quantum group comes first, so that traffic recorded today stays secret once X25519 alone can
    // be broken. For peers without that group, the cheapest classical group comes next.
    let kx_groups =
        vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..default_provider() }
}

/// Makes [`provider`] the default of this process, for libraries that take no configuration. If a default is
/// already installed, it stays.
pub fn install() {
    let _installed_before = provider().install_default();
}

#[cfg(test)]
mod tests;
