//! The handlers of `config/` and `tidy`. `tidy` has almost nothing to do, because records expire by
//! themselves.

use conclave_api::pki::PkiDefaultIssuer;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_schema::{Request, Response};

use super::request::{as_invalid, save, warning};
use crate::catalog::{Authority, Catalog, DEFAULT};
use crate::settings::{TidyRun, TidySettings, check_cluster, check_urls, filled_urls};
use crate::upkeep;

#[derive(Request)]
pub struct NewDefault {
    /// The name or ID of the new default.
    #[api(required)]
    default: String,
}

#[derive(Request)]
pub struct Replacement {
    /// The issuer's name or ID. Default: `next`.
    default: String,
}

#[derive(Request)]
pub struct FollowsLatest {
    /// Each new issuer with a key becomes the default.
    default_follows_latest_issuer: Option<bool>,
}

#[derive(Response)]
pub struct DefaultKey {
    /// Its ID; empty: there is none.
    default: String,
}

/// Vault's members. Nothing is counted here.
#[derive(Default, Response)]
pub struct TidyStatus {
    #[api(flatten)]
    settings: TidyRun,
    state: String,
    internal_backend_uuid: String,
    time_started: String,
    time_finished: String,
    last_auto_tidy_finished: String,
    error: Option<String>,
    message: Option<String>,
    current_cert_store_count: Option<u64>,
    current_revoked_cert_count: Option<u64>,
    cert_store_deleted_count: u64,
    revoked_cert_deleted_count: u64,
    missing_issuer_cert_count: u64,
    total_acme_account_count: u64,
    acme_account_deleted_count: u64,
    acme_account_revoked_count: u64,
    acme_orders_deleted_count: u64,
}

fn described(catalog: &Catalog, path: &str) -> Reply {
    match path {
        "config/urls" => Reply::legacy(&catalog.urls),
        "config/cluster" => Reply::legacy(&catalog.cluster),
        "config/crl" => Reply::legacy(&catalog.crl),
        "config/auto-tidy" => Reply::legacy(&catalog.tidy),
        "config/keys" => Reply::legacy(&DefaultKey { default: catalog.default_key.clone() }),
        _ => Reply::legacy(&PkiDefaultIssuer {
            default: catalog.default_issuer.clone(),
            default_follows_latest_issuer: catalog.default_follows_latest_issuer,
        }),
    }
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    Ok(described(&authority, request.pattern).into())
}

/// Reads the field `default`, which must name an issuer or a key, and not be the keyword `default` itself.
fn new_default(request: &Request<'_>, kind: &str) -> Result<String, Error> {
    let name = match request.pattern {
        "root/replace" => match Replacement::parse(request.body)?.default {
            name if name.is_empty() => "next".to_owned(),
            name => name,
        },
        _ => NewDefault::parse(request.body)?.default,
    };
    if name.is_empty() || name == DEFAULT {
        return Err(Error::invalid(format!(
            "Invalid {kind} specification; must be non-empty and can't be 'default'."
        )));
    }
    Ok(name)
}

/// Changes the settings that the request names, and keeps the others.
pub fn write(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let mut catalog = authority.edit();
    let mut warnings = Vec::new();
    let body = request.body;

    match request.pattern {
        "config/urls" => {
            catalog.urls = catalog.urls.updated(body)?;
            check_urls(&catalog.urls)?;
            if filled_urls(&catalog.urls, &catalog.cluster, "id").is_err() {
                warnings.push(
                    "Issuance will fail until config/cluster has the paths that these templates name."
                        .to_owned(),
                );
            }
        }
        "config/cluster" => {
            catalog.cluster = catalog.cluster.updated(body)?;
            check_cluster(&catalog.cluster)?;
        }
        "config/crl" => {
            catalog.crl = catalog.crl.updated(body)?;
            catalog.crl.check()?;
        }
        "config/auto-tidy" => {
            catalog.tidy = catalog.tidy.updated(body)?;
            catalog.tidy.run.check()?;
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
            let follows = FollowsLatest::parse(body)?.default_follows_latest_issuer;
            catalog.default_follows_latest_issuer = follows.unwrap_or(catalog.default_follows_latest_issuer);
        }
    }

    let reply = Reply { warnings, ..described(&catalog, request.pattern) };
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn tidy(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let mut txn = mount.guarded_txn(ctx);
    // Even the settings that have no effect must be well-formed.
    let wanted = TidySettings::parse(request.body)?.run;
    wanted.check()?;
    if wanted.issuers.tidy_expired_issuers {
        let authority = Authority::load(ctx, mount.uuid())?;
        upkeep::remove_expired_issuers(ctx, &mut txn, &authority, wanted.issuers.issuer_safety_buffer)?;
    }
    let text = "Tidy operation has finished. Expired certificates and revocations are deleted without it, by the buffers in config/auto-tidy.";
    Ok(Plan { txn, reply: warning(202, text) })
}

pub fn cancel_tidy(_: &mut Context<'_>, _: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    Ok(warning(200, "Tidy operation cannot be cancelled as none is currently running.").into())
}

/// Reports that a run has just finished, because records expire continuously.
pub fn tidy_status(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    let now = time_text(ctx.agreed_ms);
    let status = TidyStatus {
        settings: Authority::load(ctx, mount.uuid())?.tidy.run.clone(),
        state: "Finished".to_owned(),
        internal_backend_uuid: mount.uuid().to_owned(),
        time_started: now.clone(),
        time_finished: now.clone(),
        last_auto_tidy_finished: now,
        ..TidyStatus::default()
    };
    Ok(Reply::legacy(&status).into())
}
