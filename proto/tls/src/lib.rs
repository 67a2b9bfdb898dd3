//! The cryptography of all TLS connections: aws-lc-rs's, with the post-quantum key exchange X25519MLKEM768 in the first place.
//!
//! Traffic that is recorded today must stay secret when X25519 alone can be broken. Peers without the group still connect,
//! and without a further round trip if they know X25519.

use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// The provider for a TLS configuration.
pub fn provider() -> CryptoProvider {
    aws_lc_rs::default_provider()
}

/// Makes [`provider`] the default of this process, which HTTP clients use. A provider that was installed before stays.
pub fn install() {
    let _installed_before = provider().install_default();
}
