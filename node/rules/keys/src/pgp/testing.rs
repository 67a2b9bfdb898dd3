//! Public keys that gpg has made, for tests.

/// Ed25519 with a subkey on Curve25519, made on 1 January 2020; it never expires.
pub const CURVE: &str = include_str!("vectors/curve25519.asc");
pub const CURVE_FINGERPRINT: &str = "e4d56cccd1d46d6c44259da69b6d92b3de27a4ad";
/// RSA with an RSA subkey, made on the same day; it expires after thirty years.
pub const RSA: &str = include_str!("vectors/rsa.asc");
