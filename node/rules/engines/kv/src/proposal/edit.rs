//! The change of one secret: the rights that it needs, what it conflicts with, and the version that it makes.

use conclave_access::policy::Right;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, stored};
use conclave_proto::variable;
use prost::Message as _;
use serde_json::Value as Json;
use zeroize::Zeroizing;

use super::{Action, BYTES_PER_STEP, Base, Edit, draft};
use crate::envelope;
use crate::references::{self, Rights};
use crate::rights::{self, Place};
use crate::v2::details::VersionDetails;
use crate::v2::reference_target::present_path;
use crate::v2::rotation::key::Order;
use crate::v2::value::Value;
use crate::v2::{Meta, Slot, data};
use crate::wiped::WipedValue;
use crate::{path_to_change, reference_syntax, unguarded};

impl Edit {
    pub(super) fn adds_version(&self) -> bool {
        matches!(
            self.action,
            Action::Patch | Action::Put | Action::Promote | Action::Rollback | Action::Rename
        )
    }

    /// Returns the arguments of `project propose` for this edit.
    pub(super) fn arguments(&self) -> String {
        let version = self.version.unwrap_or_default();
        match self.action {
            Action::Patch | Action::Put | Action::Promote => "KEY=VALUE".to_owned(),
            Action::Rename => {
                format!("-rename={}", quoted(&[self.removed.concat(), self.added.concat()].join("=")))
            }
            Action::Rollback if self.is_partial => {
                let keys: Vec<_> = self.keys().map(String::as_str).collect();
                format!("-rollback={version} -keys={}", quoted(&keys.join(",")))
            }
            Action::Rollback => format!("-rollback={version}"),
            Action::Delete => "-delete".to_owned(),
            Action::Destroy => format!("-destroy={version}"),
            Action::Rotate => "-rotate".to_owned(),
            Action::ConfirmRotation => "-confirm-rotation".to_owned(),
            Action::StopRotation => "-stop".to_owned(),
        }
    }

    /// Checks the targets of the edit's references, for an author who may not read the values. If those targets have
    /// references of their own, these are checked when the edit is written.
    pub(super) fn check_named_targets(
        &mut self,
        ctx: &Context<'_>,
        rights: &Rights<'_>,
        mount: &Mount,
    ) -> Result<(), Error> {
        let own = [mount.path(), &self.path].concat();
        let (Action::Rollback, Some(number)) = (self.action, self.version) else {
            return unguarded::refuse_new(ctx, rights, &own, &self.targets);
        };

        // A rollback brings back references that the author has not typed. Keep only the targets that the author may
        // know of.
        let path = path_to_change(&self.path)?;
        let restored = self.rollback_value(ctx, &Slot::load(ctx, mount, &path)?, number)?;
        self.note_targets(rights.table, &restored.fields(true)?.0);
        let targets = std::mem::take(&mut self.targets);
        for target in &targets {
            if !references::are_keys_known(ctx, rights, target)? {
                self.target_keys.remove(target);
            }
            if references::is_known(ctx, rights, target)? {
                self.targets.push(target.clone());
            }
        }
        unguarded::refuse_new(ctx, rights, &own, &targets)
    }

    /// Records the targets that these fields name directly.
    pub(super) fn note_targets(&mut self, table: &MountTable, fields: &Json) {
        for reference in reference_syntax::references(fields) {
            if reference.path.is_empty() {
                continue;
            }
            let path = present_path(table, reference.path).into_owned();
            self.target_keys.entry(path).or_default().insert(reference.field.to_owned());
        }
        self.targets = self.target_keys.keys().cloned().collect();
    }

    /// Returns the keys that the edit adds, changes or removes.
    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.added.iter().chain(&self.changed).chain(&self.removed)
    }

    /// Returns `None` if the edit can still be written. Otherwise returns its keys that have changed since
    /// the base, or an empty list if the edit conflicts as a whole.
    pub(super) fn conflicts(&self, ctx: &Context<'_>, mount: &Mount) -> Result<Option<Vec<String>>, Error> {
        let path = path_to_change(&self.path)?;
        let slot = Slot::load(ctx, mount, &path)?;
        let meta = slot.meta.as_ref();

        let is_gone =
            |number| !meta.into_iter().flat_map(Meta::stored_versions).any(|stored| stored == number);
        let conflicts_as_whole = Ok(Some(Vec::new()));
        let now = Base::from_meta(meta, ctx.now_ms);
        if self.version.is_some_and(is_gone) {
            return conflicts_as_whole;
        }
        // An order for a key's rotation does not depend on any value.
        if now == self.base || self.order.is_some() {
            return Ok(None);
        }

        // The secret has changed since the edit was drafted. The edit can still be written only if it changes single
        // keys, and the version that it was drafted for still exists.
        let goes_by_key = self.is_partial
            || (matches!(self.action, Action::Patch | Action::Promote | Action::Rename)
                && self.form.is_none());
        let base = meta.and_then(|meta| meta.version(self.base.version));
        let has_base = base.is_some_and(|base| !base.destroyed && base.created_ms == self.base.written_ms);
        if !goes_by_key || !now.is_readable || (self.base.version > 0 && !has_base) {
            return conflicts_as_whole;
        }

        let current = data::read_value(ctx, &slot, now.version)?;
        let earlier = self.base_value(ctx, &slot)?;
        ctx.view.spend((current.json.len() + earlier.json.len()) / BYTES_PER_STEP)?;
        let before = earlier.fields(true)?;
        let after = current.fields(true)?;
        if envelope::is_envelope(&current.json)
            || reference_syntax::parent(&before.0) != reference_syntax::parent(&after.0)
        {
            return conflicts_as_whole;
        }

        let has_changed =
            |key: &&String| before.0.get(key) != after.0.get(key) || self.is_guard_overtaken(meta, key);
        let keys: Vec<_> = self.keys().filter(has_changed).cloned().collect();
        Ok((!keys.is_empty()).then_some(keys))
    }

    /// Reads the version that the edit was made for. A deleted or missing version counts as one without
    /// keys.
    fn base_value(&self, ctx: &Context<'_>, slot: &Slot<'_>) -> Result<Value, Error> {
        if self.base.is_readable {
            data::read_value(ctx, slot, self.base.version)
        } else {
            Ok(draft::without_keys())
        }
    }

    /// Gives each text in `set` the type of the number or boolean that it replaces, if it is written as one. This is only
    /// for an author who may not read the secret, and so cannot know the type.
    pub(super) fn keep_types(&self, present: &Json, set: &mut Json) {
        if self.is_compared || !matches!(self.action, Action::Patch | Action::Put) {
            return;
        }
        for (key, value) in set.as_object_mut().into_iter().flatten() {
            let Some(text) = value.as_str() else { continue };
            let typed = match present.get(key) {
                Some(Json::Number(_)) => text.parse().ok().map(Json::Number),
                Some(Json::Bool(_)) => text.parse().ok().map(Json::Bool),
                _ => None,
            };
            if let Some(typed) = typed.filter(|typed| variable::text(typed) == text) {
                *value = typed;
            }
        }
    }

    /// Whether the edit's author, who has these rights, may see its new values without a right to read the secret at `place`.
    pub(super) fn is_known_to_author(
        &self,
        ctx: &Context<'_>,
        &Rights { caller, table }: &Rights<'_>,
        place: Place<'_>,
    ) -> Result<bool, Error> {
        if place.denies(caller, &place.right(Operation::Read, "data"), "data") {
            return Ok(false);
        }
        // The author did not type promoted values, and may have lost the right to read them.
        let Some(source) = &self.source else { return Ok(true) };
        Ok(references::find(ctx, table, &source.path)?
            .is_some_and(|found| rights::may_read(caller, &found, "data")))
    }

    /// Returns the keys whose new values have references that are expanded, and those whose new values only look so.
    pub(super) fn expansion(&self) -> Result<(Vec<String>, Vec<String>), Error> {
        let mut expanded = Vec::new();
        let mut unexpanded = Vec::new();
        if !self.fields.is_empty() {
            let fields = WipedValue::parse(self.fields.as_bytes())?;
            for (key, value) in draft::entries(&fields) {
                if self.has_references && !reference_syntax::references(value).is_empty() {
                    expanded.push(key.to_owned());
                } else if reference_syntax::has_opening(value) {
                    unexpanded.push(key.to_owned());
                }
            }
        }
        Ok((expanded, unexpanded))
    }

    /// Returns the rights that the edit needs. Each comes with the folder of KV v2's API that it is for, such as
    /// `data`.
    pub(super) fn rights(&self, place: Place<'_>, now_ms: u64) -> Vec<(Right, &'static str)> {
        let right = |operation, folder| {
            let creates = operation == Operation::Write && place.meta.is_none();
            (Right { creates, ..place.right(operation, folder) }, folder)
        };
        let mut needed = match self.action {
            Action::Delete => return vec![right(Operation::Delete, "data")],
            Action::Destroy => return vec![right(Operation::Write, "destroy")],
            // The rotator that the settings name reads and writes the key.
            Action::Rotate if self.order.as_ref().is_some_and(Order::has_settings) => {
                vec![right(Operation::Write, "rotate"), right(Operation::Write, "data")]
            }
            Action::Rotate | Action::StopRotation => return vec![right(Operation::Write, "rotate")],
            Action::ConfirmRotation => return vec![right(Operation::Write, "confirm-rotation")],
            _ => vec![right(Operation::Write, "data")],
        };

        // The new version has values that the request did not send. So the edit needs the rights of a client
        // that reads, changes and writes.
        if self.action != Action::Put && place.meta.is_some() {
            needed.push(right(Operation::Read, "data"));
        }
        if self.version.zip(place.meta).is_some_and(|(number, meta)| !meta.is_readable(number, now_ms)) {
            needed.push(right(Operation::Write, "undelete"));
        }
        needed
    }

    /// Returns the value of the next version. The secret must be in the state that the edit's `base` describes.
    pub(super) fn result(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        slot: &Slot<'_>,
        mount: &str,
    ) -> Result<Value, Error> {
        let json = Zeroizing::new(self.fields.as_bytes().to_vec());
        if let Some(form) = &self.form {
            let details = VersionDetails::decode(form.as_slice()).map_err(|_| stored::unknown())?;
            return Ok(Value::from_stored(json, Some(&details)));
        }

        let set = match self.version {
            Some(number) if !self.is_partial => return data::read_value(ctx, slot, number),
            Some(number) => self.rollback_value(ctx, slot, number)?,
            None => Value::from_fields(json).with_references(self.has_references),
        };
        let earlier = self.base_value(ctx, slot)?;
        if let Some(renamed) = self.renamed_key(mount) {
            return Ok(renamed.apply(table, &earlier, true)?.unwrap_or(earlier));
        }

        let has_references = set.has_references || earlier.has_references;
        let kept = earlier.fields(has_references)?;
        let mut set = set.fields(has_references)?;
        self.keep_types(&kept.0, &mut set.0);
        let mut all = draft::entries(&kept);
        for key in &self.removed {
            // A key that the secret does not have itself is inherited, and a null hides it.
            if all.remove(key.as_str()).is_none() {
                all.insert(key, &Json::Null);
            }
        }
        all.extend(draft::entries(&set));
        Ok(earlier.with_fields(JsonText::of(&all).into_bytes()).with_references(has_references))
    }
}
