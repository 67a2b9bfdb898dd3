//! The transit engine.

use conclave_schema::Response;

#[derive(Response)]
pub struct TransitWrappingKey {
    /// An RSA key, in PEM.
    pub public_key: String,
}
