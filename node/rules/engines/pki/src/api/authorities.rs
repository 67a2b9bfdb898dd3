//! Creates CA certificates: generates roots and CSRs for intermediates, and signs intermediates.

use conclave_api::pki::{
    AuthorityKey, Constraints, IssuerReference, NameFields, NewCsrRequest, NotAfterBehavior, Organization,
    PkiCsr, PkiIntermediate, PkiRoot, RootRequest, SignIntermediateRequest, UsageFields,
};
use conclave_kernel::context::new_uuid;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, stored};
use conclave_schema::{Choice, Object, Payload, Request, Response};

use super::output::{NO_URLS, Output};
use super::request::{as_invalid, issuer_reference, key_type, reply_with_warnings, save, with_new_key};
use crate::catalog::{Authority, Catalog};
use crate::inventory::IssuedCertificate;
use crate::issuance::{IssuingCa, requested_extensions};
use crate::names::{self, Names, UserIds};
use crate::role::Role;
use crate::settings::{filled_urls, url_extensions};
use crate::validity::RequestedValidity;
use crate::x509::certificate::Certificate;
use crate::x509::csr::{self, Csr};
use crate::x509::signature::{Algorithm, PrivateKey};
use crate::x509::template::{Identity, Signer, Template, Validity};
use crate::x509::{constraints, extension, name};

const NO_INTERMEDIATES: &str = "Max path length of the certificate is zero. This certificate cannot be used to issue intermediate CA certificates.";

/// Where the key of a new CA comes from. The last segment of the request's path names it.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum KeySource {
    /// A new key, which stays in the mount.
    Internal,
    /// A new key, which the response also contains.
    Exported,
    /// A key that the mount already has.
    Existing,
}

#[derive(Request)]
pub struct SelfIssuedRequest {
    /// The root certificate to cross-sign, in PEM.
    #[api(required)]
    certificate: String,
    /// Whether to refuse the certificate if its type of key differs from the issuer's.
    require_matching_certificate_algorithms: bool,
    #[api(flatten)]
    signer: IssuerReference,
}

#[derive(Response)]
pub struct CrossSigned {
    certificate: String,
    issuing_ca: String,
}

/// Builds a role from the request's own fields, because requests for CA certificates name no role.
fn role_from_request(
    names: &NameFields,
    subject: Organization,
    usage: UsageFields,
    not_before_duration: u64,
) -> Result<Role, Error> {
    let role = Role {
        subject,
        usage,
        not_before_duration,
        use_csr_sans: false,
        use_csr_common_name: names.common_name.is_empty(),
        ..Role::unrestricted()
    };
    role.check_signature_bits()?;
    Ok(role)
}

/// Builds the subject and the alternative names of a CA. `body` is read only for the field `user_ids`, which
/// the requests for CAs do not declare.
fn identity_from_request(
    body: &Object,
    given: &NameFields,
    role: &Role,
    csr: Option<&Csr>,
    warnings: &mut Vec<String>,
) -> Result<Identity, Error> {
    // A CA gets no user IDs, but malformed ones are still refused.
    let user_ids = UserIds::parse(body)?;
    let names = Names { user_ids: Vec::new(), ..Names::from_request(role, given, &user_ids, csr, warnings)? };
    names.without_title().into_identity(role, warnings)
}

/// Re-encodes the subject for an existing key. The key may already have signed certificates, and verifiers
/// compare their issuer's name byte for byte. So the subject keeps the encoding that one of the key's issuers
/// has for it, or else gets Vault's encoding.
fn reencode_for_existing_key(
    catalog: &Catalog,
    key_id: &str,
    identity: &Identity,
) -> Result<Identity, Error> {
    let mut subjects = catalog
        .issuers
        .iter()
        .filter(|issuer| issuer.key_id == key_id)
        .map(|issuer| &issuer.certificate.subject);
    let known = subjects.find(|subject| name::has_same_values(subject, identity.subject())).cloned();
    let subject =
        known.or_else(|| name::reencode_like_vault(identity.subject())).ok_or_else(stored::unknown)?;
    Identity::new(subject, identity.names().to_vec())
}

fn check_subject(identity: &Identity) -> Result<(), Error> {
    if identity.subject() == name::EMPTY {
        return Err(Error::invalid("the common_name field is required: a CA must have a subject (RFC 5280)"));
    }
    Ok(())
}

/// Reads `max_path_length`. Returns `None` if the field is absent, and `Some(None)` if it is negative, which
/// means no limit.
fn requested_path_length(given: &Constraints) -> Option<Option<u64>> {
    given.max_path_length.map(|length| u64::try_from(length).ok())
}

/// Finds or generates the key that `source` asks for. Calls `then` with a catalog that contains the key, the
/// key's ID, and the key. `source` is `None` if the path names an unknown source, which is refused.
fn with_key<T>(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    authority: &Authority<'_>,
    source: Option<KeySource>,
    given: &AuthorityKey,
    then: impl FnOnce(&mut Context<'_>, Catalog, String, &PrivateKey) -> Result<Plan<T>, Error>,
) -> Result<PlanOutcome<T>, Error> {
    match source {
        Some(KeySource::Existing) if given.new.is_given() => Err(Error::invalid(
            "invalid parameter for the kms/existing path parameter, key_type nor key_bits arguments can be set in this mode",
        )),
        Some(KeySource::Existing) => {
            let key = authority.key(&given.key_ref.get()?).map_err(as_invalid)?;
            then(ctx, authority.edit(), key.id.clone(), &key.private).map(PlanOutcome::Ready)
        }
        Some(KeySource::Internal | KeySource::Exported) => {
            let name = given.name.key_name.get()?;
            authority.check_key_name(&name, "")?;
            with_new_key(ctx, request, key_type(&given.new)?, |ctx, key| {
                let mut catalog = authority.edit();
                let (id, _) = catalog.add_key(ctx, key.clone(), &name)?;
                then(ctx, catalog, id, &key)
            })
        }
        None => Err(Error::invalid(
            "the path must end in internal, exported or existing: keys in a KMS are not supported",
        )),
    }
}

pub fn generate_root(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RootRequest>,
) -> Result<PlanOutcome<PkiRoot>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let given = payload.parse()?;
    let role =
        role_from_request(&given.names, given.subject, given.usage, given.validity.not_before_duration)?;
    let output = Output::with_key(&given.encoding)?;
    let source = KeySource::from_name(request.param("exported"));
    let mut warnings = Vec::new();

    // A rotated root is named `next` by default, which is the name that `root/replace` looks for.
    let mut issuer_name = given.issuer_name;
    if issuer_name.is_empty() && request.path.starts_with("root/rotate/") && authority.issuer("next").is_err()
    {
        "next".clone_into(&mut issuer_name);
    }
    authority.check_issuer_name(&issuer_name, "")?;

    // Prepare everything that needs no key first, so that these checks fail before a key is generated.
    let identity = identity_from_request(payload.json(), &given.names, &role, None, &mut warnings)?;
    check_subject(&identity)?;
    let validity =
        RequestedValidity::from_request(&given.validity.period)?.resolve(ctx, mount, &role, &mut warnings)?;
    let issuer_id = new_uuid(ctx);
    let path_length = requested_path_length(&given.constraints).flatten();

    let mut template = Template::new(identity, validity);
    template.offer([extension::authority_constraints(path_length)]);
    template.offer(constraints::from_request(&given.constraints)?);
    template.offer(url_extensions(&filled_urls(&authority.urls, &authority.cluster, &issuer_id)?));
    if authority.urls.is_empty() {
        warnings.push(NO_URLS.to_owned());
    }
    if path_length == Some(0) {
        warnings.push(NO_INTERMEDIATES.to_owned());
    }

    with_key(ctx, request, &authority, source, &given.key, |ctx, mut catalog, key_id, key| {
        if source == Some(KeySource::Existing) {
            template.identity = reencode_for_existing_key(&catalog, &key_id, &template.identity)?;
        }
        template.offer(role.extensions(key.key_type.family(), true)?);
        let algorithm = Algorithm::for_key(key.key_type, role.usage.signature_bits, role.usage.use_pss);
        let certificate =
            template.sign(ctx, &key.public()?, &Signer { key, algorithm, certificate: None })?;

        catalog.add_issuer(ctx, issuer_id.clone(), certificate.clone(), &issuer_name)?;
        algorithm.name.clone_into(&mut catalog.issuer_mut(&issuer_id)?.revocation_algorithm);
        if catalog.default_follows_latest_issuer {
            catalog.default_issuer.clone_from(&issuer_id);
        }

        let exported =
            if source == Some(KeySource::Exported) { Some(output.exported_key(key)?) } else { None };
        let root = PkiRoot {
            signed: output.signed_certificate(&certificate, &certificate, &[], exported.as_ref()),
            issuer_id,
            issuer_name,
            key_name: catalog.key(&key_id)?.name.clone(),
            key_id,
            key: exported,
        };
        let reply = reply_with_warnings(&root, warnings);

        let mut txn = save(ctx, mount, &authority, catalog)?;
        let scope = certificate.scope();
        let issued = IssuedCertificate {
            maker: request.requester.maker(),
            ..IssuedCertificate::new(certificate, &scope)
        };
        issued.put(ctx, &mut txn, &authority)?;
        Ok(Plan { txn, reply })
    })
}

/// Generates the CSR of an intermediate CA. Also handles `intermediate/cross-sign`, which uses an existing
/// key.
pub fn generate_intermediate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, NewCsrRequest>,
) -> Result<PlanOutcome<PkiCsr>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let given = payload.parse()?;
    let role = role_from_request(&given.names, given.subject, given.usage, given.not_before_duration)?;
    let output = Output::with_key(&given.encoding)?;
    let source = match request.param("exported") {
        "" => Some(KeySource::Existing),
        name => KeySource::from_name(name),
    };

    let mut warnings = Vec::new();
    if authority.urls.is_empty() {
        warnings.push(NO_URLS.to_owned());
    }

    let identity = identity_from_request(payload.json(), &given.names, &role, None, &mut warnings)?;
    let mut extensions = Vec::from_iter(identity.extension());
    if given.add_basic_constraints {
        extensions.push(extension::authority_constraints(None));
    }

    with_key(ctx, request, &authority, source, &given.key, |ctx, catalog, key_id, key| {
        if !role.usage.key_usage.is_empty() {
            extensions.extend(role.extensions(key.key_type.family(), true)?);
        }
        let algorithm = Algorithm::for_key(key.key_type, role.usage.signature_bits, role.usage.use_pss);
        let identity = if source == Some(KeySource::Existing) {
            reencode_for_existing_key(&catalog, &key_id, &identity)?
        } else {
            identity
        };
        let der = csr::create(ctx, key, algorithm, identity.subject(), &extensions)?;

        let exported =
            if source == Some(KeySource::Exported) { Some(output.exported_key(key)?) } else { None };
        let csr = output.document(csr::LABEL, &der, &[], exported.as_ref());
        let reply = reply_with_warnings(&PkiCsr { csr, key_id, key: exported }, warnings);

        // An existing key leaves the catalog as it is.
        if source == Some(KeySource::Existing) {
            return Ok(reply.into());
        }
        Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
    })
}

/// Returns the default path length of a new intermediate: one less than its issuer's, if the issuer has a
/// limit. Fails if the issuer's limit is zero.
fn inherited_path_length(issuing_ca: &IssuingCa<'_>) -> Result<Option<u64>, Error> {
    match issuing_ca.issuer.certificate.path_length() {
        None => Ok(None),
        Some(0) => Err(Error::invalid(
            "signing certificate has a max path length of zero, and cannot issue further CA certificates",
        )),
        Some(length) => Ok(Some(length - 1)),
    }
}

/// Parses the field `skid`. Returns `None` if it is empty.
fn parse_subject_key_id(skid: &str) -> Result<Option<Vec<u8>>, Error> {
    let id = hex::decode(skid.replace([':', '-', ' '], ""))
        .map_err(|_| Error::invalid("cannot parse requested SKID value as hex"))?;
    Ok(if id.is_empty() { None } else { Some(id) })
}

pub fn sign_intermediate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SignIntermediateRequest>,
) -> Result<Plan<PkiIntermediate>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let given = payload.parse()?;
    let role =
        role_from_request(&given.names, given.subject, given.usage, given.validity.not_before_duration)?;
    let output = Output::new(&given.encoding)?;
    let issuing_ca = IssuingCa::resolve(ctx, &authority, &issuer_reference(request, &given.signer)?)?;
    let csr = Csr::from_pem(ctx, &given.input.csr)?;
    let mut warnings = Vec::new();
    if !issuing_ca.has_urls() {
        warnings.push(NO_URLS.to_owned());
    }

    let mut identity = if given.use_csr_values {
        names::verbatim_identity(&csr, &given.names.other)?
    } else {
        identity_from_request(payload.json(), &given.names, &role, Some(&csr), &mut warnings)?
    };
    // A CA that comes from Vault keeps Vault's encoding of its name when it is signed again.
    if name::reencode_like_vault(identity.subject()).as_ref() == Some(&csr.subject) {
        identity = Identity::new(csr.subject.clone(), identity.names().to_vec())?;
    }
    check_subject(&identity)?;
    issuing_ca.check_constraints(ctx, &identity)?;

    let mut validity =
        RequestedValidity::from_request(&given.validity.period)?.resolve(ctx, mount, &role, &mut warnings)?;
    let behavior = issuing_ca.issuer.not_after_behavior;
    if behavior == NotAfterBehavior::AlwaysEnforceErr || given.enforce_leaf_not_after_behavior.get()? {
        validity.not_after_s = issuing_ca.limit_expiry(validity.not_after_s, behavior)?;
    }
    if validity.not_after_s > issuing_ca.issuer.certificate.not_after_s {
        warnings.push("The expiration time for the signed certificate is after the CA's expiration time: it stops being valid with the CA.".to_owned());
    }

    // The inherited length is computed in any case, because that refuses an issuer that may sign no CAs.
    let inherited_length = inherited_path_length(&issuing_ca)?;
    let path_length = requested_path_length(&given.constraints).unwrap_or(inherited_length);
    if path_length == Some(0) {
        warnings.push(NO_INTERMEDIATES.to_owned());
    }

    let mut template = Template::new(identity, validity);
    template.key_id = parse_subject_key_id(&given.skid)?;
    template.maker = request.requester.maker();
    // `offer` keeps the first extension of each type, so the signer's constraints take precedence over those in the
    // CSR.
    template.offer([extension::authority_constraints(path_length)]);
    template.offer(constraints::from_request(&given.constraints)?);
    if given.use_csr_values {
        template.offer(requested_extensions(&csr, true)?);
    }
    template.offer(role.extensions(csr.public_key.family(), true)?);

    let mut txn = mount.guarded_txn(ctx);
    let algorithm = issuing_ca.algorithm(role.usage.signature_bits, role.usage.use_pss);
    let mut issued = issuing_ca.sign(ctx, &mut txn, template, &csr.public_key, algorithm)?;
    if given.auto_renew {
        issued.renewed_by.clone_from(&issuing_ca.issuer.lineage);
    }
    issued.put(ctx, &mut txn, &authority)?;

    let certificate = &issued.certificate;
    let chain = std::iter::once(certificate).chain(issuing_ca.ca_chain.iter().copied());
    let intermediate = PkiIntermediate {
        signed: output.signed_certificate(
            certificate,
            &issuing_ca.issuer.certificate,
            &issuing_ca.ca_chain,
            None,
        ),
        ca_chain: chain.map(|link| output.certificate(link)).collect(),
    };
    Ok(Plan { txn, reply: reply_with_warnings(&intermediate, warnings) })
}

/// Cross-signs another root. The result has a serial number of its own and is stored, so that it can be revoked.
pub fn sign_self_issued(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SelfIssuedRequest>,
) -> Result<Plan<CrossSigned>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let given = payload.parse()?;
    let root = Certificate::from_pem(&given.certificate)?;
    if !root.is_authority() {
        return Err(Error::invalid("given certificate is not a CA certificate"));
    }
    if root.issuer != root.subject {
        return Err(Error::invalid("given certificate is not self-issued"));
    }

    let issuing_ca = IssuingCa::resolve(ctx, &authority, &issuer_reference(request, &given.signer)?)?;
    let signer = &issuing_ca.issuer.certificate;
    if given.require_matching_certificate_algorithms && signer.public_key.family() != root.public_key.family()
    {
        return Err(Error::invalid(
            "signing certificate's public key algorithm does not match submitted certificate's",
        ));
    }

    let validity = Validity { not_before_s: root.not_before_s, not_after_s: root.not_after_s };
    let mut template = Template::from_certificate(&root, validity)?;
    template.key_id = Some(root.key_id());
    template.maker = request.requester.maker();

    let mut txn = mount.guarded_txn(ctx);
    let issued =
        issuing_ca.sign(ctx, &mut txn, template, &root.public_key, issuing_ca.algorithm(0, false))?;
    issued.put(ctx, &mut txn, &authority)?;
    let signed = CrossSigned { certificate: issued.certificate.pem(), issuing_ca: signer.pem() };
    Ok(Plan { txn, reply: Reply::of(&signed) })
}
