//! Replaces the references of a version by the values of their targets, on one view and with the caller's rights.
//!
//! A reference grants nothing: readers and writers need every target. Each API's read and each write comes here.

use std::rc::Rc;

use conclave_faults::{Bug, planted};
use conclave_kernel::backend::read_rights::{self, ReadRights, TargetRead};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, Reply, format};
use conclave_proto::path::SecretPath;
use conclave_proto::wire::RECORD_BYTES_MAX;
use serde_json::Value as Json;

use super::value::Value;
use super::{Meta, Slot, data, whole};
use crate::reference_syntax::{self, Piece, Reference};
use crate::v1;
use crate::wiped::WipedValue;

/// References that lead from one to the next.
pub(crate) const DEPTH_MAX: usize = 8;
/// Secrets, and references, that one read follows.
const TARGETS_MAX: usize = 64;
const REFERENCES_MAX: usize = 1_024;
/// So many fit into the lists of a read as they are first allocated.
const TARGETS_EXPECTED: usize = 8;
/// Bytes that take as long to decrypt, parse or copy as a record takes to read.
const BYTES_PER_STEP: usize = 256;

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
    if whole::is_rotated(ctx, mount, path)? {
        return Err(Error::invalid(NOT_ROTATED));
    }
    let (rights, own) = (rights.ok_or(Error::Denied)?, [mount.path(), path.as_str()].concat());
    require_targets(ctx, rights, &own, &fields.0)?;
    Ok(expand(ctx, rights, Origin { mount, path, is_current: true }, fields)?.1)
}

/// Checks the syntax of fields for the secret at `own`, and the right to read what they name. It tells nothing of what exists.
pub fn require_targets(
    ctx: &Context<'_>,
    rights: &dyn ReadRights,
    own: &str,
    fields: &Json,
) -> Result<(), Error> {
    let targets = reference_syntax::targets(fields)?.unwrap_or_default();
    targets
        .into_iter()
        .try_for_each(|path| locate(ctx, rights, if path.is_empty() { own } else { path }).map(drop))
}

/// The mount, the path in it, and the API path of a target that the caller may read.
pub(crate) fn locate<'r>(
    ctx: &Context<'_>,
    rights: &'r dyn ReadRights,
    typed: &str,
) -> Result<(&'r Mount, SecretPath, String), Error> {
    ctx.view.spend(2)?;
    let found = rights.mounts().resolve(typed).filter(|(mount, _)| mount.is_kv());
    let api_path = match found {
        Some((mount, rest)) if mount.is_versioned() => [mount.path(), "data/", rest].concat(),
        _ => typed.to_owned(),
    };
    // Before anything is looked up: the answer must not tell others what exists.
    if !rights.may_read(ctx, &api_path)? && !planted::is(Bug::TargetRightsIgnored) {
        return Err(Error::refused(format!(
            "permission denied: the reference to {typed} needs the right to read that secret, which the token's \
             policies do not allow"
        )));
    }
    match found.map(|(mount, rest)| (mount, SecretPath::parse(rest))) {
        Some((mount, Ok(path))) => Ok((mount, path, api_path)),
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
    let own = Rc::new(Source { fields, has_references: true });
    let mut sources = Vec::with_capacity(TARGETS_EXPECTED + 1);
    sources.push(Rc::clone(&own));
    let mut expansion = Expansion {
        ctx,
        rights,
        origin,
        sources,
        targets: Vec::with_capacity(TARGETS_EXPECTED),
        references_left: REFERENCES_MAX,
        bytes_left: RECORD_BYTES_MAX,
    };
    let mut json = JsonText::with_capacity(512);
    expansion.write_json(&own.fields.0, &mut json)?;
    Ok((json, Targets(expansion.targets)))
}

struct Source {
    fields: WipedValue,
    has_references: bool,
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

impl Expansion<'_, '_> {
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
                    self.write_json(member, out)?;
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
        for piece in reference_syntax::pieces(text) {
            match piece {
                Piece::Text(text) => out.push(self.count(text)?),
                Piece::Reference(reference) => self.follow(reference, link, out)?,
                Piece::Malformed => return Err(Error::Corrupt("a stored reference is malformed".to_owned())),
            }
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
            "" => parent.map_or(0, |link| link.source),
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
        let source = Rc::clone(&self.sources[index]);
        let text = match source.fields.0.get(reference.field) {
            Some(Json::String(text)) if source.has_references => {
                return self.write_text(
                    text,
                    Some(&Link { source: index, field: reference.field, parent }),
                    out,
                );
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

    /// The target's place in `sources`.
    fn load(&mut self, reference: Reference<'_>) -> Result<usize, Error> {
        let (ctx, origin) = (self.ctx, self.origin);
        if let Some(known) = self.targets.iter().position(|target| target.path == reference.path) {
            return Ok(known + 1);
        }
        let (mount, path, data_path) = locate(ctx, self.rights, reference.path)?;
        if origin.is_current && path == *origin.path && mount.uuid() == origin.mount.uuid() {
            return Ok(0);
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
        self.sources.push(Rc::new(Source { fields: WipedValue::parse(&json)?, has_references }));
        self.targets.push(TargetRead {
            path: reference.path.to_owned(),
            data_path,
            version,
            operation: None,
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

/// Not a 404, which clients take for a secret that they may create, nor a 500, for which caches serve the old value.
fn broken(reference: Reference<'_>, problem: &str) -> Error {
    Error::invalid(format!("the reference {} {problem}", reference.shown()))
}

fn too_much(limit: usize, unit: &str) -> Error {
    Error::invalid(format!("the references of this secret lead to more than {limit} {unit}: split it"))
}
