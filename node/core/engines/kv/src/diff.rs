//! `sys/secrets/diff`: which fields differ between two versions, two secrets or two folders. It names fields, and never a value.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_access::policy::Caller;
use conclave_api::kv::{ChangedFields, ComparedSecret, SecretDiff, SecretDiffRequest, SecretDifference};
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::{Context, Error, MountTable, Reply};
use serde_json::{Map, Value};

use crate::rights::{self, Place};
use crate::store::{Location, Secret};
use crate::wiped::WipedValue;

/// One side of a comparison: a secret, and a version of it that can be read.
type Side<'s, 'm> = Option<(&'s Secret<'m>, u64)>;

pub fn handle(
    ctx: &Context<'_>,
    caller: &Caller,
    table: &MountTable,
    path: &str,
    body: &Map<String, Value>,
) -> Result<Reply, Error> {
    let left = Location::find(table, path)?;
    let request = SecretDiffRequest::parse(body)?;
    let right = request.with.as_ref().map(|path| Location::find(table, path)).transpose()?;
    let mut page = SortedPage::parse(body)?;
    let mut warnings = Vec::new();
    if request.recursive {
        let right = right.ok_or_else(|| Error::invalid("name a second folder to compare with"))?;
        warnings.extend(folders(ctx, caller, [&left, &right], request.all.get()?, &mut page)?);
    } else {
        secrets(ctx, caller, (&left, right.as_ref()), &request, &mut page)?;
    }
    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply { warnings, ..Reply::of(&SecretDiff { differences: rows, total, next }) })
}

/// Without a second secret, a version is compared with the one before it.
fn secrets(
    ctx: &Context<'_>,
    caller: &Caller,
    (left, right): (&Location<'_>, Option<&Location<'_>>),
    request: &SecretDiffRequest,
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
    compare(ctx, caller, "", [Some((&old, old_number)), Some((&new, new_number))], false, page)
}

fn find<'m>(ctx: &Context<'_>, caller: &Caller, location: &Location<'m>) -> Result<Secret<'m>, Error> {
    let path = location.join("")?;
    let found = Secret::find(ctx, location.mount, path.clone())?;
    rights::require_read(caller, Place::of(location.mount, &path, found.as_ref()))?;
    found.ok_or_else(|| {
        Error::invalid(format!("there is no secret at {}: for folders, use -recursive", location.shown()))
    })
}

/// Returns a warning if some secrets are left out. `shows_all`: none is, and those that are the same have rows too,
/// as has the secret at the folder's own path, with an empty name.
fn folders(
    ctx: &Context<'_>,
    caller: &Caller,
    locations: [&Location<'_>; 2],
    shows_all: bool,
    page: &mut SortedPage<SecretDifference>,
) -> Result<Option<String>, Error> {
    let mut unreadable = 0_u64;
    let shows_own = shows_all && locations.iter().all(|location| location.path.is_some());
    for (side, location) in locations.into_iter().enumerate() {
        let other = locations[1 - side];
        let mut is_empty = true;
        location.each(ctx, None, |secret| {
            let name = location.relative(&secret.path).unwrap_or_default();
            let is_shown = |one: &Secret<'_>| match name {
                "" => shows_own && (rights::may_name(caller, one) || rights::may_read(caller, one, "data")),
                _ => rights::may_name(caller, one),
            };
            if !is_shown(&secret) {
                return Ok(ControlFlow::Continue(()));
            }
            is_empty = false;
            let other_path = other.join(name)?;
            let twin = Secret::find(ctx, other.mount, other_path.clone())?;
            let may_read_twin =
                rights::may_read(caller, Place::of(other.mount, &other_path, twin.as_ref()), "data");
            // Those that both have were compared in the first round.
            if side == 1 && twin.as_ref().is_some_and(is_shown) {
                return Ok(ControlFlow::Continue(()));
            }
            let mut are_hidden = [!rights::may_read(caller, &secret, "data"), !may_read_twin];
            let mut sides =
                [Some(&secret), twin.as_ref()].map(|one| Some((one?, one?.readable_version(ctx.now_ms)?)));
            sides.swap(0, side);
            are_hidden.swap(0, side);
            if !are_hidden.contains(&true) {
                compare(ctx, caller, name, sides, shows_all, page)?;
            } else if shows_all {
                let [from, to] = [0, 1].map(|at| describe(caller, sides[at].filter(|_| !are_hidden[at])));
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
                "{} is no folder with secrets that you may list",
                location.shown()
            )));
        }
    }
    Ok((unreadable > 0)
        .then(|| format!("Secrets that you may not read on both sides are left out: {unreadable}")))
}

fn compare(
    ctx: &Context<'_>,
    caller: &Caller,
    name: &str,
    sides: [Side<'_, '_>; 2],
    shows_all: bool,
    page: &mut SortedPage<SecretDifference>,
) -> Result<(), Error> {
    let read = |side: Side<'_, '_>| {
        side.map(|(secret, number)| secret.value(ctx, &secret.details()?, number)).transpose()
    };
    let values = [read(sides[0])?, read(sides[1])?];
    let parse = |at: usize| {
        values[at].as_ref().map_or(Ok(WipedValue(Value::Null)), |value| WipedValue::parse(&value.json))
    };
    let old = parse(0)?;
    let new = parse(1)?;
    let names: BTreeSet<&String> =
        [&old, &new].into_iter().filter_map(|side| side.0.as_object()).flat_map(Map::keys).collect();
    let mut fields = ChangedFields::default();
    let mut unchanged = Vec::new();
    for field in names {
        match (old.0.get(field), new.0.get(field)) {
            (None, _) => fields.added.push(field.clone()),
            (_, None) => fields.removed.push(field.clone()),
            (Some(old), Some(new)) if old != new => fields.changed.push(field.clone()),
            _ => unchanged.push(field.clone()),
        }
    }
    let has_same_fields = fields.added.is_empty() && fields.removed.is_empty() && fields.changed.is_empty();
    // The clouds' clients can get a text at one side and bytes at the other, from the same fields.
    let forms = values[0].as_ref().zip(values[1].as_ref()).map(|(old, new)| [old.shape(), new.shape()]);
    let forms = forms.filter(|[old, new]| has_same_fields && old != new);
    let is_same = has_same_fields && forms.is_none() && sides[0].is_some() == sides[1].is_some();
    if is_same && !(shows_all && sides[0].is_some()) {
        return Ok(());
    }
    // The first page begins after the empty key.
    page.add(format!("/{name}"), || {
        let [from, to] = sides.map(|side| describe(caller, side));
        SecretDifference {
            from,
            to,
            fields: Some(fields),
            forms: forms.into_iter().flatten().map(|form| form.name().to_owned()).collect(),
            name: shows_all.then(|| name.to_owned()),
            same: shows_all.then_some(is_same),
            unchanged: shows_all.then_some(unchanged),
            no_access: Vec::new(),
        }
    });
    Ok(())
}

fn describe(caller: &Caller, side: Side<'_, '_>) -> Option<ComparedSecret> {
    let (secret, number) = side?;
    let meta = secret.meta.as_ref();
    let author =
        meta.filter(|_| rights::may_read(caller, secret, "metadata")).and_then(|meta| meta.author(number));
    Some(ComparedSecret {
        path: secret.shown(),
        version: meta.map(|_| number),
        written_by: author.map(|author| author.actor),
    })
}
