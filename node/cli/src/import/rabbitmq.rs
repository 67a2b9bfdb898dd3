//! Imports the roles and the lease settings of a RabbitMQ mount.

use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::importer::{Copy, DIFFERS, holds, set_members};
use super::mounts::Mount;
use super::remainder;

pub async fn all(copy: &mut Copy, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    let path = format!("{base}config/lease");
    if let Some(there) = copy.selected(&path).await?.filter(Value::is_object) {
        copy.put("settings of mounts", &path, there).await?;
    }
    for name in copy.names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        let Some(there) = copy.there(&path).await? else { continue };
        match copy.here(&path).await? {
            Some(here) if holds(&here, &there) => {}
            Some(_) if !copy.overwrites => copy.leave(format!("{path}: {DIFFERS}")),
            _ => {
                // Requests have the permissions as JSON in a string.
                let mut body = set_members(&there);
                for value in body.values_mut().filter(|value| value.is_object()) {
                    *value = value.to_string().into();
                }
                copy.write("RabbitMQ roles", &path, body.into()).await?;
            }
        }
    }
    if copy.selection.takes(base) {
        copy.leave(format!(
            "{base}config/connection: it cannot be read: write it here as it was written there"
        ));
    }
    remainder::leases(copy, mount).await
}
