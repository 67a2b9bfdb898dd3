//! The secret IDs of AppRole.

use conclave_schema::Response;
use zeroize::Zeroizing;

#[derive(Response)]
pub struct NewSecretId {
    pub secret_id: Zeroizing<String>,
    pub secret_id_accessor: String,
    /// 0: any number.
    pub secret_id_num_uses: u64,
    /// In seconds. 0: no end.
    pub secret_id_ttl: u64,
}
