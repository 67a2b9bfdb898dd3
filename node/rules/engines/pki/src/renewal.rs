//! Issuers that renew themselves, with a parent in this cluster.
//!
//! ```text
//! half of its life: the next is signed and published -> a while later it takes over -> the old one is deleted after its end
//! ```
//!
//! The successor has the same subject and key. So verifiers see one issuer with one CRL, and need no update.
//!
//! Both mounts must agree to renewal. The parent's mount agrees by signing the certificate with `auto_renew`,
//! which is noted in the certificate's record, and withdraws by revoking it. The issuer's mount agrees by
//! importing the certificate, and can switch renewal off.

use conclave_api::pki::NotAfterBehavior;
use conclave_kernel::context::new_uuid;
use conclave_kernel::event::Announcement;
use conclave_kernel::reference::Reference;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;

use crate::catalog::{Authority, Catalog, Issuer, Stage, Usage};
use crate::inventory::{self, Issued};
use crate::issuance::Issuing;
use crate::records::{self, DAY_S, ENGINE, after_s, now_s};
use crate::role::BACKDATING_S;
use crate::x509::certificate::Certificate;
use crate::x509::template::{Template, Validity};
use crate::{REVOCATION_RECORDS, crl, revocation};

/// With more issuers or keys than this, a renewal might not fit into the catalog.
const ENTRIES_MAX: usize = 100;
/// Bounds the walk up through renewing parents, because cross-signed issuers may renew each other in a cycle.
const LEVELS_MAX: usize = 8;

/// Returns the UUID of the mount that has agreed to renew a certificate, if any.
pub fn renewing_mount(
    ctx: &Context<'_>,
    table: &MountTable,
    certificate: &Certificate,
) -> Result<Option<String>, Error> {
    for mount in table.iter().filter(|mount| mount.engine_type() == ENGINE) {
        if agreed_lineage(ctx, mount.uuid(), certificate)?.is_some() {
            return Ok(Some(mount.uuid().to_owned()));
        }
    }
    Ok(None)
}

/// Returns the lineage of the issuer in the mount `parent_uuid` that has agreed to renew a certificate.
/// Returns `None` if there is none, or if that mount has revoked the certificate.
fn agreed_lineage(
    ctx: &Context<'_>,
    parent_uuid: &str,
    certificate: &Certificate,
) -> Result<Option<String>, Error> {
    if revocation::find(ctx, parent_uuid, &certificate.serial)?.is_some() {
        return Ok(None);
    }
    let issued = inventory::find(ctx, parent_uuid, &certificate.serial)?
        .filter(|issued| issued.certificate.der == certificate.der);
    Ok(issued.map(|issued| issued.renewed_by).filter(|lineage| !lineage.is_empty()))
}

/// Returns when the issuer's successor is to be signed, in Unix seconds.
fn due_s(issuer: &Issuer) -> i64 {
    issuer.certificate.not_after_s - issuer.lifetime_s / 2
}

/// Returns when the successor takes over. The delay after `due_s` gives clients that copy the list of issuers
/// time to fetch the successor. A late renewal, as after a restore, does not wait for them, because roles
/// would fail meanwhile.
fn switch_s(issuer: &Issuer) -> i64 {
    due_s(issuer) + (issuer.lifetime_s / 10).min(DAY_S)
}

fn in_stage<'c>(catalog: &'c Catalog, lineage: &str, is_meant: impl Fn(Stage) -> bool) -> Option<&'c Issuer> {
    catalog.issuers.iter().find(|issuer| issuer.lineage == lineage && is_meant(issuer.stage))
}

fn next_of<'c>(catalog: &'c Catalog, issuer: &Issuer) -> Option<&'c Issuer> {
    in_stage(catalog, &issuer.lineage, |stage| matches!(stage, Stage::Next(_)))
}

/// Returns the catalog of the parent's mount, and the lineage in it that renews `issuer`.
fn parent_of<'i>(
    ctx: &Context<'_>,
    table: &MountTable,
    issuer: &'i Issuer,
) -> Result<(Authority<'i>, String), Error> {
    let uuid = issuer.renewing_mount.as_str();
    if !table.iter().any(|mount| mount.uuid() == uuid) {
        return Err(Error::invalid("the mount of its parent is gone"));
    }
    let lineage = agreed_lineage(ctx, uuid, &issuer.certificate)?.filter(|_| issuer.revoked_ms == 0);
    Ok((
        Authority::load(ctx, uuid)?,
        lineage.ok_or_else(|| {
            Error::invalid("its certificate or that of its successor is revoked, or has expired")
        })?,
    ))
}

/// Returns a reference to the parent that an issuer needs for its renewals, or `None` if the parent has ended
/// them.
pub fn parent_reference(
    ctx: &Context<'_>,
    table: &MountTable,
    issuer: &Issuer,
) -> Result<Option<Reference>, Error> {
    let uuid = &issuer.renewing_mount;
    let mount = records::mount_path(table, uuid);
    if mount.is_empty() {
        return Ok(Some(Reference::Mount(uuid.clone())));
    }

    let Some(lineage) = agreed_lineage(ctx, uuid, &issuer.certificate)? else { return Ok(None) };
    let parent = Authority::load(ctx, uuid)?;
    let exists = in_stage(&parent, &lineage, |stage| stage == Stage::Current).is_some();
    Ok(Some(Reference::object("issuer", format!("{mount}issuer/{lineage}"), exists)))
}

/// Checks everything that could make a renewal fail. Returns the signing parent and the successor's template.
fn prepare<'p>(
    ctx: &Context<'_>,
    own: &Catalog,
    issuer: &Issuer,
    parent: &'p Authority<'p>,
    lineage: &str,
) -> Result<(Issuing<'p>, Template), Error> {
    own.key_for(issuer, Usage::IssuingCertificates)?;
    if own.issuers.len().max(own.keys.len()) >= ENTRIES_MAX {
        return Err(Error::invalid("its mount has too many issuers or keys"));
    }

    let signer = in_stage(parent, lineage, |stage| stage == Stage::Current)
        .ok_or_else(|| Error::invalid("its parent was deleted"))?;
    let issuing = Issuing::of(ctx, parent, &signer.id)?;

    // A successor is useful only if it outlasts the issuer by more than a tenth of the lifetime.
    let not_before_s = now_s(ctx).max(due_s(issuer)).saturating_sub_unsigned(BACKDATING_S);
    let not_after_s = issuing.limit(not_before_s + issuer.lifetime_s, NotAfterBehavior::Truncate)?;
    if not_after_s <= issuer.certificate.not_after_s + issuer.lifetime_s / 10 {
        return Err(Error::invalid("its parent expires too soon"));
    }

    let template = Template::like(&issuer.certificate, Validity { not_before_s, not_after_s })?;
    issuing.check_constraints(ctx, &template.identity)?;
    Ok((issuing, template))
}

/// Returns when a successor will take the issuer's place, in Unix seconds.
///
/// # Errors
/// [`Error::Invalid`]: no successor will take over. The message gives the reason.
pub fn takeover_s(
    ctx: &Context<'_>,
    table: &MountTable,
    catalog: &Catalog,
    issuer: &Issuer,
) -> Result<i64, Error> {
    if issuer.renewing_mount.is_empty() || issuer.stage != Stage::Current {
        return Err(Error::invalid("it does not renew itself"));
    }
    let (parent, lineage) = parent_of(ctx, table, issuer)?;
    if let Some(next @ Issuer { stage: Stage::Next(at_s), .. }) = next_of(catalog, issuer) {
        return parent_of(ctx, table, next).map(|_| *at_s);
    }
    prepare(ctx, catalog, issuer, &parent, &lineage)?;
    Ok(switch_s(issuer).max(now_s(ctx)))
}

/// Returns the time beyond which no renewal can extend an issuer: the expiry of its first ancestor that does
/// not renew itself.
pub fn last_end_s(ctx: &Context<'_>, table: &MountTable, issuer: &Issuer) -> Result<i64, Error> {
    let mut top = issuer.clone();
    for _ in 0..LEVELS_MAX {
        let above = match parent_of(ctx, table, &top) {
            Ok((parent, lineage)) => in_stage(&parent, &lineage, |stage| stage == Stage::Current).cloned(),
            Err(Error::Invalid(_)) => None,
            Err(error) => return Err(error),
        };
        let Some(above) = above else { break };
        top = above;
    }
    Ok(top.certificate.not_after_s)
}

/// Plans the next renewal step for one issuer of the mount, if any is due. A step that is not possible is
/// skipped, and left to the findings of `sys/doctor`.
pub fn advance(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    table: &MountTable,
    authority: &Authority<'_>,
) -> Result<(), Error> {
    let now_s = now_s(ctx);
    for issuer in &authority.issuers {
        let mut step = Txn::default();
        let changed = match issuer.stage {
            Stage::Current
                if !issuer.renewing_mount.is_empty()
                    && now_s >= due_s(issuer)
                    && next_of(authority, issuer).is_none() =>
            {
                renew(ctx, &mut step, table, authority, issuer)
            }
            // An earlier release has given this successor a new key. Set it aside, so that another successor
            // is made.
            Stage::Next(_)
                if in_stage(authority, &issuer.lineage, |stage| stage == Stage::Current)
                    .is_some_and(|old| old.scope != issuer.scope)
                    && issuer.id != authority.default_issuer =>
            {
                let mut catalog = authority.edit();
                catalog.issuer_mut(&issuer.id)?.stage = Stage::Replaced;
                Ok(catalog)
            }
            Stage::Next(at_s) if now_s >= at_s => take_over(ctx, &mut step, table, authority, issuer),
            // A replaced issuer is deleted after it expires, except with `permit`, where its certificates may
            // outlast it.
            Stage::Replaced
                if issuer.not_after_behavior != NotAfterBehavior::Permit
                    && issuer.id != authority.default_issuer =>
            {
                if now_s <= after_s(issuer.certificate.not_after_s, authority.tidy.run.safety_buffer) {
                    continue;
                }
                Ok(retire(authority, issuer))
            }
            _ => continue,
        };

        match changed {
            Ok(catalog) => {
                let changed = authority.replace(ctx, &mut step, catalog)?;
                crl::refresh(ctx, &mut step, &changed)?;
                txn.append(step);
                return Ok(());
            }
            Err(Error::Invalid(_) | Error::Unresolved(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Has the parent sign a successor for `old`, and returns the catalog with the successor in the stage `Next`.
fn renew(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    table: &MountTable,
    authority: &Authority<'_>,
    old: &Issuer,
) -> Result<Catalog, Error> {
    let (parent, lineage) = parent_of(ctx, table, old)?;
    let (issuing, mut template) = prepare(ctx, authority, old, &parent, &lineage)?;
    txn.require(records::serial_key(ctx, parent.mount_uuid, &REVOCATION_RECORDS, &old.certificate.serial), 0);

    // Sign the same key again, with the same key identifier and, if possible, the same kind of algorithm.
    let mut catalog = authority.edit();
    template.key_id = Some(old.certificate.key_id());
    let like = old.certificate.algorithm.filter(|algorithm| !algorithm.name.is_empty());
    let algorithm =
        like.map_or(issuing.algorithm(0, false), |like| issuing.algorithm(like.hash_bits(), like.is_pss()));
    let issued = Issued {
        renewed_by: lineage,
        ..issuing.sign(ctx, txn, template, &old.certificate.public_key, algorithm)?
    };
    issued.put(ctx, txn, &parent)?;

    // Import the parent's chain and the successor. Neither may become the default issuer yet.
    for link in &issuing.chain {
        let id = new_uuid(ctx);
        catalog.add_issuer(ctx, id, Certificate::clone(link), "")?;
    }
    let id = new_uuid(ctx);
    catalog.add_issuer(ctx, id.clone(), issued.certificate, "")?;
    catalog.default_issuer.clone_from(&authority.default_issuer);

    // The successor inherits the old issuer's settings, except its name and its manual chain.
    let next = catalog.issuer_mut(&id)?;
    let Issuer { certificate, key_id, scope, parent_scope, .. } = next.clone();
    let name = String::new();
    let manual_chain = Vec::new();
    let stage = Stage::Next(switch_s(old));
    *next = Issuer {
        id: id.clone(),
        name,
        certificate,
        key_id,
        scope,
        parent_scope,
        manual_chain,
        stage,
        lineage_scopes: authority.scopes_of_lineage(old),
        ..old.clone()
    };

    announce(ctx, txn, authority, "pki/issuer-renew", &id)?;
    Ok(catalog)
}

/// Makes `next` the current issuer of its lineage. It inherits the old issuer's name and its place as the
/// default, so roles follow unless they name the old issuer's ID.
fn take_over(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    table: &MountTable,
    authority: &Authority<'_>,
    next: &Issuer,
) -> Result<Catalog, Error> {
    parent_of(ctx, table, next)?;
    authority.key_for(next, Usage::IssuingCertificates)?;

    let mut catalog = authority.edit();
    if let Some(old) = in_stage(authority, &next.lineage, |stage| stage == Stage::Current) {
        // Do not take over from a revoked issuer: the revocation may be about the key, which both issuers
        // share.
        parent_of(ctx, table, old)?;
        let replaced = catalog.issuer_mut(&old.id)?;
        (replaced.stage, replaced.name) = (Stage::Replaced, String::new());
        if !old.name.is_empty() {
            catalog.issuer_mut(&next.id)?.name.clone_from(&old.name);
        }
        if catalog.default_issuer == old.id {
            catalog.default_issuer.clone_from(&next.id);
        }
        if catalog.default_key == old.key_id {
            catalog.default_key.clone_from(&next.key_id);
        }
    }

    catalog.issuer_mut(&next.id)?.stage = Stage::Current;
    announce(ctx, txn, authority, "pki/issuer-switch", &next.id)?;
    Ok(catalog)
}

fn retire(authority: &Authority<'_>, old: &Issuer) -> Catalog {
    let mut catalog = authority.edit();
    catalog.remove_issuer(&old.id);
    catalog.remove_key_if_unused(&old.key_id);
    catalog
}

fn announce(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    authority: &Authority<'_>,
    event_type: &str,
    id: &str,
) -> Result<(), Error> {
    let path = format!("issuer/{id}");
    let event = Announcement {
        event_type: event_type.to_owned(),
        data_path: path.clone(),
        path,
        versions: None,
        name: Some(id.to_owned()),
    };
    event.put(ctx, txn, authority.mount_uuid)
}
