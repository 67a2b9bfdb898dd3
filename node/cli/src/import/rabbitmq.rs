//! Imports the roles and the lease settings of a RabbitMQ mount.

use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::importer::{DIFFERS, Importer, has_members, set_members};
use super::mounts::Mount;
use super::remainder;

pub async fn all(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    let path = format!("{base}config/lease");
    if let Some(source) = importer.selected(&path).await?.filter(Value::is_object) {
        importer.put("settings of mounts", &path, source).await?;
    }
    for name in importer.names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        let Some(source) = importer.read_source(&path).await? else { continue };
        match importer.read_target(&path).await? {
            Some(target) if has_members(&target, &source) => {}
            Some(_) if !importer.overwrites => importer.skip(format!("{path}: {DIFFERS}")),
            _ => {
                // Requests have the permissions as JSON in a string.
                let mut body = set_members(&source);
                for value in body.values_mut().filter(|value| value.is_object()) {
                    *value = value.to_string().into();
                }
                importer.write("RabbitMQ roles", &path, body.into()).await?;
            }
        }
    }
    if importer.selection.selects(base) {
        importer.skip(format!(
            "{base}config/connection: it cannot be read: write it here as it was written there"
        ));
    }
    remainder::leases(importer, mount).await
}
