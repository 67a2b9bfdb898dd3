//! The issuers of a mount: `issuers` and `issuer/`.

use std::collections::BTreeMap;

use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, Reply, Request, fields, paging};
use conclave_keys::pem;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::request::{answer, as_invalid, save, warning};
use crate::catalog::{Authority, Catalog, Issuer, NotAfterBehavior, Stage, Usage};
use crate::inventory::Issued;
use crate::records::now_s;
use crate::revocation::Publisher;
use crate::settings::Urls;
use crate::x509::certificate::LABEL;
use crate::x509::signature::Algorithm;
use crate::{renewal, withdrawal};

const READ_ONLY: &str = "read-only";
const CHAIN_MAX: usize = 32;

/// What a client can change, as the API has it.
#[derive(Serialize, Deserialize)]
struct Settings {
    issuer_name: String,
    manual_chain: Vec<String>,
    leaf_not_after_behavior: String,
    usage: Vec<String>,
    revocation_signature_algorithm: String,
    issuing_certificates: Vec<String>,
    crl_distribution_points: Vec<String>,
    delta_crl_distribution_points: Vec<String>,
    ocsp_servers: Vec<String>,
    enable_aia_url_templating: bool,
    disable_name_constraint_checks: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self::of("", NotAfterBehavior::default(), &Usage::ALL, Urls::default())
    }
}

impl Settings {
    fn of(name: &str, behavior: NotAfterBehavior, usage: &[Usage], urls: Urls) -> Self {
        Self {
            issuer_name: name.to_owned(),
            manual_chain: Vec::new(),
            leaf_not_after_behavior: json!(behavior).as_str().unwrap_or_default().to_owned(),
            usage: usage.iter().map(|usage| usage.name()).chain([READ_ONLY]).map(str::to_owned).collect(),
            revocation_signature_algorithm: String::new(),
            issuing_certificates: urls.issuing_certificates,
            crl_distribution_points: urls.crl_distribution_points,
            delta_crl_distribution_points: urls.delta_crl_distribution_points,
            ocsp_servers: urls.ocsp_servers,
            enable_aia_url_templating: urls.enable_templating,
            disable_name_constraint_checks: false,
        }
    }

    fn of_issuer(issuer: &Issuer) -> Self {
        Self {
            manual_chain: issuer.manual_chain.clone(),
            revocation_signature_algorithm: issuer.revocation_algorithm.clone(),
            disable_name_constraint_checks: issuer.skips_name_constraints,
            ..Self::of(&issuer.name, issuer.not_after_behavior, &issuer.usage, issuer.urls.clone())
        }
    }

    fn applied_to(self, catalog: &Catalog, old: &Issuer) -> Result<Issuer, Error> {
        catalog.check_issuer_name(&self.issuer_name, &old.id)?;
        let behavior = serde_json::from_value(self.leaf_not_after_behavior.into());
        let not_after_behavior = behavior.map_err(|_| {
            Error::invalid("leaf_not_after_behavior must be err, always_enforce_err, truncate or permit")
        })?;
        let usage: Vec<Usage> = Usage::ALL
            .into_iter()
            .filter(|usage| self.usage.iter().any(|name| name == usage.name()))
            .collect();
        if !self.usage.iter().all(|name| name == READ_ONLY || usage.iter().any(|usage| usage.name() == name))
        {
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
                let algorithm = Algorithm::named(name, old.certificate.public_key.family());
                algorithm.ok_or_else(|| Error::invalid("revocation_signature_algorithm must fit the issuer's key, such as SHA256WithRSA or ECDSAWithSHA256"))?.name
            }
        };
        let link = |reference: &String| {
            if reference == "self" {
                Ok(old.id.clone())
            } else {
                catalog.issuer(reference).map(|link| link.id.clone())
            }
        };
        let manual_chain: Vec<String> =
            self.manual_chain.iter().map(link).collect::<Result<_, _>>().map_err(as_invalid)?;
        if manual_chain.first().is_some_and(|first| *first != old.id) || manual_chain.len() > CHAIN_MAX {
            return Err(Error::invalid(format!(
                "manual_chain must begin with the issuer itself, and has at most {CHAIN_MAX} issuers"
            )));
        }
        let urls = Urls {
            issuing_certificates: self.issuing_certificates,
            crl_distribution_points: self.crl_distribution_points,
            delta_crl_distribution_points: self.delta_crl_distribution_points,
            ocsp_servers: self.ocsp_servers,
            enable_templating: self.enable_aia_url_templating,
        };
        urls.check()?;
        let (name, revocation_algorithm, skips_name_constraints) =
            (self.issuer_name, algorithm.to_owned(), self.disable_name_constraint_checks);
        Ok(Issuer {
            name,
            manual_chain,
            not_after_behavior,
            usage,
            revocation_algorithm,
            urls,
            skips_name_constraints,
            ..old.clone()
        })
    }
}

fn possible_usage(issuer: &Issuer) -> Vec<Usage> {
    let mut usage = Usage::possible(&issuer.certificate);
    usage.retain(|usage| issuer.revoked_ms == 0 || *usage != Usage::IssuingCertificates);
    usage
}

/// The settings that do not depend on other issuers.
pub fn own_settings(issuer: &Issuer) -> Value {
    json!(Settings { issuer_name: String::new(), manual_chain: Vec::new(), ..Settings::of_issuer(issuer) })
}

/// Changes the settings that `body` names. A usage that the issuer cannot have is left out.
pub fn configure(catalog: &mut Catalog, id: &str, body: &Map<String, Value>) -> Result<(), Error> {
    let old = catalog.issuer(id)?;
    let mut settings = fields::merged(&Settings::of_issuer(old), body)?;
    settings.usage.retain(|name| possible_usage(old).iter().any(|usage| usage.name() == name));
    let issuer = settings.applied_to(catalog, old)?;
    *catalog.issuer_mut(id)? = issuer;
    Ok(())
}

/// What anybody may read.
fn public(ctx: &Context<'_>, catalog: &Catalog, issuer: &Issuer) -> Value {
    let chain: Vec<_> = catalog
        .ca_chain(issuer, now_s(ctx))
        .iter()
        .map(|link| pem::write(LABEL, &link.certificate.der))
        .collect();
    json!({ "issuer_id": issuer.id, "issuer_name": issuer.name, "certificate": pem::write(LABEL, &issuer.certificate.der), "ca_chain": chain })
}

pub fn described(ctx: &Context<'_>, catalog: &Catalog, issuer: &Issuer) -> Value {
    let (mut data, settings) = (public(ctx, catalog, issuer), Settings::of_issuer(issuer));
    for (name, value) in json!(settings).as_object().into_iter().flatten() {
        // The two flags are absent from OpenBao's answer.
        if *value != false || name == "enable_aia_url_templating" && !issuer.urls.is_empty() {
            data[name] = value.clone();
        }
    }
    data["usage"] = settings.usage.join(",").into();
    data["manual_chain"] = json!(Some(&issuer.manual_chain).filter(|chain| !chain.is_empty()));
    data["key_id"] = issuer.key_id.as_str().into();
    data["revoked"] = (issuer.revoked_ms != 0).into();
    if issuer.revoked_ms != 0 {
        data["revocation_time"] = (issuer.revoked_ms / 1_000).into();
        data["revocation_time_rfc3339"] = time_text(issuer.revoked_ms).into();
    }
    if !issuer.renewing_mount.is_empty() {
        data["auto_renew"] = true.into();
        data["renewal_stage"] = match issuer.stage {
            Stage::Current => "current",
            Stage::Next(_) => "next",
            Stage::Replaced => "replaced",
        }
        .into();
    }
    data
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let ids = BTreeMap::from_iter(authority.issuers.iter().map(|issuer| (issuer.id.clone(), issuer)));
    let page = paging::page(ids.keys().cloned().collect(), request.query)?;
    let info = page.iter().map(|id| {
        let Issuer { name, key_id, certificate, revoked_ms, .. } = ids[id];
        let info = json!({
            "issuer_name": name,
            "is_default": *id == authority.default_issuer,
            "key_id": key_id,
            "serial_number": certificate.serial.text(),
            // For the agent, which replaces the certificates of an issuer that is revoked or gone.
            "subject_key_id": hex::encode(certificate.key_id()),
            "revoked": *revoked_ms != 0,
        });
        (id, info)
    });
    Ok(Reply::json(&json!({ "key_info": BTreeMap::from_iter(info), "keys": page })).into())
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    Ok(Reply::json(&described(ctx, &authority, authority.issuer(request.param("issuer_ref"))?)).into())
}

/// `issuer/REF/json`, `/pem` and `/der`.
pub fn read_public(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuer = authority.issuer(request.param("issuer_ref"))?;
    Ok(match request.pattern.rsplit('/').next() {
        Some("pem") => {
            Reply::raw("application/pem-certificate-chain", pem::write(LABEL, &issuer.certificate.der).into())
        }
        Some("der") => Reply::raw("application/pkix-cert", issuer.certificate.der.clone()),
        _ => Reply::json(&public(ctx, &authority, issuer)),
    }
    .into())
}

/// A write resets what it does not name, except `auto_renew`, which Vault's clients do not know. A patch keeps it.
pub fn update(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let old = authority.issuer(request.param("issuer_ref"))?;
    let base = match request.operation {
        Operation::Patch => Settings::of_issuer(old),
        _ => Settings::of("", NotAfterBehavior::default(), &possible_usage(old), Urls::default()),
    };
    let mut issuer = fields::merged(&base, request.body)?.applied_to(&authority, old)?;
    match fields::boolean(request.body, "auto_renew")? {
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
    let reply = Reply::json(&described(ctx, &catalog, &issuer));
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let Ok(issuer) = authority.issuer(request.param("issuer_ref")) else {
        return Ok(Reply::empty(200).into());
    };
    let mut catalog = authority.edit();
    catalog.remove_issuer(&issuer.id);
    let reply = match issuer.id == authority.default_issuer {
        true => warning(
            200,
            "The deleted issuer was the default. Operations without an explicit issuer will not work until a new default is configured.",
        ),
        false => Reply::empty(200),
    };
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn delete_all(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let (default_issuer, default_key) = (String::new(), String::new());
    let catalog =
        Catalog { issuers: Vec::new(), keys: Vec::new(), default_issuer, default_key, ..authority.edit() };
    let reply = warning(
        200,
        "DELETE /root deletes all keys and issuers; prefer DELETE /key/:key_ref and DELETE /issuer/:issuer_ref.",
    );
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn revoke(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let old = authority.issuer(request.param("issuer_ref"))?;
    let (mut txn, issued) = (mount.guarded_txn(ctx), Issued::new(old.certificate.clone(), &old.parent_scope));
    // Also if it is revoked already: an earlier release did not tell its parent.
    let withdrawal::Withdrawal { is_listed, mut warnings } =
        withdrawal::revoke(ctx, &mut txn, mount, &issued, Publisher::Request)?;
    if old.revoked_ms != 0 {
        return Ok(Plan { txn, reply: Reply::json(&described(ctx, &authority, old)) });
    }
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
    Ok(Plan { txn, reply: answer(&described(ctx, &authority, &issuer), warnings) })
}
