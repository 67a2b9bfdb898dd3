//! Guarded keys in a proposal. Their values are taken out of the change before anything else looks at it, so the rest of a
//! draft, its diff and its approvers see only placeholders.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::guarded::{Destination, GuardRequest, GuardedKey, is_placeholder, left_out_warning};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Harm, HarmKind, MountTable};
use conclave_proto::key_name;
use conclave_proto::reference::next_opening;
use serde_json::{Map, Value as Json};
use zeroize::Zeroizing;

use super::{Edit, Proposal};
use crate::path_to_change;
use crate::rights::Place;
use crate::v2::guards::{self, GuardChange, HarmToOthers};
use crate::v2::value::Value;
use crate::v2::{Meta, value_authors};
use crate::wiped::{WipedValue, wipe};

/// What a patch or a put says about its keys.
pub(super) struct Wanted<'a> {
    pub set: Option<&'a Map<String, Json>>,
    pub guard: Option<&'a Map<String, Json>>,
    /// Whether a text that looks like a reference may be one.
    pub may_refer: bool,
}

/// The secret that an edit changes.
#[derive(Clone, Copy)]
pub(super) struct Present<'a> {
    pub table: &'a MountTable,
    pub place: Place<'a>,
    pub value: &'a Value,
    /// `value` with the inherited keys that the author may read.
    pub effective: &'a Value,
}

impl Edit {
    /// Keeps the values of guarded keys in the edit, and returns the keys to set with placeholders in their place.
    pub(super) fn take_guarded(
        &mut self,
        ctx: &Context<'_>,
        present: Present<'_>,
        wanted: &Wanted<'_>,
    ) -> Result<WipedValue, Error> {
        let mut set = WipedValue(wanted.set.cloned().unwrap_or_default().into());
        let inherited = guards::stand_ins(ctx, present.table, present.place.into_owner(), present.value)?;
        for key in BTreeSet::from_iter(wanted.set.into_iter().chain(wanted.guard).flat_map(Map::keys)) {
            let inherited = inherited.iter().find(|found| found.key == *key);
            if let Some(change) = present.draft(ctx, key, wanted, inherited)? {
                if wanted.guard.is_none_or(|all| !all.contains_key(key)) {
                    self.harms_to_others.extend(present.host_harm(
                        ctx,
                        key,
                        &change.destination,
                        inherited,
                    )?);
                }
                wipe(&mut set.0[key]);
                set.0[key] = change.placeholder.as_str().into();
                self.guards.insert(key.clone(), change);
            }
        }

        let is_new = |key: &str, current: &Json| !self.is_compared || set.0[key] != *current;
        let of_former = guards::former_guard_harms(ctx, present.place.into_owner(), &set.0, is_new)?;
        self.harms_to_others.extend(of_former);

        // For an author who may not read the secret, the harm would confirm a guess. Their approver gets it.
        if self.is_compared && !self.guards.is_empty() {
            let others = [&set.0, &present.effective.fields(false)?.0];
            let harms = self.clear_value_harms(ctx, present.place, &others)?;
            self.harms.extend(harms);
        }
        Ok(set)
    }

    /// Counts each guarded key as changed, although its placeholder stays the same.
    pub(super) fn note_guarded_as_changed(&mut self) {
        let unnamed =
            self.guards.keys().filter(|key| !self.added.contains(key) && !self.changed.contains(key));
        let unnamed = Vec::from_iter(unnamed.cloned());
        self.changed.extend(unnamed);
        self.changed.sort_unstable();
    }

    /// Whether the edit changes a guarded key that somebody has changed since the edit's base.
    pub(super) fn is_guard_overtaken(&self, meta: Option<&Meta>, key: &str) -> bool {
        let mut guards = meta.into_iter().flat_map(|meta| &meta.guards);
        guards.any(|guard| guard.key == key && guard.has_changed_after(self.base.version))
    }

    /// Says that a rollback to `version` leaves guarded keys their newest values. Refuses one that names such a key, and so
    /// would not do what it is for.
    pub(super) fn check_guarded_rollback(
        &mut self,
        ctx: &Context<'_>,
        place: Place<'_>,
        version: u64,
        keys: Option<&BTreeSet<String>>,
    ) -> Result<(), Error> {
        let guards = place.meta.into_iter().flat_map(|meta| meta.live_guards(ctx.now_ms));
        let changed = guards.filter(|guard| guard.is_in(version) && guard.has_changed_after(version));
        let mut kept = Vec::from_iter(changed.map(|guard| &guard.key));
        kept.retain(|key| keys.is_none_or(|keys| keys.contains(*key)));
        if kept.is_empty() {
            return Ok(());
        }

        let text = format!(
            "The earlier values and hosts of guarded keys are not kept, so only 'conclave set' changes these: {}",
            key_name::list(kept)
        );
        if keys.is_some() {
            return Err(Error::invalid(text));
        }
        self.warnings.push(text);
        Ok(())
    }

    /// Returns roughly how much of a proposal's record the edit's new values take.
    pub(super) fn stored_bytes(&self) -> usize {
        self.fields.len() + JsonText::of(&self.guards).into_bytes().len()
    }

    pub(super) fn destinations(&self) -> BTreeMap<String, Destination> {
        self.guards.iter().map(|(key, change)| (key.clone(), change.destination.clone())).collect()
    }

    /// Takes the keys that are guarded on either side out of a promotion, or refuses if the request `names` them.
    pub(super) fn leave_out_guarded(
        &mut self,
        present: &BTreeMap<&str, &Json>,
        chosen: &mut BTreeMap<&str, &Json>,
        names: bool,
    ) -> Result<(), Error> {
        let is_guarded = |value: &Json| value.as_str().is_some_and(is_placeholder);
        let mut left_out = Vec::new();
        chosen.retain(|key, value| {
            let stays = !is_guarded(value) && !present.get(*key).is_some_and(|own| is_guarded(own));
            if !stays {
                left_out.push((*key).to_owned());
            }
            stays
        });

        if names && !left_out.is_empty() {
            return Err(Error::invalid(format!(
                "a guarded key is neither promoted nor replaced by a promotion: {}. Use 'conclave set' in the other environment",
                key_name::list(left_out)
            )));
        }
        if !left_out.is_empty() {
            self.warnings.push(left_out_warning(left_out));
        }
        Ok(())
    }

    /// Returns a harm for each new guarded value that one of `others`, or a kept version at `place`, has in clear.
    pub(super) fn clear_value_harms(
        &self,
        ctx: &Context<'_>,
        place: Place<'_>,
        others: &[&Json],
    ) -> Result<Vec<Harm>, Error> {
        let values = self.guards.iter().filter_map(|(key, change)| Some((key, change.value.as_deref()?)));
        let values = Vec::from_iter(values);
        let mut exposed = BTreeSet::new();
        // Only a whole value counts in a version that cannot be read, which could otherwise be guessed piece by piece.
        let mut search = |fields: &Json, is_readable: bool| {
            for text in fields.as_object().into_iter().flat_map(Map::values).filter_map(Json::as_str) {
                let has = |value: &str| if is_readable { text.contains(value) } else { text == value };
                exposed.extend(values.iter().filter(|(_, value)| has(value)).map(|(key, _)| *key));
            }
        };

        for fields in others {
            search(fields, true);
        }
        if let Some(meta) = place.meta.filter(|_| !values.is_empty()) {
            for number in meta.stored_versions() {
                let fields = value_authors::peek(ctx, place.mount, place.path, number)?;
                search(&fields.0, meta.is_readable(number, ctx.now_ms));
            }
        }

        let harm = |key: &String| {
            let text = format!(
                "The value of {} is also in clear in a version of {}{}, so guarding it hides nothing from those who may \
                 read that. Get a new key from the provider, and guard that",
                key_name::shown(key),
                place.mount.path(),
                place.path.as_str()
            );
            Harm::new(HarmKind::LiftedSafeguard, text)
        };
        Ok(exposed.into_iter().map(harm).collect())
    }
}

impl Present<'_> {
    /// Returns the change of `key` if it is guarded, or is to be. `inherited` is the guarded key that it stands for so far.
    fn draft(
        self,
        ctx: &Context<'_>,
        key: &str,
        wanted: &Wanted<'_>,
        inherited: Option<&GuardedKey>,
    ) -> Result<Option<GuardChange>, Error> {
        let Place { mount, path, meta } = self.place;
        let own = meta.and_then(|meta| meta.live_guards(ctx.now_ms).find(|guard| guard.key == key));
        let asked = wanted.guard.and_then(|all| all.get(key)).map(parse_destination).transpose()?;
        if own.is_none() && asked.is_none() && inherited.is_none() {
            return Ok(None);
        }

        // A client that sends back the placeholder has given no value.
        let shown = own.map(|own| &own.placeholder).or(inherited.map(|found| &found.placeholder));
        let given = wanted.set.and_then(|set| set.get(key));
        let given = given.filter(|value| shown.is_none_or(|placeholder| *value != placeholder));
        let is_reference = wanted.may_refer && given.and_then(Json::as_str).and_then(next_opening).is_some();
        if asked.is_none() && (is_reference || given.is_none_or(Json::is_null)) {
            return Ok(None);
        }
        if is_reference {
            return Err(Error::invalid(
                "the value of a guarded key cannot have references: give the value itself",
            ));
        }
        let value = given.map(|value| Zeroizing::new(value.as_str().unwrap_or_default().to_owned()));
        if let Some(value) = &value {
            guards::check_value(key, value)?;
        }

        let present = guards::find(ctx, mount, path, key)?;
        let keeps_destination = asked.is_none() && own.is_some();
        let known =
            present.as_ref().map(|found| &found.destination).or(inherited.map(|found| &found.destination));
        let destination = asked.or_else(|| known.cloned()).unwrap_or_default();
        let placeholder = match &present {
            Some(present) => present.placeholder.clone(),
            None => {
                let newest = meta.map_or(0, |meta| meta.current_version);
                GuardChange::new_placeholder(ctx, (mount, path), (key, newest), &destination)
            }
        };

        let change = GuardChange { placeholder, destination, value, keeps_destination };
        change.check_against(key, present.as_ref())?;
        Ok(Some(change))
    }

    /// Returns the harm of a new value that takes over `destination`, for all but the entity that gave the present value.
    /// Any writer can name a server of their own with a worthless value, and wait for somebody to set the real one.
    fn host_harm(
        self,
        ctx: &Context<'_>,
        key: &str,
        destination: &Destination,
        inherited: Option<&GuardedKey>,
    ) -> Result<Option<HarmToOthers>, Error> {
        let of_preset = GuardRequest { preset: destination.preset.clone(), ..GuardRequest::default() };
        if Destination::from_request(&of_preset).is_ok_and(|usual| usual.covers(destination)) {
            return Ok(None);
        }

        let found = if let Some(inherited) = inherited
            && let Some((mount, path)) = self.table.resolve(&inherited.owner)
        {
            guards::find(ctx, mount, &path_to_change(path)?, &inherited.owner_key)?
        } else {
            guards::find(ctx, self.place.mount, self.place.path, key)?
        };
        let text = format!(
            "The new value of {} would be sent to {}, which somebody else may have chosen. Say with -guard where it may be sent",
            key_name::shown(key),
            destination.shown_hosts()
        );
        let harm = Harm::new(HarmKind::LiftedSafeguard, text);
        Ok(found.map(|found| HarmToOthers { entity_id: found.set_by_entity, harm }))
    }
}

fn parse_destination(json: &Json) -> Result<Destination, Error> {
    let names = Vec::from_iter(GuardRequest::FIELDS.iter().map(|field| field.name));
    // A misspelt field would leave the key with a wider destination than was meant.
    let fields = json.as_object().filter(|fields| fields.keys().all(|name| names.contains(&name.as_str())));
    let fields = fields.ok_or_else(|| {
        Error::invalid(format!(
            "guard must have an object for each key, with the fields {}",
            names.join(", ")
        ))
    })?;
    Ok(Destination::from_request(&GuardRequest::parse(fields)?)?)
}

impl Proposal {
    /// Whether the proposal changes a guarded key. Such a proposal exists since storage format 11.
    pub fn changes_guarded_keys(&self) -> bool {
        self.edits.iter().any(|edit| !edit.guards.is_empty())
    }

    /// Returns the harms of guarded values that were kept from the author, who may not read the secrets.
    pub fn harms_for_approver(&self, ctx: &Context<'_>, table: &MountTable) -> Result<Vec<Harm>, Error> {
        let mut harms = Vec::new();
        self.each_place(ctx, table, |edit, place| {
            if !edit.is_compared {
                harms.extend(edit.clear_value_harms(ctx, place, &[])?);
            }
            Ok(())
        })?;
        Ok(harms)
    }
}
