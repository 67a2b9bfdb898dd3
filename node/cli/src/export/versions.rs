//! Exports a secret with versions. Vault takes one at a time and numbers them itself, so they are written in their order.

use conclave_client::{Client, Request};
use conclave_import::is_equal;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use conclave_toolkit::mount::{Kind, Location};
use serde_json::{Value, json};

use super::read;
use super::summary::Outcome;
use super::vault::{SETTINGS, Vault, differs, members};
use crate::command::common::pages::count;

/// Keeping the numbers of more versions is not worth the writes.
const REPLAYED_MAX: u64 = 10_000;

/// Takes the number of a version that has no value here, and is destroyed at once.
fn placeholder() -> Value {
    json!({ "conclave-export": "placeholder" })
}

/// Null if the version has no value.
async fn fields(client: &Client, secret: &Location, metadata: &Value, number: u64) -> Result<Value, Failure> {
    if metadata["versions"][number.to_string()].is_null() {
        return Ok(Value::Null);
    }
    let request = Request::get(secret.path(Kind::Data)).query("version", number.to_string());
    match read(client, request).await {
        // The target of an old version may be gone for good.
        Err(failure)
            if metadata["current_version"] != number && failure.to_string().contains("the reference ${") =>
        {
            Ok(Value::Null)
        }
        found => Ok(found?.unwrap_or_default()["data"].clone()),
    }
}

/// What can be written of a secret's metadata. Vault refuses empty values, which the clouds' tags can have.
fn settings(metadata: &Value) -> Value {
    let (mut settings, mut custom) =
        (members(metadata, &SETTINGS), object(&metadata["custom_metadata"]).clone());
    custom.retain(|_, value| *value != "");
    settings["custom_metadata"] = custom.into();
    settings
}

impl Vault {
    pub async fn versioned(&self, secret: &Location) -> Result<Outcome, Failure> {
        let path = secret.path(Kind::Metadata);
        let ours = read(&self.here, Request::get(&path)).await?.filter(|ours| ours["deleted_time"].is_null());
        let Some(ours) = ours else { return Ok(Outcome::Nothing) };
        let theirs = read(&self.there, Request::get(&path)).await?.unwrap_or_default();
        let (current, written) = (count(&ours["current_version"]), count(&theirs["current_version"]));
        let value = fields(&self.here, secret, &ours, current).await?;
        let last = fields(&self.there, secret, &theirs, written).await?;
        let is_interrupted = last == placeholder() && written <= current;
        let is_behind = is_interrupted
            || written < current && is_equal(&last, &fields(&self.here, secret, &ours, written).await?);
        let has_value = is_equal(&last, &value);
        if !is_behind && !has_value && !self.overwrites {
            return Err(differs("it"));
        }
        let has_settings = settings(&theirs) == settings(&ours);
        if !is_behind && has_value && has_settings {
            return Ok(Outcome::Same);
        }
        // First, since they say how many versions are kept. If they are refused, the values are still written.
        let settled = match (has_settings, theirs.is_null() || self.overwrites) {
            (true, _) => Ok(()),
            (false, true) => self.write(&path, settings(&ours)).await,
            (false, false) => Err(differs("its metadata")),
        };
        let mut notes = losses(&ours);
        if is_interrupted {
            self.destroy(secret, written).await?;
        }
        if (is_behind || !has_value) && (written + 1..=written + REPLAYED_MAX).contains(&current) {
            for number in written + 1..=current {
                let found = fields(&self.here, secret, &ours, number).await?;
                let state = &ours["versions"][number.to_string()];
                if found.is_null() && state["destroyed"] == false {
                    let cause =
                        if state["deletion_time"] == "" { "has a broken reference" } else { "is deleted" };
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

    /// Fails if another client has written there meanwhile.
    async fn add(&self, secret: &Location, number: u64, fields: &Value) -> Result<(), Failure> {
        let data = if fields.is_null() { placeholder() } else { fields.clone() };
        self.write(&secret.path(Kind::Data), json!({ "data": data, "options": { "cas": number - 1 } }))
            .await?;
        if fields.is_null() { self.destroy(secret, number).await } else { Ok(()) }
    }

    async fn destroy(&self, secret: &Location, number: u64) -> Result<(), Failure> {
        self.write(&secret.path(Kind::Destroy), json!({ "versions": [number] })).await
    }
}

/// What a secret has here that Vault cannot keep.
fn losses(metadata: &Value) -> Vec<String> {
    let mut numbers = object(&metadata["versions"]).keys().filter_map(|number| number.parse::<u64>().ok());
    let losses = [
        (
            numbers.any(|number| number > count(&metadata["current_version"])),
            "its versions after the current one",
        ),
        (
            object(&metadata["custom_metadata"]).values().any(|value| *value == ""),
            "its tags that have no value",
        ),
        (
            object(&metadata["versions"]).values().any(|version| version["references"] == true),
            "its references: it has their present values",
        ),
        (!metadata["removal_time"].is_null(), "its expiry"),
        (
            metadata["has_resource_policy"] == true,
            "its resource policy: if that denies, write a policy there",
        ),
    ];
    losses.iter().filter(|(has, _)| *has).map(|(_, what)| format!("exported without {what}")).collect()
}
