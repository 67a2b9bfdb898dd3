//! The requests of `conclave cluster create`, and what a client needs to reach a cluster.

use conclave_schema::{Request, Response};

#[derive(Response)]
pub struct UnconfirmedShares {
    /// The key shares, in base64. With an automatic seal, they are recovery keys.
    pub keys: Vec<String>,
}

#[derive(Request)]
#[api(client)]
pub struct CreationConfirmation {
    /// A quorum of the key shares, with white space between them.
    #[api(secret)]
    pub keys: String,
}

#[derive(Response)]
pub struct Creation {
    /// The root token with which the cluster is set up. Null once it is revoked, or if the cluster was founded in
    /// another way.
    pub token: Option<String>,
}

#[derive(Response)]
pub struct Connection {
    /// The API addresses of the members, the answering node's first.
    pub addresses: Vec<String>,
    /// The certificate of the cluster's own CA, in PEM. Null if the API has a certificate of the operator, or none.
    pub ca_cert: Option<String>,
}
