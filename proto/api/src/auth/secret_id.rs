//! The secret IDs of AppRole.

use conclave_schema::Response;
use zeroize::Zeroizing;

#[derive(Response)]
pub struct NewSecretId {
    pub secret_id: Zeroizing<String>,
    pub secret_id_accessor: String,
    /// How many logins the secret ID allows. 0 means no limit.
    pub secret_id_num_uses: u64,
    /// The secret ID's lifetime in seconds. 0 means that it never expires.
    pub secret_id_ttl: u64,
}
