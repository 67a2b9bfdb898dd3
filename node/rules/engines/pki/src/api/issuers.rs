//! The issuers of a mount: `issuers` and `issuer/`.

use std::collections::BTreeMap;

use conclave_api::pki::{NotAfterBehavior, PkiIssuer, PkiIssuerInfo, PkiPublicIssuer, PkiUrls, UrlLists};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, Reply, Request, paging};
use conclave_keys::pem;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::{Choice as _, Deferred, Encode, OneOf, Payload, Request, Response};
use serde_json::{Map, Value};

use super::request::{as_invalid, reply_with_warnings, save, warning_reply};
use crate::catalog::{Authority, Catalog, Issuer, Stage, Usage};
use crate::inventory::IssuedCertificate;
use crate::records::now_s;
use crate::revocation::Publisher;
use crate::settings::check_urls;
use crate::x509::certificate::LABEL;
use crate::x509::signature::Algorithm;
use crate::{renewal, withdrawal};

const READ_ONLY: &str = "read-only";
const CHAIN_MAX: usize = 32;

/// The settings of an issuer that a client can change, with the names and types that the API has.
#[derive(Request, Response)]
#[api(settings)]
pub struct Settings {
    /// A name to use in place of the issuer's ID.
    issuer_name: String,
    /// The issuers in this issuer's chain, beginning with itself. Default: found automatically.
    #[api(drop_blanks)]
    manual_chain: Vec<String>,
    /// What to do with a certificate that would outlast the issuer. Default: `err`.
    leaf_not_after_behavior: OneOf<NotAfterBehavior>,
    /// Any of `issuing-certificates`, `crl-signing` and `ocsp-signing`. Default: all that the certificate permits.
    usage: Vec<String>,
    /// The algorithm that signs the issuer's CRLs, such as `SHA384WithRSA`. Default: depends on the key.
    revocation_signature_algorithm: String,
    /// Whether to fill in templates in the issuer's own URLs, as in `config/urls`.
    enable_aia_url_templating: bool,
    /// Whether to issue even for names that the name constraints of the issuer's chain forbid.
    disable_name_constraint_checks: bool,
    /// Whether the parent's mount renews this issuer. That mount must have signed it with `auto_renew`.
    #[api(write_only)]
    auto_renew: Deferred<Option<bool>>,
    #[api(flatten)]
    urls: UrlLists,
}

/// A field that a request sets to `null` is reset to its value here.
impl Default for Settings {
    fn default() -> Self {
        Self {
            auto_renew: Some(false).into(),
            ..Self::new("", NotAfterBehavior::default(), Usage::ALL, PkiUrls::default())
        }
    }
}

impl Settings {
    fn new(name: &str, behavior: NotAfterBehavior, usage: &[Usage], urls: PkiUrls) -> Self {
        Self {
            issuer_name: name.to_owned(),
            manual_chain: Vec::new(),
            leaf_not_after_behavior: behavior.into(),
            usage: usage.iter().map(|usage| usage.name()).chain([READ_ONLY]).map(str::to_owned).collect(),
            revocation_signature_algorithm: String::new(),
            auto_renew: None.into(),
            urls: urls.lists,
            enable_aia_url_templating: urls.enable_templating,
            disable_name_constraint_checks: false,
        }
    }

    fn from_issuer(issuer: &Issuer) -> Self {
        Self {
            manual_chain: issuer.manual_chain.clone(),
            revocation_signature_algorithm: issuer.revocation_algorithm.clone(),
            disable_name_constraint_checks: issuer.skips_name_constraints,
            ..Self::new(&issuer.name, issuer.not_after_behavior, &issuer.usage, issuer.urls.clone())
        }
    }

    /// Validates the settings, and returns a copy of `old` that has them.
    fn apply_to(self, catalog: &Catalog, old: &Issuer) -> Result<Issuer, Error> {
        catalog.check_issuer_name(&self.issuer_name, &old.id)?;
        let not_after_behavior = self.leaf_not_after_behavior.known().ok_or_else(|| {
            Error::invalid("leaf_not_after_behavior must be err, always_enforce_err, truncate or permit")
        })?;

        let usage: Vec<Usage> = Usage::ALL
            .iter()
            .copied()
            .filter(|usage| self.usage.iter().any(|name| name == usage.name()))
            .collect();
        let is_known = |name: &String| name == READ_ONLY || Usage::from_name(name).is_some();
        if !self.usage.iter().all(is_known) {
            return Err(Error::invalid(
                "usage takes read-only, issuing-certificates, crl-signing and ocsp-signing",
            ));
        }
        if !usage.iter().all(|usage| possible_usage(old).contains(usage)) {
            return Err(Error::invalid(
                "usage has more than the issuer may do: it is revoked, or its certificate lacks the key usage",
            ));
        }

        let algorithm = match self.revocation_signature_algorithm.as_str() {
            "" => "",
            name => {
                let algorithm = Algorithm::from_name(name, old.certificate.public_key.family());
                let algorithm = algorithm.ok_or_else(|| {
Error::invalid(
"revocation_signature_algorithm must fit the issuer's key, such as SHA256WithRSA or ECDSAWithSHA256",
)
})?;
                algorithm.name
            }
        };

        let resolve_id = |reference: &String| {
            if reference == "self" {
                Ok(old.id.clone())
            } else {
                catalog.issuer(reference).map(|link| link.id.clone())
            }
        };
        let manual_chain: Vec<String> =
            self.manual_chain.iter().map(resolve_id).collect::<Result<_, _>>().map_err(as_invalid)?;
        if manual_chain.first().is_some_and(|first| *first != old.id) || manual_chain.len() > CHAIN_MAX {
            return Err(Error::invalid(format!(
                "manual_chain must begin with the issuer itself, and has at most {CHAIN_MAX} issuers"
            )));
        }

        let urls = PkiUrls { lists: self.urls, enable_templating: self.enable_aia_url_templating };
        check_urls(&urls)?;

        Ok(Issuer {
            name: self.issuer_name,
            manual_chain,
            not_after_behavior,
            usage,
            revocation_algorithm: algorithm.to_owned(),
            urls,
            skips_name_constraints: self.disable_name_constraint_checks,
            ..old.clone()
        })
    }
}

/// Returns the usages that an issuer may have: those that its certificate permits, but not issuing if it is
/// revoked.
fn possible_usage(issuer: &Issuer) -> Vec<Usage> {
    let mut usage = Usage::possible(&issuer.certificate);
    if issuer.revoked_ms != 0 {
        usage.retain(|usage| *usage != Usage::IssuingCertificates);
    }
    usage
}

/// Returns the issuer's settings that do not depend on other issuers, in JSON.
pub fn own_settings(issuer: &Issuer) -> Value {
    Settings { issuer_name: String::new(), manual_chain: Vec::new(), ..Settings::from_issuer(issuer) }
        .to_json()
}

/// Changes the settings of an imported issuer that `body` names.
pub fn configure(catalog: &mut Catalog, id: &str, body: &Map<String, Value>) -> Result<(), Error> {
    let settings = Settings::from_issuer(catalog.issuer(id)?).updated(body)?;
    apply_imported(catalog, id, settings)
}

/// Sets the name and the manual chain of an imported issuer. These are the settings that depend on other
/// issuers.
pub fn set_name_and_chain(
    catalog: &mut Catalog,
    id: &str,
    issuer_name: String,
    manual_chain: Vec<String>,
) -> Result<(), Error> {
    let settings = Settings { issuer_name, manual_chain, ..Settings::from_issuer(catalog.issuer(id)?) };
    apply_imported(catalog, id, settings)
}

/// Applies imported settings. A usage that the issuer cannot have is dropped instead of refused.
fn apply_imported(catalog: &mut Catalog, id: &str, mut settings: Settings) -> Result<(), Error> {
    let old = catalog.issuer(id)?;
    settings.usage.retain(|name| possible_usage(old).iter().any(|usage| usage.name() == name));
    let issuer = settings.apply_to(catalog, old)?;
    *catalog.issuer_mut(id)? = issuer;
    Ok(())
}

fn describe_public(ctx: &Context<'_>, catalog: &Catalog, issuer: &Issuer) -> PkiPublicIssuer {
    let ca_chain = catalog
        .ca_chain(issuer, now_s(ctx))
        .iter()
        .map(|link| pem::write(LABEL, &link.certificate.der))
        .collect();
    PkiPublicIssuer {
        issuer_id: issuer.id.clone(),
        issuer_name: issuer.name.clone(),
        certificate: pem::write(LABEL, &issuer.certificate.der),
        ca_chain,
    }
}

pub fn describe(ctx: &Context<'_>, catalog: &Catalog, issuer: &Issuer) -> PkiIssuer {
    let settings = Settings::from_issuer(issuer);
    let has_templates = settings.enable_aia_url_templating;
    let revoked = issuer.revoked_ms != 0;
    let auto_renew = !issuer.renewing_mount.is_empty();
    let stage = match issuer.stage {
        Stage::Current => "current",
        Stage::Next(_) => "next",
        Stage::Replaced => "replaced",
    };

    PkiIssuer {
        public: describe_public(ctx, catalog, issuer),
        key_id: issuer.key_id.clone(),
        manual_chain: Some(settings.manual_chain).filter(|chain| !chain.is_empty()),
        leaf_not_after_behavior: settings.leaf_not_after_behavior,
        usage: settings.usage.join(","),
        revocation_signature_algorithm: settings.revocation_signature_algorithm,
        urls: settings.urls,
        // OpenBao's response omits this field for an issuer without URLs.
        enable_aia_url_templating: (has_templates || !issuer.urls.is_empty()).then_some(has_templates),
        disable_name_constraint_checks: settings.disable_name_constraint_checks,
        revoked,
        revocation_time: revoked.then_some(issuer.revoked_ms / 1_000),
        revocation_time_rfc3339: revoked.then(|| time_text(issuer.revoked_ms)),
        auto_renew,
        renewal_stage: auto_renew.then(|| stage.to_owned()),
    }
}

pub fn list(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<KeysWithInfo<PkiIssuerInfo>>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let ids = BTreeMap::from_iter(authority.issuers.iter().map(|issuer| (issuer.id.clone(), issuer)));
    let page = paging::page(ids.keys().cloned().collect(), request.query)?;
    let entries = page.into_iter().map(|id| {
        let issuer = ids[&id];
        let info = PkiIssuerInfo {
            issuer_name: issuer.name.clone(),
            is_default: id == authority.default_issuer,
            key_id: issuer.key_id.clone(),
            serial_number: issuer.certificate.serial.text(),
            subject_key_id: Some(hex::encode(issuer.certificate.key_id())),
            revoked: issuer.revoked_ms != 0,
        };
        (id, info)
    });
    Ok(Reply::of(&KeysWithInfo::from_iter(entries)))
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<PkiIssuer>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    Ok(Reply::of(&describe(ctx, &authority, authority.issuer(request.param("issuer_ref"))?)))
}

/// Responds with the part of an issuer that needs no token: its certificate and its chain.
pub fn read_public(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<PkiPublicIssuer>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(request.param("issuer_ref"))?;
    Ok(Reply::of(&describe_public(ctx, &authority, issuer)))
}

pub fn read_pem(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(request.param("issuer_ref"))?;
    Ok(Reply::raw("application/pem-certificate-chain", pem::write(LABEL, &issuer.certificate.der).into()))
}

pub fn read_der(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(request.param("issuer_ref"))?;
    Ok(Reply::raw("application/pkix-cert", issuer.certificate.der.clone()))
}

/// Changes an issuer's settings. A patch keeps the fields that it omits. A write resets them, except
/// `auto_renew`, which Vault's clients do not know.
pub fn update(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, Settings>,
) -> Result<Plan<PkiIssuer>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let old = authority.issuer(request.param("issuer_ref"))?;
    let base = match request.operation {
        Operation::Patch => Settings::from_issuer(old),
        _ => Settings::new("", NotAfterBehavior::default(), &possible_usage(old), PkiUrls::default()),
    };
    let settings = payload.update(base)?;
    let auto_renew = settings.auto_renew.get()?;
    let mut issuer = settings.apply_to(&authority, old)?;

    match auto_renew {
        Some(true) => {
            let parent =
                renewal::renewing_mount(ctx, &MountTable::load(ctx.view, ctx.barrier)?, &old.certificate)?;
            issuer.renewing_mount = parent.ok_or_else(|| {
                Error::invalid(
                    "auto_renew needs a certificate that a mount of this cluster has signed with auto_renew",
                )
            })?;
        }
        Some(false) => issuer.renewing_mount.clear(),
        None => {}
    }

    let mut catalog = authority.edit();
    *catalog.issuer_mut(&old.id)? = issuer.clone();
    let reply = Reply::of(&describe(ctx, &catalog, &issuer));
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let Ok(issuer) = authority.issuer(request.param("issuer_ref")) else {
        return Ok(Reply::empty(200).into());
    };

    let mut catalog = authority.edit();
    catalog.remove_issuer(&issuer.id);
    let reply = if issuer.id == authority.default_issuer {
        warning_reply(
            200,
            "The deleted issuer was the default. Operations without an explicit issuer will not work until a new default is configured.",
        )
    } else {
        Reply::empty(200)
    };
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn delete_all(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let catalog = Catalog {
        issuers: Vec::new(),
        keys: Vec::new(),
        default_issuer: String::new(),
        default_key: String::new(),
        ..authority.edit()
    };

    let reply = warning_reply(
        200,
        "DELETE /root deletes all keys and issuers; prefer DELETE /key/:key_ref and DELETE /issuer/:issuer_ref.",
    );
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn revoke(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan<PkiIssuer>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let old = authority.issuer(request.param("issuer_ref"))?;
    let mut txn = mount.guarded_txn(ctx);
    let issued = IssuedCertificate::new(old.certificate.clone(), &old.parent_scope);

    // Revoke the issuer in all mounts even if it is already marked as revoked, because an earlier release may have
    // marked it without telling its parent.
    let withdrawal::Withdrawal { is_listed, mut warnings } =
        withdrawal::revoke(ctx, &mut txn, mount, &issued, Publisher::Request)?;
    if old.revoked_ms != 0 {
        return Ok(Plan { txn, reply: Reply::of(&describe(ctx, &authority, old)) });
    }

    // `withdrawal::revoke` has already stored the revocation. This copy is only for the response.
    let mut issuer = old.clone();
    issuer.mark_revoked(ctx.agreed_ms);
    if old.is_root() {
        warnings.push(
            "This issuer is self-signed, so it appears on no CRL: remove it from the verifiers.".to_owned(),
        );
    } else if !is_listed {
        warnings.push("The key of this issuer's parent is not in this mount, so it appears on no CRL: revoke its certificate at the parent.".to_owned());
    }
    if old.id == authority.default_issuer {
        warnings.push(
            "This issuer is the default: nothing is issued until a new default is configured.".to_owned(),
        );
    }
    Ok(Plan { txn, reply: reply_with_warnings(&describe(ctx, &authority, &issuer), warnings) })
}
