//! Helpers that several request handlers share.

use conclave_api::pki::{IssuerReference, KeyAlgorithm, NewKey};
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request};
use conclave_keys::key_type::KeyType;
use conclave_keys::material::Material;
use conclave_proto::log::Txn;
use conclave_schema::Encode;

use crate::catalog::{Authority, Catalog};
use crate::x509::signature::PrivateKey;
use crate::{crl, role};

/// Returns the issuer reference from the path, or else from the body. An empty result means the default
/// issuer.
pub fn issuer_reference(request: &Request<'_>, given: &IssuerReference) -> Result<String, Error> {
    match request.param("issuer_ref") {
        "" => Ok(given.issuer_ref.get()?),
        reference => Ok(reference.to_owned()),
    }
}

/// Turns an unresolved reference into an invalid request, for the fields for which Vault responds with status
/// 400.
pub fn as_invalid(error: Error) -> Error {
    match error {
        Error::Unresolved(message) => Error::Invalid(message),
        error => error,
    }
}

/// Returns the type of key to generate for a request. The default is RSA.
pub fn key_type(given: &NewKey) -> Result<KeyType, Error> {
    let bits = given.key_bits.get()?.unwrap_or(0);
    let algorithm = given.key_type.get()?.unwrap_or_default().known_or(KeyAlgorithm::Rsa);
    role::generated_type(algorithm, bits)
}

/// Calls `then` with a new key. For RSA, it first asks the server to generate one.
pub fn with_new_key<T>(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    key_type: KeyType,
    then: impl FnOnce(&mut Context<'_>, PrivateKey) -> Result<Plan<T>, Error>,
) -> Result<PlanOutcome<T>, Error> {
    match Material::generate_apart(ctx, request.results, key_type)? {
        Ok(material) => then(ctx, PrivateKey::new(key_type, material)).map(PlanOutcome::Ready),
        Err(effect) => Ok(PlanOutcome::needs(effect)),
    }
}

/// Stores a changed catalog, and renews the CRLs that the change affects.
pub fn save(
    ctx: &mut Context<'_>,
    mount: &Mount,
    authority: &Authority<'_>,
    catalog: Catalog,
) -> Result<Txn, Error> {
    let mut txn = mount.guarded_txn(ctx);
    let changed = authority.replace(ctx, &mut txn, catalog)?;
    crl::refresh(ctx, &mut txn, &changed)?;
    Ok(txn)
}

pub fn reply_with_warnings<T: Encode>(data: &T, warnings: Vec<String>) -> Reply<T> {
    Reply { warnings, ..Reply::of(data) }
}

/// Builds a response that has only a warning.
pub fn warning_reply<T>(status: u16, text: &str) -> Reply<T> {
    Reply { warnings: vec![text.to_owned()], ..Reply::empty(status) }
}
