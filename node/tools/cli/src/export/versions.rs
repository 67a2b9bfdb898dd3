//! Exports a secret with versions. Vault takes one version at a time and numbers them itself, so they are
//! written in their order.
//!
//! The versions keep their numbers, but get the time of the export. `delete_version_after` counts from then.

use conclave_api::kv::{SecretMetadata, WriteOptions, WriteSecretRequest};
use conclave_client::{Client, ErrorCode, Request};
use conclave_import::is_equal;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use conclave_toolkit::mount::{Kind, Location};
use serde_json::{Value, json};

use super::read;
use super::summary::Outcome;
use super::vault::{SETTINGS, Vault, differs, members};

/// Maximum number of versions of a secret that are written one by one. Beyond it, keeping the version numbers
/// is not worth the writes.
const REPLAYED_MAX: u64 = 10_000;

/// Returns the value to write for a version that has no value in this cluster, so that later versions keep their
/// numbers. The placeholder is destroyed as soon as it is written.
fn placeholder() -> Value {
    json!({ "conclave-export": "placeholder" })
}

/// Reads the fields of version `number`. Returns null if the version has no value.
async fn fields(
    client: &Client,
    secret: &Location,
    metadata: &SecretMetadata,
    number: u64,
) -> Result<Value, Failure> {
    if !metadata.versions.contains_key(&number.to_string()) {
        return Ok(Value::Null);
    }

    let request = Request::get(secret.path(Kind::Data)).query("version", number.to_string());
    match read(client, request).await {
        // An old version with a broken reference counts as having no value, because the reference's target may be gone for good.
        Err(failure)
            if metadata.current_version != number
                && failure.refusal() == Some(ErrorCode::BrokenReference) =>
        {
            Ok(Value::Null)
        }
        found => Ok(found?.unwrap_or_default()["data"].clone()),
    }
}

/// Returns the part of a secret's metadata that can be written. Empty values of custom metadata, which the
/// clouds' tags can have, are left out because Vault refuses them.
fn settings(metadata: &Value) -> Value {
    let mut settings = members(metadata, &SETTINGS);
    let mut custom = object(&metadata["custom_metadata"]).clone();
    custom.extend(object(&metadata["kept_labels"]).clone());
    custom.retain(|_, value| *value != "");
    settings["custom_metadata"] = custom.into();
    settings
}

impl Vault {
    /// Exports a KV v2 secret with its settings, and with the versions that the target lacks.
    pub async fn export_versions(&self, secret: &Location) -> Result<Outcome, Failure> {
        let path = secret.path(Kind::Metadata);
        let Some(our_json) = read(&self.here, Request::get(&path)).await? else {
            return Ok(Outcome::Nothing);
        };
        let ours = SecretMetadata::from_json(&our_json)?;
        if ours.deleted_time.is_some() {
            return Ok(Outcome::Nothing);
        }

        let may_deny = ours.has_resource_policy && !ours.resource_policy_only_allows;
        if may_deny && !self.drops_denials {
            return Err(Failure::refused(
                "its resource policy denies access, which the other server would not: write that restriction there as a \
                 policy, and export this secret with -force",
            ));
        }

        let their_json = read(&self.there, Request::get(&path)).await?.unwrap_or_default();
        let theirs = SecretMetadata::from_json(&their_json)?;
        let current = ours.current_version;
        let written = theirs.current_version;
        let value = fields(&self.here, secret, &ours, current).await?;
        let last = fields(&self.there, secret, &theirs, written).await?;

        // The target is behind if an earlier export stopped at a placeholder, or if its current version
        // equals the older version with the same number here. Adding versions then needs no `-overwrite`.
        let is_interrupted = last == placeholder() && written <= current;
        let is_behind = is_interrupted
            || written < current && is_equal(&last, &fields(&self.here, secret, &ours, written).await?);
        let has_value = is_equal(&last, &value);
        if !is_behind && !has_value && !self.overwrites {
            return Err(differs("it"));
        }
        let has_settings = settings(&their_json) == settings(&our_json);
        if !is_behind && has_value && has_settings {
            return Ok(Outcome::Same);
        }

        // The settings are written first, since they say how many versions are kept. If they are refused, the
        // values are still written.
        let settled = match (has_settings, their_json.is_null() || self.overwrites) {
            (true, _) => Ok(()),
            (false, true) => self.write(&path, settings(&our_json)).await,
            (false, false) => Err(differs("its metadata")),
        };

        let mut notes = losses(&ours);
        if is_interrupted {
            self.destroy(secret, written).await?;
        }

        // Write each missing version, so that the numbers stay the same. If that is impossible or too much,
        // write only the current value, under the target's next number.
        let can_keep_numbers = (written + 1..=written + REPLAYED_MAX).contains(&current);
        if (is_behind || !has_value) && can_keep_numbers {
            for number in written + 1..=current {
                let found = fields(&self.here, secret, &ours, number).await?;
                let state = ours.versions.get(&number.to_string()).map(|version| &version.state);
                if found.is_null()
                    && let Some(state) = state
                    && !state.destroyed
                {
                    let cause =
                        if state.deletion_time.is_empty() { "has a broken reference" } else { "is deleted" };
                    notes.push(format!(
                        "version {number} {cause} and cannot be read, so it is destroyed there"
                    ));
                }
                self.add(secret, number, &found).await?;
            }
        } else if !(has_value || (is_interrupted && value.is_null())) {
            self.add(secret, written + 1, &value).await?;
            notes.push(format!("version {current} is version {} there", written + 1));
        }

        self.read_back(&secret.path(Kind::Data), &|found| is_equal(&found["data"], &value)).await?;
        settled.map(|()| Outcome::Written(notes)).map_err(|failure| failure.with_hint("(its value is there)"))
    }

    /// Writes version `number` to the target. If `fields` is null, a placeholder is written and destroyed.
    /// Fails if another client has written there meanwhile.
    async fn add(&self, secret: &Location, number: u64, fields: &Value) -> Result<(), Failure> {
        let data = if fields.is_null() { placeholder() } else { fields.clone() };
        let request =
            WriteSecretRequest { data: Some(&data), options: WriteOptions::with_cas(Some(number - 1)) };
        self.write(&secret.path(Kind::Data), request.to_body()).await?;
        if fields.is_null() { self.destroy(secret, number).await } else { Ok(()) }
    }

    async fn destroy(&self, secret: &Location, number: u64) -> Result<(), Failure> {
        self.write(&secret.path(Kind::Destroy), json!({ "versions": [number] })).await
    }
}

/// Returns a note for each property of the secret that Vault cannot keep.
fn losses(metadata: &SecretMetadata) -> Vec<String> {
    let mut numbers = metadata.versions.keys().filter_map(|number| number.parse::<u64>().ok());
    let losses = [
        (numbers.any(|number| number > metadata.current_version), "its versions after the current one"),
        (
            metadata.custom_metadata.iter().flatten().any(|(_, value)| value.is_empty()),
            "its tags that have no value",
        ),
        (
            metadata.versions.values().any(|version| version.state.references),
            "its references: it has their present values",
        ),
        (metadata.removal_time.is_some(), "its expiry"),
        (metadata.has_resource_policy, "its resource policy"),
    ];
    losses.iter().filter(|(has, _)| *has).map(|(_, what)| format!("exported without {what}")).collect()
}
