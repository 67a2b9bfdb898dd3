//! A change of several secrets that is described now, and written later in one transaction: exactly so, or not at all.
//!
//! It holds the new values of the keys that it sets, and no others. So its author need not be able to read the secrets, and its size
//! tells nothing about them.

mod draft;
#[cfg(test)]
mod tests;

use conclave_access::policy::{Caller, Right};
use conclave_access::review::preview::Preview;
use conclave_api::kv::ProposedEdit;
use conclave_kernel::backend::read_rights::{self, TargetRead};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Reply, stored};
use conclave_proto::log::Txn;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

pub use self::draft::Drafter;
use crate::references::{self, Rights};
use crate::rights::{self, Place};
use crate::v2::details::VersionDetails;
use crate::v2::expansion;
use crate::v2::value::Value;
use crate::v2::{self, Author, Meta, Slot, data, rotation, versions};
use crate::wiped::WipedValue;
use crate::{path_to_change, reference_syntax, unguarded, whole};

/// Bytes that take as long to decrypt, parse and encrypt as a record takes to read.
const BYTES_PER_STEP: usize = 256;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Proposal {
    mount: String,
    mount_uuid: String,
    /// Each for another secret.
    edits: Vec<Edit>,
    #[serde(skip)]
    is_emergency: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    #[default]
    Patch,
    Put,
    Promote,
    Rollback,
    Delete,
    Destroy,
    /// This and the next since format 9.
    Rotate,
    #[serde(rename = "confirm-rotation")]
    ConfirmRotation,
}

impl Action {
    /// In responses.
    fn name(self) -> &'static str {
        match self {
            Self::Patch => "patch",
            Self::Put => "put",
            Self::Promote => "promote",
            Self::Rollback => "rollback",
            Self::Delete => "delete",
            Self::Destroy => "destroy",
            Self::Rotate => "rotate",
            Self::ConfirmRotation => "confirm-rotation",
        }
    }

    fn is_of_rotation(self) -> bool {
        matches!(self, Self::Rotate | Self::ConfirmRotation)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Edit {
    /// Below the folder.
    secret: String,
    /// Below the mount.
    path: String,
    action: Action,
    base: Base,
    /// The request has named the base, as check-and-set does.
    names_base: bool,
    source: Option<TargetRead>,
    /// The one to bring back or to destroy.
    version: Option<u64>,
    added: Vec<String>,
    changed: Vec<String>,
    removed: Vec<String>,
    /// Else `changed` also has keys that keep their values.
    is_compared: bool,
    /// The JSON object of the keys to set; empty if there is none, or no longer.
    fields: Zeroizing<String>,
    has_references: bool,
    /// What readers of the new version will need, as far as its author may know that.
    #[serde(default)]
    targets: Vec<String>,
    #[serde(skip)]
    text_warning: Option<String>,
    /// Encoded [`VersionDetails`]: `fields` is the whole value, with this form for the clouds' clients.
    form: Option<Vec<u8>>,
    written_version: Option<u64>,
}

/// The state of a secret that an edit was made for.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Base {
    version: u64,
    /// After a restore, or in a new secret at the path, the number can stand for other values.
    written_ms: u64,
    is_readable: bool,
}

impl Base {
    fn of(meta: Option<&Meta>, now_ms: u64) -> Self {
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

    /// Their names below the folder.
    pub fn secrets(&self) -> Vec<String> {
        self.edits.iter().map(|edit| edit.secret.clone()).collect()
    }

    /// Whether a secret has changed since, so that this cannot be written.
    pub fn is_stale(&self, ctx: &Context<'_>, table: &MountTable) -> Result<bool, Error> {
        // Lists load many proposals to ask this.
        ctx.view.spend(self.edits.iter().map(|edit| edit.fields.len()).sum::<usize>() / BYTES_PER_STEP)?;
        let Ok(mount) = self.mount(table) else { return Ok(true) };
        self.edits.iter().try_fold(false, |found, edit| Ok(found || edit.is_stale(ctx, mount)?))
    }

    /// For each of its rows: the secrets that readers will need. They are known from [`Self::check`] until it is decided.
    pub fn targets(&self) -> impl Iterator<Item = &[String]> {
        self.edits.iter().map(|edit| edit.targets.as_slice())
    }

    /// For its author, about values that look like references and are none.
    pub fn text_warnings(&self) -> impl Iterator<Item = String> {
        self.edits.iter().filter_map(|edit| edit.text_warning.clone())
    }

    /// The diff, without values.
    pub fn rows(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        is_pending: bool,
    ) -> Result<Vec<ProposedEdit>, Error> {
        let row = |edit: &Edit| {
            let is_stale =
                is_pending && self.mount(table).map_or(Ok(true), |mount| edit.is_stale(ctx, mount))?;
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
                action: edit.action.name().to_owned(),
                base_version: edit.base.version,
                from: edit.source.as_ref().map(|source| source.path.clone()),
                from_version: edit.source.as_ref().and_then(|source| source.version),
                version: edit.version,
                added: edit.added.clone(),
                changed: edit.changed.clone(),
                removed: edit.removed.clone(),
                references: edit.has_references,
                unguarded_targets: unguarded,
                compared: edit.is_compared,
                stale: is_stale,
                written_version: edit.written_version,
            })
        };
        self.edits.iter().map(row).collect()
    }

    /// The new values, for a caller who could read them once they are written.
    pub fn values(&self, ctx: &Context<'_>, table: &MountTable, caller: &Caller) -> Result<Reply, Error> {
        // The JSON of `ProposedValues`, in memory that is wiped.
        let mut values = WipedValue(json!({ "values": {} }));
        self.each_place(ctx, table, |edit, place| {
            rights::require_read(caller, place)?;
            if !edit.fields.is_empty() {
                values.0["values"][&edit.secret] = WipedValue::parse(edit.fields.as_bytes())?.0.take();
            }
            Ok(())
        })?;
        let mut reply = JsonText::of(&values.0).reply(200);
        read_rights::report(&mut reply, &self.sources());
        Ok(reply)
    }

    /// For the audit log: the promoted secrets, which count as read.
    pub fn sources(&self) -> Vec<TargetRead> {
        self.edits.iter().filter_map(|edit| edit.source.clone()).collect()
    }

    /// For the audit log, once it is written: each secret, with the operation of the single request that would do the same.
    pub fn writes(&self) -> Vec<TargetRead> {
        let write = |edit: &Edit| {
            let operation = match edit.action {
                Action::Delete => "delete",
                _ if edit.base.version == 0 => "create",
                _ => "update",
            };
            TargetRead {
                path: format!("{}{}", self.mount, edit.path),
                data_path: format!("{}data/{}", self.mount, edit.path),
                version: edit
                    .written_version
                    .or(edit.version)
                    .or(Some(edit.base.version))
                    .filter(|_| !edit.action.is_of_rotation()),
                operation: Some(operation.to_owned()),
            }
        };
        self.edits.iter().map(write).collect()
    }

    pub fn forget_values(&mut self) {
        self.edits.iter_mut().for_each(|edit| (edit.fields, edit.targets) = Default::default());
    }

    /// Nobody checks an emergency, so all that it does to the versions must be reversible: it neither destroys nor prunes any.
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

    /// Requires the rights of the single requests that would do the same.
    pub fn require_rights(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        caller: &Caller,
    ) -> Result<(), Error> {
        self.each_place(ctx, table, |edit, place| {
            let needed = edit.rights(place, ctx.now_ms);
            needed.iter().try_for_each(|(right, folder)| place.require(caller, right, folder))
        })
    }

    /// An emergency makes up for a missing right, but does not overrule a deny.
    fn refuse_denied(&self, ctx: &Context<'_>, table: &MountTable, caller: &Caller) -> Result<(), Error> {
        self.each_place(ctx, table, |edit, place| {
            let needed = edit.rights(place, ctx.now_ms);
            let mut denied = needed.iter().filter(|(right, folder)| place.denies(caller, right, folder));
            denied.try_for_each(|(right, folder)| place.require(caller, right, folder))
        })
    }

    /// Refuses now what could not be written later, as far as its author may know that.
    pub fn check(&mut self, ctx: &mut Context<'_>, rights: &Rights<'_>) -> Result<(), Error> {
        for edit in self.edits.iter_mut().filter(|edit| edit.has_references && !edit.fields.is_empty()) {
            let fields = WipedValue::parse(edit.fields.as_bytes())?;
            references::require_targets(ctx, rights, &format!("{}{}", self.mount, edit.path), &fields.0)?;
            let named = reference_syntax::targets(&fields.0)?.into_iter().flatten();
            edit.targets = named.filter(|path| !path.is_empty()).map(str::to_owned).collect();
        }
        let mount = self.mount(rights.table)?.approved();
        if self.edits.iter().any(|edit| !edit.is_compared) {
            return self.edits.iter_mut().try_for_each(|edit| edit.check_named_targets(ctx, rights, &mount));
        }
        let mut trial = self.clone();
        trial.plan(ctx, rights, &mount, &Author::default())?;
        for (edit, tried) in self.edits.iter_mut().zip(trial.edits) {
            edit.targets = tried.targets;
        }
        Ok(())
    }

    /// Writes it as the caller's own change, which is refused where changes need approval.
    pub fn write(
        &mut self,
        ctx: &mut Context<'_>,
        rights: &Rights<'_>,
        requester: Requester<'_>,
    ) -> Result<Txn, Error> {
        self.each_place(ctx, rights.table, |edit, place| {
            place.mount.check_approved(&edit.path, &edit.arguments())?;
            if edit.adds_version() && !edit.names_base && data::cas_is_required(place.mount, place.meta) {
                return Err(Error::invalid(format!(
                    "{} requires check-and-set: send base_version",
                    edit.path
                )));
            }
            Ok(())
        })?;
        self.require_rights(ctx, rights.table, rights.caller)?;
        self.plan(ctx, rights, self.mount(rights.table)?, &Author::of(requester))
            .inspect(|_| self.forget_values())
    }

    /// Writes it, because `caller` has approved it or declared an emergency. An approver must also pass [`Self::require_rights`].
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
            if edit.is_stale(ctx, mount)? {
                return Err(Error::invalid(format!(
                    "{}{} has changed since this was proposed, so nothing is written: propose the change again",
                    self.mount, edit.path
                )));
            }
            let path = path_to_change(&edit.path)?;
            let plan = match (edit.action, edit.version) {
                (Action::Delete, _) => versions::delete_current(ctx, mount, &path)?,
                (Action::Destroy, Some(number)) => versions::destroy_numbers(ctx, mount, &path, &[number])?,
                (Action::Rotate, _) => rotation::rotate(ctx, mount, &path)?,
                (Action::ConfirmRotation, _) => rotation::confirm(ctx, mount, &path)?,
                _ => {
                    let mut slot = Slot::load(ctx, mount, &path)?;
                    slot.keeps_all_versions = self.is_emergency;
                    slot.meta.as_ref().map_or(Ok(()), Meta::check_not_deleted)?;
                    let value = edit.result(ctx, &slot)?;
                    ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
                    let (plan, meta) = data::next_version(ctx, slot, &value, None, author)?;
                    edit.written_version = Some(meta.current());
                    written.push((edit, path, value));
                    plan
                }
            };
            txn.append(plan.txn);
            if txn.size_bytes() > whole::BYTES_MAX {
                return Err(Error::TooLarge(format!(
                    "these secrets have more than {} MiB together: change fewer at once",
                    whole::BYTES_MAX >> 20
                )));
            }
        }
        // On the state afterwards, since one of these secrets may refer to another.
        let preview = Preview::new(ctx.view, &txn.writes, None);
        for (edit, path, mut value) in written {
            let after = Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
            let targets = expansion::check_write(&after, Some(rights), (mount, &path), &mut value)?;
            edit.targets = targets.0.into_iter().map(|target| target.path).collect();
            unguarded::refuse_new(ctx, rights, &[mount.path(), &edit.path].concat(), &edit.targets)?;
        }
        Ok(txn)
    }

    fn mount<'t>(&self, table: &'t MountTable) -> Result<&'t Mount, Error> {
        table.find(&self.mount).filter(|mount| mount.uuid() == self.mount_uuid).ok_or_else(|| {
            Error::invalid(format!("{} was moved or disabled since: propose the change again", self.mount))
        })
    }

    fn each_place(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        mut visit: impl FnMut(&Edit, Place<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mount = self.mount(table)?;
        self.edits.iter().try_for_each(|edit| {
            let path = path_to_change(&edit.path)?;
            visit(edit, Place { mount, path: &path, meta: v2::whole::meta(ctx, mount, &path)?.as_ref() })
        })
    }
}

impl Edit {
    fn adds_version(&self) -> bool {
        matches!(self.action, Action::Patch | Action::Put | Action::Promote | Action::Rollback)
    }

    /// As `project propose` takes them.
    fn arguments(&self) -> String {
        let version = self.version.unwrap_or_default();
        match self.action {
            Action::Patch | Action::Put | Action::Promote => "KEY=VALUE".to_owned(),
            Action::Rollback => format!("-rollback={version}"),
            Action::Delete => "-delete".to_owned(),
            Action::Destroy => format!("-destroy={version}"),
            Action::Rotate => "-rotate".to_owned(),
            Action::ConfirmRotation => "-confirm-rotation".to_owned(),
        }
    }

    /// For an author who may not read the values. Targets of targets are checked when it is written.
    fn check_named_targets(
        &mut self,
        ctx: &Context<'_>,
        rights: &Rights<'_>,
        mount: &Mount,
    ) -> Result<(), Error> {
        let mut targets = self.targets.clone();
        if let (Action::Rollback, Some(number)) = (self.action, self.version)
            && let Some(meta) = v2::whole::meta(ctx, mount, &path_to_change(&self.path)?)?
        {
            targets = meta.targets(number).map(str::to_owned).collect();
            for target in &targets {
                self.targets.extend(references::is_known(ctx, rights, target)?.then(|| target.clone()));
            }
        }
        unguarded::refuse_new(ctx, rights, &[mount.path(), &self.path].concat(), &targets)
    }

    fn is_stale(&self, ctx: &Context<'_>, mount: &Mount) -> Result<bool, Error> {
        let meta = v2::whole::meta(ctx, mount, &path_to_change(&self.path)?)?;
        let is_gone = |number| !meta.iter().flat_map(Meta::stored_versions).any(|stored| stored == number);
        Ok(Base::of(meta.as_ref(), ctx.now_ms) != self.base || self.version.is_some_and(is_gone))
    }

    /// Each with its folder of the API.
    fn rights(&self, place: Place<'_>, now_ms: u64) -> Vec<(Right, &'static str)> {
        let right = |operation, folder| {
            let creates = operation == Operation::Write && place.meta.is_none();
            (Right { creates, ..place.right(operation, folder) }, folder)
        };
        let mut needed = match self.action {
            Action::Delete => return vec![right(Operation::Delete, "data")],
            Action::Destroy => return vec![right(Operation::Write, "destroy")],
            Action::Rotate => return vec![right(Operation::Write, "rotate")],
            Action::ConfirmRotation => return vec![right(Operation::Write, "confirm-rotation")],
            _ => vec![right(Operation::Write, "data")],
        };
        // As for a client that reads, changes and writes: the new version has values that the request has not sent.
        if self.action != Action::Put && place.meta.is_some() {
            needed.push(right(Operation::Read, "data"));
        }
        if self.version.zip(place.meta).is_some_and(|(number, meta)| !meta.is_readable(number, now_ms)) {
            needed.push(right(Operation::Write, "undelete"));
        }
        needed
    }

    /// The next version. The secret must be at the base.
    fn result(&self, ctx: &Context<'_>, slot: &Slot<'_>) -> Result<Value, Error> {
        if let Some(number) = self.version {
            return data::read_value(ctx, slot, number);
        }
        let json = Zeroizing::new(self.fields.as_bytes().to_vec());
        let set = WipedValue::parse(&json)?;
        if let Some(form) = &self.form {
            let details = VersionDetails::decode(form.as_slice()).map_err(|_| stored::unknown())?;
            return Ok(Value::from_stored(json, Some(&details)));
        }
        if !self.base.is_readable {
            return Ok(Value::from_fields(json).with_references(self.has_references));
        }
        let earlier = data::read_value(ctx, slot, self.base.version)?;
        let kept = fields_of(&earlier, self.has_references)?;
        let mut all = draft::entries(&kept);
        for key in &self.removed {
            all.remove(key.as_str());
        }
        all.extend(draft::entries(&set));
        let value = earlier.with_fields(JsonText::of(&all).into_bytes());
        Ok(value.with_references(self.has_references || earlier.has_references))
    }
}

/// `beside_references`: they go into a version with references, in which text that looks like one must stay text.
fn fields_of(value: &Value, beside_references: bool) -> Result<WipedValue, Error> {
    let mut fields = WipedValue::parse(&value.json)?;
    if beside_references && !value.has_references {
        reference_syntax::escape(&mut fields.0);
    }
    Ok(fields)
}
