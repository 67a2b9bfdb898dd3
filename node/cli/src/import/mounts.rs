//! Imports the mounts of secrets engines and login methods, with their accessors and settings.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use super::importer::{Copy, DIFFERS, holds, is_empty, set_members, text};
use crate::command::kv::object;

/// Mounts that each server has by itself, and whose data is imported or named elsewhere.
const BUILT_IN: [&str; 4] = ["agent_registry", "cubbyhole", "identity", "system"];
const LOCKOUT: &str = "user_lockout_config";

/// One of the two lists of mounts.
#[derive(Clone, Copy)]
pub struct Table {
    pub path: &'static str,
    /// Precedes the paths in the list.
    prefix: &'static str,
    /// How its mounts are counted.
    kind: &'static str,
}

pub const ENGINES: Table = Table { path: "sys/mounts", prefix: "", kind: "mounts" };
pub const AUTH: Table = Table { path: "sys/auth", prefix: "auth/", kind: "auth mounts" };

/// A mount that both servers have.
pub struct Mount {
    /// Ends in a slash.
    pub path: String,
    pub kind: String,
    /// On the other server.
    pub accessor: String,
    pub is_versioned: bool,
    /// This import has created it.
    pub is_new: bool,
}

/// Creates the selected mounts that are missing, and returns all whose data can be imported. `obstacle`: why a type
/// of mount cannot be.
pub async fn all(
    copy: &mut Copy,
    table: Table,
    obstacle: fn(&str) -> Option<&'static str>,
) -> Result<Vec<Mount>, Failure> {
    if !table.prefix.is_empty() && !copy.selection.touches(table.prefix) {
        return Ok(Vec::new());
    }
    let all_there = copy.there(table.path).await?.unwrap_or_default();
    let all_here = copy.here(table.path).await?.unwrap_or_default();
    let mut mounts = Vec::new();
    for (name, there) in object(&all_there) {
        let here = &all_here[name];
        let mount = Mount {
            path: format!("{}{name}", table.prefix),
            kind: text(&there["type"]).to_owned(),
            accessor: text(&there["accessor"]).to_owned(),
            is_versioned: is_versioned(there),
            is_new: !here.is_object(),
        };
        if BUILT_IN.contains(&mount.kind.as_str()) || !copy.selection.touches(&mount.path) {
            continue;
        }
        let is_whole = copy.selection.takes(&mount.path);
        let obstacle = obstacle(&mount.kind).map(str::to_owned).or_else(|| conflict(name, there, &all_here));
        if let Some(why) = obstacle {
            copy.leave(format!("the mount {} ({}): {why}", mount.path, mount.kind));
            continue;
        }
        let path = format!("{}/{}", table.path, name.trim_end_matches('/'));
        if mount.is_new && !create(copy, table, &path, &mount, there).await? {
            continue;
        }
        if mount.is_new || is_whole {
            tune(copy, &format!("{path}/tune"), &mount, there, here).await?;
        }
        mounts.push(mount);
    }
    Ok(mounts)
}

fn is_versioned(mount: &Value) -> bool {
    mount["options"]["version"] == "2"
}

/// Why a mount of this server is in the way.
fn conflict(name: &str, there: &Value, all_here: &Value) -> Option<String> {
    let moved =
        object(all_here).iter().find(|(other, here)| *other != name && here["accessor"] == there["accessor"]);
    if let Some((other, _)) = moved {
        return Some(format!(
            "it is at {other} here: move it to the same path on both servers, and import again"
        ));
    }
    let here = all_here.get(name)?;
    let kind = |mount: &Value| match text(&mount["type"]) {
        "kv" | "generic" => format!("key-value version {}", if is_versioned(mount) { 2 } else { 1 }),
        other => other.to_owned(),
    };
    (kind(here) != kind(there)).then(|| {
        format!(
            "the mount at this path here is {}, not {}: move that one away, and import again",
            kind(here),
            kind(there)
        )
    })
}

async fn create(
    copy: &mut Copy,
    table: Table,
    path: &str,
    mount: &Mount,
    there: &Value,
) -> Result<bool, Failure> {
    let mut config = set_members(&there["config"]);
    config.remove(LOCKOUT);
    let mut body = json!({
        "type": mount.kind, "description": there["description"], "options": there["options"], "config": config,
        "local": there["local"], "seal_wrap": there["seal_wrap"],
    });
    let plain = Request::post(path, body.clone());
    body["accessor"] = mount.accessor.as_str().into();
    let import = Request::post(format!("sys/import/mounts/{}", mount.path.trim_end_matches('/')), body);
    Ok(copy.create(table.kind, &mount.path, import, plain).await?.is_some())
}

/// Imports the settings of a mount that existed here, and the user lockout, which a new mount cannot be given.
async fn tune(
    copy: &mut Copy,
    path: &str,
    mount: &Mount,
    there: &Value,
    here: &Value,
) -> Result<(), Failure> {
    let mut config = set_members(&there["config"]);
    if mount.kind == "token" {
        config.remove("token_type");
    }
    if mount.kind != "userpass" {
        config.remove(LOCKOUT);
    }
    if mount.is_new {
        config.retain(|name, _| name == LOCKOUT);
    }
    if holds(&here["config"], &config.clone().into()) {
        return Ok(());
    }
    // Every server has the mount of tokens, so its existence does not show that somebody has set it up.
    let is_default = mount.kind == "token"
        && object(&here["config"]).iter().all(|(name, value)| name == "token_type" || is_empty(value));
    if !(mount.is_new || is_default || copy.overwrites) {
        copy.leave(format!("{path}: {DIFFERS}"));
        return Ok(());
    }
    if let Some(lockout) = config.get_mut(LOCKOUT) {
        // Responses have `user_` before the names that requests have.
        let renamed = object(lockout)
            .iter()
            .map(|(name, value)| (name.trim_start_matches("user_").to_owned(), value.clone()));
        *lockout = renamed.collect::<Map<_, _>>().into();
    }
    copy.send("settings of mounts", &mount.path, Request::post(path, config.into())).await.map(drop)
}
