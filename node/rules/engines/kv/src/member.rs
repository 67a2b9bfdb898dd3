//! The secrets of a folder one by one, for requests that read the whole folder.
//!
//! The rights to a member itself are only reported here: the caller must check them before it reads. References are
//! expanded with the rights that are passed in.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use conclave_access::policy::{Access, Caller, Right};
use conclave_api::guarded::GuardedKey;
use conclave_api::kv::KeyOrigins;
use conclave_api::teams::SECRET_ITSELF;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::{Context, Error, ErrorCode, Message, MountTable, Operation};
use conclave_proto::path::SecretPath;
use conclave_proto::variable;
use serde_json::Map;

use crate::key_changes::Versions;
use crate::reference_syntax::{self, ALL_KEYS};
use crate::references::Rights;
use crate::rights::{self, Place};
use crate::store::{Location, Secret};
use crate::v2::expansion::{self, BYTES_PER_STEP, Origin};
use crate::v2::guards;
use crate::v2::subkeys::key_origins;
use crate::v2::value::Value;
use crate::v2::{Meta, leaked};
use crate::wiped::WipedValue;
use crate::{envelope, statements};

/// A secret at or below a folder's path. It need not exist.
pub struct Member<'a> {
    /// The path below the folder, or [`SECRET_ITSELF`].
    pub name: String,
    secret: Secret<'a>,
    exists: bool,
}

/// The current version of a member, with its references expanded.
pub struct Expanded {
    pub fields: WipedValue,
    /// The size of `fields` as JSON.
    pub bytes: usize,
    pub targets: Vec<TargetRead>,
    pub is_encrypted: bool,
    /// The keys whose values contain placeholders.
    pub guarded: Vec<GuardedKey>,
}

/// What can be said about the current version of a member without showing a value.
#[derive(Default)]
pub struct Outline {
    /// All keys, with the inherited ones.
    pub keys: Vec<String>,
    pub origins: KeyOrigins,
    pub targets: Vec<TargetRead>,
    pub is_encrypted: bool,
    pub guarded: Vec<GuardedKey>,
    /// Why the references cannot be expanded.
    pub problem: Option<Message>,
    /// Whether the secret inherits keys that `keys` lacks, because its parent cannot be read.
    pub lacks_inherited: bool,
}

impl<'a> Member<'a> {
    pub fn named(ctx: &Context<'_>, folder: &Location<'a>, name: &str) -> Result<Self, Error> {
        let path = folder.join(if name == SECRET_ITSELF { "" } else { name })?;
        let found = Secret::find(ctx, folder.mount, path.clone())?;
        let exists = found.is_some();
        let secret = found.unwrap_or(Secret { mount: folder.mount, path, meta: None });
        Ok(Self { name: name.to_owned(), secret, exists })
    }

    /// Visits the secrets of `folder` in arbitrary order, including those whose newest version is deleted.
    pub fn each(
        ctx: &Context<'_>,
        folder: &Location<'a>,
        mut visit: impl FnMut(Self) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let visit_secret = |secret: Secret<'a>| {
            let name = folder.relative(&secret.path).filter(|name| !name.is_empty()).unwrap_or(SECRET_ITSELF);
            visit(Self { name: name.to_owned(), secret, exists: true })
        };
        folder.each(ctx, None, visit_secret).map(drop)
    }

    /// Whether the caller may list `folder`.
    pub fn may_list(caller: &Caller, folder: &Location<'_>) -> Result<bool, Error> {
        // The made-up name `-` stands for any secret in the folder.
        let any = folder.join("-")?;
        let top = format!("{}/", folder.path.as_ref().map_or("", SecretPath::as_str));
        Ok(rights::may_name_below(caller, Place::new(folder.mount, &any, None), &top))
    }

    /// Returns the path as `kv get` takes it.
    pub fn path(&self) -> String {
        self.secret.shown()
    }

    /// Returns the API path at which the values are read.
    pub fn data_path(&self) -> String {
        self.place().right(Operation::Read, "data").path
    }

    /// Describes a read of the current version, for the audit log.
    pub fn as_target(&self, ctx: &Context<'_>, table: &MountTable) -> TargetRead {
        let data_path = self.data_path();
        let names = table.resolve_path(&data_path).names();
        let version = if self.secret.mount.is_versioned() { self.version(ctx) } else { None };
        TargetRead { path: self.path(), data_path, names, version, ..TargetRead::default() }
    }

    /// Returns the number of the version that a read gets, if there is one.
    pub fn version(&self, ctx: &Context<'_>) -> Option<u64> {
        if self.exists { self.secret.readable_version(ctx.now_ms) } else { None }
    }

    /// Returns the number of the newest version, if that version is deleted or destroyed.
    pub fn deleted_version(&self, ctx: &Context<'_>) -> Option<u64> {
        let newest = self.secret.meta.as_ref().map(Meta::current)?;
        (newest > 0 && self.version(ctx).is_none()).then_some(newest)
    }

    /// Returns the keys that need a new value, because theirs has leaked. This is no read of the secret.
    pub fn leaked_keys(&self, ctx: &Context<'_>) -> Result<Vec<String>, Error> {
        self.secret.holder().map_or(Ok(Vec::new()), |holder| leaked::held_keys(ctx, holder))
    }

    pub fn labels(&self) -> BTreeMap<String, String> {
        self.secret.meta.as_ref().map(|meta| meta.custom_metadata.clone()).unwrap_or_default()
    }

    fn place(&self) -> Place<'_> {
        Place::from(&self.secret)
    }

    pub fn may_name(&self, caller: &Caller) -> bool {
        rights::may_name(caller, self.place())
    }

    pub fn may_read_values(&self, caller: &Caller) -> bool {
        rights::may_read(caller, self.place(), "data")
    }

    pub fn may_read_keys(&self, caller: &Caller) -> bool {
        rights::may_read(caller, self.place(), "subkeys") || self.may_read_values(caller)
    }

    pub fn may_write(&self, caller: &Caller) -> bool {
        let right = Right { creates: !self.exists, ..self.place().right(Operation::Write, "data") };
        self.place().holds(caller, &right, "data")
    }

    /// Whether a rule or a statement explicitly denies the caller the names of the keys.
    pub fn are_keys_denied(&self, caller: &Caller) -> bool {
        let place = self.place();
        !self.may_read_keys(caller)
            && place.denies(caller, &place.right(Operation::Read, "subkeys"), "subkeys")
    }

    fn origin(&self) -> Origin<'_> {
        Origin { mount: self.secret.mount, path: &self.secret.path, is_current: true }
    }

    fn value(&self, ctx: &Context<'_>) -> Result<Value, Error> {
        let number = self.version(ctx).ok_or(Error::NotFound)?;
        let value = self.secret.value(ctx, &self.secret.details()?, number)?;
        ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
        Ok(value)
    }

    /// Returns the fields of the current version as they were written.
    pub fn stored(&self, ctx: &Context<'_>) -> Result<WipedValue, Error> {
        WipedValue::parse(&self.value(ctx)?.json)
    }

    /// Returns the keys to which the current version itself gives a value. This is no read of the secret.
    pub fn own_keys(&self, ctx: &Context<'_>) -> Result<BTreeSet<String>, Error> {
        let Some((versions, number)) = Versions::at(self.place()).zip(self.version(ctx)) else {
            return Ok(BTreeSet::new());
        };
        let Some(fields) = versions.fields(ctx, number)? else { return Ok(BTreeSet::new()) };

        // In a secret that inherits, a null only hides a key of the parent.
        let inherits = reference_syntax::parent(&fields.0).is_some();
        let all = fields.0.as_object().into_iter().flatten();
        let own = all.filter(|(key, value)| !inherits || (*key != ALL_KEYS && !value.is_null()));
        Ok(own.map(|(key, _)| key.clone()).collect())
    }

    /// Reads the current version. The refusal of any reference has the code `ReferenceDenied`.
    pub fn read(&self, ctx: &Context<'_>, rights: &Rights<'_>) -> Result<Expanded, Error> {
        self.expand(ctx, rights, self.value(ctx)?)
    }

    fn expand(&self, ctx: &Context<'_>, rights: &Rights<'_>, mut value: Value) -> Result<Expanded, Error> {
        let targets = match expansion::read(ctx, Some(rights), self.origin(), &mut value) {
            Err(Error::Refused(reason)) => {
                return Err(Error::Refused(Message::coded(ErrorCode::ReferenceDenied, &*reason)));
            }
            expanded => expanded?.0,
        };
        let fields = WipedValue::parse(&value.json)?;
        Ok(Expanded {
            is_encrypted: envelope::has_marks(&fields.0),
            guarded: guards::describe(ctx, rights.table, self.place().into_owner(), &fields.0, &targets)?,
            fields,
            bytes: value.json.len(),
            targets,
        })
    }

    /// Returns how values are built from other keys of the secret, or `None` if policies do not allow the caller
    /// the parameter `templates`.
    pub fn templates(
        &self,
        ctx: &Context<'_>,
        rights: &Rights<'_>,
    ) -> Result<Option<BTreeMap<String, Vec<String>>>, Error> {
        if !self.secret.meta.as_ref().is_some_and(|meta| meta.has_references(meta.current())) {
            return Ok(Some(BTreeMap::new()));
        }

        let data_path = self.data_path();
        let path = rights.table.resolve_path(&data_path);
        let parameters = Map::from_iter([("templates".to_owned(), "true".into())]);
        let read = Access { parameters: Some(&parameters), ..Access::at(Operation::Read, &path) };
        let scope = statements::scope(ctx, rights.caller, &path, &read, None)?;
        if !rights.caller.decide(&read, &scope).is_allowed() {
            return Ok(None);
        }

        let mut templates = expansion::templates(ctx, Some(rights), self.origin(), &self.value(ctx)?)?;
        Ok(serde_json::from_value(templates.0.take()).ok())
    }

    /// Describes the current version. If its references cannot be expanded, the outline has what is known without them.
    pub fn outline(&self, ctx: &Context<'_>, rights: &Rights<'_>) -> Result<Outline, Error> {
        let stored = self.value(ctx)?;
        let own = WipedValue::parse(&stored.json)?;
        if envelope::has_marks(&own.0) {
            return Ok(Outline { is_encrypted: true, ..Outline::default() });
        }

        let mut outline = Outline::default();
        let mut merged = None;
        let mut expanded = None;
        if stored.has_references {
            merged =
                outline.unless_refused(expansion::with_inherited(ctx, rights, self.origin(), &stored))?;
            expanded = outline.unless_refused(self.expand(ctx, rights, stored.clone()))?;
            outline.lacks_inherited = merged.is_none() && reference_syntax::parent(&own.0).is_some();
        }

        let written = &merged.as_ref().unwrap_or(&own).0;
        outline.origins =
            KeyOrigins { empty: Vec::new(), ..key_origins(self.secret.mount, &stored, &own.0, written) };
        let fields = expanded.as_ref().map_or(written, |expanded| &expanded.fields.0);
        for (key, value) in fields.as_object().into_iter().flatten() {
            // In a secret that inherits, a null only hides a key of the parent.
            if outline.lacks_inherited && (key == ALL_KEYS || value.is_null()) {
                continue;
            }
            outline.keys.push(key.clone());
            if value.is_null() || variable::is_blank(value) || leaked::is_erased(value) {
                outline.origins.empty.push(key.clone());
            }
        }
        (outline.guarded, outline.targets) = match expanded {
            Some(expanded) => (expanded.guarded, expanded.targets),
            None => {
                (guards::describe(ctx, rights.table, self.place().into_owner(), written, &[])?, Vec::new())
            }
        };
        Ok(outline)
    }
}

impl Outline {
    /// Returns `None`, and keeps the reason, if a reference is broken or not allowed.
    fn unless_refused<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(Error::Invalid(reason) | Error::Refused(reason)) => {
                self.problem = Some(reason);
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}
