//! Preserves what must outlast an import that replaces a secret, whatever the import's source. The functions
//! return lines for the import's report.

use conclave_kernel::plan::Requester;
use conclave_kernel::shell::quoted;
use conclave_kernel::trash::Deletion;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_proto::wire::WARNING_IMPORT;

use super::{Meta, Slot, data, destroyed, metadata_fields};
use crate::trashed;
use crate::whole::WholeSecret;

/// Gives the imported secret the resource policy, labels, former paths and replication links of the secret that it
/// replaces, and destroys the imported versions that were destroyed in this cluster.
pub(crate) fn keep_safeguards(
    ctx: &Context<'_>,
    slot: &Slot<'_>,
    imported: &mut Meta,
) -> Result<Option<String>, Error> {
    // If the secret was deleted, its resource policy is taken from its newest entry in the trash.
    let mut deleted = None;
    if let Some(own) = &slot.meta {
        imported.former_paths.clone_from(&own.former_paths);
        imported.primary.clone_from(&own.primary);
        imported.replicas.clone_from(&own.replicas);
        imported.keep_labels_of(own);
        metadata_fields::check_keys(imported.custom_metadata.len())?;
    } else if slot.mount.record.has_resource_policies
        && let Some(entry) = trashed::entries_at(ctx, slot.mount, slot.path)?.pop()
    {
        deleted =
            entry.value.metadata(ctx, slot.mount)?.map(|payload| Meta::from_payload(&payload)).transpose()?;
    }
    if let Some(own) = slot.meta.as_ref().or(deleted.as_ref()) {
        imported.resource_policy.clone_from(&own.resource_policy);
        imported.principal_bindings.clone_from(&own.principal_bindings);
    }

    let numbers = destroyed::repeat(ctx, slot, imported)?;
    if numbers.is_empty() {
        return Ok(None);
    }
    let text = format!("the versions {numbers:?} were destroyed here, and stay destroyed");
    Ok(Some(report_line(slot.mount, slot.path, &text)))
}

/// Moves the replaced secret's versions to the trash if the imported secret lacks them. Versions that the imported
/// secret has too are left out, so that destroying one of them later leaves no copy in the trash.
pub(crate) fn keep_versions(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    slot: &Slot<'_>,
    imported: &Meta,
    requester: Requester<'_>,
) -> Result<Option<String>, Error> {
    let Some(own) = &slot.meta else { return Ok(None) };
    if !own.guards.is_empty() {
        return Err(Error::invalid(format!(
            "{}{} has guarded keys, which an import would lose: delete the secret first, or leave it out",
            slot.mount.path(),
            slot.path.as_str()
        )));
    }

    let mut lost = own.clone();
    for version in own.versions() {
        if imported.version(version.number).is_some_and(|theirs| theirs.created_ms == version.created_ms) {
            lost.destroy(version.number);
        }
    }
    let numbers = Vec::from_iter(lost.stored_versions());
    if numbers.is_empty() {
        return Ok(None);
    }

    let mut whole = WholeSecret { metadata: Some(lost.to_payload()), ..WholeSecret::default() };
    for number in &numbers {
        whole.add(ctx, *number, data::read_version(ctx, slot, *number)?.payload)?;
    }
    trash(ctx, txn, (slot.mount, slot.path), requester, whole, &format!("versions {numbers:?}")).map(Some)
}

/// Moves replaced values to the trash, and returns the line for the report. `what` names the values in that
/// line.
pub(crate) fn trash(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    requester: Requester<'_>,
    whole: WholeSecret,
    what: &str,
) -> Result<String, Error> {
    let deletion = Deletion { skips_trash: false, by: requester.name() };
    trashed::keep_as(ctx, txn, (mount, path), deletion, |_| Ok(whole))?;

    let fate = match mount.trash_retention_s {
        0 => "for good, since the trash is turned off".to_owned(),
        _ => format!(
            "and are in the trash: conclave trash restore -to=NEW_PATH {}",
            quoted(&[mount.path(), path.as_str()].concat())
        ),
    };
    Ok(report_line(mount, path, &format!("the {what} that were here are replaced, {fate}")))
}

fn report_line(mount: &Mount, path: &SecretPath, text: &str) -> String {
    format!("{WARNING_IMPORT}{}{}: {text}", mount.path(), path.as_str())
}
