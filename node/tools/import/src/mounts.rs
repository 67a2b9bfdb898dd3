//! Imports the mounts of secrets engines and login methods, with their accessors and settings.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use crate::importer::journal::Change;
use crate::importer::{DIFFERS, Importer};
use crate::json::{has_members, is_empty, lenient, object, set_members};
use crate::removal::Removal;
use crate::responses::{MountEntries, MountEntry, mount_entries};
use crate::stored;

/// Types of mounts that every server has built in. Their data is imported or reported elsewhere.
pub const BUILT_IN: [&str; 4] = ["agent_registry", "cubbyhole", "identity", "system"];
/// Types of secrets engines that can be imported.
const ENGINE_TYPES: [&str; 10] =
    ["kv", "generic", "aws", "kubernetes", "database", "rabbitmq", "pki", "ssh", "transit", "totp"];
const LOCKOUT: &str = "user_lockout_config";

/// One of the two lists of mounts.
#[derive(Clone, Copy)]
pub struct Table {
    pub path: &'static str,
    /// The prefix that turns a name in the list into a full path.
    pub prefix: &'static str,
    /// The label under which the report counts these mounts.
    kind: &'static str,
    /// Returns why a mount of a type cannot be imported, or `None` if it can.
    pub obstacle: fn(&str) -> Option<&'static str>,
}

impl Table {
    /// Returns the table that lists the mount with this full path.
    pub fn containing(path: &str) -> Self {
        if path.starts_with(AUTH.prefix) { AUTH } else { ENGINES }
    }
}

pub const ENGINES: Table =
    Table { path: "sys/mounts", prefix: "", kind: "mounts", obstacle: engine_obstacle };
pub const AUTH: Table =
    Table { path: "sys/auth", prefix: "auth/", kind: "auth mounts", obstacle: login_obstacle };

/// A mount that both servers have.
pub struct Mount {
    /// The mount's path, which ends in a slash.
    pub path: String,
    pub kind: String,
    /// The mount's accessor at the source.
    pub accessor: String,
    /// The mount's accessor at the target.
    pub accessor_here: String,
    pub is_versioned: bool,
    /// Whether this import has created the mount, or an interrupted import from the same storage has.
    pub is_new: bool,
}

/// Creates the selected mounts that are missing, and returns all whose data can be imported.
pub async fn import(importer: &mut Importer, table: Table) -> Result<Vec<Mount>, Failure> {
    if !table.prefix.is_empty() && !importer.selection.overlaps(table.prefix) {
        return Ok(Vec::new());
    }

    let source_mounts = mount_entries(&importer.read_source(table.path).await?.unwrap_or_default());
    let mut target_mounts = mount_entries(&importer.read_target(table.path).await?.unwrap_or_default());
    target_mounts.retain(|name, _| !importer.disabled.contains(&format!("{}{name}", table.prefix)));
    importer.settle(table.path);

    let mut mounts = Vec::new();
    for (name, source) in &source_mounts {
        let target = target_mounts.get(name);
        let accessor = source.accessor.clone().unwrap_or_default();
        let mut mount = Mount {
            path: format!("{}{name}", table.prefix),
            kind: source.kind.clone(),
            accessor_here: target.and_then(|target| target.accessor.as_ref()).unwrap_or(&accessor).clone(),
            accessor,
            is_versioned: source.is_versioned(),
            is_new: target.is_none(),
        };
        if BUILT_IN.contains(&mount.kind.as_str()) || !importer.selection.overlaps(&mount.path) {
            continue;
        }

        // If only some items of an existing mount are selected, its settings stay as they are.
        let is_whole_selected = importer.selection.selects(&mount.path);
        let obstacle = (table.obstacle)(&mount.kind)
            .map(str::to_owned)
            .or_else(|| {
                let namespace = importer.claims.get(&mount.path)?;
                Some(format!("policies of the namespace {namespace} grant this path here: move the mount there, and import again"))
            })
            .or_else(|| conflict(name, source, &target_mounts));
        if let Some(cause) = obstacle {
            importer.skip(format!("the mount {} ({}): {cause}", mount.path, mount.kind));
            continue;
        }

        let path = format!("{}/{}", table.path, name.trim_end_matches('/'));
        if !establish(importer, table, &path, &mount, source, target).await? {
            continue;
        }
        mount.is_new |= target.is_some_and(|target| target.accessor == source.accessor)
            && importer.journal.as_ref().is_some_and(|journal| journal.is_fresh(&mount.path));
        if mount.is_new || is_whole_selected {
            tune(importer, &path, &mount, source, target).await?;
        }
        if let Some(target) = target
            && is_whole_selected
            && mount.kind != "token"
        {
            import_description(importer, &path, &source.description, &target.description).await?;
        }
        mounts.push(mount);
    }
    Ok(mounts)
}

/// Creates a mount, or adopts the one that the target has. Returns whether the target has the mount now.
async fn establish(
    importer: &mut Importer,
    table: Table,
    path: &str,
    mount: &Mount,
    source: &MountEntry,
    target: Option<&MountEntry>,
) -> Result<bool, Failure> {
    let there = json!({ "accessor": mount.accessor });
    let here = target.map(MountEntry::journal_item);
    let change = importer.detect_change(&mount.path, &there, here.as_ref()).await?;
    if matches!(change, Change::New | Change::Changed) {
        importer.record_intent(&mount.path, Removal::Mount(mount.accessor.clone())).await?;
        if mount.is_new && !create(importer, table, path, mount, source).await? {
            return Ok(false);
        }
        importer.record_written(&mount.path, &there, here.as_ref().unwrap_or(&there)).await?;
    }

    for name in source.unknown_config.iter() {
        importer.note(format!("{}: this server does not have the setting {name} of mounts", mount.path));
    }
    Ok(change != Change::DeletedHere)
}

/// Returns why a mount at the target is in the way of this one, or `None` if none is.
pub fn conflict(name: &str, source: &MountEntry, target_mounts: &MountEntries) -> Option<String> {
    let moved =
        target_mounts.iter().find(|(other, target)| *other != name && target.accessor == source.accessor);
    if let Some((other, _)) = moved {
        return Some(format!(
            "it is at {other} here: move it to the same path on both servers, and import again"
        ));
    }

    let target = target_mounts.get(name)?;
    let kind = |mount: &MountEntry| match mount.kind.as_str() {
        "kv" | "generic" => format!("key-value version {}", if mount.is_versioned() { 2 } else { 1 }),
        other => other.to_owned(),
    };
    if target.accessor == source.accessor && source.is_versioned() && !target.is_versioned() {
        return Some(format!(
            "it was upgraded to keep versions there: run conclave kv enable-versioning {name}, and import \
             again with -overwrite"
        ));
    }

    let [here, there] = [target, source].map(kind);
    if here == there {
        return None;
    }
    Some(format!("the mount at this path here is {here}, not {there}: move that one away, and import again"))
}

/// Creates a mount, with its accessor if the token may choose it. Returns whether that worked.
async fn create(
    importer: &mut Importer,
    table: Table,
    path: &str,
    mount: &Mount,
    source: &MountEntry,
) -> Result<bool, Failure> {
    let mut config = set_members(&source.config);
    config.remove(LOCKOUT);
    // Vault keeps the type `generic` of a mount from before version 0.8.3, even when versioning is enabled on
    // it.
    let kind = if mount.kind == "generic" && mount.is_versioned { "kv" } else { &mount.kind };
    let mut body = json!({
        "type": kind, "description": source.description, "options": source.options, "config": config,
        "local": source.local, "seal_wrap": source.seal_wrap,
    });

    let plain = Request::post(path, body.clone());
    body["accessor"] = mount.accessor.as_str().into();
    let import = Request::post(format!("sys/import/mounts/{}", mount.path.trim_end_matches('/')), body);
    Ok(importer.create(table.kind, &mount.path, path, import, plain).await?.is_some())
}

/// Copies the source's description to a mount that the target had already, unless that mount has its own.
async fn import_description(
    importer: &mut Importer,
    path: &str,
    source: &Value,
    target: &Value,
) -> Result<(), Failure> {
    if is_empty(source) || source == target {
        return Ok(());
    }
    if is_empty(target) || importer.overwrites {
        importer
            .write("settings of mounts", &format!("{path}/tune"), json!({ "description": source }))
            .await?;
    } else {
        importer.note(format!("{path}: it keeps its description: -overwrite replaces that"));
    }
    Ok(())
}

/// Imports the settings of a mount that the target had already, and the user lockout, which cannot be set on creation.
async fn tune(
    importer: &mut Importer,
    path: &str,
    mount: &Mount,
    source: &MountEntry,
    target: Option<&MountEntry>,
) -> Result<(), Failure> {
    let mut config = set_members(&source.config);
    if mount.kind == "token" {
        config.remove("token_type");
    }
    if !matches!(mount.kind.as_str(), "userpass" | "ldap") {
        config.remove(LOCKOUT);
    }

    let item = format!("{}(settings)", mount.path);
    let wanted = Value::from(config.clone());
    let current = target.map_or(&Value::Null, |target| &target.config);
    let change = if mount.is_new {
        Change::New
    } else {
        importer.detect_change(&item, &wanted, Some(current)).await?
    };
    match (change, &importer.journal) {
        (Change::New, _) if target.is_none() => config.retain(|name, _| name == LOCKOUT),
        (Change::New, _) => {}
        (Change::Changed, Some(journal)) => config = object(&journal.update(&item, &wanted, current)).clone(),
        _ => return Ok(()),
    }

    let is_same = has_members(current, &config.clone().into());
    // Empty settings may be replaced without `-overwrite` in two cases: on the token mount, which every server has,
    // and on any mount in an import from storage.
    let is_default = (mount.kind == "token" || importer.is_stored())
        && object(current).iter().all(|(name, value)| name == "token_type" || is_empty(value));
    let may_write = mount.is_new || is_default || importer.overwrites || change == Change::Changed;
    if !is_same && !may_write {
        importer.skip(format!("{path}/tune: {DIFFERS}"));
        return Ok(());
    }

    if let Some(lockout) = config.get_mut(LOCKOUT) {
        // Responses prefix these names with `user_`, and requests do not.
        let renamed = object(lockout)
            .iter()
            .map(|(name, value)| (name.trim_start_matches("user_").to_owned(), value.clone()));
        *lockout = renamed.collect::<Map<_, _>>().into();
    }

    importer.record_intent(&item, Removal::None).await?;
    let request = Request::post(format!("{path}/tune"), config.into());
    let is_tuned = is_same || importer.send("settings of mounts", &mount.path, request).await?;
    if is_tuned && importer.is_stored() && !importer.is_dry_run {
        let tuned = importer.read_target(path).await?.unwrap_or_default();
        importer.record_written(&item, &wanted, &lenient::<MountEntry>(&tuned).config).await?;
    }
    Ok(())
}

/// Returns why a secrets engine of this type cannot be imported, or `None` if it can.
fn engine_obstacle(kind: &str) -> Option<&'static str> {
    if ENGINE_TYPES.contains(&kind) {
        return None;
    }
    Some("this server has no such secrets engine: keep using the other server for it")
}

/// Returns why an auth mount of this type cannot be imported, or `None` if it can.
pub fn login_obstacle(method: &str) -> Option<&'static str> {
    if method == "token" || stored::logins::AREA.types.contains(&method) {
        return None;
    }
    Some(
        "this server has no such login method: give its users another one. Their entities and external groups are \
         imported as they are now, and no longer follow this mount",
    )
}
