//! A login with the client's certificate of the TLS handshake.

use std::collections::BTreeMap;

use conclave_access::login::{Accepted, AcceptedLogin, plan_login};
use conclave_access::method;
use conclave_access::token::{LoginOrigin, Method};
use conclave_api::auth::CertLogin;
use conclave_kernel::credential::Maker;
use conclave_kernel::external_call::Halt;
use conclave_kernel::fields::body_warnings;
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request};
use conclave_schema::Payload;

use super::parsed::Certificate;
use super::role::{self, Role};
use super::trust::PeerChain;
use super::{config, role_search};
use crate::named;
use crate::outcome::LoginOutcome;

pub fn login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, CertLogin>,
) -> Result<PlanOutcome, Error> {
    LoginOutcome::from_result(authenticate(ctx, mount, request, payload))?.complete(ctx, mount, request)
}

/// Plans the login.
///
/// # Errors
/// [`Error::Invalid`]: there is no client certificate, or no role accepts it. [`Error::Denied`]: the client's
/// address is not allowed. [`Halt::Blocked`]: all other checks have passed, and an OCSP responder must be
/// asked whether the certificate was revoked.
fn authenticate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, CertLogin>,
) -> Result<AcceptedLogin, Halt> {
    let settings = config::load(ctx, mount.uuid())?;
    let chain = PeerChain::read(request.certificates, ctx.agreed_ms)?;

    let name = payload.parse()?.name.filter(|name| !name.is_empty());
    // With an invalid role name, the login finds no role.
    let name = name.map(|name| method::subject(&name).unwrap_or_default());
    let matched =
        role_search::find_role(ctx, mount.uuid(), &chain, &settings, name.as_deref(), request.responses())?;

    let leaf = &chain.leaf;
    let role = &matched.role;
    if leaf.common_name.is_empty() {
        return Err(Error::invalid("missing name in alias: the certificate has no common name").into());
    }

    let mut warnings = body_warnings(payload.json(), &[CertLogin::FIELDS]);
    warnings.extend(matched.warning());
    let meta = metadata(leaf, &role.value);
    let accepted = Accepted {
        origin: LoginOrigin {
            method: Method::Cert,
            mount_uuid: mount.uuid().to_owned(),
            mount_accessor: mount.accessor().to_owned(),
            alias: leaf.common_name.clone(),
            subject: role.value.name.clone(),
            principal: String::new(),
        },
        display_name: &role.value.display_name,
        alias_meta: if settings.has_alias_metadata { meta.clone() } else { BTreeMap::new() },
        meta,
        groups: None,
        params: &role.value.params,
        bound_cidrs: &[],
        path: request.full_path,
        from: request.from,
        warnings,
    };

    let mut plan = plan_login(ctx, mount, accepted)?;
    plan.token.entry.certificate_key.clone_from(&leaf.key_fingerprint);
    plan.txn.require(named::key::<role::Role>(ctx, mount.uuid(), &role.value.name), role.revision);
    settings.require(ctx, &mut plan.txn, mount.uuid());
    plan.token.entry.certificate_status.clone_from(&matched.status_names);
    plan.token.entry.maker = Maker::default().through(&colon_hex(&leaf.serial_bytes));

    // This comes last, so that a login that fails for another reason causes no OCSP request.
    plan.txn.append(matched.into_guard()?);
    Ok(plan)
}

/// Returns the role for a login that names none, found in the same way as by the login itself.
pub fn default_role(ctx: &Context<'_>, mount: &Mount, request: &Request<'_>) -> Option<String> {
    let settings = config::load(ctx, mount.uuid()).ok()?;
    let chain = PeerChain::read(request.certificates, ctx.agreed_ms).ok()?;
    let matched =
        role_search::find_role(ctx, mount.uuid(), &chain, &settings, None, request.responses()).ok()?;
    Some(matched.role.value.name)
}

/// Formats bytes as in `0a:1b:2c`.
pub fn colon_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

/// Returns the metadata of a login's token: the role's name, the certificate's identifiers, and the
/// extensions that the role selects.
fn metadata(leaf: &Certificate, role: &Role) -> BTreeMap<String, String> {
    let mut metadata = BTreeMap::from([
        ("cert_name".to_owned(), role.name.clone()),
        ("common_name".to_owned(), leaf.common_name.clone()),
        ("serial_number".to_owned(), leaf.serial.clone()),
        ("subject_key_id".to_owned(), colon_hex(&leaf.subject_key_id)),
        ("authority_key_id".to_owned(), colon_hex(&leaf.authority_key_id)),
    ]);
    for oid in &role.metadata_extensions {
        if let Some(text) = leaf.extensions.get(oid) {
            metadata.insert(oid.replace('.', "-"), text.clone());
        }
    }
    metadata
}
