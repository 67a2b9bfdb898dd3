//! Imports AppRole's secret IDs from storage. Each is stored at `secret_id/HMAC(role's name)/HMAC(secret
//! ID)`, where both HMACs use the role's key.

use std::collections::BTreeSet;

use aws_lc_rs::{digest, hmac};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use jiff::Timestamp;
use serde_json::json;

use crate::batches::{Batches, Item};
use crate::importer::Importer;
use crate::json::lenient;
use crate::ledger::{NAMED, NOT_SELECTED};
use crate::removal::Removal;
use crate::stored::fields::translate;
use crate::stored::login_fields::SECRET_ID;
use crate::stored::{Fate, Folder};

const WITHOUT_ROLE: &str =
    "secret IDs whose role, policy or entity is missing or differs here: correct that, and import again";

#[derive(Response)]
struct StoredRole {
    role_id: String,
    hmac_key: Option<String>,
    lower_case_role_name: bool,
    secret_id_prefix: String,
}

/// An entry in the index of role IDs.
#[derive(Response)]
struct RoleIdEntry {
    name: Option<String>,
}

/// A secret ID after its translation, which drops Go's zero time.
#[derive(Response)]
struct SecretId {
    secret_id_accessor: Option<String>,
    expiration_time: String,
}

/// Imports the secret IDs of one mount. `sound` has the paths of the roles that the target has with all their
/// restrictions. Only their secret IDs are sent.
pub async fn import(
    importer: &mut Importer,
    folder: &Folder,
    sound: &BTreeSet<String>,
) -> Result<(), Failure> {
    let mut batches = Batches::new("secret IDs", "sys/import/secret-ids");
    let salt = folder.get("salt")?.unwrap_or_default();
    let salted =
        |id: &str| hex::encode(digest::digest(&digest::SHA256, &[&salt[..], id.as_bytes()].concat()));
    let json_or_null = |key: &str| folder.json(key).ok().flatten().unwrap_or_default();
    let now = Timestamp::now();

    for name in folder.names("role/")? {
        let role_path = format!("{}role/{name}", folder.path);
        let role: StoredRole = lenient(&json_or_null(&format!("role/{name}")));

        // Old roles hash their name as it was typed. The index of role IDs still has that spelling.
        let index: RoleIdEntry = lenient(&json_or_null(&format!("role_id/{}", salted(&role.role_id))));
        let spelling = match &index.name {
            Some(typed) if !role.lower_case_role_name => typed,
            _ => &name,
        };
        let key = hmac::Key::new(hmac::HMAC_SHA256, role.hmac_key.as_deref().unwrap_or_default().as_bytes());
        let name_hmac = hex::encode(hmac::sign(&key, spelling.as_bytes()));
        let local = if role.secret_id_prefix == "secret_id_local/" { "_local" } else { "" };

        for entry in folder.scan(&format!("secret_id{local}/{name_hmac}/")) {
            let entry = entry?;
            let Ok(stored) = entry.json() else {
                importer
                    .account(&entry.key, Fate::Left("secret IDs that cannot be read: create new ones"))?;
                continue;
            };

            let translated = translate(&stored, &[SECRET_ID]);
            let secret_id: SecretId = lenient(&translated.data);
            let id = secret_id.secret_id_accessor.clone().unwrap_or_default();
            let path = format!("{role_path}/secret-id/{id}");
            let has_expired = secret_id.expiration_time.parse().is_ok_and(|end: Timestamp| end <= now);

            // Vault refuses a secret ID whose accessor is gone.
            if has_expired || folder.get(&format!("accessor{local}/{}", salted(&id)))?.is_none() {
                importer
                    .account(&entry.key, Fate::Needless("secret IDs that have expired or were destroyed"))?;
            } else if !sound.contains(&role_path) {
                // A secret ID that the target has already stays there as long as its role does.
                if !importer.gaps.roles.contains(&role_path) {
                    importer.offer(&path, &id);
                }
                let why = if importer.selection.covers(&role_path) { WITHOUT_ROLE } else { NOT_SELECTED };
                importer.account(&entry.key, Fate::Left(why))?;
            } else if let Some(mut body) = importer.or_skip(&path, translated.strict().map(Some))? {
                body["role"] = role_path.as_str().into();
                body["hmac_key"] = json!(role.hmac_key);
                body["secret_id_hmac"] = entry.key.rsplit('/').next().into();
                let removal = Removal::Post(
                    format!("{role_path}/secret-id-accessor/destroy"),
                    json!({ "secret_id_accessor": secret_id.secret_id_accessor }),
                );
                batches.push(importer, Item { path, id, body, keys: vec![entry.key], removal }).await?;
            } else {
                importer.account(&entry.key, Fate::Left(NAMED))?;
            }
        }
    }

    batches.finish(importer).await.map(drop)
}
