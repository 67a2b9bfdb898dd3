//! `rotator=random`: rotates a value that no other system needs to be told, such as a session key. Each step
//! writes one new version, and sends no request.
//!
//! The replaced value moves to a second field. When its grace period ends, that field gets the current value,
//! so applications always find both fields.

use conclave_credentials::password;
use conclave_kernel::context::new_uuid;
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use serde_json::Value;
use zeroize::Zeroizing;

use super::settings::Settings;
use super::steps::Target;
use super::{Retiring, Rotation, webhook};
use crate::v2::value::Value as SecretValue;
use crate::wiped::WipedValue;

/// Length of a random value if there is no password policy, in bytes. In hex, it suits AES-256 and HMAC keys
/// and the session keys of web frameworks.
const VALUE_BYTES: usize = 32;

/// Returns the name of the field that holds a field's previous value.
pub(super) fn previous_name(name: &str) -> String {
    let suffix = if name.contains(char::is_lowercase) { "_previous" } else { "_PREVIOUS" };
    [name, suffix].concat()
}

impl Settings {
    /// Returns each rotated field, together with the name of the field that holds its previous value.
    pub(super) fn random_fields(&self) -> impl Iterator<Item = (&str, String)> {
        let names = self.field.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.map(|name| (name, previous_name(name)))
    }

    fn random_value(&self, ctx: &mut Context<'_>) -> Result<Value, Error> {
        if !self.password_policy.is_empty() {
            return Ok(password::generate(ctx, &self.password_policy)?.as_str().into());
        }
        let mut bytes = Zeroizing::new([0; VALUE_BYTES]);
        ctx.rng.fill_bytes(&mut *bytes);
        Ok(hex::encode(&bytes[..]).into())
    }
}

impl Rotation {
    /// Refuses settings with which every rotation would fail. If a rotated field has no value yet, a rotation
    /// begins at once.
    pub(super) fn prepare_random(&mut self, ctx: &mut Context<'_>, target: &Target<'_>) -> Result<(), Error> {
        if self.settings.random_fields().next().is_none() {
            return Err(Error::invalid("field must name the fields that get random values"));
        }
        let is_rotated = |name: &str| self.settings.random_fields().any(|(field, _)| field == name);
        if let Some((field, previous)) =
            self.settings.random_fields().find(|(_, previous)| is_rotated(previous))
        {
            return Err(Error::invalid(format!(
                "field must not name {previous}, which gets the previous value of {field}"
            )));
        }

        let (_, lacks_field) = self.next_value(ctx, target, true)?;
        if lacks_field {
            self.begin_now(ctx)?;
            self.hurry();
        }
        Ok(())
    }

    /// Takes the step that is due: a rotation, or the end of the previous value's grace period.
    pub(super) fn advance_random(
        &mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        target: &Target<'_>,
    ) -> Result<(), Error> {
        if target.path.is_none() {
            self.retiring = None;
            return Ok(());
        }

        let rotates = self.begins_ms <= ctx.now_ms;
        if self.next_ms() > ctx.now_ms || (rotates && !self.may_begin(ctx, target.meta(ctx)?.as_ref())) {
            return Ok(());
        }

        let id = if rotates { self.take_token() } else { None };
        let written = self
            .next_value(ctx, target, rotates)
            .and_then(|(value, _)| target.put_version(ctx, txn, &value, id));
        let version = match written {
            Ok(version) => version,
            Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
            Err(error) => {
                self.retry_ms = ctx.now_ms + self.note_failure(ctx.now_ms, error.to_string());
                return Ok(());
            }
        };

        self.recover();
        self.completed = Some((new_uuid(ctx), version));
        self.note_revoked();
        self.retry_ms = 0;

        if rotates {
            // No webhook revokes the previous value, so only the end of its grace period is stored.
            self.retiring = Some(Retiring {
                token: String::new(),
                secret_id: String::new(),
                fields: "null".to_owned().into(),
                ends_ms: self.settings.grace_ends_ms(ctx.now_ms),
            });
            self.note_new_key(ctx, "", "{}".to_owned().into(), version);
            self.note(ctx.now_ms, Some(version), None);
            self.plan_next(ctx);
        }
        Ok(())
    }

    /// Returns the secret's value after a step, and whether the present value lacks a rotated field.
    fn next_value(
        &self,
        ctx: &mut Context<'_>,
        target: &Target<'_>,
        rotates: bool,
    ) -> Result<(SecretValue, bool), Error> {
        let present = target
            .present(ctx)?
            .ok_or_else(|| Error::invalid("the secret's current version is deleted: write a new one"))?;

        let fields = WipedValue::parse(&present.value.json)?;
        let mut patch = WipedValue(Value::Null);
        let mut lacks_field = false;
        let is_leaked = self.key.as_ref().is_some_and(|key| key.is_urgent);
        for (field, previous) in self.settings.random_fields() {
            let before = fields.0.get(field).filter(|value| !value.is_null() && *value != "");
            lacks_field |= before.is_none();
            patch.0[field] = match before {
                Some(before) if !rotates => before.clone(),
                _ => self.settings.random_value(ctx)?,
            };
            patch.0[previous] = before.filter(|_| !is_leaked).unwrap_or(&patch.0[field]).clone();
        }

        let merged = webhook::apply_patch(&present.value.json, &patch.0)
            .and_then(|json| present.next(&json, self.aws.is_some()));
        Ok((merged.map_err(Error::invalid)?, lacks_field))
    }
}
