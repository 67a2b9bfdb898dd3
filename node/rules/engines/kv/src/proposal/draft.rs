//! Makes a [`Proposal`] from a request. If its author may not read a secret, no result here depends on that
//! secret's values.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use conclave_access::policy::Caller;
use conclave_api::teams::WARNING_LEFT_ALONE;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::fields::unless_null;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, ErrorCode, Harm, HarmKind, MountTable, Operation, stored};
use conclave_proto::key_name::{self, quoted};
use conclave_schema::{Deferred, Invalid, Request};
use prost::Message as _;
use serde::Deserialize as _;
use serde_json::{Map, Value as Json};
use zeroize::{Zeroize as _, Zeroizing};

use super::guarding::{Present, Wanted};
use super::later::Seen;
use super::{Action, BYTES_PER_STEP, Base, Edit, Proposal, key_labels};
use crate::approval;
use crate::envelope;
use crate::key_changes::{self, Renames, Versions};
use crate::reference_syntax::{self, ALL_KEYS, Reference, format_target};
use crate::references::Rights;
use crate::rights::{self, Place};
use crate::store::{Location, Secret};
use crate::v2::expansion::{self, Origin};
use crate::v2::reference_target::present_path;
use crate::v2::value::Value;
use crate::v2::write_back::{self, WriteBack};
use crate::v2::{Meta, rotation, value_authors};
use crate::wiped::WipedValue;

const SECRETS_MAX: usize = 100;
/// Maximum size of all new keys and values together, because a proposal is stored in one record.
const BYTES_MAX: usize = 512 * 1024;
const DEFAULT_SECRET: &str = "app";
const ROTATED: &str = "The rotation of this secret writes the key by its old name, so the renamed key would keep a value that \
    stops working. Give the rotation the new name too";

/// One item of `changes`, without its action. An invalid field is mostly reported only after the rights are checked.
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
    seen_version: Deferred<Option<u64>>,
    #[api(time)]
    seen_time: Deferred<Option<u64>>,
    #[api(with = unless_null)]
    seen_from_version: Deferred<Option<u64>>,
    #[api(with = unless_null)]
    follow_renames: Deferred<Option<bool>>,
    #[api(with = unless_null)]
    references: Deferred<Option<bool>>,
    #[api(with = unless_null)]
    replace_references: Deferred<Option<bool>>,
    set: Deferred<Option<&'a Map<String, Json>>>,
    guard: Deferred<Option<&'a Map<String, Json>>>,
    #[api(kind = Texts, with = key_list)]
    remove: Deferred<Option<BTreeSet<String>>>,
    #[api(kind = Texts, with = key_list)]
    keys: Deferred<Option<BTreeSet<String>>>,
    key: Deferred<String>,
    to: Deferred<String>,
    #[api(with = unless_null)]
    at_once: Deferred<Option<bool>>,
    rotation: Deferred<Option<&'a Map<String, Json>>>,
}

/// Given a promoted reference whose target is outside the source folder, returns the path that the reference names
/// after the promotion. Returns `None` if the path stays.
pub type Retarget<'a> = &'a dyn Fn(&Context<'_>, Reference<'_>) -> Result<Option<String>, Error>;

/// Drafts the proposals of one caller for one folder.
pub struct Drafter<'a> {
    pub caller: &'a Caller,
    pub table: &'a MountTable,
    pub retarget: Retarget<'a>,
    /// The folder whose secrets change.
    pub target: Location<'a>,
    /// The folder from which values are promoted.
    pub source: Option<Location<'a>>,
    /// The folder from which `target` inherits, if it is a preview's.
    pub parent: Option<Location<'a>>,
    /// The folders of the other environments. Their `only` labels count for a promoted key that has none in `source`, and
    /// they are searched for new guarded values.
    pub siblings: Vec<Location<'a>>,
    /// Whether a promotion leaves out the keys that the target already has. With `None` it does, unless the change
    /// names its keys.
    pub is_missing_only: Option<bool>,
    /// Whether an environment's name, as a key's `only` label lists it, stands for `target`.
    pub names_target: &'a dyn Fn(&str) -> bool,
}

impl Drafter<'_> {
    /// Drafts a proposal from the request's field `changes`. Without that field, everything in the source is
    /// promoted. Secrets that would not change are left out.
    pub fn draft(&self, ctx: &Context<'_>, changes: Option<&Json>) -> Result<Proposal, Error> {
        let mount = self.target.mount;
        approval::require_versions(mount)?;

        let mut edits = Vec::new();
        let mut named = BTreeSet::new();
        let mut warnings = Vec::new();
        let mut bytes = 0;
        let mut add = |change: &Map<String, Json>| {
            let edit = self.edit(ctx, change)?;
            if !named.insert(edit.path.clone()) {
                return Err(Error::invalid(format!("{} is named twice: join its changes", edit.path)));
            }
            if edit.has_effect() {
                bytes += edit.stored_bytes();
                edits.push(edit);
            } else {
                warnings.extend(edit.warnings);
            }
            if edits.len() > SECRETS_MAX || bytes > BYTES_MAX { Err(too_large()) } else { Ok(()) }
        };

        let malformed = || Error::invalid("changes must be a list of objects, one for each secret");
        match (changes, &self.source) {
            (None | Some(Json::Null), Some(source)) => self.each_promotion(ctx, source, &mut add)?,
            (Some(Json::Array(changes)), _) if changes.len() > SECRETS_MAX => return Err(too_large()),
            (Some(Json::Array(changes)), _) if !changes.is_empty() => {
                for change in changes {
                    add(change.as_object().ok_or_else(malformed)?)?;
                }
            }
            _ => return Err(malformed()),
        }

        self.refuse_guarded_names(ctx, &edits)?;
        self.note_clear_copies(ctx, &mut edits)?;
        edits.sort_by(|left, right| left.path.cmp(&right.path));
        Ok(Proposal {
            mount: mount.path().to_owned(),
            mount_uuid: mount.uuid().to_owned(),
            edits,
            warnings,
            ..Proposal::default()
        })
    }

    /// Calls `add` with a promotion for each readable secret of `source`. The caller must be able to list all
    /// of them.
    fn each_promotion(
        &self,
        ctx: &Context<'_>,
        source: &Location<'_>,
        mut add: impl FnMut(&Map<String, Json>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let hidden = || {
            Error::refused(format!("permission denied: this needs list on all folders of {}", source.shown()))
        };
        if !rights::may_name(self.caller, Place::new(source.mount, &source.join("-")?, None)) {
            return Err(hidden());
        }

        source.each(ctx, None, |secret| {
            let name = source.relative(&secret.path).unwrap_or_default();
            if !name.is_empty() && !rights::may_name(self.caller, &secret) {
                return Err(hidden());
            }
            if secret.readable_version(ctx.now_ms).is_some() {
                add(&Map::from_iter([("action".into(), "promote".into()), ("secret".into(), name.into())]))?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(())
    }

    /// Drafts the edit for one item of `changes`.
    fn edit(&self, ctx: &Context<'_>, change: &Map<String, Json>) -> Result<Edit, Error> {
        let action = parse_action(change)?;
        let change = &Change::parse(change)?;
        let name = match change.secret.as_deref() {
            None => DEFAULT_SECRET,
            Some(".") => "",
            Some(name) => name,
        };
        let mount = self.target.mount;
        let path = self.target.join(name)?;
        let found = Secret::find(ctx, mount, path.clone())?;
        let place = Place::new(mount, &path, found.as_ref());

        let is_compared = rights::may_read(self.caller, place, "data");
        if !is_compared {
            // The diff shows the names of the secret's keys, so the caller must at least be allowed to see
            // those.
            place.require(self.caller, &place.right(Operation::Read, "subkeys"), "subkeys")?;
        }

        let base = Base::from_meta(place.meta, ctx.now_ms);
        let expected = change.base_version.get()?;
        check_version(path.as_str(), expected, base.version)?;
        let written_ms = change.seen_time.get()?;
        let seen = change.seen_version.get()?.map(|version| Seen { version, written_ms });
        let mut edit = Edit {
            secret: name.to_owned(),
            path: path.as_str().to_owned(),
            action,
            base,
            names_base: expected.is_some() || seen.is_some(),
            seen,
            seen_source: change.seen_from_version.get()?.map(|version| Seen { version, written_ms: None }),
            is_compared,
            is_partial: action == Action::Rollback && change.keys.get()?.is_some(),
            ..Edit::default()
        };

        // Actions that work key by key cannot be used on a secret that its client has encrypted as a whole.
        let goes_by_key =
            edit.is_partial || matches!(action, Action::Patch | Action::Promote | Action::Rename);
        let old = match &found {
            Some(found) if base.is_readable && goes_by_key => read_plain(ctx, found, base.version)?,
            Some(found) if base.is_readable && !action.is_of_rotation() => read(ctx, found, base.version)?,
            _ => without_keys(),
        };
        let origin = Origin { mount, path: &path, is_current: true };
        let effective = || self.effective(ctx, origin, &old, is_compared);
        let reader = &WriteBack { ctx, rights: &Rights { caller: self.caller, table: self.table }, origin };

        match action {
            Action::Patch | Action::Put => {
                let effective = if action == Action::Put { old.clone() } else { effective()? };
                edit.set(
                    reader,
                    Present { table: self.table, place, value: &old, effective: &effective },
                    change,
                )?;
            }
            Action::Rename => {
                edit.rename(&old, &effective()?, change)?;
                if rotation::may_write_key(ctx, mount, &path, &edit.removed.concat())? {
                    edit.harms.push(Harm::new(HarmKind::WrongValue, ROTATED));
                }
            }
            Action::Promote => self.promote(ctx, &mut edit, &effective()?, change)?,
            Action::Rotate | Action::ConfirmRotation | Action::StopRotation => {
                let named = (change.key.get()?, change.at_once.get()? == Some(true));
                edit.order_rotation(ctx, self.caller, place, named, change.rotation.get()?)?;
            }
            Action::Delete if !base.is_readable => {
                return Err(Error::unknown_item(format!(
                    "{} does not exist, or is deleted already",
                    edit.path
                )));
            }
            Action::Delete => edit.compare(&old, &without_keys(), |_| true)?,
            Action::Rollback | Action::Destroy => {
                let version = change.version.get()?.ok_or_else(|| Error::invalid("missing version"))?;
                let found = found.as_ref().filter(|found| found.stored_versions().contains(&version));
                let found = found.ok_or_else(|| {
                    Error::unknown_item(format!(
                        "version {version} of {} is destroyed, or does not exist",
                        edit.path
                    ))
                })?;
                edit.version = Some(version);
                if action == Action::Rollback {
                    edit.is_compared &= found.is_readable(version, ctx.now_ms);
                    let keys = self.keys_to_roll_back(ctx, place, version, change)?;
                    edit.check_guarded_rollback(ctx, place, version, keys.as_ref().map(|(keys, _)| keys))?;
                    edit.roll_back(&old, (version, &read(ctx, found, version)?), keys)?;
                    edit.refuse_revoked(ctx, place)?;
                } else if version == base.version {
                    edit.compare(&old, &without_keys(), |_| true)?;
                }
            }
        }

        // Rollbacks, destructions and deletions need no values in the proposal.
        if edit.version.is_some() || action == Action::Delete {
            edit.fields.zeroize();
        } else if edit.has_references {
            edit.note_targets(self.table, &WipedValue::parse(edit.fields.as_bytes())?.0);
        }
        Ok(edit)
    }

    /// Returns the present names of the keys that a rollback names, with the renames since `version`. With
    /// `follow_renames`, the change has the names that the keys had right after that version.
    fn keys_to_roll_back(
        &self,
        ctx: &Context<'_>,
        place: Place<'_>,
        version: u64,
        change: &Change<'_>,
    ) -> Result<Option<(BTreeSet<String>, Renames)>, Error> {
        let Some(mut keys) = change.keys.get()? else { return Ok(None) };
        let renames = match Versions::at(place) {
            Some(versions) if key_changes::may_compare(self.caller, place) => {
                versions.renames_after(ctx, version)?
            }
            _ => Renames::default(),
        };
        if change.follow_renames.get()? == Some(true) {
            keys = keys.iter().map(|key| renames.present_name(key).to_owned()).collect();
        }
        Ok(Some((keys, renames)))
    }

    fn with_inherited(
        &self,
        ctx: &Context<'_>,
        origin: Origin<'_>,
        value: &Value,
    ) -> Result<WipedValue, Error> {
        expansion::with_inherited(ctx, &Rights { caller: self.caller, table: self.table }, origin, value)
    }

    /// Returns the present value with its inherited keys, as far as the caller can read them. A broken
    /// inheritance is ignored, so that a secret whose parent is gone can be repaired.
    fn effective(
        &self,
        ctx: &Context<'_>,
        origin: Origin<'_>,
        old: &Value,
        is_readable: bool,
    ) -> Result<Value, Error> {
        if !is_readable || !old.has_references {
            return Ok(old.clone());
        }
        match self.with_inherited(ctx, origin, old) {
            Ok(fields) => Ok(old.with_fields(JsonText::of(&fields.0).into_bytes())),
            Err(Error::Invalid(_) | Error::Refused(_)) => Ok(old.clone()),
            Err(error) => Err(error),
        }
    }

    /// Returns the metadata of a promoted secret, followed by that of the secrets called `name` in the other
    /// environments. Their labels count too, because a key gets no label where it is promoted to or inherited.
    fn metadata_with_labels(
        &self,
        ctx: &Context<'_>,
        source: &Secret<'_>,
        name: &str,
    ) -> Result<Vec<Meta>, Error> {
        let mut all = Vec::from_iter(source.meta.clone());
        for folder in &self.siblings {
            let found = Secret::find(ctx, folder.mount, folder.join(name)?)?;
            all.extend(found.and_then(|secret| secret.meta));
        }
        Ok(all)
    }

    /// Redirects references into `source` to the same place in the target, and other references as `retarget`
    /// says. Otherwise production would get the values of staging. Returns each reference's key, old target
    /// and new target.
    fn map_references(
        &self,
        ctx: &Context<'_>,
        source: &Location<'_>,
        fields: &mut Json,
    ) -> Result<BTreeSet<[String; 3]>, Error> {
        let folder = source.shown();
        let mut rows = BTreeSet::new();
        for (key, value) in fields.as_object_mut().into_iter().flatten() {
            let mut targets = BTreeMap::new();
            for old in reference_syntax::references(value).into_iter().filter(|old| !old.path.is_empty()) {
                let path = &*present_path(self.table, old.path);
                let new = if is_at_or_below(path, &folder) {
                    Some(self.target.shown() + &path[folder.len()..])
                } else {
                    (self.retarget)(ctx, Reference { path, ..old })?
                };
                let new = Reference { path: new.as_deref().unwrap_or(old.path), ..old };
                targets.insert(format_target(old), format_target(new));
            }

            reference_syntax::rewrite(value, &mut |old| targets.get(&format_target(old)).cloned());
            rows.extend(targets.into_iter().map(|(from, to)| [key.clone(), from, to]));
        }
        Ok(rows)
    }

    /// Fills `edit` with the keys to promote from the source's current version.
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
        let place = Place::new(source.mount, &path, found.as_ref());
        rights::require_read(self.caller, place)?;

        let current = found.as_ref().and_then(|found| Some((found, found.readable_version(ctx.now_ms)?)));
        let (found, version) = current
            .ok_or_else(|| Error::unknown_item(format!("{} does not exist, or is deleted", path.as_str())))?;
        check_version(path.as_str(), change.from_version.get()?, version)?;

        let data_path = place.right(Operation::Read, "data").path;
        edit.source = Some(TargetRead {
            path: found.shown(),
            data_path,
            version: Some(version),
            ..TargetRead::default()
        });

        let new = read_plain(ctx, found, version)?;
        let origin = Origin { mount: source.mount, path: &path, is_current: true };
        let mut offered = self.with_inherited(ctx, origin, &new)?;
        edit.authors = value_authors::find_key_authors(ctx, self.table, &found.shown(), &offered.0)?;
        let present = WipedValue::parse(&old.json)?;
        if new.has_references {
            edit.promoted_references = self.map_references(ctx, source, &mut offered.0)?;
        }

        // Choose the keys that the request names, or else all that the source offers.
        let offered = entries(&offered);
        let present = entries(&present);
        let keys = change.keys.get()?;
        require_keys(path.as_str(), keys.iter().flatten(), &offered)?;
        let mut chosen = offered.clone();
        chosen.retain(|key, _| keys.as_ref().is_none_or(|keys| keys.contains(*key)));

        // A key that belongs only to other environments is promoted only if the request names it.
        if keys.is_none() {
            let labelled = self.metadata_with_labels(ctx, found, &edit.secret)?;
            chosen.retain(|key, _| {
                let belongs = key_labels::belongs_to(&labelled, key, self.names_target);
                if !belongs {
                    edit.warnings.push(format!(
                        "{} of {} is left out, because it belongs only to other environments",
                        quoted(key),
                        found.shown()
                    ));
                }
                belongs
            });
        }

        // Values mostly differ between environments on purpose, so they are replaced only on request.
        if self.is_missing_only.unwrap_or(keys.is_none()) {
            edit.leave_alone(&present, &mut chosen, self.target.mount.path());
        }
        edit.leave_out_guarded(&present, &mut chosen, keys.is_some())?;
        edit.authors.retain(|key, _| chosen.contains_key(key.as_str()));

        let replaces_all =
            chosen.len() == offered.len() && present.keys().all(|key| chosen.contains_key(key));
        let keeps_form = replaces_all && !new.has_references && !new.is_derivable();
        let set = Value::from_fields(JsonText::of(&chosen).into_bytes()).with_references(new.has_references);
        edit.compare(old, &set, |_| false)?;
        edit.promoted_references.retain(|[key, ..]| edit.added.contains(key) || edit.changed.contains(key));

        // A value that replaces all keys is stored whole, so that it keeps its form for the clouds' clients.
        if keeps_form && !(edit.is_compared && old.is_same(&new)) {
            edit.changed = present.keys().map(|&key| key.to_owned()).collect();
            edit.fields = to_text(&new.json)?;
            edit.has_references = false;
            edit.form = Some(new.details("").encode_to_vec());
        }
        Ok(())
    }
}

impl Edit {
    /// Whether writing the edit would change anything.
    fn has_effect(&self) -> bool {
        let restores_version =
            !self.is_partial && self.version.is_some_and(|number| number != self.base.version);
        self.keys().next().is_some() || !self.adds_version() || restores_version
    }

    /// Removes the keys that are `present` in the target from those that are `chosen` for a promotion, and names them in
    /// a warning. Keys with equal values are not named, if the values may be compared.
    fn leave_alone(
        &mut self,
        present: &BTreeMap<&str, &Json>,
        chosen: &mut BTreeMap<&str, &Json>,
        mount: &str,
    ) {
        let mut left_alone = Vec::new();
        for (key, value) in present {
            if let Some(offered) = chosen.remove(*key)
                && (!self.is_compared || offered != *value)
            {
                left_alone.push(*key);
            }
        }

        if !left_alone.is_empty() {
            let keys = key_name::list(left_alone);
            self.warnings.push(format!("{WARNING_LEFT_ALONE}what {mount}{} has already: {keys}", self.path));
        }
    }

    /// Fills the edit from the fields `key` and `to` of a rename. `effective` is `old` with the keys that it
    /// inherits.
    fn rename(&mut self, old: &Value, effective: &Value, change: &Change<'_>) -> Result<(), Error> {
        let from = change.key.get()?;
        let to = change.to.get()?;
        let is_special = |sign: char| matches!(sign, '#' | '{' | '}') || sign.is_control();
        if [&from, &to].iter().any(|name| name.is_empty() || *name == ALL_KEYS) || to.contains(is_special) {
            return Err(Error::invalid("name the key and its new name, without #, { or }. Neither can be *"));
        }

        let present = effective.fields(false)?;
        require_keys(&self.path, [&from], &entries(&present))?;
        if old.fields(false)?.0.get(&from).is_none() {
            return Err(Error::invalid(format!(
                "{} inherits {}: rename the key in its parent",
                self.path,
                quoted(&from)
            )));
        }
        if present.0.get(&to).is_some() {
            return Err(Error::invalid(format!(
                "{} has a key {} already: remove it, or choose another name",
                self.path,
                quoted(&to)
            )));
        }

        self.removed = vec![from];
        self.added = vec![to];
        self.check_new_names()
    }

    /// Fills the edit from the fields `set`, `guard` and `remove` of a patch or put.
    fn set(
        &mut self,
        reader: &WriteBack<'_, '_>,
        secret: Present<'_>,
        change: &Change<'_>,
    ) -> Result<(), Error> {
        let Present { value: old, effective, .. } = secret;
        let may_refer = change.references.get()? != Some(false);
        let wanted = Wanted { set: change.set.get()?, guard: change.guard.get()?, may_refer };
        let set = self.take_guarded(reader.ctx, secret, &wanted)?;
        let removed = change.remove.get()?.unwrap_or_default();
        let none = Map::new();
        let set = set.0.as_object().unwrap_or(&none);
        if set.is_empty() && removed.is_empty() {
            return Err(Error::invalid(format!("name the keys to set or to remove in {}", self.path)));
        }
        if let Some(name) = removed.iter().find(|key| set.contains_key(*key)) {
            return Err(Error::invalid(format!("the key {} is both set and removed", quoted(name))));
        }

        let own = old.fields(false)?;
        // The parent's path is a value, so it counts only for an author who may read the secret.
        let parent =
            if old.has_references && self.is_compared { reference_syntax::parent(&own.0) } else { None };
        let is_ordinary = |key: &&String| parent.is_none() || *key != ALL_KEYS;
        let present = effective.fields(false)?;
        require_keys(&self.path, removed.iter().filter(is_ordinary), &entries(&present))?;
        if let Some(parent) = parent
            && let Some(name) = removed.iter().filter(is_ordinary).find(|key| own.0.get(key).is_some())
        {
            self.warnings.push(format!(
                "If {parent} has {}, its value applies again. To hide that too, remove the key again",
                quoted(name)
            ));
        }

        let is_put = self.action == Action::Put;
        let references_option = change.references.get()?;
        let has_references = references_option.unwrap_or(old.has_references && !is_put);
        if references_option.is_none() && !has_references {
            self.warnings.extend(reference_syntax::text_warning(set));
        }
        if has_references {
            let has_key = |key: &str| set.contains_key(key) || present.0.get(key).is_some();
            self.warnings.extend(reference_syntax::variable_warning(set, has_key));
        }

        let mut new = Value::from_fields(JsonText::of(set).into_bytes()).with_references(has_references);
        if envelope::is_envelope(&old.json) && !envelope::is_envelope(&new.json) {
            return Err(Error::invalid(format!(
                "{} is encrypted by its client, and these values are not: send an encrypted value, or delete the secret first",
                self.path
            )));
        }

        // If the client only sends back the expanded value that it has read, the key is left out, so that it keeps its
        // reference.
        let removes = |key: &str| removed.contains(key) || (is_put && !set.contains_key(key));
        let replaces_references = change.replace_references.get()? == Some(true);
        if self.is_compared && old.has_references && !replaces_references {
            let kept = reader.unchanged_keys(old, &new.fields(true)?.0, removes)?;
            self.warnings.extend(write_back::kept_warning(&kept));
            new = only(&new, &set.keys().filter(|key| !kept.contains(*key)).cloned().collect())?;
        }

        self.compare(old, &new, removes)?;
        self.note_guarded_as_changed();
        // An inherited key can be removed too, although the secret does not have it itself.
        self.removed.extend(removed.into_iter().filter(|key| own.0.get(key).is_none()));
        self.check_new_names()
    }

    /// Refuses a new key whose name is too long. Keys that exist can still be changed, renamed and removed.
    fn check_new_names(&self) -> Result<(), Error> {
        if self.added.iter().any(|key| key.len() > key_name::BYTES_MAX) {
            return Err(Error::invalid(format!(
                "the name of a key has at most {} bytes: choose a shorter one",
                key_name::BYTES_MAX
            )));
        }
        Ok(())
    }

    /// Records the keys of `new` as added or changed, and stores their values. If the values may be compared,
    /// equal ones are left out. `removes` says which of the keys that only `old` has are removed.
    pub(super) fn compare(
        &mut self,
        old: &Value,
        new: &Value,
        removes: impl Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let has_references = old.has_references || new.has_references;
        let old = old.fields(has_references)?;
        let new = new.fields(has_references)?;
        if self.is_compared && has_references {
            self.warnings.extend(write_back::replaced_warning(&old.0, &new.0));
        }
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
        self.fields = to_text(&json)?;
        Ok(())
    }
}

/// Returns a secret's fields by their names.
pub(super) fn entries(fields: &WipedValue) -> BTreeMap<&str, &Json> {
    fields.0.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value)).collect()
}

/// Parses the action of a change. A field that the action would ignore is refused, because its sender expects
/// something else to happen.
fn parse_action(change: &Map<String, Json>) -> Result<Action, Error> {
    let action = change.get("action").filter(|action| !action.is_null()).map(Action::deserialize).transpose();
    let action = action
        .map_err(|_| {
            Error::invalid(
                "action must be patch, put, promote, rename, rollback, delete, destroy, rotate, confirm-rotation or stop-rotation",
            )
        })?
        .unwrap_or_default();

    let own: &[&str] = match action {
        Action::Patch | Action::Put => &["set", "guard", "remove", "references", "replace_references"],
        Action::Promote => &["keys", "from_version", "seen_from_version"],
        Action::Rename => &["key", "to"],
        Action::Rollback => &["version", "keys", "follow_renames"],
        Action::Destroy => &["version"],
        Action::Rotate => &["key", "at_once", "rotation"],
        Action::ConfirmRotation | Action::StopRotation => &["key"],
        Action::Delete => &[],
    };
    let known = [&["secret", "action", "base_version", "seen_version", "seen_time"], own].concat();
    if change.iter().any(|(name, value)| !value.is_null() && !known.contains(&name.as_str())) {
        return Err(Error::invalid(format!(
            "a change with this action has only the fields {}",
            known.join(", ")
        )));
    }
    Ok(action)
}

/// Parses a list of keys exactly as they are sent, because a key may contain commas and spaces.
fn key_list(change: &Map<String, Json>, name: &str) -> Result<Deferred<Option<BTreeSet<String>>>, Invalid> {
    let keys = Option::deserialize(change.get(name).unwrap_or(&Json::Null));
    Ok(Deferred::Parsed(keys.map_err(|_| Invalid::new(format!("{name} must be a list of keys")))))
}

pub(super) fn require_keys<'k>(
    path: &str,
    keys: impl IntoIterator<Item = &'k String>,
    present: &BTreeMap<&str, &Json>,
) -> Result<(), Error> {
    match keys.into_iter().find(|key| !present.contains_key(key.as_str())) {
        Some(name) => Err(Error::invalid(format!("{path} has no key {}", quoted(name)))),
        None => Ok(()),
    }
}

/// Refuses if the request expects another version than the current one.
fn check_version(path: &str, expected: Option<u64>, current: u64) -> Result<(), Error> {
    let Some(expected) = expected.filter(|expected| *expected != current) else { return Ok(()) };
    Err(Error::coded(
        ErrorCode::CasMismatch,
        format!(
            "{path} has changed meanwhile, from version {expected} to {current}, so nothing is written: review \
         the current version, and try again"
        ),
    ))
}

fn read(ctx: &Context<'_>, secret: &Secret<'_>, number: u64) -> Result<Value, Error> {
    let value = secret.value(ctx, &secret.details()?, number)?;
    ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
    Ok(value)
}

/// Like `read`, but refuses a secret that its client has encrypted.
fn read_plain(ctx: &Context<'_>, secret: &Secret<'_>, number: u64) -> Result<Value, Error> {
    if secret.is_client_encrypted(ctx)? {
        return Err(Error::invalid(format!(
            "{} is encrypted by its client as a whole, and the encryption is tied to its path, so its keys \
             cannot be changed or promoted: leave it out",
            secret.shown()
        )));
    }
    read(ctx, secret, number)
}

/// Returns a value with only the given keys.
fn only(value: &Value, keys: &BTreeSet<String>) -> Result<Value, Error> {
    let fields = value.fields(false)?;
    let mut chosen = entries(&fields);
    chosen.retain(|key, _| keys.contains(*key));
    Ok(Value::from_fields(JsonText::of(&chosen).into_bytes()).with_references(value.has_references))
}

pub(super) fn without_keys() -> Value {
    Value::from_fields(b"{}".to_vec().into())
}

fn to_text(json: &[u8]) -> Result<Zeroizing<String>, Error> {
    Ok(str::from_utf8(json).map_err(|_| stored::unknown())?.to_owned().into())
}

fn too_large() -> Error {
    Error::TooLarge(format!(
        "one change has at most {SECRETS_MAX} secrets and {} KiB of new values: split it",
        BYTES_MAX >> 10
    ))
}
