//! Imports AppRole's secret IDs from storage. Each is stored at `secret_id/HMAC(role's name)/HMAC(secret
//! ID)`, where both HMACs use the role's key.

use std::collections::BTreeSet;

use aws_lc_rs::{digest, hmac};
use conclave_toolkit::failure::Failure;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::batches::{Batches, Item};
use crate::importer::Importer;
use crate::json::text;
use crate::ledger::{NAMED, NOT_SELECTED};
use crate::removal::Removal;
use crate::stored::fields::translate;
use crate::stored::login_fields::SECRET_ID;
use crate::stored::{Fate, Folder};

const WITHOUT_ROLE: &str =
    "secret IDs whose role, policy or entity is missing or differs here: correct that, and import again";

/// Imports the secret IDs of one mount. `sound` has the paths of the roles that the target has with all their
/// restrictions. Only their secret IDs are sent.
pub async fn all(importer: &mut Importer, folder: &Folder, sound: &BTreeSet<String>) -> Result<(), Failure> {
    let mut batches = Batches::new("secret IDs", "sys/import/secret-ids");
    let salt = folder.get("salt")?.unwrap_or_default();
    let salted =
        |id: &Value| hex::encode(digest::digest(&digest::SHA256, &[&salt[..], text(id).as_bytes()].concat()));
    let now = Timestamp::now();

    for name in folder.names("role/")? {
        let (role_path, role) = (
            format!("{}role/{name}", folder.path),
            folder.json(&format!("role/{name}")).ok().flatten().unwrap_or_default(),
        );

        // Old roles hash their name as it was typed. The index of role IDs still has that spelling.
        let index =
            folder.json(&format!("role_id/{}", salted(&role["role_id"]))).ok().flatten().unwrap_or_default();
        let hashed_name =
            index["name"].as_str().filter(|_| role["lower_case_role_name"] != true).unwrap_or(&name);
        let key = hmac::Key::new(hmac::HMAC_SHA256, text(&role["hmac_key"]).as_bytes());
        let local = if role["secret_id_prefix"] == "secret_id_local/" { "_local" } else { "" };

        for entry in folder
            .scan(&format!("secret_id{local}/{}/", hex::encode(hmac::sign(&key, hashed_name.as_bytes()))))
        {
            let entry = entry?;
            let Ok(stored) = entry.json() else {
                importer
                    .account(&entry.key, Fate::Left("secret IDs that cannot be read: create new ones"))?;
                continue;
            };

            let (accessor, translated) = (&stored["secret_id_accessor"], translate(&stored, &[SECRET_ID]));
            let (path, id) = (format!("{role_path}/secret-id/{}", text(accessor)), text(accessor).to_owned());
            let has_expired =
                text(&translated.data["expiration_time"]).parse().is_ok_and(|end: Timestamp| end <= now);

            // Vault refuses a secret ID whose accessor is gone.
            if has_expired || folder.get(&format!("accessor{local}/{}", salted(accessor)))?.is_none() {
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
                (body["role"], body["hmac_key"]) = (role_path.as_str().into(), role["hmac_key"].clone());
                body["secret_id_hmac"] = entry.key.rsplit('/').next().into();
                let removal = Removal::Post(
                    format!("{role_path}/secret-id-accessor/destroy"),
                    json!({ "secret_id_accessor": accessor }),
                );
                batches.push(importer, Item { path, id, body, keys: vec![entry.key], removal }).await?;
            } else {
                importer.account(&entry.key, Fate::Left(NAMED))?;
            }
        }
    }

    batches.finish(importer).await.map(drop)
}
