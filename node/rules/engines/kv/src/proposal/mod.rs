//! A proposal: a change of several secrets that is described now, and written later in one transaction,
//! either exactly as described or not at all.
//!
//! A proposal holds the new values of the keys that it sets, and no other values. So its author need not be
//! able to read the secrets, and its size reveals nothing about them.
//!
//! A proposal conflicts only if one of its own keys has changed. One transaction approves its request and
//! writes it.

mod draft;
mod edit;
mod guarding;
mod later;
mod neighbours;
mod rename;
mod rollback;
mod rotating;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::policy::Caller;
use conclave_access::review::preview::Preview;
use conclave_api::kv::{EditAction as Action, PromotedReference, ProposedEdit, ProposedValues};
use conclave_kernel::backend::read_rights::{self, TargetRead};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Consent, Context, Error, ErrorCode, Harm, Mount, MountTable, Reply};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

pub use self::draft::{Drafter, Retarget};
pub use self::later::LaterChange;
use self::later::Seen;
pub use self::rename::{Followed, RenamedKey};
use crate::key_changes::Versions;
use crate::references::Rights;
use crate::rights::{self, Place};
use crate::v2::expansion;
use crate::v2::guards::{GuardChange, HarmToOthers};
use crate::v2::reference_target::{present_path, require_target};
use crate::v2::value_authors::KeyAuthors;
use crate::v2::{self, Author, Meta, Slot, data, key_labels, rotation, versions};
use crate::wiped::WipedValue;
use crate::{path_to_change, reference_syntax, unguarded, whole};

/// Number of bytes that take as long to decrypt, parse and encrypt as one record takes to read.
const BYTES_PER_STEP: usize = 256;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Proposal {
    mount: String,
    mount_uuid: String,
    /// At most one edit for each secret.
    edits: Vec<Edit>,
    #[serde(skip)]
    is_emergency: bool,
    /// The secrets that were rewritten to follow a renamed key.
    #[serde(skip)]
    followers: Vec<TargetRead>,
    /// The warnings of the edits that were left out because they change nothing.
    #[serde(skip)]
    warnings: Vec<String>,
}

/// The change of one secret.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Edit {
    /// The secret's name below the folder.
    secret: String,
    /// The secret's path below the mount.
    path: String,
    action: Action,
    base: Base,
    /// Whether the request named the base version or the version that its author saw. Both count as check-and-set.
    names_base: bool,
    #[serde(skip)]
    seen: Option<Seen>,
    /// The version of `source` that the author saw.
    #[serde(skip)]
    seen_source: Option<Seen>,
    /// The secret that a promotion takes its values from.
    source: Option<TargetRead>,
    /// The authors of the promoted values. They are stored, because the source may be gone at the approval.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    authors: KeyAuthors,
    /// The version to roll back to, or to destroy.
    version: Option<u64>,
    /// Whether this is a rollback of only the edit's keys. Since format 9.
    #[serde(default)]
    is_partial: bool,
    added: Vec<String>,
    changed: Vec<String>,
    removed: Vec<String>,
    /// Those keys in `removed` whose value is a null that hides an inherited key. Removing the null gives readers the
    /// inherited key back. Since format 9.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unhidden: Vec<String>,
    /// Whether the new values were compared with the old. If not, `changed` also has keys that keep their
    /// values.
    is_compared: bool,
    /// The JSON object of the keys to set. Empty if the edit has none, or its values were forgotten.
    fields: Zeroizing<String>,
    has_references: bool,
    /// The guarded keys that get a value or another destination. `fields` has only their placeholders. Since format 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    guards: BTreeMap<String, GuardChange>,
    /// The secrets that readers of the new version will need, as far as the author may know them.
    #[serde(default)]
    targets: Vec<String>,
    /// The keys that those readers will need of each target.
    #[serde(default)]
    target_keys: BTreeMap<String, BTreeSet<String>>,
    /// For each promoted reference to another secret: its key, and its target before and after.
    #[serde(default)]
    promoted_references: BTreeSet<[String; 3]>,
    #[serde(skip)]
    warnings: Vec<String>,
    #[serde(skip)]
    harms: Vec<Harm>,
    #[serde(skip)]
    harms_to_others: Vec<HarmToOthers>,
    /// Encoded [`v2::details::VersionDetails`], which say in which form the clouds' clients get the value. If set,
    /// `fields` is the whole value.
    form: Option<Vec<u8>>,
    written_version: Option<u64>,
    /// Set if the action is for the rotation of one key. Since format 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    order: Option<rotation::key::Order>,
}

/// The state of a secret that an edit was made for.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Base {
    version: u64,
    /// When the version was written. After a restore, or in a new secret at the path, the same number can
    /// stand for other values.
    written_ms: u64,
    is_readable: bool,
}

impl Base {
    fn from_meta(meta: Option<&Meta>, now_ms: u64) -> Self {
        meta.map_or_else(Self::default, |meta| Self {
            version: meta.current(),
            written_ms: meta.written_ms(),
            is_readable: meta.readable_version(now_ms).is_some(),
        })
    }
}

impl Proposal {
    pub fn is_empty(&self) -> bool {
        self.edits.is_empty()
    }

    /// Returns the loss that the proposal's author has asked for. A rollback, or a replacement of a version that the
    /// author has not named, may remove keys of which the author does not know.
    pub fn consent(&self) -> Consent {
        let is_blind = |edit: &Edit| match edit.action {
            Action::Put => !edit.names_base,
            Action::Rollback => !edit.is_partial,
            _ => false,
        };
        if self.edits.iter().any(is_blind) { Consent::None } else { Consent::ToRemovedKeys }
    }

    /// Returns the names of the changed secrets below the folder.
    pub fn secrets(&self) -> Vec<String> {
        self.edits.iter().map(|edit| edit.secret.clone()).collect()
    }

    /// Returns the names of the edits' actions, each once. A patch that only removes keys is called `remove`.
    pub fn actions(&self) -> Vec<String> {
        let name = |edit: &Edit| match edit.action {
            Action::Patch if edit.added.is_empty() && edit.changed.is_empty() => "remove",
            action => action.name(),
        };
        BTreeSet::from_iter(self.edits.iter().map(name)).into_iter().map(str::to_owned).collect()
    }

    /// Returns the keys and values that a proposal promotes, by the paths of the secrets that get them. Only the caller who
    /// has just drafted the proposal may get them, because the right to read them was checked then.
    pub fn promoted_values(&self) -> Result<Vec<(String, WipedValue)>, Error> {
        let promotions = self.edits.iter().filter(|edit| edit.source.is_some() && !edit.fields.is_empty());
        promotions
            .map(|edit| {
                Ok(([self.mount.as_str(), &edit.path].concat(), WipedValue::parse(edit.fields.as_bytes())?))
            })
            .collect()
    }

    /// Whether the proposal conflicts with a later change, and so cannot be written.
    pub fn is_stale(&self, ctx: &Context<'_>, table: &MountTable) -> Result<bool, Error> {
        // A list of proposals loads each one to ask this, so the proposal's size counts as work of the request.
        ctx.view.spend(self.edits.iter().map(|edit| edit.fields.len()).sum::<usize>() / BYTES_PER_STEP)?;
        let Ok(mount) = self.mount(table) else { return Ok(true) };
        for edit in &self.edits {
            if edit.conflicts(ctx, mount)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns, for each edit, the secrets and keys that readers will need to resolve its references. They are
    /// forgotten once the proposal is decided.
    pub fn targets(&self) -> impl Iterator<Item = &BTreeMap<String, BTreeSet<String>>> {
        self.edits.iter().map(|edit| &edit.target_keys)
    }

    /// Returns the harms that were found when the proposal was drafted. They are not stored, so its author must accept them.
    /// `entity_id` is the author's.
    pub fn harms(&self, entity_id: &str) -> Vec<Harm> {
        let to_others = self.edits.iter().flat_map(|edit| &edit.harms_to_others);
        let to_author = to_others.filter_map(|harm| harm.for_author(entity_id));
        self.edits.iter().flat_map(|edit| &edit.harms).cloned().chain(to_author).collect()
    }

    /// Returns warnings for the author, where the result may not be what they expect.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.edits.iter().flat_map(|edit| &edit.warnings).chain(&self.warnings).cloned()
    }

    /// Updates the proposal's paths if a project or an environment was renamed after it was stored.
    pub fn follow_moves(&mut self, table: &MountTable) {
        let Ok(mount) = self.mount(table) else { return };
        let present = |path: &String| present_path(table, path).into_owned();
        for edit in &mut self.edits {
            if let Some(path) = mount.moved_to(&edit.path) {
                edit.path = path;
            }
            edit.targets = edit.targets.iter().map(present).collect();
            edit.target_keys =
                edit.target_keys.iter().map(|(path, keys)| (present(path), keys.clone())).collect();
        }
    }

    /// Returns the proposal's diff, without values.
    pub fn rows(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        is_pending: bool,
    ) -> Result<Vec<ProposedEdit>, Error> {
        let row = |edit: &Edit| {
            let conflicts = match self.mount(table) {
                _ if !is_pending => None,
                Ok(mount) => edit.conflicts(ctx, mount)?,
                Err(_) => Some(Vec::new()),
            };
            let former_names = match self.mount(table) {
                Ok(mount) if edit.written_version.is_none() => edit.former_names(ctx, mount)?,
                _ => BTreeMap::new(),
            };
            let (expanded, unexpanded) = edit.expansion()?;
            let promoted = edit.promoted_references.iter().cloned();
            let path = format!("{}{}", self.mount, edit.path);
            let unguarded: Vec<_> = edit
                .targets
                .iter()
                .filter(|target| unguarded::is_unguarded(table, &path, target))
                .cloned()
                .collect();

            Ok(ProposedEdit {
                secret: edit.secret.clone(),
                path,
                data_path: format!("{}data/{}", self.mount, edit.path),
                action: edit.action.into(),
                base_version: edit.base.version,
                base_deleted: edit.base.version > 0 && !edit.base.is_readable,
                from: edit.source.as_ref().map(|source| source.path.clone()),
                from_version: edit.source.as_ref().and_then(|source| source.version),
                version: edit.version,
                added: edit.added.iter().chain(&edit.unhidden).cloned().collect(),
                changed: edit.changed.clone(),
                removed: edit.removed.iter().filter(|key| !edit.unhidden.contains(key)).cloned().collect(),
                references: edit.has_references,
                expanded,
                unexpanded,
                former_names,
                guarded: edit.destinations(),
                rotation: edit.order.as_ref().map(|order| order.describe(edit.action)).unwrap_or_default(),
                unguarded_targets: unguarded,
                compared: edit.is_compared,
                stale: conflicts.is_some(),
                conflicts: conflicts.unwrap_or_default(),
                promoted_references: promoted
                    .map(|[key, from, to]| PromotedReference { key, from, to })
                    .collect(),
                written_version: edit.written_version,
            })
        };
        self.edits.iter().map(row).collect()
    }

    /// Returns for each edit whether the caller may know its new values. The keys that a row calls `expanded` or
    /// `unexpanded` say something about these values.
    pub fn known_values(
        &self,
        ctx: &Context<'_>,
        rights: &Rights<'_>,
        is_author: bool,
    ) -> Result<Vec<bool>, Error> {
        if self.mount(rights.table).is_err() {
            return Ok(vec![false; self.edits.len()]);
        }

        let mut known = Vec::new();
        self.each_place(ctx, rights.table, |edit, place| {
            let is_own = is_author && edit.is_known_to_author(ctx, rights, place)?;
            known.push(is_own || rights::may_read(rights.caller, place, "data"));
            Ok(())
        })?;
        Ok(known)
    }

    /// Returns the new values to the proposal's author, or to a caller who could read them once they are
    /// written.
    pub fn values(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        caller: &Caller,
        is_author: bool,
    ) -> Result<Reply<ProposedValues>, Error> {
        // The response is built by hand, so that its memory is wiped.
        let mut values = WipedValue(json!({ "values": {} }));
        self.each_place(ctx, table, |edit, place| {
            if !(is_author && edit.is_known_to_author(ctx, &Rights { caller, table }, place)?) {
                rights::require_read(caller, place)?;
            }

            if edit.fields.is_empty() {
                return Ok(());
            }

            // An approver sees the types that will be written. The author must not learn them.
            let mut fields = WipedValue::parse(edit.fields.as_bytes())?;
            if rights::may_read(caller, place, "data")
                && let Some(versions) = Versions::at(place)
                && let Some(present) = versions.fields(ctx, versions.meta.current())?
            {
                edit.keep_types(&present.0, &mut fields.0);
            }
            values.0["values"][&edit.secret] = fields.0.take();
            Ok(())
        })?;

        let mut reply = Reply { data: JsonText::of(&values.0).reply(200).data, ..Reply::empty(200) };
        read_rights::report(&mut reply, &self.sources());
        Ok(reply)
    }

    /// Returns the sources of promotions, which count as read in the audit log.
    pub fn sources(&self) -> Vec<TargetRead> {
        self.edits.iter().filter_map(|edit| edit.source.clone()).collect()
    }

    /// Returns each written secret for the audit log, with the operation of the ordinary request that would make the
    /// same change. Call this after the proposal is written.
    pub fn writes(&self) -> Vec<TargetRead> {
        let write = |edit: &Edit| {
            let operation = match edit.action {
                Action::Delete => "delete",
                _ if edit.base.version == 0 => "create",
                _ => "update",
            };

            // A rotation writes its version later, if at all.
            let number = edit.written_version.or(edit.version).unwrap_or(edit.base.version);
            let version = if edit.action.is_of_rotation() { None } else { Some(number) };
            TargetRead {
                path: format!("{}{}", self.mount, edit.path),
                data_path: format!("{}data/{}", self.mount, edit.path),
                version,
                operation: Some(operation.to_owned()),
                ..TargetRead::default()
            }
        };
        self.edits.iter().map(write).chain(self.followers.iter().cloned()).collect()
    }

    /// Drops the new values and their targets, which are not needed once the proposal is decided.
    pub fn forget_values(&mut self) {
        for edit in &mut self.edits {
            edit.fields = Zeroizing::default();
            for change in edit.guards.values_mut() {
                change.value = None;
            }
            edit.order.iter_mut().for_each(rotation::key::Order::forget_secrets);
            edit.targets.clear();
            edit.target_keys.clear();
        }
    }

    /// Marks the proposal as an emergency. Nobody approves an emergency, so all that it does to versions must
    /// be reversible: it neither destroys nor prunes any.
    pub fn declare_emergency(&mut self) -> Result<(), Error> {
        if self.edits.iter().any(|edit| edit.action == Action::Destroy) {
            return Err(Error::refused(
                "an emergency cannot destroy a version, since that cannot be undone. Replace the value or use -delete now, and \
                 propose -destroy without -emergency",
            ));
        }
        self.is_emergency = true;
        Ok(())
    }

    /// Requires the rights that the caller would need to make each edit by an ordinary request.
    pub fn require_rights(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        caller: &Caller,
    ) -> Result<(), Error> {
        self.each_place(ctx, table, |edit, place| {
            for (right, folder) in edit.rights(place, ctx.now_ms) {
                place.require(caller, &right, folder)?;
            }
            Ok(())
        })
    }

    /// Refuses if a needed right is explicitly denied. An emergency makes up for a missing right, but does
    /// not override a denial.
    fn refuse_denied(&self, ctx: &Context<'_>, table: &MountTable, caller: &Caller) -> Result<(), Error> {
        self.each_place(ctx, table, |edit, place| {
            for (right, folder) in edit.rights(place, ctx.now_ms) {
                if place.denies(caller, &right, folder) {
                    place.require(caller, &right, folder)?;
                }
            }
            Ok(())
        })
    }

    /// Refuses a proposal that would fail when it is written, unless the refusal would reveal what the author may not
    /// read. If the author may read all the secrets, returns the transaction of a trial run.
    pub fn check(&mut self, ctx: &mut Context<'_>, rights: &Rights<'_>) -> Result<Option<Txn>, Error> {
        for edit in self.edits.iter().filter(|edit| edit.has_references && !edit.fields.is_empty()) {
            let own = format!("{}{}", self.mount, edit.path);
            let fields = WipedValue::parse(edit.fields.as_bytes())?;
            let mapped = edit.promoted_references.iter().filter(|[_, from, to]| from != to);
            let mapped: BTreeSet<_> = mapped.map(|[.., to]| to).collect();
            for reference in reference_syntax::references(&fields.0) {
                // In a promotion, the author has not chosen the targets that were redirected, nor those within the same
                // secret. So the author needs no rights to them. Only the person who finally writes the proposal does.
                let is_redirected =
                    reference.path.is_empty() || mapped.contains(&reference_syntax::format_target(reference));
                let is_chosen_by_promotion = edit.action == Action::Promote && is_redirected;
                if !is_chosen_by_promotion {
                    require_target(ctx, rights, &own, reference)?;
                }
            }
        }

        // A trial run could reveal values, so it needs an author who may read them all.
        let mount = self.mount(rights.table)?.approved();
        if self.edits.iter().any(|edit| !edit.is_compared) {
            for edit in &mut self.edits {
                edit.check_named_targets(ctx, rights, &mount)?;
            }
            return Ok(None);
        }

        let mut trial = self.clone();
        let txn = trial.plan(ctx, rights, &mount, &Author::default())?;
        for (edit, tried) in self.edits.iter_mut().zip(trial.edits) {
            edit.targets = tried.targets;
            edit.target_keys = tried.target_keys;
        }
        Ok(Some(txn))
    }

    /// Plans the proposal as the caller's own change, which is refused where changes need approval.
    pub fn write(
        &mut self,
        ctx: &mut Context<'_>,
        rights: &Rights<'_>,
        requester: Requester<'_>,
    ) -> Result<Txn, Error> {
        self.each_place(ctx, rights.table, |edit, place| {
            if edit.order.is_some() && place.mount.needs_approval(&edit.path) {
                return Err(Error::refused(
                    "changes need approval here: repeat this with -propose -reason=TEXT",
                ));
            }
            place.mount.check_approved(&edit.path, &edit.arguments())?;
            if edit.adds_version() && !edit.names_base && data::cas_is_required(place.mount, place.meta) {
                return Err(Error::coded(
                    ErrorCode::CasRequired,
                    format!("{} requires check-and-set: send base_version", edit.path),
                ));
            }
            Ok(())
        })?;

        self.require_rights(ctx, rights.table, rights.caller)?;
        let txn = self.plan(ctx, rights, self.mount(rights.table)?, &Author::from_requester(requester))?;
        self.forget_values();
        Ok(txn)
    }

    /// Plans the proposal after `caller` has approved it or declared an emergency. An approver must also pass
    /// [`Self::require_rights`].
    pub fn apply(
        &mut self,
        ctx: &mut Context<'_>,
        table: &MountTable,
        caller: &Caller,
        author: &str,
        entity_id: &str,
    ) -> Result<Txn, Error> {
        self.refuse_denied(ctx, table, caller)?;
        let author = Author { actor: author.to_owned(), entity_id: entity_id.to_owned() };
        let txn = self.plan(ctx, &Rights { caller, table }, &self.mount(table)?.approved(), &author)?;
        self.forget_values();
        Ok(txn)
    }

    /// Builds the transaction for all edits, and refuses if any conflicts with a later change.
    fn plan(
        &mut self,
        ctx: &mut Context<'_>,
        rights: &Rights<'_>,
        mount: &Mount,
        author: &Author,
    ) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        let mut written = Vec::new();
        for edit in &mut self.edits {
            if let Some(keys) = edit.conflicts(ctx, mount)? {
                let key = keys
                    .first()
                    .map(|key| format!("the key {} of ", key_name::quoted(key)))
                    .unwrap_or_default();
                return Err(Error::invalid(format!(
                    "{key}{}{} has changed since this was proposed, so nothing is written: propose the change again",
                    self.mount, edit.path
                )));
            }

            let path = path_to_change(&edit.path)?;
            if let Some(order) = &edit.order {
                txn.append(order.plan(ctx, (mount, &path), edit.action, author)?);
                continue;
            }

            edit.inform_rotations(ctx, &mut txn, (mount, &path))?;
            let edit_txn = match (edit.action, edit.version) {
                (Action::Delete, _) => versions::delete_current(ctx, mount, &path)?.txn,
                (Action::Destroy, Some(number)) => {
                    versions::destroy_numbers(ctx, mount, &path, &[number])?.txn
                }
                (Action::Rotate, _) => rotation::rotate(ctx, mount, &path)?.txn,
                (Action::ConfirmRotation, _) => rotation::confirm(ctx, mount, &path)?.txn,
                _ => {
                    let mut slot = Slot::load(ctx, mount, &path)?;
                    slot.keeps_all_versions = self.is_emergency;
                    slot.is_project_change = true;
                    slot.copied_authors.clone_from(&edit.authors);
                    if let Some(meta) = &slot.meta {
                        meta.check_not_deleted()?;
                    }

                    edit.base = Base::from_meta(slot.meta.as_ref(), ctx.now_ms);
                    let value = edit.result(ctx, rights.table, &slot, &self.mount)?;
                    if let Some((renamed, meta)) = edit.renamed_key(&self.mount).zip(slot.meta.as_mut()) {
                        key_labels::rename(meta, &renamed.from, &renamed.to);
                    }

                    for (key, change) in &edit.guards {
                        txn.append(change.plan(ctx, &mut slot, key, &author.entity_id)?);
                    }

                    ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
                    let (plan, meta) = data::next_version(ctx, slot, &value, None, author)?;
                    edit.written_version = Some(meta.current());
                    written.push((edit, path, value));
                    plan.txn
                }
            };

            txn.append(edit_txn);
            if txn.size_bytes() > whole::BYTES_MAX {
                return Err(Error::TooLarge(format!(
                    "these secrets have more than {} MiB together: change fewer at once",
                    whole::BYTES_MAX >> 20
                )));
            }
        }

        // References are checked on the state after the change, because one of these secrets may refer to
        // another.
        let preview = Preview::new(ctx.view, &txn.writes, None);
        for (edit, path, mut value) in written {
            let after = Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
            let trial = expansion::check_references(&after, Some(rights), (mount, &path), &mut value)?;
            let targets = trial.check_inherited(ctx, Some(rights), (mount, &path))?;
            edit.targets = targets.0.iter().map(|target| target.path.clone()).collect();
            edit.target_keys = targets.0.into_iter().map(|target| (target.path, target.keys)).collect();
            unguarded::refuse_new(ctx, rights, &[mount.path(), &edit.path].concat(), &edit.targets)?;
        }
        Ok(txn)
    }

    /// Returns the proposal's mount, and refuses if another mount has its path by now.
    fn mount<'t>(&self, table: &'t MountTable) -> Result<&'t Mount, Error> {
        table.find(&self.mount).filter(|mount| mount.uuid() == self.mount_uuid).ok_or_else(|| {
            Error::invalid(format!("{} was moved or disabled since: propose the change again", self.mount))
        })
    }

    /// Calls `visit` with each edit, and the present state of the edit's secret.
    fn each_place(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        mut visit: impl FnMut(&Edit, Place<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mount = self.mount(table)?;
        for edit in &self.edits {
            let path = path_to_change(&edit.path)?;
            let meta = v2::whole::meta(ctx, mount, &path)?;
            visit(edit, Place { mount, path: &path, meta: meta.as_ref() })?;
        }
        Ok(())
    }
}
