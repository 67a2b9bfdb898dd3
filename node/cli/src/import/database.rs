//! Imports the connections, roles and static roles of a database mount.
//!
//! The other server goes on rotating passwords in these databases. So the mount is held before it gets anything
//! that falls due, and no database is contacted.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::importer::{Copy, DIFFERS, holds, is_empty, read_item, set_members, text, texts};
use super::mounts::Mount;
use super::remainder;

const HOLD: &str = "sys/hold";
/// Replaces a password that is part of a connection's URL in responses.
const REDACTED: &str = ":xxxxx@";
const CONNECTION_FIELDS: [&str; 4] =
    ["plugin_name", "allowed_roles", "password_policy", "root_credentials_rotate_statements"];
/// Members of a static role that are its state, not its settings.
const STATE_FIELDS: [&str; 9] = [
    "consumers",
    "failure",
    "failures",
    "last_vault_rotation",
    "next_rotation",
    "next_vault_rotation",
    "rotations",
    "skip_import_rotation",
    "version",
];

/// The hold on one mount.
struct Hold<'m> {
    mount: &'m str,
    is_set: bool,
}

impl Hold<'_> {
    /// Holds the mount if it is not held yet. Returns whether it is now; if not, `item` is reported.
    async fn set(&mut self, copy: &mut Copy, item: &str) -> Result<bool, Failure> {
        if !self.is_set {
            let body = json!({ "mounts": [self.mount], "reason": "imported from a server that may still rotate its passwords" });
            let held = copy.attempt(Request::post(HOLD, body)).await;
            self.is_set =
                copy.or_left(&format!("{item}: its mount cannot be held by {HOLD}"), held.map(|()| true))?;
        }
        Ok(self.is_set)
    }
}

pub async fn all(copy: &mut Copy, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    let held = copy.here(HOLD).await?.unwrap_or_default();
    let mut hold = Hold {
        mount: base,
        is_set: held["scope"] == "cluster" || texts(&held["mounts"]).any(|held| held == base),
    };
    for name in copy.names(&format!("{base}config")).await? {
        connection(copy, &mut hold, &format!("{base}config/{name}")).await?;
    }
    for name in copy.names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        if let Some(there) = copy.there(&path).await? {
            copy.put("database roles", &path, set_members(&there).into()).await?;
        }
    }
    for name in copy.names(&format!("{base}static-roles")).await? {
        static_role(copy, &mut hold, &name).await?;
    }
    if hold.is_set {
        copy.note(format!(
            "{base} is held: it rotates no password on schedule. Stop the other server or \
             delete its static roles after a last import, and then run conclave operator activate"
        ));
    }
    remainder::leases(copy, mount).await
}

async fn connection(copy: &mut Copy, hold: &mut Hold<'_>, path: &str) -> Result<(), Failure> {
    let Some(there) = copy.there(path).await? else { return Ok(()) };
    let mut details = set_members(&there["connection_details"]);
    let mut way = format!("conclave write {path} password=-");
    if let Some(Value::String(url)) = details.get_mut("connection_url")
        && url.contains(REDACTED)
    {
        *url = url.replace(REDACTED, ":{{password}}@");
        way = format!("conclave write {path} username=NAME password=-");
    }
    let mut body: Value = CONNECTION_FIELDS.iter().map(|name| (*name, there[name].clone())).collect();
    if let Some(here) = copy.here(path).await? {
        if holds(&here, &body) && holds(&here["connection_details"], &details.clone().into()) {
            return Ok(());
        }
        if !copy.overwrites {
            copy.leave(format!("{path}: {DIFFERS}"));
            return Ok(());
        }
    }
    (body["connection_details"], body["verify_connection"]) = (details.into(), false.into());
    if !hold.set(copy, path).await? || !copy.write("database connections", path, body).await? {
        return Ok(());
    }
    copy.leave(format!(
        "{path}: its password or private key cannot be read: give it with {way}. If only the other server knows it \
         (after rotate-root), create another user in the database, and give its username too"
    ));
    if !is_empty(&there["rotation_period"]) || !is_empty(&there["rotation_schedule"]) {
        copy.leave(format!(
            "{path}: this server does not rotate its own password on a schedule: call rotate-root"
        ));
    }
    Ok(())
}

/// Imports a static role with its current password. While the mount is held, the password follows the other server's.
async fn static_role(copy: &mut Copy, hold: &mut Hold<'_>, name: &str) -> Result<(), Failure> {
    let path = format!("{}static-roles/{name}", hold.mount);
    let credentials = format!("{}static-creds/{name}", hold.mount);
    let Some(there) = copy.there(&path).await? else { return Ok(()) };
    let mut settings = set_members(&there);
    settings.retain(|name, value| !STATE_FIELDS.contains(&name.as_str()) && !is_empty(value));
    let mut body = Value::from(settings);
    let (from, to) = copy.ends();
    let current = read_item(&from, Request::get(&credentials)).await;
    let current = copy.or_left(&credentials, current)?.unwrap_or_default();
    let password = text(&current["password"]);
    let is_current = async || {
        let here = read_item(&to, Request::get(&credentials)).await;
        here.is_ok_and(|here| here.is_some_and(|here| here["password"] == password))
    };
    let here = copy.here(&path).await?;
    if password.is_empty() {
        if here.is_none() {
            copy.leave(format!(
                "{path}: it has no password that can be read: write the role here when the other server has stopped; its \
                 user then gets a new credential"
            ));
        }
        return Ok(());
    }
    let rotated =
        format!("{path}: the two servers have different passwords for it: delete the role on one of them");
    match here {
        Some(here) if !holds(&here, &body) && !copy.overwrites => {
            copy.leave(format!("{path}: {DIFFERS}"));
            return Ok(());
        }
        Some(here) if holds(&here, &body) && is_current().await => return Ok(()),
        Some(_) if !hold.is_set && !copy.overwrites => {
            copy.leave(rotated);
            return Ok(());
        }
        _ => {}
    }
    (body["password"], body["skip_import_rotation"]) = (password.into(), true.into());
    let is_written = hold.set(copy, &path).await? && copy.write("static database roles", &path, body).await?;
    if is_written && !copy.is_dry_run && !is_current().await {
        copy.leave(rotated);
    }
    Ok(())
}
