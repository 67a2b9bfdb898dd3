//! Reads and writes a rotated key within its secret.

use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{Fields, text_of};
use crate::guarded_value::GuardedValue;
use crate::path_to_change;
use crate::reference_syntax::{self, Piece};
use crate::v2::guards;
use crate::v2::rotation::random::previous_name;
use crate::v2::rotation::steps::CurrentVersion;
use crate::v2::value::Value;
use crate::v2::{Author, Slot, data};
use crate::wiped::WipedValue;

pub(super) const RANDOM_AND_GUARDED: &str =
    "no service could learn a random value of a guarded key: rotate it at its provider, or by a webhook";

/// Where a rotated key is.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Place {
    /// The secret's path below the mount.
    pub path: String,
    /// When the secret was created. Another secret that takes its path does not get its rotation.
    pub(super) created_ms: u64,
    pub(super) name: String,
    /// For random values: the key that holds the previous value.
    pub(super) previous_name: Option<String>,
    /// The key's name in the steps. A rename leaves it as it is, because a webhook was written for it.
    pub(super) field: String,
}

/// A key with a text of its own, in the current version of a secret.
pub(super) struct PresentKey {
    /// What readers get. For a guarded key, that is its placeholder.
    pub text: Fields,
    pub previous: Option<Fields>,
    pub guard: Option<GuardedValue>,
    /// The digest of [`Self::value`].
    pub digest: u64,
    pub version: u64,
    pub secret_created_ms: u64,
}

impl PresentKey {
    pub fn value(&self) -> &str {
        self.guard.as_ref().map_or(self.text.as_str(), |guard| guard.value.expose().as_str())
    }
}

pub(super) fn digest(ctx: &Context<'_>, value: &str) -> u64 {
    let hex = ctx.barrier.content_digest(["rotated value", value]);
    u64::from_str_radix(&hex[..16], 16).expect("a digest has more than 16 hexadecimal digits")
}

/// Returns a key's text, unless the key is missing, is no string, or has a reference.
pub(super) fn own_text(value: &Value, key: &str) -> Option<Fields> {
    let stored = text_of(&value.json, key)?;
    if !value.has_references {
        return Some(stored);
    }

    let mut text = Fields::new(String::with_capacity(stored.len()));
    for piece in reference_syntax::pieces(&stored) {
        let Piece::Text(part) = piece else { return None };
        text.push_str(part);
    }
    Some(text)
}

impl Place {
    /// Returns the secret's path, which a rename of its folder may have changed since the record was written.
    pub fn secret(&self, mount: &Mount) -> Result<SecretPath, Error> {
        path_to_change(mount.moved_to(&self.path).as_deref().unwrap_or(&self.path))
    }

    /// Whether the rotation writes this key.
    pub(super) fn writes(&self, key: &str) -> bool {
        self.name == key || self.previous_name.as_deref() == Some(key)
    }

    /// Reads the key from whichever secret is at the path.
    pub(super) fn read_any(&self, ctx: &Context<'_>, mount: &Mount) -> Result<Option<PresentKey>, Error> {
        let path = self.secret(mount)?;
        let slot = Slot::load(ctx, mount, &path)?;
        let Some(meta) = &slot.meta else { return Ok(None) };
        let Some(version) = meta.readable_version(ctx.now_ms) else { return Ok(None) };
        let value = data::read_value(ctx, &slot, version)?;
        let Some(text) = own_text(&value, &self.name) else { return Ok(None) };

        let mut present = PresentKey {
            text,
            previous: self.previous_name.as_ref().and_then(|name| own_text(&value, name)),
            guard: guards::find(ctx, mount, &path, &self.name)?,
            digest: 0,
            version,
            secret_created_ms: meta.created_ms,
        };
        present.digest = digest(ctx, present.value());
        Ok(Some(present))
    }

    pub(super) fn read(&self, ctx: &Context<'_>, mount: &Mount) -> Result<Option<PresentKey>, Error> {
        Ok(self.read_any(ctx, mount)?.filter(|present| present.secret_created_ms == self.created_ms))
    }

    /// Presents the key to the steps as a secret with one field. The digest stands for the version, so that only a change of
    /// this key counts as a new version.
    pub fn as_secret(&self, ctx: &Context<'_>, mount: &Mount) -> Result<Option<CurrentVersion>, Error> {
        Ok(self.read(ctx, mount)?.map(|present| {
            let fields = WipedValue(json!({ self.field.as_str(): present.text.as_str() }));
            let value = Value::from_fields(JsonText::of(&fields.0).into_bytes());
            CurrentVersion { version: present.digest, value, is_used_by_clouds: false }
        }))
    }

    /// Returns why the fields that a rotator has answered with have no new value for the key.
    pub fn check_new_value(
        &self,
        ctx: &Context<'_>,
        present: Option<&CurrentVersion>,
        fields: &str,
    ) -> Result<(), String> {
        let is_present = |value: &Fields| {
            present.is_some_and(|present| {
                present.version == digest(ctx, value)
                    || text_of(&present.value.json, &self.field).as_ref() == Some(value)
            })
        };
        match text_of(fields.as_bytes(), &self.field) {
            Some(value) if !value.is_empty() && !is_present(&value) => Ok(()),
            _ => Err(format!("the answer to createSecret has no new text in the field {}", self.field)),
        }
    }

    /// Returns why a webhook's new fields cannot be used: only the key would be stored.
    pub fn check_only_field(&self, fields: &str) -> Option<String> {
        let count = WipedValue::parse(fields.as_bytes()).ok()?.0.as_object()?.len();
        (count > 1).then(|| {
            format!("only one key is rotated: answer createSecret with the field {} alone", self.field)
        })
    }

    /// Writes what the steps have made of [`Self::as_secret`]. Returns the secret's version afterwards.
    pub fn write_secret(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        mount: &Mount,
        secret: &Value,
    ) -> Result<u64, Error> {
        let value = text_of(&secret.json, &self.field).ok_or(Error::NotFound)?;
        let previous = text_of(&secret.json, &previous_name(&self.field));
        self.write(ctx, txn, mount, &value, previous.as_ref().map(|text| text.as_str()))
    }

    /// Gives the key a value without needing approval. Returns the secret's version afterwards.
    pub(super) fn write(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        mount: &Mount,
        value: &str,
        previous: Option<&str>,
    ) -> Result<u64, Error> {
        let mount = mount.approved();
        let path = self.secret(&mount)?;
        let slot = Slot::load(ctx, &mount, &path)?;
        let meta = slot.meta.as_ref().ok_or(Error::NotFound)?;
        let version = meta.readable_version(ctx.now_ms).ok_or(Error::NotFound)?;
        if self.previous_name.is_some() && guards::find(ctx, &mount, &path, &self.name)?.is_some() {
            return Err(Error::invalid(RANDOM_AND_GUARDED));
        }
        if guards::replace_value(ctx, txn, &mount, &path, &self.name, value)? {
            txn.append(slot.guard());
            return Ok(version);
        }

        let present = data::read_value(ctx, &slot, version)?;
        let mut fields = present.fields(false)?;
        let previous = self.previous_name.as_deref().zip(previous);
        for (name, text) in previous.into_iter().chain([(self.name.as_str(), value)]) {
            let mut text = Json::from(text);
            if present.has_references {
                reference_syntax::escape(&mut text);
            }
            drop(WipedValue(std::mem::replace(&mut fields.0[name], text)));
        }

        let next = present.with_fields(JsonText::of(&fields.0).into_bytes());
        if meta.is_used_by_clouds()
            && let Some(change) = present.change_of_form(&next)
        {
            return Err(Error::invalid(format!(
                "the secret's readers would get {change}: write the secret as a JSON object first"
            )));
        }
        let (plan, meta) = data::next_version(ctx, slot, &next, None, &Author::rotation())?;
        txn.append(plan.txn);
        Ok(meta.current())
    }
}
