//! Imports the roles and settings of `aws` and `kubernetes` mounts, and from storage also their connections.

use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::importer::Importer;
use crate::json::is_empty;
use crate::mounts::Mount;
use crate::stored::engines::{aws, kubernetes};
use crate::{engine_items, remainder};

pub async fn import(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    let is_aws = mount.kind == "aws";
    let path = format!("{base}config/lease");
    if is_aws && let Some(source) = importer.read_if_selected(&path).await?.filter(Value::is_object) {
        importer.put("settings of mounts", &path, source).await?;
    }

    for name in importer.selected_names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        if let Some(source) = importer.read_source(&path).await? {
            importer.put(if is_aws { "AWS roles" } else { "Kubernetes roles" }, &path, source).await?;
        }
    }

    let config = if is_aws { "config/root" } else { "config" };
    if let Some(folder) = importer.folder(base) {
        let (kind, items, credential) = if is_aws {
            ("AWS connections", aws::connection(&folder), "secret_key")
        } else {
            ("Kubernetes connections", kubernetes::connection(&folder), "service_account_jwt")
        };
        engine_items::send(importer, &folder, kind, items).await?;

        if folder.json(config).is_ok_and(|stored| is_empty(&stored.unwrap_or_default()[credential])) {
            importer.note(format!(
                "{base}{config}: it has no {credential}, so the other server used the identity of its machine \
                 or pod: give this cluster's nodes the same rights, and check this path here"
            ));
        }
        return Ok(());
    }

    // The source is a running server, so report what it does not return.
    if importer.selection.selects(base) {
        importer.skip(format!(
            "{base}{config}: its credential cannot be read: write this configuration here, with a separate \
             credential for this cluster"
        ));
    }
    if is_aws {
        for name in importer.selected_names(&format!("{base}static-roles")).await? {
            importer.skip(format!("{base}static-roles/{name}: this server has no static roles for AWS"));
        }
    }
    remainder::report_leases(importer, mount).await
}
