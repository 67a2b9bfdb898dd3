//! Replaces the references of a version by the values of their targets, on one view and with the caller's rights.
//!
//! A reference grants nothing: readers and writers need every target, or a share of each key that they use. Each API's read and
//! each write comes here.

use std::borrow::Cow;
use std::rc::Rc;

use conclave_faults::{Bug, planted};
use conclave_kernel::backend::read_rights::{self, ReadRights, TargetRead};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, MountTable, Reply, format};
use conclave_proto::path::SecretPath;
use conclave_proto::wire::RECORD_BYTES_MAX;
use serde_json::{Map, Value as Json};

use super::value::Value;
use super::{Meta, Slot, data, whole};
use crate::reference_syntax::{self, ALL_KEYS, Piece, Reference};
use crate::v1;
use crate::wiped::{WipedValue, wipe};

/// References that lead from one to the next.
pub(crate) const DEPTH_MAX: usize = 8;
/// Secrets, and references, that one read follows.
const TARGETS_MAX: usize = 64;
const REFERENCES_MAX: usize = 1_024;
/// So many fit into the lists of a read as they are first allocated.
const TARGETS_EXPECTED: usize = 8;
/// Bytes that take as long to decrypt, parse or copy as a record takes to read.
pub(crate) const BYTES_PER_STEP: usize = 256;
/// The place of the secret that is read among the sources of its expansion.
const ORIGIN: usize = 0;

pub(crate) const NOT_ROTATED: &str =
    "a secret cannot both have references and be rotated: rotate a secret of its own, and refer to that";

impl Meta {
    /// A rotator has no rights at the targets, so it would get references as text.
    pub(crate) fn check_rotatable(&self) -> Result<(), Error> {
        self.check_not_replica()?;
        if self.has_references(self.current()) { Err(Error::invalid(NOT_ROTATED)) } else { Ok(()) }
    }
}

/// The version that is read or written.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) path: &'a SecretPath,
    /// Then a reference to its path leads back to it.
    pub(crate) is_current: bool,
}

/// The other secrets that a value was made from.
#[derive(Default)]
pub(crate) struct Targets(pub(crate) Vec<TargetRead>);

impl Targets {
    /// Names them to the audit log.
    pub(crate) fn add_to(&self, reply: &mut Reply) {
        read_rights::report(reply, &self.0);
    }
}

/// Makes `value` what its reader gets.
pub(crate) fn read(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    origin: Origin<'_>,
    value: &mut Value,
) -> Result<Targets, Error> {
    if !value.has_references {
        return Ok(Targets::default());
    }
    let rights = rights.ok_or(Error::Denied)?;
    let (json, targets) = expand(ctx, rights, origin, WipedValue::parse(&value.json)?)?;
    for (mount, path) in targets.0.iter().filter_map(|target| rights.mounts().resolve(&target.path)) {
        rights.note_read(ctx, mount, path);
    }
    (value.json, value.has_references) = (json.into_bytes(), false);
    Ok(targets)
}

/// Refuses a new version that its writer could not read, and clears the flag of one that needs none. Returns its targets.
///
/// Else a writer could have a service with more rights send a target anywhere, as a part of a URL.
pub(crate) fn check_write(
    ctx: &Context<'_>,
    rights: Option<&dyn ReadRights>,
    (mount, path): (&Mount, &SecretPath),
    value: &mut Value,
) -> Result<Targets, Error> {
    if !value.has_references {
        return Ok(Default::default());
    }
    let fields = WipedValue::parse(&value.json)?;
    if reference_syntax::targets(&fields.0)?.is_none() {
        value.has_references = false;
        return Ok(Default::default());
    }
    if ctx.view.format() < format::TEAMS {
        return Err(Error::invalid("secrets cannot have references until all nodes are upgraded"));
    }
    if reference_syntax::parent(&fields.0).is_some() && ctx.view.format() < format::KEYS {
        return Err(Error::invalid("secrets cannot inherit until all nodes are upgraded"));
    }
    if whole::is_rotated(ctx, mount, path)? {
        return Err(Error::invalid(NOT_ROTATED));
    }
    let (rights, own) = (rights.ok_or(Error::Denied)?, [mount.path(), path.as_str()].concat());
    for reference in reference_syntax::references(&fields.0) {
        require_target(ctx, rights, &own, reference)?;
    }
    Ok(expand(ctx, rights, Origin { mount, path, is_current: true }, fields)?.1)
}

/// The fields as they are written, with the inherited ones.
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

/// The field of [`conclave_api::kv::SecretTemplates`], for a value with references.
pub(super) fn templates(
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

/// Checks the right to use a reference in the secret at `own`. It tells nothing of what exists.
pub(crate) fn require_target(
    ctx: &Context<'_>,
    rights: &dyn ReadRights,
    own: &str,
    reference: Reference<'_>,
) -> Result<(), Error> {
    let whole = Reference { path: own, field: ALL_KEYS };
    locate(ctx, rights, if reference.path.is_empty() { whole } else { reference }).map(drop)
}

/// A reference keeps its text when a project is renamed. Rights and reports go by the present path.
pub(crate) fn present_path<'p>(table: &MountTable, typed: &'p str) -> Cow<'p, str> {
    table.moved_to(typed).map_or(Cow::Borrowed(typed), Cow::Owned)
}

pub(crate) struct Target<'m> {
    pub(crate) mount: &'m Mount,
    pub(crate) path: SecretPath,
    api_path: String,
    /// Else the caller has only a share of the key.
    pub(crate) is_readable: bool,
}

/// The target of a reference that the caller may resolve.
pub(crate) fn locate<'r>(
    ctx: &Context<'_>,
    rights: &'r dyn ReadRights,
    reference: Reference<'_>,
) -> Result<Target<'r>, Error> {
    ctx.view.spend(2)?;
    let typed = reference.path;
    let present = present_path(rights.mounts(), typed);
    let found = rights.mounts().resolve(&present).filter(|(mount, _)| mount.is_kv());
    let api_path = match found {
        Some((mount, rest)) if mount.is_versioned() => [mount.path(), "data/", rest].concat(),
        _ => typed.to_owned(),
    };
    // Before anything is looked up: the answer must not tell others what exists.
    let is_readable = rights.may_read(ctx, &api_path)? || planted::is(Bug::TargetRightsIgnored);
    if !is_readable && !rights.may_resolve(ctx, &api_path, reference.field)? {
        return Err(unreadable(typed));
    }
    match found.map(|(mount, rest)| (mount, SecretPath::parse(rest))) {
        Some((mount, Ok(path))) => Ok(Target { mount, path, api_path, is_readable }),
        _ => Err(Error::invalid(format!(
            "the reference to {typed} names no secret of a key-value mount: begin its path with the mount, or restore that"
        ))),
    }
}

fn expand(
    ctx: &Context<'_>,
    rights: &dyn ReadRights,
    origin: Origin<'_>,
    fields: WipedValue,
) -> Result<(JsonText, Targets), Error> {
    let mut expansion = Expansion::new(ctx, rights, origin, fields);
    let own = Rc::clone(&expansion.sources[ORIGIN]);
    let merged = own.parent().map(|_| expansion.merge(ORIGIN, 0)).transpose()?;
    let mut json = JsonText::with_capacity(512);
    expansion.write_json(&merged.as_ref().unwrap_or(&own.fields).0, &mut json)?;
    Ok((json, Targets(expansion.targets)))
}

struct Source {
    fields: WipedValue,
    has_references: bool,
    /// Else each key needs a share.
    is_readable: bool,
}

impl Source {
    fn parent(&self) -> Option<&str> {
        reference_syntax::parent(&self.fields.0).filter(|_| self.has_references)
    }
}

/// A field that is being expanded, and the one that has led to it.
struct Link<'a> {
    source: usize,
    field: &'a str,
    parent: Option<&'a Link<'a>>,
}

struct Expansion<'a, 'c> {
    ctx: &'a Context<'c>,
    rights: &'a dyn ReadRights,
    origin: Origin<'a>,
    /// The origin, and then each of `targets`.
    sources: Vec<Rc<Source>>,
    targets: Vec<TargetRead>,
    references_left: usize,
    bytes_left: usize,
}

impl<'a, 'c> Expansion<'a, 'c> {
    fn new(ctx: &'a Context<'c>, rights: &'a dyn ReadRights, origin: Origin<'a>, fields: WipedValue) -> Self {
        let mut sources = Vec::with_capacity(TARGETS_EXPECTED + 1);
        sources.push(Rc::new(Source { fields, has_references: true, is_readable: true }));
        Self {
            ctx,
            rights,
            origin,
            sources,
            targets: Vec::with_capacity(TARGETS_EXPECTED),
            references_left: REFERENCES_MAX,
            bytes_left: RECORD_BYTES_MAX,
        }
    }

    /// The fields of a source over those that it inherits, as a version with references would have them.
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
        let parent = self.load_parent(Reference { path, field: ALL_KEYS }, depth)?;
        let mut inherited = self.merge(parent, depth + 1)?;
        let mut merged = inherited.0.as_object_mut().map(std::mem::take).unwrap_or_default();
        for (key, value) in source.fields.0.as_object().into_iter().flatten() {
            merged.remove(key).iter_mut().for_each(wipe);
            if key != ALL_KEYS && !value.is_null() {
                merged.insert(key.clone(), value.clone());
            }
        }
        Ok(WipedValue(merged.into()))
    }

    /// Expands all but the references to the origin's keys. `None`: the text has none of those.
    fn template(&mut self, text: &str) -> Result<Option<WipedValue>, Error> {
        let mut parts = Vec::new();
        let mut literal = JsonText::with_capacity(text.len());
        for piece in reference_syntax::pieces(text) {
            match piece {
                Piece::Reference(own) if own.path.is_empty() || self.load(own)? == ORIGIN => {
                    parts.push(std::mem::replace(&mut literal, JsonText::with_capacity(0)).into_bytes());
                    parts.push(own.field.as_bytes().to_vec().into());
                }
                other => self.write_piece(other, None, &mut literal)?,
            }
        }
        parts.push(literal.into_bytes());
        Ok((parts.len() > 1)
            .then(|| WipedValue(parts.iter().map(|part| String::from_utf8_lossy(part)).collect())))
    }

    /// As deep as a request's body may be.
    fn write_json(&mut self, value: &Json, out: &mut JsonText) -> Result<(), Error> {
        let separator = |index: usize| &b","[..index.min(1)];
        match value {
            Json::String(text) if text.contains('$') => {
                let mut expanded = JsonText::with_capacity(2 * text.len());
                self.write_text(text, None, &mut expanded)?;
                out.push_json(&String::from_utf8_lossy(&expanded.into_bytes()));
            }
            Json::Array(items) => {
                out.push(b"[");
                for (index, item) in items.iter().enumerate() {
                    out.push(separator(index));
                    self.write_json(item, out)?;
                }
                out.push(b"]");
            }
            Json::Object(members) => {
                out.push(b"{");
                for (index, (name, member)) in members.iter().enumerate() {
                    out.push(separator(index));
                    out.push_json(name);
                    out.push(b":");
                    self.write_json(member, out).map_err(|error| match error {
                        Error::Invalid(problem) => Error::invalid(format!("{problem} (in the key {name:?})")),
                        other => other,
                    })?;
                }
                out.push(b"}");
            }
            _ => {
                self.count(value.as_str().unwrap_or_default())?;
                out.push_json(value);
            }
        }
        Ok(())
    }

    fn write_text(&mut self, text: &str, link: Option<&Link<'_>>, out: &mut JsonText) -> Result<(), Error> {
        reference_syntax::pieces(text).try_for_each(|piece| self.write_piece(piece, link, out))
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

    fn follow(
        &mut self,
        reference: Reference<'_>,
        parent: Option<&Link<'_>>,
        out: &mut JsonText,
    ) -> Result<(), Error> {
        let left = self.references_left.checked_sub(1);
        self.references_left = left.ok_or_else(|| too_much(REFERENCES_MAX, "further references"))?;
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
        let source = self.holder(index, reference, 0)?;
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

    /// The source at `index`, or the one from which it inherits the field.
    fn holder(&mut self, index: usize, reference: Reference<'_>, depth: usize) -> Result<Rc<Source>, Error> {
        self.use_key(index, reference.field)?;
        let source = Rc::clone(&self.sources[index]);
        let parent = source.parent().filter(|_| source.fields.0.get(reference.field).is_none());
        let Some(path) = parent else { return Ok(source) };
        self.load_parent(Reference { path, ..reference }, depth)
            .and_then(|parent| self.holder(parent, reference, depth + 1))
            .map_err(|error| conceal(&source, reference, error))
    }

    /// Every use of a source's field passes here, also by `${#KEY}` in a shared key.
    fn use_key(&mut self, index: usize, key: &str) -> Result<(), Error> {
        let Some(target) = index.checked_sub(1).map(|at| &mut self.targets[at]) else { return Ok(()) };
        if !self.sources[index].is_readable && !self.rights.may_resolve(self.ctx, &target.data_path, key)? {
            return Err(unreadable(&target.path));
        }
        target.keys.insert(key.to_owned());
        Ok(())
    }

    fn load_parent(&mut self, reference: Reference<'_>, depth: usize) -> Result<usize, Error> {
        if depth == DEPTH_MAX {
            let problem =
                format!("inherits in a circle, or more than {DEPTH_MAX} deep: choose another parent");
            return Err(broken(reference, &problem));
        }
        self.load(reference)
    }

    /// The target's place in `sources`.
    fn load(&mut self, reference: Reference<'_>) -> Result<usize, Error> {
        let (ctx, origin) = (self.ctx, self.origin);
        let typed = present_path(self.rights.mounts(), reference.path);
        if let Some(known) = self.targets.iter().position(|target| target.path == typed) {
            return Ok(known + 1);
        }
        let Target { mount, path, api_path: data_path, is_readable } = locate(ctx, self.rights, reference)?;
        if origin.is_current && path == *origin.path && mount.uuid() == origin.mount.uuid() {
            return Ok(ORIGIN);
        }
        if self.targets.len() == TARGETS_MAX {
            return Err(too_much(TARGETS_MAX, "secrets"));
        }
        let missing = || match path.as_str().starts_with("data/") {
            true => broken(reference, "names no secret: write its path without data/"),
            false => broken(
                reference,
                "names a secret that is missing or deleted: write or restore it, or change the reference",
            ),
        };
        let (json, version, has_references) = if mount.is_versioned() {
            let slot = Slot::load(ctx, mount, &path)?;
            let meta = slot.meta.as_ref().ok_or_else(missing)?;
            let number = meta.readable_version(ctx.now_ms).ok_or_else(missing)?;
            (data::read_version(ctx, &slot, number)?.payload, Some(number), meta.has_references(number))
        } else {
            let found =
                v1::export(ctx, mount, &path)?.and_then(|mut whole| whole.versions.remove(&Meta::FIRST));
            (found.ok_or_else(missing)?, None, false)
        };
        ctx.view.spend(json.len() / BYTES_PER_STEP)?;
        self.sources.push(Rc::new(Source { fields: WipedValue::parse(&json)?, has_references, is_readable }));
        self.targets.push(TargetRead {
            path: typed.into_owned(),
            data_path,
            version,
            ..TargetRead::default()
        });
        Ok(self.targets.len())
    }

    /// Counts a piece of the result against its limit.
    fn count<'t>(&mut self, text: &'t str) -> Result<&'t [u8], Error> {
        let left = self.bytes_left.checked_sub(text.len());
        self.bytes_left = left.ok_or_else(|| too_much(RECORD_BYTES_MAX >> 20, "MiB"))?;
        self.ctx.view.spend(text.len() / BYTES_PER_STEP)?;
        Ok(text.as_bytes())
    }
}

fn unreadable(typed: &str) -> Error {
    Error::refused(format!(
        "permission denied: the reference to {typed} needs the right to read that secret, which the token's \
         policies do not allow"
    ))
}

/// The share of a key does not show how that key is written, so errors must not name what it refers to.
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

/// Not a 404, which clients take for a secret that they may create, nor a 500, for which caches serve the old value.
fn broken(reference: Reference<'_>, problem: &str) -> Error {
    Error::invalid(format!("the reference {} {problem}", reference.shown()))
}

fn too_much(limit: usize, unit: &str) -> Error {
    Error::invalid(format!("the references of this secret lead to more than {limit} {unit}: split it"))
}
