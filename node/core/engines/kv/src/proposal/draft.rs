//! Makes a [`Proposal`] from a request. If its author may not read a secret, nothing here depends on that secret's values.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use conclave_access::policy::Caller;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::fields::unless_null;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Operation, stored};
use conclave_schema::{Deferred, Invalid, Request};
use prost::Message as _;
use serde::Deserialize as _;
use serde_json::{Map, Value as Json};
use zeroize::{Zeroize as _, Zeroizing};

use super::{Action, BYTES_PER_STEP, Base, Edit, Proposal, fields_of};
use crate::rights::{self, Place};
use crate::store::{Location, Secret};
use crate::transfer::is_client_encrypted;
use crate::v2::rotation;
use crate::v2::value::Value;
use crate::wiped::WipedValue;
use crate::{approval, reference_syntax};

const SECRETS_MAX: usize = 100;
/// Of all new keys and values: a proposal is one record.
const BYTES_MAX: usize = 512 * 1024;
const DEFAULT_SECRET: &str = "app";

/// One item of `changes`, besides its action. Most fields are refused only after the rights are checked.
#[derive(Request)]
struct Change<'a> {
    #[api(with = unless_null)]
    secret: Option<String>,
    #[api(with = unless_null)]
    base_version: Deferred<Option<u64>>,
    #[api(with = unless_null)]
    version: Deferred<Option<u64>>,
    #[api(with = unless_null)]
    from_version: Deferred<Option<u64>>,
    #[api(with = unless_null)]
    references: Deferred<Option<bool>>,
    set: Deferred<Option<&'a Map<String, Json>>>,
    #[api(kind = Texts, with = key_list)]
    remove: Deferred<Option<BTreeSet<String>>>,
    #[api(kind = Texts, with = key_list)]
    keys: Deferred<Option<BTreeSet<String>>>,
}

pub struct Drafter<'a> {
    pub caller: &'a Caller,
    /// The folder whose secrets change.
    pub target: Location<'a>,
    /// The folder from which values are promoted.
    pub source: Option<Location<'a>>,
    /// A promotion leaves out the keys that the target has.
    pub is_missing_only: bool,
}

impl Drafter<'_> {
    /// `changes`: the request's field. Without it, all of the source is promoted. Secrets that would not change are left out.
    pub fn draft(&self, ctx: &Context<'_>, changes: Option<&Json>) -> Result<Proposal, Error> {
        let mount = self.target.mount;
        approval::require_versions(mount)?;
        let mut edits = Vec::new();
        let mut named = BTreeSet::new();
        let mut bytes = 0;
        let mut add = |change: &Map<String, Json>| {
            let edit = self.edit(ctx, change)?;
            if !named.insert(edit.path.clone()) {
                return Err(Error::invalid(format!("{} is named twice: join its changes", edit.path)));
            }
            if edit.has_effect() {
                bytes += edit.fields.len();
                edits.push(edit);
            }
            if edits.len() > SECRETS_MAX || bytes > BYTES_MAX { Err(too_large()) } else { Ok(()) }
        };
        let malformed = || Error::invalid("changes must be a list of objects, one for each secret");
        match (changes, &self.source) {
            (None | Some(Json::Null), Some(source)) => self.each_promotion(ctx, source, &mut add)?,
            (Some(Json::Array(changes)), _) if changes.len() > SECRETS_MAX => return Err(too_large()),
            (Some(Json::Array(changes)), _) if !changes.is_empty() => {
                changes.iter().try_for_each(|change| add(change.as_object().ok_or_else(malformed)?))?;
            }
            _ => return Err(malformed()),
        }
        edits.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Proposal {
            mount: mount.path().to_owned(),
            mount_uuid: mount.uuid().to_owned(),
            edits,
            is_emergency: false,
        })
    }

    fn each_promotion(
        &self,
        ctx: &Context<'_>,
        source: &Location<'_>,
        mut add: impl FnMut(&Map<String, Json>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let hidden = || {
            Error::refused(format!("permission denied: this needs list on all folders of {}", source.shown()))
        };
        if !rights::may_name(self.caller, Place::of(source.mount, &source.join("-")?, None)) {
            return Err(hidden());
        }
        let visited = source.each(ctx, None, |secret| {
            let name = source.relative(&secret.path).unwrap_or_default();
            if !name.is_empty() && !rights::may_name(self.caller, &secret) {
                return Err(hidden());
            }
            if secret.readable_version(ctx.now_ms).is_some() {
                add(&Map::from_iter([("action".into(), "promote".into()), ("secret".into(), name.into())]))?;
            }
            Ok(ControlFlow::Continue(()))
        });
        visited.map(drop)
    }

    fn edit(&self, ctx: &Context<'_>, change: &Map<String, Json>) -> Result<Edit, Error> {
        let action = action_of(change)?;
        let change = &Change::parse(change)?;
        let name =
            change.secret.as_deref().map_or(DEFAULT_SECRET, |name| if name == "." { "" } else { name });
        let mount = self.target.mount;
        let path = self.target.join(name)?;
        let found = Secret::find(ctx, mount, path.clone())?;
        let place = Place::of(mount, &path, found.as_ref());
        let is_compared = rights::may_read(self.caller, place, "data");
        if !is_compared {
            // The diff has the names of its keys.
            place.require(self.caller, &place.right(Operation::Read, "subkeys"), "subkeys")?;
        }
        let base = Base::of(place.meta, ctx.now_ms);
        let expected = change.base_version.get()?;
        check_version(path.as_str(), expected, base.version)?;
        let secret = name.to_owned();
        let names_base = expected.is_some();
        let mut edit = Edit {
            secret,
            path: path.as_str().to_owned(),
            action,
            base,
            names_base,
            is_compared,
            ..Edit::default()
        };
        let old = match found.as_ref().filter(|_| base.is_readable && !action.is_of_rotation()) {
            Some(found) if matches!(action, Action::Patch | Action::Promote) => {
                read_plain(ctx, found, base.version)?
            }
            Some(found) => read(ctx, found, base.version)?,
            None => without_keys(),
        };
        match action {
            Action::Patch | Action::Put => edit.set(&old, change)?,
            Action::Promote => self.promote(ctx, &mut edit, &old, change)?,
            Action::Rotate | Action::ConfirmRotation => rotation::check_proposable(ctx, mount, &path)?,
            Action::Delete if !base.is_readable => {
                return Err(Error::invalid(format!("{} does not exist, or is deleted already", edit.path)));
            }
            Action::Delete => edit.compare(&old, &without_keys(), |_| true)?,
            Action::Rollback | Action::Destroy => {
                let version = change.version.get()?.ok_or_else(|| Error::invalid("missing version"))?;
                let found = found.as_ref().filter(|found| found.stored_versions().contains(&version));
                let found = found.ok_or_else(|| {
                    Error::invalid(format!(
                        "version {version} of {} is destroyed, or does not exist",
                        edit.path
                    ))
                })?;
                edit.version = Some(version);
                if action == Action::Rollback {
                    edit.is_compared &= found.is_readable(version, ctx.now_ms);
                    edit.compare(&old, &read(ctx, found, version)?, |_| true)?;
                } else if version == base.version {
                    edit.compare(&old, &without_keys(), |_| true)?;
                }
            }
        }
        if edit.version.is_some() || action == Action::Delete {
            edit.fields.zeroize();
        }
        Ok(edit)
    }

    fn promote(
        &self,
        ctx: &Context<'_>,
        edit: &mut Edit,
        old: &Value,
        change: &Change<'_>,
    ) -> Result<(), Error> {
        let source =
            self.source.as_ref().ok_or_else(|| Error::invalid("missing from: the environment to promote"))?;
        let path = source.join(&edit.secret)?;
        let found = Secret::find(ctx, source.mount, path.clone())?;
        let place = Place::of(source.mount, &path, found.as_ref());
        rights::require_read(self.caller, place)?;
        let current = found.as_ref().and_then(|found| Some((found, found.readable_version(ctx.now_ms)?)));
        let (found, version) = current
            .ok_or_else(|| Error::invalid(format!("{} does not exist, or is deleted", path.as_str())))?;
        check_version(path.as_str(), change.from_version.get()?, version)?;
        let data_path = place.right(Operation::Read, "data").path;
        edit.source =
            Some(TargetRead { path: found.shown(), data_path, version: Some(version), operation: None });

        let new = read_plain(ctx, found, version)?;
        let mut offered = WipedValue::parse(&new.json)?;
        let present = WipedValue::parse(&old.json)?;
        if new.has_references {
            retarget(&mut offered.0, &source.shown(), &self.target.shown());
        }
        let offered = entries(&offered);
        let present = entries(&present);
        let keys = change.keys.get()?;
        require_keys(path.as_str(), keys.iter().flatten(), &offered)?;
        let mut chosen = offered.clone();
        chosen.retain(|key, _| {
            keys.as_ref().is_none_or(|keys| keys.contains(*key))
                && !(self.is_missing_only && present.contains_key(key))
        });
        let replaces_all =
            chosen.len() == offered.len() && present.keys().all(|key| chosen.contains_key(key));
        let keeps_form = replaces_all && !new.has_references && !new.is_derivable();
        let set = Value::from_fields(JsonText::of(&chosen).into_bytes()).with_references(new.has_references);
        edit.compare(old, &set, |_| false)?;
        if keeps_form && !(edit.is_compared && old.is_same(&new)) {
            edit.changed = present.keys().map(|&key| key.to_owned()).collect();
            (edit.fields, edit.has_references) = (text_of(&new.json)?, false);
            edit.form = Some(new.details("").encode_to_vec());
        }
        Ok(())
    }
}

impl Edit {
    fn has_effect(&self) -> bool {
        let names_keys = [&self.added, &self.changed, &self.removed].iter().any(|keys| !keys.is_empty());
        names_keys || !self.adds_version() || self.version.is_some_and(|number| number != self.base.version)
    }

    fn set(&mut self, old: &Value, change: &Change<'_>) -> Result<(), Error> {
        let removed = change.remove.get()?.unwrap_or_default();
        let none = Map::new();
        let set = change.set.get()?.unwrap_or(&none);
        if set.is_empty() && removed.is_empty() {
            return Err(Error::invalid(format!("name the keys to set or to remove in {}", self.path)));
        }
        if let Some(name) = removed.iter().find(|key| set.contains_key(*key)) {
            return Err(Error::invalid(format!("the key {name:?} is both set and removed")));
        }
        require_keys(&self.path, &removed, &entries(&WipedValue::parse(&old.json)?))?;
        let is_put = self.action == Action::Put;
        let asked = change.references.get()?;
        let has_references = asked.unwrap_or(old.has_references && !is_put);
        if asked.is_none() && !has_references {
            self.text_warning = reference_syntax::text_warning(set);
        }
        let new = Value::from_fields(JsonText::of(set).into_bytes()).with_references(has_references);
        self.compare(old, &new, |key| is_put || removed.contains(key))
    }

    /// Takes the keys of `new` that differ. `removes` is asked about each key that only `old` has.
    fn compare(&mut self, old: &Value, new: &Value, removes: impl Fn(&str) -> bool) -> Result<(), Error> {
        let has_references = old.has_references || new.has_references;
        let old = fields_of(old, has_references)?;
        let new = fields_of(new, has_references)?;
        let old = entries(&old);
        let mut new = entries(&new);
        let only_old = old.keys().filter(|key| !new.contains_key(*key));
        self.removed = only_old.filter(|key| removes(key)).map(|&key| key.to_owned()).collect();
        if self.is_compared {
            new.retain(|key, value| old.get(key) != Some(value));
        }
        (self.changed, self.added) =
            new.keys().map(|&key| key.to_owned()).partition(|key| old.contains_key(key.as_str()));
        let json = JsonText::of(&new).into_bytes();
        self.has_references =
            has_references && reference_syntax::targets(&WipedValue::parse(&json)?.0)?.is_some();
        self.fields = text_of(&json)?;
        Ok(())
    }
}

pub(super) fn entries(fields: &WipedValue) -> BTreeMap<&str, &Json> {
    fields.0.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value)).collect()
}

/// A field that the action would ignore is refused: its sender expects something else to happen.
fn action_of(change: &Map<String, Json>) -> Result<Action, Error> {
    let action = change.get("action").filter(|action| !action.is_null()).map(Action::deserialize).transpose();
    let action = action
        .map_err(|_| {
            Error::invalid(
                "action must be patch, put, promote, rollback, delete, destroy, rotate or confirm-rotation",
            )
        })?
        .unwrap_or_default();
    let own: &[&str] = match action {
        Action::Patch | Action::Put => &["set", "remove", "references"],
        Action::Promote => &["keys", "from_version"],
        Action::Rollback | Action::Destroy => &["version"],
        Action::Delete | Action::Rotate | Action::ConfirmRotation => &[],
    };
    let known = [&["secret", "action", "base_version"], own].concat();
    if change.iter().any(|(name, value)| !value.is_null() && !known.contains(&name.as_str())) {
        return Err(Error::invalid(format!(
            "a change with this action has only the fields {}",
            known.join(", ")
        )));
    }
    Ok(action)
}

/// Exactly as they are sent: a key may have commas and spaces.
fn key_list(change: &Map<String, Json>, name: &str) -> Result<Deferred<Option<BTreeSet<String>>>, Invalid> {
    let keys = Option::deserialize(change.get(name).unwrap_or(&Json::Null));
    Ok(Deferred::Parsed(keys.map_err(|_| Invalid::new(format!("{name} must be a list of keys")))))
}

fn require_keys<'k>(
    path: &str,
    keys: impl IntoIterator<Item = &'k String>,
    present: &BTreeMap<&str, &Json>,
) -> Result<(), Error> {
    match keys.into_iter().find(|key| !present.contains_key(key.as_str())) {
        Some(name) => Err(Error::invalid(format!("{path} has no key {name:?}"))),
        None => Ok(()),
    }
}

fn check_version(path: &str, expected: Option<u64>, current: u64) -> Result<(), Error> {
    let Some(expected) = expected.filter(|expected| *expected != current) else { return Ok(()) };
    Err(Error::invalid(format!(
        "{path} has changed meanwhile, from version {expected} to {current}, so nothing is written: look at it again"
    )))
}

fn read(ctx: &Context<'_>, secret: &Secret<'_>, number: u64) -> Result<Value, Error> {
    let value = secret.value(ctx, &secret.details()?, number)?;
    ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
    Ok(value)
}

fn read_plain(ctx: &Context<'_>, secret: &Secret<'_>, number: u64) -> Result<Value, Error> {
    if is_client_encrypted(ctx, secret)? {
        return Err(Error::invalid(format!(
            "{} is encrypted by its client, as a whole and for its path, so its keys cannot be changed or promoted: leave it out",
            secret.shown()
        )));
    }
    read(ctx, secret, number)
}

fn without_keys() -> Value {
    Value::from_fields(b"{}".to_vec().into())
}

fn text_of(json: &[u8]) -> Result<Zeroizing<String>, Error> {
    Ok(str::from_utf8(json).map_err(|_| stored::unknown())?.to_owned().into())
}

/// Leads references into the folder `from` to the same place in `to`. Else production would get the values of staging.
fn retarget(value: &mut Json, from: &str, to: &str) {
    match value {
        Json::String(text) => {
            let opening = format!("${{{from}");
            let mut parts = Vec::new();
            let mut done = 0;
            for (at, _) in text.match_indices(&opening) {
                let end = at + opening.len();
                if !text[..at].ends_with('$') && text[end..].starts_with(['/', '#']) {
                    parts.extend([&text[done..at], "${", to]);
                    done = end;
                }
            }
            parts.push(&text[done..]);
            let moved = parts.concat();
            std::mem::replace(text, moved).zeroize();
        }
        Json::Array(items) => items.iter_mut().for_each(|item| retarget(item, from, to)),
        Json::Object(members) => members.values_mut().for_each(|member| retarget(member, from, to)),
        _ => {}
    }
}

fn too_large() -> Error {
    Error::TooLarge(format!(
        "one change has at most {SECRETS_MAX} secrets and {} KiB of new values: split it",
        BYTES_MAX >> 10
    ))
}
