//! Imports the roles and the lease settings of a RabbitMQ mount, and from storage also its connection.

use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::importer::journal::Change;
use crate::importer::{DIFFERS, Importer};
use crate::json::{has_members, set_members};
use crate::mounts::Mount;
use crate::removal::Removal;
use crate::stored::engines::rabbitmq as stored;
use crate::{engine_items, remainder};

pub async fn import(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    let path = format!("{base}config/lease");
    if let Some(source) = importer.read_if_selected(&path).await?.filter(Value::is_object) {
        importer.put("settings of mounts", &path, source).await?;
    }

    for name in importer.selected_names(&format!("{base}roles")).await? {
        import_role(importer, &format!("{base}roles/{name}")).await?;
    }

    if let Some(folder) = importer.folder(base) {
        return engine_items::send(importer, &folder, "RabbitMQ connections", stored::connection(&folder))
            .await
            .map(drop);
    }

    if importer.selection.selects(base) {
        importer.skip(format!(
            "{base}config/connection: it cannot be read: write it here as it was written there"
        ));
    }
    remainder::report_leases(importer, mount).await
}

async fn import_role(importer: &mut Importer, path: &str) -> Result<(), Failure> {
    let Some(source) = importer.read_source(path).await? else { return Ok(()) };
    let target = importer.read_target(path).await?;

    let is_same = target.as_ref().is_some_and(|target| has_members(target, &source));
    match importer.detect_change(path, &source, target.as_ref()).await? {
        Change::New if target.is_some() && !is_same && !importer.overwrites => {
            importer.skip(format!("{path}: {DIFFERS}"));
            return Ok(());
        }
        Change::New | Change::Changed => {
            importer.record_intent(path, Removal::Delete(path.to_owned())).await?
        }
        Change::Unchanged | Change::Conflict | Change::DeletedHere => return Ok(()),
    }

    // A request has the permissions as JSON inside a string.
    let mut body = set_members(&source);
    for value in body.values_mut().filter(|value| value.is_object()) {
        *value = value.to_string().into();
    }

    if is_same || importer.write("RabbitMQ roles", path, body.into()).await? {
        let here = importer.read_target(path).await?.unwrap_or_default();
        importer.record_written(path, &source, &here).await?;
    }
    Ok(())
}
