//! `sys/secrets/diff`: reports which fields differ between two versions, two secrets or two folders. The
//! response names fields, and never contains a value.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_access::policy::Caller;
use conclave_api::kv::{ChangedFields, ComparedSecret, SecretDiff, SecretDiffRequest, SecretDifference};
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable, Reply};
use conclave_proto::wire::WARNING_NOT_COMPARED;
use conclave_schema::Choice as _;
use serde_json::{Map, Value};

use crate::key_changes::Versions;
use crate::reference_syntax;
use crate::references::Rights;
use crate::rights::{self, Place};
use crate::store::{Location, Secret};
use crate::v2::expansion::{self, BYTES_PER_STEP, Origin};
use crate::v2::value;
use crate::wiped::WipedValue;

/// Minimum length of a value that counts as long, in bytes. A shorter string is more likely a port or a flag
/// than a credential.
const LONG_BYTES_MIN: usize = 8;

#[derive(Clone, Copy)]
struct Options<'a> {
    /// Whether equal and unreadable secrets get rows too.
    shows_all: bool,
    /// Whether references are resolved. If not, keys are compared as they are written.
    expands: bool,
    rights: &'a Rights<'a>,
}

/// One side of a comparison: a secret and one of its readable versions, or `None` if this side has none.
type Side<'s, 'm> = Option<(&'s Secret<'m>, u64)>;

/// Compares what the request names: two versions, two secrets, two folders, or all versions of one key.
pub fn handle(
    ctx: &Context<'_>,
    caller: &Caller,
    table: &MountTable,
    path: &str,
    body: &Map<String, Value>,
) -> Result<Reply<SecretDiff>, Error> {
    let left = Location::find(table, path)?;
    let request = SecretDiffRequest::parse(body)?;
    let right = request.with.as_ref().map(|path| Location::find(table, path)).transpose()?;
    let mut page = SortedPage::parse(body)?;

    let mut warnings = Vec::new();
    let mut incomplete = false;
    let rights = Rights { caller, table };
    let options = Options { shows_all: false, expands: request.expand, rights: &rights };

    if let Some(key) = &request.key {
        if request.recursive || request.expand || right.is_some() {
            return Err(Error::invalid(
                "key lists the history of one secret: leave out with, recursive and expand",
            ));
        }
        incomplete = key_history(ctx, caller, &find(ctx, caller, &left)?, key, &mut page)?;
    } else if request.recursive {
        let options = Options { shows_all: request.all.get()?, ..options };
        let right = right.ok_or_else(|| Error::invalid("name a second folder to compare with"))?;
        warnings.extend(compare_folders(ctx, caller, [&left, &right], options, &mut page)?);
    } else {
        compare_secrets(ctx, caller, (&left, right.as_ref()), &request, options, &mut page)?;
    }

    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply {
        warnings,
        ..Reply::of(&SecretDiff { differences: rows, total, next, key: request.key, incomplete })
    })
}

/// Compares two versions. Without a second secret, a version is by default compared with the one before it.
fn compare_secrets(
    ctx: &Context<'_>,
    caller: &Caller,
    (left, right): (&Location<'_>, Option<&Location<'_>>),
    request: &SecretDiffRequest,
    options: Options<'_>,
    page: &mut SortedPage<SecretDifference>,
) -> Result<(), Error> {
    let old = find(ctx, caller, left)?;
    let new = find(ctx, caller, right.unwrap_or(left))?;

    let newest = |secret: &Secret<'_>| secret.meta.as_ref().map_or(1, |meta| meta.current());
    let new_number = request.with_version.get()?.unwrap_or_else(|| newest(&new));
    let old_number = match (request.version.get()?, right) {
        (Some(number), _) => number,
        (None, Some(_)) => newest(&old),
        (None, None) if new_number > 1 => new_number - 1,
        (None, None) => {
            return Err(Error::invalid(format!("{} has no earlier version to compare with", old.shown())));
        }
    };

    for (secret, number) in [(&old, old_number), (&new, new_number)] {
        if !secret.is_readable(number, ctx.now_ms) {
            let message =
                format!("version {number} of {} is deleted or destroyed, or never existed", secret.shown());
            return Err(Error::invalid(message));
        }
    }

    compare(ctx, caller, "", [Some((&old, old_number)), Some((&new, new_number))], options, page)
}

/// Finds the secret at a location, which the caller must be allowed to read.
fn find<'m>(ctx: &Context<'_>, caller: &Caller, location: &Location<'m>) -> Result<Secret<'m>, Error> {
    let path = location.join("")?;
    let found = Secret::find(ctx, location.mount, path.clone())?;
    rights::require_read(caller, Place::new(location.mount, &path, found.as_ref()))?;
    found.ok_or_else(|| {
        Error::unknown_item(format!(
            "there is no secret at {}: for folders, use -recursive",
            location.shown()
        ))
    })
}

/// Compares the secrets of two folders. Returns a warning if some are left out because the caller may not
/// read them.
///
/// With `shows_all`, no secret is left out: equal secrets get rows too, and so does the secret at the
/// folder's own path, under an empty name.
fn compare_folders(
    ctx: &Context<'_>,
    caller: &Caller,
    locations: [&Location<'_>; 2],
    options: Options<'_>,
    page: &mut SortedPage<SecretDifference>,
) -> Result<Option<String>, Error> {
    let shows_all = options.shows_all;
    let mut unreadable = 0_u64;
    let shows_own = shows_all && locations.iter().all(|location| location.path.is_some());

    // Walk each folder in turn, and look up each secret's twin in the other folder.
    for (side, location) in locations.into_iter().enumerate() {
        let other = locations[1 - side];
        let mut is_empty = true;
        location.each(ctx, None, |secret| {
            let name = location.relative(&secret.path).unwrap_or_default();
            let is_shown = |secret: &Secret<'_>| match name {
                "" => {
                    shows_own
                        && (rights::may_name(caller, secret) || rights::may_read(caller, secret, "data"))
                }
                _ => rights::may_name(caller, secret),
            };
            if !is_shown(&secret) {
                return Ok(ControlFlow::Continue(()));
            }
            is_empty = false;

            let other_path = other.join(name)?;
            let twin = Secret::find(ctx, other.mount, other_path.clone())?;
            let may_read_twin =
                rights::may_read(caller, Place::new(other.mount, &other_path, twin.as_ref()), "data");
            // Secrets that both folders have were compared in the first round.
            if side == 1 && twin.as_ref().is_some_and(is_shown) {
                return Ok(ControlFlow::Continue(()));
            }

            // In the second round the twin is on the left, so the sides are swapped.
            let mut are_hidden = [!rights::may_read(caller, &secret, "data"), !may_read_twin];
            let mut sides = [Some(&secret), twin.as_ref()]
                .map(|found| Some((found?, found?.readable_version(ctx.now_ms)?)));
            sides.swap(0, side);
            are_hidden.swap(0, side);

            if !are_hidden.contains(&true) {
                compare(ctx, caller, name, sides, options, page)?;
            } else if shows_all {
                let [from, to] =
                    [0, 1].map(|at| if are_hidden[at] { None } else { describe(caller, sides[at]) });
                page.add(format!("/{name}"), || SecretDifference {
                    name: Some(name.to_owned()),
                    from,
                    to,
                    no_access: are_hidden.into(),
                    ..SecretDifference::default()
                });
            } else {
                unreadable += 1;
            }
            Ok(ControlFlow::Continue(()))
        })?;

        if is_empty {
            return Err(Error::invalid(format!(
                "{} is not a folder with secrets that you may list",
                location.shown()
            )));
        }
    }

    Ok((unreadable > 0).then(|| format!("{WARNING_NOT_COMPARED}{unreadable}")))
}

/// Adds a row if the two sides differ. With `shows_all`, equal sides get a row too.
fn compare(
    ctx: &Context<'_>,
    caller: &Caller,
    name: &str,
    sides: [Side<'_, '_>; 2],
    options: Options<'_>,
    page: &mut SortedPage<SecretDifference>,
) -> Result<(), Error> {
    let read = |side: Side<'_, '_>| {
        side.map(|(secret, number)| secret.value(ctx, &secret.details()?, number)).transpose()
    };
    let Options { shows_all, expands, rights } = options;
    let written = [read(sides[0])?, read(sides[1])?];
    let expanded = if expands { expand(ctx, rights, sides, written.clone())? } else { None };
    let is_expanded = expanded.is_some();
    let values = expanded.unwrap_or(written);

    // Two secrets are compared with the keys that they inherit. Two versions of one secret are not, because
    // its parent's keys are no part of its history.
    let paths = sides.map(|side| side.map(|(secret, _)| secret.shown()));
    let merges = paths[0] != paths[1] && values.iter().flatten().any(|value| value.has_references);
    let parse = |at: usize| match (sides[at], &values[at]) {
        (Some(side), Some(value)) if merges => with_inherited(ctx, rights, side, value),
        (_, Some(value)) => WipedValue::parse(&value.json),
        (_, None) => Ok(WipedValue(Value::Null)),
    };
    let old = parse(0)?;
    let new = parse(1)?;

    let names: BTreeSet<&String> =
        [&old, &new].into_iter().filter_map(|side| side.0.as_object()).flat_map(Map::keys).collect();
    let is_guard_changed = |value: &Value| match sides {
        [Some((secret, one)), Some((_, other))] if paths[0] == paths[1] => {
            secret.meta.as_ref().is_some_and(|meta| meta.is_guard_changed(Some(value), one, other))
        }
        _ => false,
    };
    let mut fields = ChangedFields::default();
    let mut unchanged = Vec::new();
    for field in names {
        match (old.0.get(field), new.0.get(field)) {
            (None, _) => fields.added.push(field.clone()),
            (_, None) => fields.removed.push(field.clone()),
            (Some(old), Some(new)) if old != new || is_guard_changed(new) => {
                fields.changed.push(field.clone())
            }
            _ => unchanged.push(field.clone()),
        }
    }
    let has_same_fields = fields.added.is_empty() && fields.removed.is_empty() && fields.changed.is_empty();

    // From the same fields, the clouds' clients can get text on one side and bytes on the other.
    let mut forms = Vec::new();
    if has_same_fields && let [Some(old), Some(new)] = &values {
        let shapes = [old.shape(), new.shape()];
        if shapes[0] != shapes[1] {
            forms.extend(shapes.map(|shape| shape.name().to_owned()));
        }
    }

    let unexpanded = expands && !is_expanded;
    let is_same =
        !unexpanded && has_same_fields && forms.is_empty() && sides[0].is_some() == sides[1].is_some();
    if is_same && !(shows_all && sides[0].is_some()) {
        return Ok(());
    }

    let is_long = |key: &&String| old.0[key].as_str().is_some_and(|text| text.len() >= LONG_BYTES_MIN);
    let unchanged_long =
        if is_expanded { unchanged.iter().filter(is_long).cloned().collect() } else { Vec::new() };

    // The slash keeps the row's key from being empty, because the first page begins after the empty key.
    page.add(format!("/{name}"), || {
        let [from, to] = sides.map(|side| describe(caller, side));
        SecretDifference {
            from,
            to,
            fields: Some(fields),
            renamed: None,
            forms,
            name: shows_all.then(|| name.to_owned()),
            same: shows_all.then_some(is_same),
            unchanged: shows_all.then_some(unchanged),
            unchanged_long,
            unexpanded,
            no_access: Vec::new(),
        }
    });
    Ok(())
}

/// Returns a value's fields as they are written, with those that it inherits if the caller can read its
/// parent.
fn with_inherited(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    (secret, number): (&Secret<'_>, u64),
    value: &value::Value,
) -> Result<WipedValue, Error> {
    let is_current = secret.readable_version(ctx.now_ms) == Some(number);
    let origin = Origin { mount: secret.mount, path: &secret.path, is_current };
    match expansion::with_inherited(ctx, rights, origin, value) {
        Err(Error::Invalid(_) | Error::Refused(_)) => WipedValue::parse(&value.json),
        merged => merged,
    }
}

/// Expands the references on both sides. Returns `None` if a reference is broken, or the caller may not
/// resolve it.
fn expand(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    sides: [Side<'_, '_>; 2],
    mut values: [Option<value::Value>; 2],
) -> Result<Option<[Option<value::Value>; 2]>, Error> {
    for ((secret, number), value) in sides.into_iter().flatten().zip(values.iter_mut().flatten()) {
        let is_current = secret.readable_version(ctx.now_ms) == Some(number);
        let origin = Origin { mount: secret.mount, path: &secret.path, is_current };
        match expansion::read(ctx, Some(rights), origin, value) {
            Err(Error::Invalid(_) | Error::Refused(_)) => return Ok(None),
            read => drop(read?),
        }
    }
    Ok(Some(values))
}

/// Adds a row for each version that changed or renamed the key, under its present name or a former one. Returns whether some versions could not be read.
fn key_history(
    ctx: &Context<'_>,
    caller: &Caller,
    secret: &Secret<'_>,
    key: &str,
    page: &mut SortedPage<SecretDifference>,
) -> Result<bool, Error> {
    crate::approval::require_versions(secret.mount)?;
    let meta = secret.meta.as_ref().ok_or(Error::NotFound)?;
    let details = secret.details()?;
    let renames = Versions { mount: secret.mount, path: &secret.path, meta }.renames_after(ctx, 0)?;

    let mut earlier = WipedValue(Value::Null);
    let mut earlier_number = 0;
    let mut count = 0;
    for version in meta.versions().filter(|version| version.is_readable(ctx.now_ms)) {
        let value = secret.value(ctx, &details, version.number)?;
        ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
        let later = value.fields(true)?;
        let name = renames.name_in(version.number, &later.0, key);
        let old = earlier.0.get(renames.name_in(earlier_number, &earlier.0, key));
        let new = later.0.get(name);
        let renamed =
            renames.made_by(version.number).filter(|rename| rename.from == name || rename.to == name);
        if old != new || renamed.is_some() || meta.is_guard_changed(new, earlier_number, version.number) {
            let mut fields = ChangedFields::default();
            // In a secret that inherits, null hides the key.
            let is_hidden = later.0[name].is_null() && reference_syntax::parent(&later.0).is_some();
            let list = match (earlier.0.get(name), new) {
                _ if is_hidden => &mut fields.removed,
                (None, _) => &mut fields.added,
                (_, None) => &mut fields.removed,
                _ => &mut fields.changed,
            };
            list.push(name.to_owned());

            // If versions between the two are missing, one of those may have made the change. So its author and time
            // are unknown.
            let mut to = describe(caller, Some((secret, version.number)));
            if let Some(to) = &mut to {
                if version.number == earlier_number + 1 {
                    to.written_time = Some(time_text(version.created_ms));
                } else {
                    to.written_by = None;
                }
            }

            // The row's key sorts the newest version first.
            page.add(format!("{:020}", u64::MAX - version.number), || SecretDifference {
                from: if earlier_number > 0 {
                    describe(caller, Some((secret, earlier_number)))
                } else {
                    None
                },
                to,
                fields: Some(fields),
                renamed: renamed.cloned(),
                ..SecretDifference::default()
            });
        }

        earlier = later;
        earlier_number = version.number;
        count += 1;
    }
    Ok(count < meta.current_version)
}

/// Describes one side of a comparison. Only a caller who may read the metadata gets the version's author.
fn describe(caller: &Caller, side: Side<'_, '_>) -> Option<ComparedSecret> {
    let (secret, number) = side?;
    let meta = secret.meta.as_ref();
    let author = match meta {
        Some(meta) if rights::may_read(caller, secret, "metadata") => meta.author(number),
        _ => None,
    };
    Some(ComparedSecret {
        path: secret.shown(),
        version: meta.map(|_| number),
        written_by: author.map(|author| author.actor),
        written_time: None,
    })
}
