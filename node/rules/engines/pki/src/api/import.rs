//! Imports issuers and their keys: `intermediate/set-signed`, `config/ca` and `issuers/import/`.

use std::collections::BTreeMap;

use conclave_api::pki::ImportIssuersRequest;
use conclave_kernel::context::new_uuid;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Request};
use conclave_keys::pem;
use conclave_schema::{Payload, Request, Response};

use super::output::NO_URLS;
use super::request::{reply_with_warnings, save};
use crate::catalog::Authority;
use crate::renewal;
use crate::x509::certificate::Certificate;
use crate::x509::signature::PrivateKey;

const BLOCKS_MAX: usize = 64;
const NOT_DEFAULT: &str =
    "The default issuer is unchanged, so roles do not use the new one yet: write config/issuers.";
/// Markers of unreadable blocks that users' bundles often contain, each with advice for the error message.
const UNREADABLE: [(&str, &str); 4] = [
    ("BEGIN ENCRYPTED", "an encrypted key: decrypt it with openssl pkey"),
    ("Proc-Type: 4,ENCRYPTED", "an encrypted key: decrypt it with openssl pkey"),
    ("BEGIN PKCS7", "PKCS#7: convert it with openssl pkcs7 -print_certs"),
    ("BEGIN TRUSTED", "a TRUSTED CERTIFICATE: convert it with openssl x509"),
];

#[derive(Request)]
pub struct IssuerId {
    /// The UUID that the issuer had on another server. Only for a bundle with a single issuer.
    issuer_id: String,
}

/// The response to an import. An empty list is sent as `null`, as in Vault.
#[derive(Response)]
pub struct ImportedIssuers {
    /// The ID of each issuer's key, by the issuer's ID.
    mapping: BTreeMap<String, String>,
    existing_keys: Option<Vec<String>>,
    imported_keys: Option<Vec<String>>,
    existing_issuers: Option<Vec<String>>,
    imported_issuers: Option<Vec<String>>,
}

/// Parses the certificates and the private keys in a request.
fn parse_bundle(
    ctx: &Context<'_>,
    request: &Request<'_>,
    payload: Payload<'_, ImportIssuersRequest>,
) -> Result<(Vec<Certificate>, Vec<PrivateKey>), Error> {
    let ImportIssuersRequest { pem_bundle: bundle, certificate } = payload.parse()?;
    let (given, may_have_keys) = match (bundle.is_empty(), certificate.is_empty()) {
        (true, true) => return Err(Error::invalid("'pem_bundle' and 'certificate' parameters were empty")),
        (false, false) => {
            return Err(Error::invalid("'pem_bundle' and 'certificate' parameters were both provided"));
        }
        (false, true) => (&bundle, matches!(request.path, "config/ca" | "issuers/import/bundle")),
        (true, false) => (&certificate, false),
    };

    let certificates = pem::certificates(given);
    let keys = pem::private_keys(given);
    if !keys.is_empty() && !may_have_keys {
        return Err(Error::invalid(
            "private keys found in the PEM bundle but not allowed by the path; use /issuers/import/bundle",
        ));
    }

    if let Some((_, advice)) = UNREADABLE.iter().find(|(marker, _)| given.contains(marker)) {
        return Err(Error::invalid(format!("the bundle has {advice}")));
    }
    // No other unreadable block may be skipped silently either. Only EC parameters and CRLs are ignored.
    let count = certificates.len() + keys.len();
    let ignored = given.matches("-----BEGIN EC PARAM").count() + given.matches("-----BEGIN X509 CRL").count();
    let has_unread_block = count + ignored != given.matches("-----BEGIN ").count();
    if !(1..=BLOCKS_MAX).contains(&count) || has_unread_block {
        return Err(Error::invalid(format!(
            "the bundle must have 1 to {BLOCKS_MAX} certificates and unencrypted keys in PEM: perhaps a path was passed rather than the content of a file"
        )));
    }

    let certificates = certificates.iter().map(|der| Certificate::from_der(der)).collect::<Result<_, _>>()?;
    let keys = keys.iter().map(|der| PrivateKey::parse(ctx, der)).collect::<Result<_, _>>()?;
    Ok((certificates, keys))
}

/// Whether `id` is a UUID in lower case.
pub fn is_uuid(id: &str) -> bool {
    id.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'))
}

/// Returns the ID that the issuer had on another server, if the request gives one. The ID matters because it
/// is in the URLs of the issuer's certificates.
fn given_id(
    request: &Request<'_>,
    payload: Payload<'_, IssuerId>,
    certificates: &[Certificate],
) -> Result<Option<String>, Error> {
    let id = payload.parse()?.issuer_id;
    if id.is_empty() || request.path != "issuers/import/cert" {
        Ok(None)
    } else if is_uuid(&id) && certificates.len() == 1 {
        Ok(Some(id))
    } else {
        Err(Error::invalid(
            "issuer_id must be a UUID in lower case, and the bundle must have exactly one certificate",
        ))
    }
}

/// Handles the paths that do not declare `issuer_id`. They ignore that field, but refuse it if it is not text.
pub fn import(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ImportIssuersRequest>,
) -> Result<Plan<ImportedIssuers>, Error> {
    import_with_id(ctx, mount, request, Payload::new(payload.json()))
}

pub fn import_with_id(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (ImportIssuersRequest, IssuerId)>,
) -> Result<Plan<ImportedIssuers>, Error> {
    let (bundle_payload, id_payload) = payload.split();
    let (certificates, keys) = parse_bundle(ctx, request, bundle_payload)?;
    let authority = Authority::load(ctx, mount.uuid())?;
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mut catalog = authority.edit();

    let mut existing_keys = Vec::new();
    let mut imported_keys = Vec::new();
    for key in keys {
        let (id, is_new) = catalog.add_key(ctx, key, "")?;
        if is_new {
            imported_keys.push(id);
        } else {
            existing_keys.push(id);
        }
    }

    let mut mapping = BTreeMap::new();
    let mut existing_issuers = Vec::new();
    let mut imported_issuers = Vec::new();
    // The IDs of the new issuers that have a key, and so can sign.
    let mut new_signers = Vec::new();
    let given_id = given_id(request, id_payload, &certificates)?;
    for certificate in certificates {
        let id = given_id.clone().unwrap_or_else(|| new_uuid(ctx));
        let (id, is_new) = catalog.add_issuer(ctx, id, certificate, "")?;
        let issuer = catalog.issuer_mut(&id)?;
        if is_new && !issuer.key_id.is_empty() {
            issuer.renewing_mount =
                renewal::renewing_mount(ctx, &table, &issuer.certificate)?.unwrap_or_default();
            new_signers.push(id.clone());
        }
        mapping.insert(id.clone(), issuer.key_id.clone());
        if is_new {
            imported_issuers.push(id);
        } else {
            existing_issuers.push(id);
        }
    }

    // If the bundle has several issuers that can sign, none of them counts as the latest.
    if catalog.default_follows_latest_issuer
        && let [only] = &new_signers[..]
    {
        catalog.default_issuer.clone_from(only);
    }

    let mut warnings = Vec::new();
    if catalog.urls.is_empty() {
        warnings.push(NO_URLS.to_owned());
    }
    if !new_signers.is_empty() && !new_signers.contains(&catalog.default_issuer) {
        warnings.push(NOT_DEFAULT.to_owned());
    }

    let null_if_empty = |ids: Vec<String>| if ids.is_empty() { None } else { Some(ids) };
    let data = ImportedIssuers {
        mapping,
        existing_keys: null_if_empty(existing_keys),
        imported_keys: null_if_empty(imported_keys),
        existing_issuers: null_if_empty(existing_issuers),
        imported_issuers: null_if_empty(imported_issuers),
    };
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply: reply_with_warnings(&data, warnings) })
}
