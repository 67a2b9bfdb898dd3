//! Replication to regions: `ReplicateSecretToRegions`, `RemoveRegionsFromReplication` and
//! `StopReplicationToReplica`. Each region is a mount, and `crate::v2::replicas` keeps the replicas current.

use std::collections::BTreeSet;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::context::new_uuid;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use super::{Arns, Input, errors, find_live, input};
use crate::cloud::{Request, Secret, reply};
use crate::rights::{self, Place};
use crate::store;
use crate::v2::replicas::{self, Link, Status};
use crate::v2::{Meta, Slot};

pub(super) const ADD: &str = "AddReplicaRegions";
const STATUS: &str = "ReplicationStatus";
/// Maximum number of replicas of a secret, because each change writes all of them in one transaction.
const REPLICAS_MAX: usize = 40;

pub(super) fn replicate(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    if !Input::from_request(request)?.has(ADD) {
        return Err(input::missing(ADD));
    }
    let mut secret = find_live(ctx, request)?;
    let mut json = json!({ "ARN": Arns::new(ctx, request.mount)?.arn(&secret) });
    let txn = save_with_replicas(ctx, request, &mut secret, &mut json)?;
    Ok(reply(txn, &json))
}

/// Saves a secret, and creates replicas in the regions that the request adds. Adds the replicas' status to
/// `json`.
pub(super) fn save_with_replicas(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    secret: &mut Secret<'_>,
    json: &mut Value,
) -> Result<Txn, Error> {
    let input = Input::from_request(request)?;
    let region =
        |item: &Value| Ok(Input::from_structure(ADD, item)?.required_text("Region", 1..=128)?.to_owned());
    let Some(regions) = input.list(ADD, 1..=REPLICAS_MAX, region)? else { return secret.save(ctx) };
    if BTreeSet::from_iter(&regions).len() < regions.len() {
        return Err(errors::invalid_parameter(format_args!("{ADD} has a region twice.")));
    }
    secret.meta.check_not_replica()?;
    let overwrites = input.flag("ForceOverwriteReplicaSecret")?.unwrap_or(false);

    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let own_region = settings.region_of(request.mount.path()).unwrap_or_default();
    let source =
        store::Secret { mount: request.mount, path: secret.path.clone(), meta: Some(secret.meta.clone()) };
    if secret.is_new() {
        request.require(secret, Operation::Write, "metadata")?;
    }

    // Link each region, and remove any other secret at the replica's path if the request allows that.
    let mut removals = Txn::default();
    let mut added = Vec::new();
    for region in regions {
        let mount = replica_mount(&table, &settings, request.mount, &region)?;
        rights::require_copy(request.caller, &source, (mount, &secret.path), ctx.now_ms)?;
        let link = link_to(ctx, &mut secret.meta, mount, region)?;
        if let Some(other) = Secret::load(ctx, mount, secret.path.clone())?
            && !link.joins(request.mount, &other.meta)
        {
            if !overwrites {
                // The link stays without a replica, so the region is listed as failed, as in AWS.
                continue;
            }
            require_delete(request, &other)?;
            removals.append(other.trash(ctx, request.inner)?);
        }

        let to_primary =
            Link { id: link.id, mount_uuid: request.mount.uuid().to_owned(), region: own_region.to_owned() };
        added.push((mount, to_primary));
    }

    // The primary is saved first, because its new versions must be in the transaction.
    let mut txn = secret.save(ctx)?;
    let slot = Slot::load(ctx, request.mount, &secret.path)?;
    txn.append(slot.guard());
    txn.append(request.mount.guarded_txn(ctx));
    txn.append(removals);

    let written: Vec<String> = added.iter().map(|(_, primary)| primary.id.clone()).collect();
    for (mount, primary) in added {
        replicas::create(ctx, &mut txn, (&slot, &secret.meta), mount, primary)?;
    }

    json[STATUS] = statuses(ctx, secret, &written)?;
    Ok(txn)
}

/// Returns the mount for a replica in `region`. `own` is the primary's mount.
fn replica_mount<'t>(
    table: &'t MountTable,
    settings: &CloudApis,
    own: &Mount,
    region: &str,
) -> Result<&'t Mount, Error> {
    let mount = settings.mount_of(region).and_then(|path| table.iter().find(|mount| mount.path() == path));
    match mount.filter(|mount| mount.is_versioned()) {
        Some(mount) if mount.uuid() != own.uuid() => Ok(mount),
        Some(_) => {
            Err(errors::invalid_parameter("You can't replicate a secret to the region that it is in."))
        }
        None => Err(errors::invalid_parameter(format_args!(
            "The region {region} has no key-value mount with versions: give it one at sys/config/cloud-apis."
        ))),
    }
}

/// Returns the primary's link to its replica in a region, and adds the link if it is missing.
fn link_to(ctx: &mut Context<'_>, meta: &mut Meta, mount: &Mount, region: String) -> Result<Link, Error> {
    match meta.replicas.iter().find(|link| link.region == region || link.mount_uuid == mount.uuid()) {
        Some(link) if link.region == region && link.mount_uuid == mount.uuid() => return Ok(link.clone()),
        Some(link) => {
            return Err(errors::invalid_request(format_args!(
                "The region {} had another mount when the secret was replicated: remove it with \
                 RemoveRegionsFromReplication first.",
                link.region
            )));
        }
        None if meta.replicas.len() >= REPLICAS_MAX => {
            return Err(errors::limit_exceeded(format_args!(
                "A secret has at most {REPLICAS_MAX} replicas."
            )));
        }
        None => {}
    }

    let link = Link { id: new_uuid(ctx), mount_uuid: mount.uuid().to_owned(), region };
    meta.replicas.push(link.clone());
    Ok(link)
}

fn require_delete(request: &Request<'_>, secret: &Secret<'_>) -> Result<(), Error> {
    rights::require_delete(
        request.caller,
        Place { mount: secret.mount, path: &secret.path, meta: Some(&secret.meta) },
    )
}

/// Permanently deletes replicas at once. Nothing is lost, because the primary has all that they have.
pub(super) fn remove(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let name = "RemoveReplicaRegions";
    let regions = Input::from_request(request)?
        .texts(name, 1..=REPLICAS_MAX, 1..=128)?
        .ok_or_else(|| input::missing(name))?;
    let mut secret = find_live(ctx, request)?;
    secret.meta.check_not_replica()?;

    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mut txn = Txn::default();
    for region in BTreeSet::from_iter(regions) {
        let Some(index) = secret.meta.replicas.iter().position(|link| link.region == region) else {
            return Err(errors::invalid_parameter(format_args!(
                "The secret is not replicated to the region {region}."
            )));
        };
        let link = secret.meta.replicas.remove(index);

        let Some(mount) = &link.mount(&table) else { continue };
        if let Some(replica) = Secret::load(ctx, mount, secret.path.clone())?
            .filter(|other| link.joins(request.mount, &other.meta))
        {
            require_delete(request, &replica)?;
            replicas::remove(ctx, &mut txn, mount, &secret.path)?;
        }
    }

    let json =
        json!({ "ARN": Arns::new(ctx, request.mount)?.arn(&secret), STATUS: statuses(ctx, &secret, &[])? });
    txn.append(secret.save(ctx)?);
    Ok(reply(txn, &json))
}

/// Promotes a replica to a secret of its own. This works even if the primary's mount is gone.
pub(super) fn stop(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let mut secret = find_live(ctx, request)?;
    let link = secret.meta.primary.take().ok_or_else(|| {
        errors::invalid_request(
            "Operation not permitted on a primary secret. Make the call in the replica's region.",
        )
    })?;
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mut txn = secret.save(ctx)?;

    // If the primary still exists, it forgets this replica.
    if let Some(mount) = &link.mount(&table)
        && let Some(mut primary) = Secret::load(ctx, mount, secret.path.clone())?
    {
        primary
            .meta
            .replicas
            .retain(|replica| replica.id != link.id || replica.mount_uuid != request.mount.uuid());
        txn.append(primary.save(ctx)?);
    }
    Ok(reply(txn, &json!({ "ARN": Arns::new(ctx, request.mount)?.arn(&secret) })))
}

/// Returns the `ReplicationStatus` of each replica. `written` has the IDs of the links whose replicas this
/// request writes in full.
fn statuses(ctx: &Context<'_>, secret: &Secret<'_>, written: &[String]) -> Result<Value, Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    // Replicas are compared with the stored primary, because this request changes them together with the
    // primary.
    let stored = Slot::load(ctx, secret.mount, &secret.path)?.meta;
    let status = |link: &Link| {
        let status = match &stored {
            _ if written.contains(&link.id) => Status::InSync,
            Some(meta) => link.status(ctx, &table, (secret.mount, &secret.path, meta))?,
            None => Status::NotLinked,
        };
        let (status, message) = match status {
            Status::InSync => ("InSync", "Replication succeeded"),
            Status::Behind => ("Failed", "The replica has missed a change: replicate to the region again."),
            Status::NoMount => {
                ("Failed", "The mount of the region is disabled: restore it, or remove the region.")
            }
            Status::NotLinked => (
                "Failed",
                "Replication failed: a secret with this name already exists in the region, or did. Replicate again, with \
                 ForceOverwriteReplicaSecret if it is still there.",
            ),
        };
        Ok(json!({ "Region": link.region, "Status": status, "StatusMessage": message }))
    };
    secret.meta.replicas.iter().map(status).collect()
}

/// Adds the status of a primary's replicas to `json`.
pub(super) fn describe(
    ctx: &Context<'_>,
    secret: &Secret<'_>,
    json: &mut Map<String, Value>,
) -> Result<(), Error> {
    if !secret.meta.replicas.is_empty() {
        json.insert(STATUS.to_owned(), statuses(ctx, secret, &[])?);
    }
    Ok(())
}
