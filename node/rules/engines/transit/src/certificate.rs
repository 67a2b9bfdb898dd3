//! `keys/NAME/csr` and `keys/NAME/set-certificate`: certificates for keys, without exporting the private key.

use std::sync::Arc;

use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_keys::key_type::KeyType;
use conclave_keys::{pem, x509};
use conclave_schema::{OneOf, Payload, Request, Response};
use x509_cert::der::asn1::{BitString, SetOfVec};
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::name::Name;
use x509_cert::request::{CertReq, CertReqInfo, Version};
use x509_cert::spki::SubjectPublicKeyInfoOwned;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::key::{self, LoadedKey};
use crate::text;

/// Maximum number of certificates in one chain.
const CHAIN_MAX: usize = 32;

#[derive(Request)]
#[api(ignored = "name")]
pub struct CertifiedVersion {
    /// The version of the key. Default: the latest.
    #[api(with = text::version, kind = Integer)]
    version: u32,
}

#[derive(Request)]
pub struct CsrRequest {
    /// A CSR in PEM, whose subject and extensions are copied.
    csr: String,
}

#[derive(Response)]
pub struct CsrResponse {
    name: String,
    #[api(rename = "type")]
    key_type: OneOf<KeyType>,
    csr: String,
}

#[derive(Request)]
pub struct ChainRequest {
    /// The certificates in PEM, the key's own first.
    #[api(required)]
    certificate_chain: String,
}

#[derive(Response)]
pub struct ChainResponse {
    name: String,
    #[api(rename = "type")]
    key_type: OneOf<KeyType>,
    certificate_chain: String,
}

/// Loads the key `name`, checks that it can sign, and returns it with the version that the request names.
fn load_signing_key(
    ctx: &Context<'_>,
    mount: &Mount,
    name: &str,
    payload: Payload<'_, CertifiedVersion>,
) -> Result<(Arc<LoadedKey>, u32), Error> {
    let loaded = key::load(ctx, mount, name)?;
    let loaded =
        loaded.ok_or_else(|| Error::unknown_item(format!("key with provided name '{name}' not found")))?;

    loaded.key.check_usable()?;
    if !loaded.key.key_type.signs() {
        return Err(Error::invalid(format!(
            "key type '{}' does not support signing",
            loaded.key.key_type.name()
        )));
    }
    if loaded.key.derived {
        return Err(Error::invalid("operation not supported for keys with derivation enabled"));
    }

    let version = match payload.parse()?.version {
        0 => loaded.key.latest_version,
        number => number,
    };
    Ok((loaded, version))
}

/// Creates a certificate signing request that is signed by the key. Subject and extensions are taken from
/// `csr`, if given.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or `csr` is not a certificate request.
pub fn create_csr(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (CsrRequest, CertifiedVersion)>,
) -> Result<Reply<CsrResponse>, Error> {
    let (template, version) = payload.split();
    let (loaded, number) = load_signing_key(ctx, mount, request.param("name"), version)?;
    let key = &loaded.key;
    let malformed = || Error::invalid("csr must be a PEM-encoded certificate request");

    let template = template.parse()?.csr;
    let (subject, attributes) = if template.trim().is_empty() {
        (Name::default(), SetOfVec::new())
    } else {
        let der = pem::request(&template).ok_or_else(malformed)?;
        let info = CertReq::from_der(&der).map_err(|_| malformed())?.info;
        (info.subject, info.attributes)
    };

    let version = key.version(number)?;
    let public = version.material.public_der(key.key_type)?;
    let public_key = SubjectPublicKeyInfoOwned::from_der(&public).map_err(|_| malformed())?;
    let info = CertReqInfo { version: Version::V1, subject, public_key, attributes };
    let to_sign = info.to_der().map_err(|_| malformed())?;

    ctx.view.spend(key.key_type.steps())?;
    let prepared = loaded.prepared(number)?;
    let (algorithm, hash) = x509::algorithm(key.key_type, None);
    let signature = x509::sign(&version.material, prepared, hash, &to_sign, ctx.rng)?;
    let signature = BitString::from_bytes(&signature).map_err(|_| malformed())?;
    let request = CertReq { info, algorithm, signature }.to_der().map_err(|_| malformed())?;

    let csr = pem::write("CERTIFICATE REQUEST", &request);
    Ok(Reply::of(&CsrResponse { name: key.name.clone(), key_type: key.key_type.into(), csr }))
}

/// Stores the certificate chain of a version, the leaf certificate first.
///
/// # Errors
/// [`Error::Invalid`]: the chain is not valid, or its leaf certificate is for another key.
pub fn set_chain(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (ChainRequest, CertifiedVersion)>,
) -> Result<Plan<ChainResponse>, Error> {
    let (chain, version) = payload.split();
    let (loaded, number) = load_signing_key(ctx, mount, request.param("name"), version)?;
    let mut key = loaded.key.clone();

    let given = chain.parse()?.certificate_chain;
    let chain = pem::certificates(&given);
    if chain.is_empty() || chain.len() > CHAIN_MAX {
        return Err(Error::invalid(format!(
            "certificate_chain must have from 1 to {CHAIN_MAX} PEM-encoded certificates, the key's own first"
        )));
    }

    // The chain must be this version's own certificate, followed by CA certificates.
    let key_type = key.key_type;
    let version = key.versions.get_mut(&number).ok_or_else(|| Error::unknown_item("no such key version"))?;
    let public = version.material.public_der(key_type)?;
    for (index, der) in chain.iter().enumerate() {
        let is_leaf = index == 0;
        let (_, certificate) = X509Certificate::from_der(der)
            .map_err(|_| Error::invalid("could not parse a certificate in the certificate chain"))?;
        let is_authority = certificate.is_ca();
        if is_leaf && is_authority {
            return Err(Error::invalid("certificate in the first element is not a valid leaf certificate"));
        }
        if !is_leaf && !is_authority {
            return Err(Error::invalid("all certificates after the first must be CA certificates"));
        }
        if is_leaf && certificate.public_key().raw != public {
            return Err(Error::invalid(
                "leaf certificate public key does not match the selected key version",
            ));
        }
    }

    version.certificates = chain;
    let txn = key::put(ctx, mount, loaded.revision, &key)?;
    let data = ChainResponse { name: key.name.clone(), key_type: key_type.into(), certificate_chain: given };
    Ok(Plan { txn, reply: Reply::of(&data) })
}
