//! Imports the roles and settings of the mounts of `aws` and `kubernetes`.

use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::importer::Importer;
use super::mounts::Mount;
use super::remainder;

pub async fn all(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let (base, is_aws) = (mount.path.as_str(), mount.kind == "aws");
    let path = format!("{base}config/lease");
    if is_aws && let Some(source) = importer.selected(&path).await?.filter(Value::is_object) {
        importer.put("settings of mounts", &path, source).await?;
    }
    for name in importer.names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        if let Some(source) = importer.read_source(&path).await? {
            importer.put(if is_aws { "AWS roles" } else { "Kubernetes roles" }, &path, source).await?;
        }
    }
    if importer.selection.selects(base) {
        let config = if is_aws { "config/root" } else { "config" };
        importer.skip(format!(
            "{base}{config}: its credential cannot be read: write it here, with one of its own"
        ));
    }
    if is_aws {
        for name in importer.names(&format!("{base}static-roles")).await? {
            importer.skip(format!("{base}static-roles/{name}: this server has no static roles for AWS"));
        }
    }
    remainder::leases(importer, mount).await
}
