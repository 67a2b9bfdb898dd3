//! `subkeys/`: returns the keys of a secret without their values.

use conclave_api::kv::{KeyOrigins, SecretVersion};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, Reply, Request, fields};
use conclave_schema::{Encode as _, Object, Request, Response};
use serde_json::{Map, Value};

use super::data::VersionQuery;
use super::expansion::{self, Origin};
use super::meta::VersionJson;
use super::reference_target::may_read_values;
use super::{Slot, data, value};
use crate::wiped::WipedValue;
use crate::{reference_syntax, text_reply};

#[derive(Request)]
#[api(ignored = "path")]
pub(super) struct SubkeysQuery {
    /// How many levels of nested objects to show. Default: all.
    #[api(with = fields::query_integer)]
    depth: Option<i64>,
    /// Whether to also say which keys are references, inherited or empty. That needs the right to read the values.
    details: bool,
}

/// The response of `subkeys/`. [`read`] writes its JSON by hand, so that it can write `metadata` with the same code as
/// `data/`.
#[derive(Response)]
pub(super) struct Subkeys {
    metadata: SecretVersion,
    /// The secret with null for each value; null if the version is deleted or destroyed.
    subkeys: Option<Object>,
    #[api(flatten)]
    origins: KeyOrigins,
}

pub(super) fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<Subkeys>, Error> {
    let path = &super::path_to_read(request)?;
    let query = request.query.fields();
    let options = SubkeysQuery::parse(&query)?;
    // As in Vault, 0 means all levels, and a negative depth means only the top level.
    let depth = match options.depth.unwrap_or(0) {
        0 => usize::MAX,
        depth => usize::try_from(depth).unwrap_or(1),
    };

    let slot = Slot::load(ctx, mount, path)?;
    let meta = slot.meta.as_ref().ok_or(Error::NotFound)?;
    let version = data::requested_version(meta, VersionQuery::parse(&query)?.number())?;
    let is_readable = version.is_readable(ctx.now_ms);

    let mut names = Value::Null;
    let mut origins = KeyOrigins::default();
    let mut warnings = fields::query_warnings(request.query, &[VersionQuery::FIELDS, SubkeysQuery::FIELDS]);
    if is_readable {
        let stored = data::read_value(ctx, &slot, version.number)?;
        let own = WipedValue::parse(&stored.json)?;

        // Inherited keys and the origins of keys are shown only to a caller who may read the values.
        let mut merged = None;
        if (options.details || stored.has_references)
            && let Some(rights) = request.read_rights
            && may_read_values(ctx, rights, mount, path)?
        {
            let origin = Origin { mount, path, is_current: version.number == meta.current() };
            match expansion::with_inherited(ctx, rights, origin, &stored) {
                Err(Error::Invalid(why) | Error::Refused(why)) => {
                    warnings.push(format!("Inherited keys are left out: {why}"));
                }
                found => merged = Some(found?),
            }
            if options.details {
                origins = key_origins(mount, &stored, &own.0, &merged.as_ref().unwrap_or(&own).0);
            }
        }
        names = without_values(&merged.unwrap_or(own).0, depth);
    }

    let mut text = JsonText::with_capacity(256);
    text.push(b"{\"metadata\":");
    text.push_json(&VersionJson { meta, version });
    text.push(b",\"subkeys\":");
    text.push_json(&names);
    for (name, member) in origins.to_json().as_object().into_iter().flatten() {
        text.push(format!(",\"{name}\":").as_bytes());
        text.push_json(member);
    }
    text.push(b"}");

    let mut reply = text_reply(text, if is_readable { 200 } else { 404 });
    reply.warnings = warnings;
    Ok(reply)
}

/// Works out which keys are references, inherited or empty. `own` has the fields of `stored`, and `all` also
/// has the inherited fields.
pub(crate) fn key_origins(mount: &Mount, stored: &value::Value, own: &Value, all: &Value) -> KeyOrigins {
    let parent = if stored.has_references { reference_syntax::parent(own) } else { None };
    // The stored reference keeps its path when a project or an environment is renamed.
    let present = |path: &str| {
        let moved = path.strip_prefix(mount.path()).and_then(|below| mount.moved_to(below));
        moved.map_or_else(|| path.to_owned(), |below| format!("{}{below}", mount.path()))
    };
    let mut origins = KeyOrigins { parent: parent.map(present), ..KeyOrigins::default() };
    for (key, value) in all.as_object().into_iter().flatten() {
        let references = reference_syntax::references(value);
        if stored.has_references && !references.is_empty() {
            let targets = references.into_iter().map(reference_syntax::format_target);
            origins.targets.insert(key.clone(), targets.collect());
            origins.references.push(key.clone());
        }

        if own.get(key).is_none() {
            origins.inherited.push(key.clone());
        }
        if value == "" {
            origins.empty.push(key.clone());
        }
    }
    origins
}

/// Returns the keys of an object and its nested objects down to `depth`, with null in place of each value.
/// The recursion is bounded by the depth that the parser allows.
fn without_values(value: &Value, depth: usize) -> Value {
    let Value::Object(fields) = value else { return Value::Null };

    let mut names = Map::new();
    for (name, field) in fields {
        let below = match field {
            Value::Object(inner) if !inner.is_empty() && depth > 1 => without_values(field, depth - 1),
            _ => Value::Null,
        };
        names.insert(name.clone(), below);
    }
    Value::Object(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_shown_to_the_depth_asked_and_values_never() {
        let secret = json!({"a": {"b": {"c": 1}, "e": {}, "l": [1, {"x": 2}]}, "s": "canary", "nul": null});
        let all = json!({"a": {"b": {"c": null}, "e": null, "l": null}, "nul": null, "s": null});
        assert_eq!(without_values(&secret, usize::MAX), all);
        assert_eq!(without_values(&secret, 3), all);
        assert_eq!(
            without_values(&secret, 2),
            json!({"a": {"b": null, "e": null, "l": null}, "nul": null, "s": null})
        );
        assert_eq!(without_values(&secret, 1), json!({"a": null, "nul": null, "s": null}));
        assert_eq!(without_values(&json!({}), 1), json!({}));
        assert_eq!(without_values(&json!(null), 1), json!(null));
    }
}
