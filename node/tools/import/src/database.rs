//! Imports the connections, roles and static roles of a database mount.
//!
//! The source goes on rotating passwords in these databases. So the mount is held before it gets anything
//! that falls due, and no database is contacted.

use conclave_api::system::HoldResponse;
use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::importer::{DIFFERS, Importer, read_item};
use crate::json::{has_members, is_empty, lenient, object, pick, set_members};
use crate::mounts::Mount;
use crate::refusals::Refused;
use crate::responses::DatabaseConnection;
use crate::stored::Folder;
use crate::stored::engines::database as stored;
use crate::{engine_items, remainder};

const HOLD: &str = "sys/hold";
/// The placeholder that responses show in place of a password inside a connection's URL.
const REDACTED: &str = ":xxxxx@";
const CONNECTION_FIELDS: [&str; 4] =
    ["plugin_name", "allowed_roles", "password_policy", "root_credentials_rotate_statements"];
/// Details of a connection that responses never include.
const HIDDEN: [&str; 3] = ["password", "private_key", "tls_certificate_key"];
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

/// The response of `static-creds/NAME`.
#[derive(Response)]
struct StaticCredentials {
    password: String,
}

/// The hold on one mount.
struct Hold<'m> {
    mount: &'m str,
    is_set: bool,
}

impl Hold<'_> {
    /// Holds the mount unless it is held already, and returns whether it is held now. If not, reports `item`
    /// as skipped.
    async fn set(&mut self, importer: &mut Importer, item: &str) -> Result<bool, Failure> {
        if !self.is_set {
            let body = json!({ "mounts": [self.mount], "reason": "imported from a server that may still rotate its passwords" });
            let held = importer.attempt(Request::post(HOLD, body)).await;
            self.is_set = importer
                .or_skip(&format!("{item}: its mount cannot be held by {HOLD}"), held.map(|()| true))?;
        }
        Ok(self.is_set)
    }
}

pub async fn import(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    if let Some(folder) = importer.folder(base) {
        return from_storage(importer, &folder).await;
    }

    let held = importer.read_target(HOLD).await?.unwrap_or_default();
    let is_set = lenient::<HoldResponse>(&held).hold.is_some_and(|hold| {
        hold.status.scope.as_str() == "cluster" || hold.mounts.iter().flatten().any(|held| held == base)
    });
    let mut hold = Hold { mount: base, is_set };

    for name in importer.selected_names(&format!("{base}config")).await? {
        import_connection(importer, &mut hold, &format!("{base}config/{name}")).await?;
    }
    import_roles(importer, base).await?;
    for name in importer.selected_names(&format!("{base}static-roles")).await? {
        import_static_role(importer, &mut hold, &name).await?;
    }

    if hold.is_set {
        importer.note(format!(
            "{base} is held: it rotates no password on schedule. Stop the other server or \
             delete its static roles after a last import, and then run conclave operator activate"
        ));
    }
    remainder::report_leases(importer, mount).await
}

async fn import_roles(importer: &mut Importer, base: &str) -> Result<(), Failure> {
    for name in importer.selected_names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        if let Some(source) = importer.read_source(&path).await? {
            let body = if importer.is_stored() { source } else { set_members(&source).into() };
            importer.put("database roles", &path, body).await?;
        }
    }
    Ok(())
}

async fn from_storage(importer: &mut Importer, folder: &Folder) -> Result<(), Failure> {
    let failed =
        engine_items::send(importer, folder, "database connections", stored::connections(folder)).await?;

    // Report the connection details that the target has not kept.
    for item in stored::connections(folder).flatten() {
        let path = format!("{}{}", folder.path, item.path);
        if failed.contains(&item.path) || !importer.selection.covers(&path) {
            continue;
        }
        let Some(here) = importer.read_target_as::<DatabaseConnection>(&path).await? else { continue };
        let there: DatabaseConnection = lenient(&item.fields);
        let dropped = object(&there.connection_details).iter().filter(|(name, value)| {
            !is_empty(value)
                && !HIDDEN.contains(&name.as_str())
                && here.connection_details.get(name).is_none()
        });
        engine_items::note_dropped(importer, &path, &Vec::from_iter(dropped.map(|(name, _)| name.clone())));
    }

    import_roles(importer, &folder.path).await?;
    engine_items::send(importer, folder, "static database roles", stored::static_roles(folder))
        .await
        .map(drop)
}

/// Imports a connection from a running server, which does not return its password.
async fn import_connection(importer: &mut Importer, hold: &mut Hold<'_>, path: &str) -> Result<(), Failure> {
    let Some(source) = importer.read_source(path).await? else { return Ok(()) };
    let there: DatabaseConnection = lenient(&source);
    let mut details = set_members(&there.connection_details);
    let mut advice = format!("conclave write {path} password=-");

    // Vault percent-encodes a connection string of `key=value` pairs, as if it were a URL's path. Decoding gives
    // the original string.
    if let Some(Value::String(url)) = details.get_mut("connection_url")
        && url.split_once('=').is_some_and(|(key, _)| !key.contains(['/', ':', '@']))
        && !url.contains(' ')
    {
        *url = percent_decode_str(url).decode_utf8_lossy().into_owned();
    }

    // A masked password in the URL becomes a template, which the operator's password fills in.
    if let Some(Value::String(url)) = details.get_mut("connection_url")
        && url.contains(REDACTED)
    {
        *url = url.replace(REDACTED, ":{{password}}@");
        advice = format!("conclave write {path} username=NAME password=-");
    }

    let mut body = pick(&source, &CONNECTION_FIELDS);
    if let Some(target) = importer.read_target(path).await? {
        let here: DatabaseConnection = lenient(&target);
        if has_members(&target, &body) && has_members(&here.connection_details, &details.clone().into()) {
            return Ok(());
        }
        if !importer.overwrites {
            importer.skip(format!("{path}: {DIFFERS}"));
            return Ok(());
        }
    }

    body["connection_details"] = details.into();
    body["verify_connection"] = false.into();
    if !hold.set(importer, path).await? || !importer.write("database connections", path, body).await? {
        return Ok(());
    }

    importer.skip(format!(
        "{path}: its password or private key cannot be read: give it with {advice}. If only the other server knows it \
         (after rotate-root), create another user in the database, and give its username too"
    ));
    if !is_empty(&there.rotation_period) || !is_empty(&there.rotation_schedule) {
        importer.skip(format!(
            "{path}: this server does not rotate its own password on a schedule: call rotate-root"
        ));
    }
    Ok(())
}

/// Imports a static role with its current password. While the mount is held, each import updates the password
/// to the source's.
async fn import_static_role(importer: &mut Importer, hold: &mut Hold<'_>, name: &str) -> Result<(), Failure> {
    let path = format!("{}static-roles/{name}", hold.mount);
    let credentials = format!("{}static-creds/{name}", hold.mount);
    let Some(source) = importer.read_source(&path).await? else { return Ok(()) };
    let mut settings = set_members(&source);
    settings.retain(|name, value| !STATE_FIELDS.contains(&name.as_str()) && !is_empty(value));
    let mut body = Value::from(settings);

    let (from, to) = importer.servers();
    let current = read_item(&from, Request::get(&credentials)).await;
    let current = importer.or_skip(&credentials, current)?.unwrap_or_default();
    let StaticCredentials { password } = lenient(&current);
    let is_current = async || {
        let target = read_item(&to, Request::get(&credentials)).await;
        matches!(target, Ok(Some(target)) if lenient::<StaticCredentials>(&target).password == password)
    };

    let target = importer.read_target(&path).await?;
    if password.is_empty() {
        if target.is_none() {
            importer.skip(format!(
                "{path}: it has no password that can be read: write the role here when the other server has stopped; its \
                 user then gets a new credential"
            ));
        }
        return Ok(());
    }

    let conflict =
        format!("{path}: the two servers have different passwords for it: delete the role on one of them");
    match target {
        Some(target) if !has_members(&target, &body) && !importer.overwrites => {
            importer.skip(format!("{path}: {DIFFERS}"));
            return Ok(());
        }
        Some(target) if has_members(&target, &body) && is_current().await => return Ok(()),
        Some(_) if !hold.is_set && !importer.overwrites => {
            importer.skip(conflict);
            return Ok(());
        }
        _ => {}
    }

    body["password"] = password.as_str().into();
    body["skip_import_rotation"] = true.into();
    let is_written =
        hold.set(importer, &path).await? && importer.write("static database roles", &path, body).await?;
    if is_written && importer.observe(Refused::Ignored(path), !is_current().await) {
        importer.skip(conflict);
    }
    Ok(())
}
