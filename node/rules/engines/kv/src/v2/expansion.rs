//! Replaces the references in a version with the values of their targets, on one view and with the caller's
//! rights.
//!
//! A reference grants no access: readers and writers need the right to read every target, or a share of each
//! key that they use. The reads of all APIs, and all writes, go through this module.
//!
//! The *origin* is the version that is being expanded. A *share* is the right to use one key of a secret in references.
//! A *preview* is an environment that inherits from a parent environment. Its service may use the parent's keys through
//! the preview's secrets, without the right to read the parent. This is the *right to inherit*.

use std::collections::BTreeSet;
use std::rc::Rc;

use conclave_kernel::backend::read_rights::{self, ReadRights, TargetRead};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, ErrorCode, Mount, Reply};
use conclave_proto::key_name;
use conclave_proto::path::SecretPath;
use conclave_proto::user_info::{self, Part};
use conclave_proto::wire::RECORD_BYTES_MAX;
use serde_json::{Map, Value as Json};
use zeroize::Zeroizing;

use super::reference_target::{Target, locate, present_path, require_target, unreadable};
use super::value::Value;
use super::{Meta, Slot, data, whole};
use crate::reference_syntax::{self, ALL_KEYS, Piece, Reference};
use crate::v1;
use crate::wiped::{WipedValue, wipe};

/// Maximum length of a chain of references, in which each leads to the next.
pub(crate) const DEPTH_MAX: usize = 8;
/// Maximum number of other secrets that one read loads.
const TARGETS_MAX: usize = 64;
/// Maximum number of references that one read follows.
const REFERENCES_MAX: usize = 1_024;
/// Initial capacity of an expansion's lists, in targets.
const TARGETS_EXPECTED: usize = 8;
/// Number of bytes that take as long to decrypt, parse or copy as one record takes to read.
pub(crate) const BYTES_PER_STEP: usize = 256;
/// Index, among the sources of an expansion, of the secret that is being read.
const ORIGIN: usize = 0;

pub(crate) const NOT_ROTATED: &str = "a secret cannot both have references and be rotated: rotate single keys instead, with \
     'conclave key rotate'";

impl Meta {
    /// Refuses to rotate a replica, or a secret whose current version has references. A rotator has no rights
    /// at the targets, so it would get the references as text.
    pub(crate) fn check_rotatable(&self) -> Result<(), Error> {
        self.check_not_replica()?;
        if self.has_references(self.current()) { Err(Error::invalid(NOT_ROTATED)) } else { Ok(()) }
    }
}

/// The version whose references are expanded, for a read or a write.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) path: &'a SecretPath,
    /// Whether this is the secret's current version. If so, a reference to the secret's path leads back to
    /// this version.
    pub(crate) is_current: bool,
}

/// The other secrets that an expanded value was made from.
#[derive(Default)]
pub(crate) struct Targets(pub(crate) Vec<TargetRead>);

impl Targets {
    /// Adds the targets to the reply, for the audit log.
    pub(crate) fn add_to<T>(&self, reply: &mut Reply<T>) {
        read_rights::report(reply, &self.0);
    }
}

/// Expands the references in `value` for its reader, and returns the targets that were read.
pub(crate) fn read(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    origin: Origin<'_>,
    value: &mut Value,
) -> Result<Targets, Error> {
    Ok(read_with_doubts(ctx, rights, origin, value)?.0)
}

/// Like [`read`], but also returns the keys whose URL has a password that only looks percent-encoded ([`user_info`]).
pub(crate) fn read_with_doubts(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    origin: Origin<'_>,
    value: &mut Value,
) -> Result<(Targets, BTreeSet<String>), Error> {
    if !value.has_references {
        return Ok(Default::default());
    }

    let rights = rights.ok_or(Error::Denied)?;
    let mut expansion = Expansion::new(ctx, rights, origin, WipedValue::parse(&value.json)?);
    let json = expansion.write_origin()?;

    // Each target counts as read, for the report of unused secrets.
    let targets = Targets(expansion.targets);
    for (mount, path) in targets.0.iter().filter_map(|target| rights.mounts().resolve(&target.path)) {
        rights.note_read(ctx, mount, path);
    }

    value.json = json.into_bytes();
    value.has_references = false;
    Ok((targets, expansion.doubtful_keys))
}

/// What a read of a version would need.
#[derive(Default)]
pub struct Trial {
    /// The targets, in the order in which the read meets them. If a reference is broken, the list ends with
    /// the target of that reference, even if the target is missing.
    pub targets: Vec<TargetRead>,
    pub is_broken: bool,
}

impl Trial {
    /// Returns the targets that a successful read uses, and none if the read fails.
    pub fn used_targets(self) -> Vec<TargetRead> {
        if self.is_broken { Vec::new() } else { self.targets }
    }
}

/// Expands a version that has references, only to learn what a read of it needs.
pub(crate) fn try_read(
    ctx: &Context<'_>,
    rights: &dyn ReadRights,
    origin: Origin<'_>,
    value: &Value,
) -> Result<Trial, Error> {
    let mut expansion = Expansion::new(ctx, rights, origin, WipedValue::parse(&value.json)?);
    let is_broken = match expansion.write_origin() {
        Ok(_) => false,
        Err(Error::Invalid(_)) => true,
        Err(error) => return Err(error),
    };

    let mut targets = expansion.targets;
    targets.extend(expansion.missing);
    Ok(Trial { targets, is_broken })
}

/// Refuses a new version that its writer could not read, and returns its targets. Clears `has_references` if
/// the version has neither a reference nor an escape.
///
/// Without this check, a writer could make a service with more rights send a target's value anywhere, as part
/// of a URL.
pub(crate) fn check_write(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    place: (&Mount, &SecretPath),
    value: &mut Value,
) -> Result<Targets, Error> {
    check_references(ctx, rights, place, value)?.check_inherited(ctx, rights, place)
}

/// The path and the name of each key that the caller could use only by a preview's right to inherit.
pub(crate) type InheritedKeys = BTreeSet<(String, String)>;

/// The result of expanding a new version.
pub(crate) struct TrialExpansion {
    /// The targets, or the error of the expansion. An error is held back until `inherited` is checked,
    /// because it may reveal which keys a parent has.
    targets: Result<Targets, Error>,
    /// The keys that the expansion has asked for, whether or not they exist.
    inherited: InheritedKeys,
    /// The targets that the writer may read, and that have references of their own.
    readable_referrers: Vec<String>,
}

impl TrialExpansion {
    fn without_references() -> Self {
        Self {
            targets: Ok(Targets::default()),
            inherited: InheritedKeys::new(),
            readable_referrers: Vec::new(),
        }
    }

    /// Refuses a version that would give a preview's service a new key of the preview's parent. A key is not
    /// new if the service already gets it through the current version, or through a target that it may read.
    ///
    /// This is the second half of [`check_write`]. `ctx` must have the state before the write.
    pub(crate) fn check_inherited(
        self,
        ctx: &Context<'_>,
        rights: Option<&dyn ReadRights>,
        place: (&Mount, &SecretPath),
    ) -> Result<Targets, Error> {
        if self.inherited.is_empty() {
            return self.targets;
        }

        let rights = rights.ok_or(Error::Denied)?;
        let mut known = inherited_keys(ctx, rights, place)?;
        for (mount, path) in self.readable_referrers.iter().filter_map(|typed| rights.mounts().resolve(typed))
        {
            if !self.inherited.is_subset(&known)
                && let Ok(path) = SecretPath::parse(path)
            {
                known.extend(inherited_keys(ctx, rights, (mount, &path))?);
            }
        }
        if self.inherited.is_subset(&known) {
            return self.targets;
        }

        // The message names no target, because the targets that were reached depend on the parent's keys.
        Err(Error::refused(
            "permission denied: this would use a key that the secret does not inherit now. Refer to a key of the \
             preview, or ask somebody who may read the preview's parent to make the change",
        ))
    }
}

/// Returns the keys that a secret's current version gives the caller only by a preview's right to inherit.
pub(crate) fn inherited_keys(
    ctx: &Context<'_>,
    rights: &dyn ReadRights,
    (mount, path): (&Mount, &SecretPath),
) -> Result<InheritedKeys, Error> {
    let slot = Slot::load(ctx, mount, path)?;
    let Some(meta) = &slot.meta else { return Ok(InheritedKeys::new()) };
    let Some(number) = meta.readable_version(ctx.now_ms).filter(|number| meta.has_references(*number)) else {
        return Ok(InheritedKeys::new());
    };

    let fields = WipedValue::parse(&data::read_version(ctx, &slot, number)?.payload)?;
    let mut expansion = Expansion::new(ctx, rights, Origin { mount, path, is_current: true }, fields);
    // A version with a broken reference counts as far as it can be expanded, so that it can be repaired.
    match expansion.write_origin() {
        Ok(_) | Err(Error::Invalid(_) | Error::Refused(_)) => Ok(expansion.inherited),
        Err(error) => Err(error),
    }
}

/// Checks the references of a new version, and expands it as a trial. This is the first half of
/// [`check_write`]. For a change of several secrets, `ctx` may have the state after that change.
pub(crate) fn check_references(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    (mount, path): (&Mount, &SecretPath),
    value: &mut Value,
) -> Result<TrialExpansion, Error> {
    if !value.has_references {
        return Ok(TrialExpansion::without_references());
    }
    let fields = WipedValue::parse(&value.json)?;
    if reference_syntax::targets(&fields.0)?.is_none() {
        value.has_references = false;
        return Ok(TrialExpansion::without_references());
    }

    if whole::is_rotated(ctx, mount, path)? {
        return Err(Error::invalid(NOT_ROTATED));
    }

    // Check the rights for each reference, and then expand the version as a reader would.
    let rights = rights.ok_or(Error::Denied)?;
    let own = [mount.path(), path.as_str()].concat();
    for reference in reference_syntax::references(&fields.0) {
        require_target(ctx, rights, &own, reference)?;
    }
    let mut expansion = Expansion::new(ctx, rights, Origin { mount, path, is_current: true }, fields);
    let expanded = expansion.write_origin();

    let Expansion { sources, targets, inherited, .. } = expansion;
    let readable_referrers = targets
        .iter()
        .zip(sources.iter().skip(1))
        .filter(|(_, source)| source.is_readable && source.has_references)
        .map(|(target, _)| target.path.clone())
        .collect();
    Ok(TrialExpansion { targets: expanded.map(|_| Targets(targets)), inherited, readable_referrers })
}

/// Returns the fields of `value` together with those that it inherits, without expanding their references.
pub(crate) fn with_inherited(
    ctx: &Context<'_>,
    rights: &dyn ReadRights,
    origin: Origin<'_>,
    value: &Value,
) -> Result<WipedValue, Error> {
    let fields = WipedValue::parse(&value.json)?;
    if !value.has_references || reference_syntax::parent(&fields.0).is_none() {
        return Ok(fields);
    }
    Expansion::new(ctx, rights, origin, fields).merge(ORIGIN, 0)
}

/// For a value with references, returns the templates that [`conclave_api::kv::SecretTemplates`] describes.
pub(crate) fn templates(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    origin: Origin<'_>,
    value: &Value,
) -> Result<WipedValue, Error> {
    let mut expansion =
        Expansion::new(ctx, rights.ok_or(Error::Denied)?, origin, WipedValue::parse(&value.json)?);
    let fields = expansion.merge(ORIGIN, 0)?;

    let mut templates = WipedValue(Map::new().into());
    for (key, value) in fields.0.as_object().into_iter().flatten() {
        if let Some(text) = value.as_str()
            && let Some(mut template) = expansion.template(text)?
        {
            templates.0[key] = template.0.take();
        }
    }
    Ok(templates)
}

/// A secret that an expansion has loaded: the origin or a target.
struct Source {
    fields: WipedValue,
    has_references: bool,
    /// Whether the caller may read the whole secret. If not, each key that is used needs a share.
    is_readable: bool,
    /// Whether the caller may use the secret only by a preview's right to inherit.
    is_inherited: bool,
}

impl Source {
    /// Returns the path of the secret that this source inherits from, if any.
    fn parent(&self) -> Option<&str> {
        if self.has_references { reference_syntax::parent(&self.fields.0) } else { None }
    }
}

/// The version of a target that references use.
struct CurrentVersion {
    json: Zeroizing<Vec<u8>>,
    /// `None` if the target's mount keeps no versions.
    number: Option<u64>,
    has_references: bool,
}

impl CurrentVersion {
    /// Returns `None` if the secret does not exist, or if its current version is deleted or destroyed.
    fn load(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Option<Self>, Error> {
        if !mount.is_versioned() {
            let json =
                v1::export(ctx, mount, path)?.and_then(|mut whole| whole.versions.remove(&Meta::FIRST));
            return Ok(json.map(|json| Self { json, number: None, has_references: false }));
        }

        let slot = Slot::load(ctx, mount, path)?;
        let Some(meta) = &slot.meta else { return Ok(None) };
        let Some(number) = meta.readable_version(ctx.now_ms) else { return Ok(None) };
        let json = data::read_version(ctx, &slot, number)?.payload;
        Ok(Some(Self { json, number: Some(number), has_references: meta.has_references(number) }))
    }
}

/// A field that is being expanded, linked to the field whose reference led to it.
struct Link<'a> {
    source: usize,
    field: &'a str,
    parent: Option<&'a Link<'a>>,
}

/// The state of expanding one version: the secrets that are loaded so far, and what is left of the limits.
struct Expansion<'a, 'c> {
    ctx: &'a Context<'c>,
    rights: &'a dyn ReadRights,
    origin: Origin<'a>,
    /// The origin, followed by one source for each item of `targets`.
    sources: Vec<Rc<Source>>,
    targets: Vec<TargetRead>,
    /// The target that has ended the expansion, because it has no readable version.
    missing: Option<TargetRead>,
    inherited: InheritedKeys,
    /// Whether the member that is being written has a URL with a doubtful value.
    is_doubtful: bool,
    doubtful_keys: BTreeSet<String>,
    references_left: usize,
    bytes_left: usize,
}

impl<'a, 'c> Expansion<'a, 'c> {
    fn new(ctx: &'a Context<'c>, rights: &'a dyn ReadRights, origin: Origin<'a>, fields: WipedValue) -> Self {
        let mut sources = Vec::with_capacity(TARGETS_EXPECTED + 1);
        sources.push(Rc::new(Source {
            fields,
            has_references: true,
            is_readable: true,
            is_inherited: false,
        }));
        Self {
            ctx,
            rights,
            origin,
            sources,
            targets: Vec::with_capacity(TARGETS_EXPECTED),
            missing: None,
            inherited: InheritedKeys::new(),
            is_doubtful: false,
            doubtful_keys: BTreeSet::new(),
            references_left: REFERENCES_MAX,
            bytes_left: RECORD_BYTES_MAX,
        }
    }

    /// Returns the JSON text of the origin, with inherited keys added and all references replaced.
    fn write_origin(&mut self) -> Result<JsonText, Error> {
        let own = Rc::clone(&self.sources[ORIGIN]);
        let mut merged = None;
        if own.parent().is_some() {
            let fields = self.merge(ORIGIN, 0)?;
            self.note_inherited_keys(&fields.0)?;
            merged = Some(fields);
        }

        let mut json = JsonText::with_capacity(512);
        self.write_json(&merged.as_ref().unwrap_or(&own.fields).0, &mut json)?;
        Ok(json)
    }

    /// Returns the fields of a source merged over those that it inherits, without expanding references. If a source
    /// does not use references, its text is escaped, so that a later expansion leaves it as it is.
    fn merge(&mut self, index: usize, depth: usize) -> Result<WipedValue, Error> {
        let source = Rc::clone(&self.sources[index]);
        self.use_key(index, ALL_KEYS)?;
        let Some(path) = source.parent() else {
            let mut fields = WipedValue(source.fields.0.clone());
            if !source.has_references {
                reference_syntax::escape(&mut fields.0);
            }
            return Ok(fields);
        };

        // The source's own keys replace the inherited ones, and a null hides an inherited key.
        let parent = self.load_parent(Reference { path, field: ALL_KEYS }, depth)?;
        let mut inherited = self.merge(parent, depth + 1)?;
        let mut merged = inherited.0.as_object_mut().map(std::mem::take).unwrap_or_default();
        for (key, value) in source.fields.0.as_object().into_iter().flatten() {
            if let Some(mut replaced) = merged.remove(key) {
                wipe(&mut replaced);
            }
            if key != ALL_KEYS && !value.is_null() {
                merged.insert(key.clone(), value.clone());
            }
        }
        Ok(WipedValue(merged.into()))
    }

    /// Splits a text into a list in which expanded text alternates with the names of the origin's keys that
    /// it refers to. Returns `None` if the text refers to none of the origin's keys.
    fn template(&mut self, text: &str) -> Result<Option<WipedValue>, Error> {
        let mut parts = Vec::new();
        let mut literal = JsonText::with_capacity(text.len());
        for (piece, expanded) in reference_syntax::pieces(text).zip(self.expand_pieces(text, None)?) {
            match piece {
                Piece::Reference(own) if own.path.is_empty() || self.load(own)? == ORIGIN => {
                    parts.push(std::mem::replace(&mut literal, JsonText::with_capacity(0)).into_bytes());
                    parts.push(own.field.as_bytes().to_vec().into());
                }
                _ => literal.push(expanded.text.as_bytes()),
            }
        }

        parts.push(literal.into_bytes());
        if parts.len() == 1 {
            return Ok(None);
        }
        Ok(Some(WipedValue(parts.iter().map(|part| String::from_utf8_lossy(part)).collect())))
    }

    /// Writes `value` as JSON with its references expanded. The recursion is bounded by the depth that a
    /// request's body may have.
    fn write_json(&mut self, value: &Json, out: &mut JsonText) -> Result<(), Error> {
        match value {
            Json::String(text) if text.contains('$') => {
                let mut expanded = JsonText::with_capacity(2 * text.len());
                self.write_text(text, None, &mut expanded)?;
                out.push_json(&String::from_utf8_lossy(&expanded.into_bytes()));
            }
            Json::Array(items) => self.write_array(items, out)?,
            Json::Object(members) => self.write_object(members, out)?,
            _ => {
                self.count(value.as_str().unwrap_or_default())?;
                out.push_json(value);
            }
        }
        Ok(())
    }

    fn write_array(&mut self, items: &[Json], out: &mut JsonText) -> Result<(), Error> {
        out.push(b"[");
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                out.push(b",");
            }
            self.write_json(item, out)?;
        }
        out.push(b"]");
        Ok(())
    }

    /// Writes an object. The error for a broken reference gets the name of the member that has it.
    fn write_object(&mut self, members: &Map<String, Json>, out: &mut JsonText) -> Result<(), Error> {
        out.push(b"{");
        for (index, (name, member)) in members.iter().enumerate() {
            if index > 0 {
                out.push(b",");
            }
            out.push_json(name);
            out.push(b":");
            self.write_json(member, out).map_err(|error| match error {
                Error::Invalid(problem) => Error::Invalid(
                    problem.reword(|text| format!("{text} (in the key {})", key_name::quoted(name))),
                ),
                other => other,
            })?;
            if std::mem::take(&mut self.is_doubtful) {
                self.doubtful_keys.insert(name.clone());
            }
        }
        out.push(b"}");
        Ok(())
    }

    fn write_text(&mut self, text: &str, link: Option<&Link<'_>>, out: &mut JsonText) -> Result<(), Error> {
        // Most texts have nothing to encode, so their pieces need not be collected.
        if !user_info::may_have_password(text) {
            return reference_syntax::pieces(text).try_for_each(|piece| self.write_piece(piece, link, out));
        }

        for part in self.expand_pieces(text, link)? {
            out.push(part.text.as_bytes());
        }
        Ok(())
    }

    /// Expands each piece of a text, and encodes the values that stand in the user part of a URL.
    fn expand_pieces(&mut self, text: &str, link: Option<&Link<'_>>) -> Result<Vec<Part>, Error> {
        let mut parts = Vec::new();
        for piece in reference_syntax::pieces(text) {
            let mut expanded = JsonText::with_capacity(0);
            self.write_piece(piece, link, &mut expanded)?;
            let to_part = if matches!(piece, Piece::Reference(_)) { Part::value } else { Part::literal };
            parts.push(to_part(&String::from_utf8_lossy(&expanded.into_bytes())));
        }

        let total_bytes = |parts: &[Part]| parts.iter().map(|part| part.text.len()).sum::<usize>();
        let counted = total_bytes(&parts);
        self.is_doubtful |= user_info::encode(&mut parts);
        self.count_bytes(total_bytes(&parts) - counted)?;
        Ok(parts)
    }

    fn write_piece(
        &mut self,
        piece: Piece<'_>,
        link: Option<&Link<'_>>,
        out: &mut JsonText,
    ) -> Result<(), Error> {
        match piece {
            Piece::Text(text) => out.push(self.count(text)?),
            Piece::Reference(reference) => self.follow(reference, link, out)?,
            Piece::Malformed => return Err(Error::Corrupt("a stored reference is malformed".to_owned())),
        }
        Ok(())
    }

    /// Writes the value that a reference names. `parent` is the field that contains the reference, or `None`
    /// for a text of the origin itself.
    fn follow(
        &mut self,
        reference: Reference<'_>,
        parent: Option<&Link<'_>>,
        out: &mut JsonText,
    ) -> Result<(), Error> {
        let left = self.references_left.checked_sub(1);
        self.references_left = left.ok_or_else(|| too_much(REFERENCES_MAX, "further references"))?;

        // An empty path names the secret whose field is being expanded.
        let index = match reference.path {
            "" => parent.map_or(ORIGIN, |link| link.source),
            _ => self.load(reference)?,
        };

        let chain = || std::iter::successors(parent, |link| link.parent);
        if chain().any(|link| link.source == index && link.field == reference.field) {
            return Err(broken(reference, "leads in a circle: give one of its fields a value"));
        }
        if chain().count() == DEPTH_MAX {
            return Err(broken(
                reference,
                &format!("is more than {DEPTH_MAX} deep: refer to the value directly"),
            ));
        }

        let source = self.find_holder(index, reference, 0)?;
        let is_hidden = |value: &Json| value.is_null() && source.parent().is_some();
        let text = match source.fields.0.get(reference.field).filter(|value| !is_hidden(value)) {
            Some(Json::String(text)) if source.has_references => {
                // An inherited `${#KEY}` means the key of the secret that inherits it.
                let link = Link { source: index, field: reference.field, parent };
                return self
                    .write_text(text, Some(&link), out)
                    .map_err(|error| conceal(&source, reference, error));
            }
            Some(Json::String(text)) => text.as_str(),
            Some(Json::Number(number)) => number.as_str(),
            Some(Json::Bool(true)) => "true",
            Some(Json::Bool(false)) => "false",
            Some(_) => return Err(broken(reference, "must name a text, a number or a boolean")),
            None => {
                return Err(broken(
                    reference,
                    "names a field that does not exist: add it, or change the reference",
                ));
            }
        };
        out.push(self.count(text)?);
        Ok(())
    }

    /// Returns the source that holds the referenced field: the source at `index`, or the ancestor from which
    /// that source inherits the field.
    fn find_holder(
        &mut self,
        index: usize,
        reference: Reference<'_>,
        depth: usize,
    ) -> Result<Rc<Source>, Error> {
        self.use_key(index, reference.field)?;
        let source = Rc::clone(&self.sources[index]);
        if source.fields.0.get(reference.field).is_some() {
            return Ok(source);
        }

        let Some(path) = source.parent() else { return Ok(source) };
        self.load_parent(Reference { path, ..reference }, depth)
            .and_then(|parent| self.find_holder(parent, reference, depth + 1))
            .map_err(|error| conceal(&source, reference, error))
    }

    /// Checks the caller's right to use one key of a source, and records the use. Every use of a source's
    /// field passes through here, including a `${#KEY}` inside a shared key.
    fn use_key(&mut self, index: usize, key: &str) -> Result<(), Error> {
        if index == ORIGIN {
            return Ok(());
        }

        let target = &mut self.targets[index - 1];
        if !self.sources[index].is_readable {
            let shared_key = self.rights.mounts().resolve_path(&target.data_path).with_key(key);
            if !self.rights.may_resolve(self.ctx, &shared_key)? {
                return Err(unreadable(&target.path));
            }
        }
        target.keys.insert(key.to_owned());
        self.note_if_inherited(index, key);
        Ok(())
    }

    /// Notes the use of each key in the origin's `merged` fields, at each ancestor that passes the key on. A key that
    /// is hidden or overridden on its way to the origin must not be noted. Otherwise a writer could refer to that key
    /// directly.
    fn note_inherited_keys(&mut self, merged: &Json) -> Result<(), Error> {
        if !self.sources.iter().any(|source| source.is_inherited) {
            return Ok(());
        }

        // The merge has loaded all ancestors, and has found no circle among them.
        let mut keys = Vec::from_iter(merged.as_object().into_iter().flat_map(Map::keys));
        let mut heir = Rc::clone(&self.sources[ORIGIN]);
        while let Some(path) = heir.parent() {
            let parent = self.load(Reference { path, field: ALL_KEYS })?;
            keys.retain(|key| heir.fields.0.get(key.as_str()).is_none());
            for key in &keys {
                self.note_if_inherited(parent, key);
            }
            heir = Rc::clone(&self.sources[parent]);
        }
        Ok(())
    }

    /// Notes the use of a source's key, if only a preview's right to inherit lets the caller use that source.
    fn note_if_inherited(&mut self, index: usize, key: &str) {
        if self.sources[index].is_inherited {
            self.inherited.insert((self.targets[index - 1].path.clone(), key.to_owned()));
        }
    }

    fn load_parent(&mut self, reference: Reference<'_>, depth: usize) -> Result<usize, Error> {
        if depth == DEPTH_MAX {
            let problem =
                format!("inherits in a circle, or more than {DEPTH_MAX} levels deep: choose another parent");
            return Err(broken(reference, &problem));
        }
        self.load(reference)
    }

    /// Loads the target of a reference unless it is already loaded, and returns its index in `sources`.
    fn load(&mut self, reference: Reference<'_>) -> Result<usize, Error> {
        let Self { ctx, origin, .. } = *self;
        let typed = present_path(self.rights.mounts(), reference.path);
        if let Some(known) = self.targets.iter().position(|target| target.path == typed) {
            return Ok(known + 1);
        }

        let Target { mount, path, api_path: data_path, names, is_readable, is_inherited } =
            locate(ctx, self.rights, reference)?;
        // Only the current version may use the right to inherit, because an earlier version may inherit a key that the
        // current one hides.
        if is_inherited && !origin.is_current {
            return Err(unreadable(reference.path));
        }
        if origin.is_current && path == *origin.path && mount.uuid() == origin.mount.uuid() {
            return Ok(ORIGIN);
        }
        // The key is noted before the lookup, so that a writer cannot tell which secrets the parent has.
        if is_inherited {
            self.inherited.insert((typed.clone().into_owned(), reference.field.to_owned()));
        }
        if self.targets.len() == TARGETS_MAX {
            return Err(too_much(TARGETS_MAX, "secrets"));
        }

        let mut target = TargetRead { path: typed.into_owned(), data_path, names, ..TargetRead::default() };
        let Some(CurrentVersion { json, number, has_references }) = CurrentVersion::load(ctx, mount, &path)?
        else {
            target.keys.insert(reference.field.to_owned());
            self.missing = Some(target);
            return Err(missing_target(reference, &path));
        };

        ctx.view.spend(json.len() / BYTES_PER_STEP)?;
        self.sources.push(Rc::new(Source {
            fields: WipedValue::parse(&json)?,
            has_references,
            is_readable,
            is_inherited,
        }));
        self.targets.push(TargetRead { version: number, ..target });
        Ok(self.targets.len())
    }

    /// Counts a piece of the result against the size limit, and returns its bytes.
    fn count<'t>(&mut self, text: &'t str) -> Result<&'t [u8], Error> {
        self.count_bytes(text.len())?;
        Ok(text.as_bytes())
    }

    fn count_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left = left.ok_or_else(|| too_much(RECORD_BYTES_MAX >> 20, "MiB"))?;
        self.ctx.view.spend(bytes / BYTES_PER_STEP)?;
        Ok(())
    }
}

/// Replaces an error that arose inside a shared key. A share does not reveal how the key is written, so the
/// error must not name what the key refers to.
fn conceal(source: &Source, reference: Reference<'_>, error: Error) -> Error {
    match error {
        Error::Refused(_) if !source.is_readable => Error::refused(format!(
            "permission denied: the shared key {}#{} refers to a key that is not shared. Ask its owner to share that too",
            reference.path, reference.field
        )),
        Error::Invalid(_) if !source.is_readable => {
            broken(reference, "names a shared key that cannot be resolved: ask its owner to correct it")
        }
        other => other,
    }
}

/// Returns the error for a broken reference. It is not a 404, which clients take for a secret that they may
/// create, and not a 500, for which caches serve the old value.
fn broken(reference: Reference<'_>, problem: &str) -> Error {
    Error::coded(
        ErrorCode::BrokenReference,
        format!("the reference {} {problem}", key_name::shown(&reference.shown())),
    )
}

/// Returns the error for a reference to a secret that has no readable version.
fn missing_target(reference: Reference<'_>, path: &SecretPath) -> Error {
    let problem = if path.as_str().starts_with("data/") {
        "names no secret: write its path without data/"
    } else {
        "names a secret that is missing or deleted: write or restore it, or change the reference"
    };
    broken(reference, problem)
}

fn too_much(limit: usize, unit: &str) -> Error {
    Error::coded(
        ErrorCode::ReferenceLimit,
        format!("the references of this secret lead to more than {limit} {unit}: split it"),
    )
}
