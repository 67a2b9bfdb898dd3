//! `config/`, and `tidy`, which has next to nothing to do.

use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, fields};
use serde_json::{Value, json};

use super::request::{answer, as_invalid, save, text, warning};
use crate::catalog::{Authority, Catalog, DEFAULT};
use crate::settings::TidySettings;
use crate::upkeep;

fn described(catalog: &Catalog, path: &str) -> Value {
    match path {
        "config/urls" => json!(catalog.urls),
        "config/cluster" => json!(catalog.cluster),
        "config/crl" => json!(catalog.crl),
        "config/auto-tidy" => json!(catalog.tidy),
        "config/keys" => json!({ "default": catalog.default_key }),
        _ => {
            json!({ "default": catalog.default_issuer, "default_follows_latest_issuer": catalog.default_follows_latest_issuer })
        }
    }
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    Ok(Reply::json(&described(&authority, request.pattern)).into())
}

/// The field `default`, which must name something else than the default.
fn new_default(request: &Request<'_>, kind: &str) -> Result<String, Error> {
    match text(request, DEFAULT)? {
        name if name.is_empty() && request.pattern == "root/replace" => Ok("next".to_owned()),
        name if name.is_empty() || name == DEFAULT => Err(Error::invalid(format!(
            "Invalid {kind} specification; must be non-empty and can't be 'default'."
        ))),
        name => Ok(name),
    }
}

/// Changes the settings that it names.
pub fn write(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let (mut catalog, mut warnings, body) = (authority.edit(), Vec::new(), request.body);
    match request.pattern {
        "config/urls" => {
            catalog.urls = fields::merged(&catalog.urls, body)?;
            catalog.urls.check()?;
            if catalog.urls.filled(&catalog.cluster, "id").is_err() {
                warnings.push(
                    "Issuance will fail until config/cluster has the paths that these templates name."
                        .to_owned(),
                );
            }
        }
        "config/cluster" => {
            catalog.cluster = fields::merged(&catalog.cluster, body)?;
            catalog.cluster.check()?;
        }
        "config/crl" => {
            catalog.crl = fields::merged(&catalog.crl, body)?;
            catalog.crl.check()?;
        }
        "config/auto-tidy" => {
            catalog.tidy = fields::merged(&catalog.tidy, body)?;
            catalog.tidy.check()?;
        }
        "config/keys" => catalog
            .default_key
            .clone_from(&authority.key(&new_default(request, "key")?).map_err(as_invalid)?.id),
        _ => {
            let issuer = authority.issuer(&new_default(request, "issuer")?).map_err(as_invalid)?;
            if issuer.key_id.is_empty() {
                warnings.push(
                    "This selected default issuer has no key associated with it, so it cannot sign."
                        .to_owned(),
                );
            }
            catalog.default_issuer.clone_from(&issuer.id);
            let follows = fields::boolean(body, "default_follows_latest_issuer")?;
            catalog.default_follows_latest_issuer = follows.unwrap_or(catalog.default_follows_latest_issuer);
        }
    }
    let reply = answer(&described(&catalog, request.pattern), warnings);
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn tidy(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (wanted, mut txn) = (fields::merged(&TidySettings::default(), request.body)?, mount.guarded_txn(ctx));
    wanted.check()?;
    if wanted.tidy_expired_issuers {
        let authority = Authority::load(ctx, mount.uuid())?;
        upkeep::remove_expired_issuers(ctx, &mut txn, &authority, wanted.issuer_safety_buffer)?;
    }
    let text = "Tidy operation has finished. Expired certificates and revocations are deleted without it, by the buffers in config/auto-tidy.";
    Ok(Plan { txn, reply: warning(202, text) })
}

pub fn cancel_tidy(_: &mut Context<'_>, _: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    Ok(warning(200, "Tidy operation cannot be cancelled as none is currently running.").into())
}

/// Records expire all the time, so a run has always just finished.
pub fn tidy_status(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    let (mut data, now) = (json!(Authority::load(ctx, mount.uuid())?.tidy), time_text(ctx.agreed_ms));
    let of_schedule = [
        "enabled",
        "interval_duration",
        "maintain_stored_certificate_counts",
        "publish_stored_certificate_count_metrics",
    ];
    data.as_object_mut()
        .into_iter()
        .for_each(|data| data.retain(|name, _| !of_schedule.contains(&name.as_str())));
    let counts = "cert_store_deleted_count revoked_cert_deleted_count missing_issuer_cert_count total_acme_account_count \
                  acme_account_deleted_count acme_account_revoked_count acme_orders_deleted_count";
    for (names, value) in [
        (counts, json!(0)),
        ("error message current_cert_store_count current_revoked_cert_count", Value::Null),
        ("time_started time_finished last_auto_tidy_finished", json!(now)),
        ("state", json!("Finished")),
        ("internal_backend_uuid", json!(mount.uuid())),
    ] {
        names.split_whitespace().for_each(|name| data[name] = value.clone());
    }
    Ok(Reply::json(&data).into())
}
