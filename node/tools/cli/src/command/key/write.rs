//! The commands that change keys. Each command is one transaction, even if the keys are in several secrets.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Args;
use conclave_api::kv::EditAction;
use conclave_api::teams::EditRequest;
use conclave_proto::key_name;
use conclave_proto::reference::{Piece, next_opening, pieces};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value};

use super::change::Change;
use super::guard::GuardFlags;
use super::read;
use super::scope::{Scope, ScopeFlags};
use crate::command::kv::references;
use crate::input;
use crate::output::Report;
use crate::session::Session;

#[derive(Args)]
pub struct Set {
    /// The keys and their values. For a single KEY without a value, a hidden prompt or standard input gives the value
    #[arg(value_name = "KEY=VALUE", required = true)]
    pairs: Vec<String>,
    /// Readers get the value of each ${#KEY} and ${MOUNT/PATH#KEY}; use single quotes in a shell
    #[arg(long)]
    references: bool,
    /// Replace a reference even if the new value equals its current value [default: such a key keeps its reference]
    #[arg(long)]
    replace_references: bool,
    #[command(flatten)]
    guard: GuardFlags,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    change: Change,
}

#[derive(Args)]
pub struct Unset {
    /// The keys to remove
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    change: Change,
}

#[derive(Args)]
pub struct KeyRollback {
    /// The key, also one that was removed
    key: String,
    /// A version from the key's history [default: the one before its last change; a rename is undone]
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    change: Change,
}

#[derive(Args)]
pub struct KeyRename {
    /// The key's present name
    old: String,
    /// Its new name
    new: String,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    change: Change,
}

pub async fn set(args: Set, session: &Session) -> Result<Report, Failure> {
    let Set { pairs, references, replace_references, guard, scope, change } = args;
    let guard_body = guard.to_body()?;
    if pairs.iter().filter_map(|pair| pair.split('=').next()).any(|key| key.contains(char::is_whitespace)) {
        return Err(Failure::usage("the name of a key cannot have spaces: write KEY=VALUE"));
    }

    if guard.keep_value && pairs.iter().any(|pair| pair.contains('=')) {
        return Err(Failure::usage("with -keep-value, name only the keys"));
    }

    let values = match &pairs[..] {
        _ if guard.keep_value => Map::new(),
        [key] if !key.is_empty() && !key.contains('=') => {
            Map::from_iter([(key.clone(), input::value_of(key)?.into())])
        }
        _ => literal_values(&pairs)?,
    };

    if references {
        references::require_some(&values)?;
    } else if let Some((name, _)) = values.iter().find(|(_, value)| looks_like_reference(value))
        && !session.is_forced()
    {
        return Err(Failure::usage(format!(
            "{} looks like a reference, but readers would get it as text. To expand it, add -references. To keep the text, add -force",
            key_name::quoted(name)
        )));
    }
    let lacks_references = references && !has_any_reference(&values);

    let keys = if guard.keep_value { pairs } else { values.keys().cloned().collect() };
    let guards = guard_body.map(|body| Map::from_iter(keys.into_iter().map(|key| (key, body.clone()))));
    let options = EditRequest {
        guard: guards.as_ref(),
        references: Some(references),
        replace_references: replace_references.then_some(true),
        ..EditRequest::default()
    };
    let mut report =
        scope.enter(session, async |scope| set_values(scope, values, options, change).await).await?;
    if lacks_references {
        report.warn(
            "-references is given, but no value has a reference: a reference is ${#KEY} or ${MOUNT/PATH#KEY}",
        );
    }
    Ok(report)
}

fn has_any_reference(values: &Map<String, Value>) -> bool {
    values.values().filter_map(Value::as_str).any(|text| next_opening(text).is_some())
}

/// Whether a value seems to contain a reference. A value of several lines does not count, since it may be a
/// script, in which `${#NAME}` is a length.
pub fn looks_like_reference(value: &Value) -> bool {
    let text = value.as_str().unwrap_or_default();
    !text.contains('\n') && pieces(text).any(|piece| matches!(piece, Piece::Reference(_)))
}

fn literal_values(pairs: &[String]) -> Result<Map<String, Value>, Failure> {
    let mut seen = BTreeMap::new();
    for (number, pair) in (1..).zip(pairs) {
        let Some((key, value)) = pair.split_once('=') else { continue };
        let (first, first_value) = *seen.entry(key).or_insert((number, value));
        if first_value != value {
            return Err(Failure::usage(format!(
                "{} has two different values, in pairs {first} and {number}: remove the wrong one",
                key_name::shown(key)
            )));
        }
    }

    let pairs = input::pairs(pairs).map_err(|_| {
        Failure::usage("write each key as KEY=VALUE, or give a single KEY and type its value at the prompt")
    })?;

    for (key, value) in &pairs {
        // `kv put` would read such values from standard input or a file, so they are probably not meant as
        // text.
        if value == "-" || value.strip_prefix('@').is_some_and(|file| Path::new(file).is_file()) {
            return Err(Failure::usage(format!(
                "the value of {key} seems to name a file or standard input. Pipe the value to: conclave set {key}"
            )));
        }
    }
    Ok(pairs.into_iter().map(|(key, value)| (key, value.into())).collect())
}

/// Sets each key in the secret that it belongs to. `options` says how the edits treat references, and which keys they
/// guard.
pub async fn set_values(
    scope: &Scope,
    values: Map<String, Value>,
    options: EditRequest<'_>,
    change: Change,
) -> Result<Report, Failure> {
    let layout = scope.layout().await?;
    let mut by_secret = BTreeMap::<_, (Map<_, _>, Map<_, _>)>::new();
    for (key, value) in values {
        by_secret.entry(layout.secret_for(&key)?).or_default().0.insert(key, value);
    }
    for (key, guard) in options.guard.into_iter().flatten() {
        by_secret.entry(layout.secret_for(key)?).or_default().1.insert(key.clone(), guard.clone());
    }

    let edits = by_secret.iter().map(|(secret, (set, guard))| EditRequest {
        set: Some(set),
        guard: (!guard.is_empty()).then_some(guard),
        references: options.references,
        replace_references: options.replace_references,
        ..edit(EditAction::Patch, secret)
    });
    change.apply(scope, edits.collect()).await
}

pub async fn unset(args: Unset, session: &Session) -> Result<Report, Failure> {
    let Unset { keys, scope, change } = args;
    let remove = async |scope: &Scope| {
        let layout = scope.layout().await?;
        let mut by_secret = BTreeMap::new();
        for key in keys {
            // Remove the key from all named secrets that have it. Otherwise `run` would fall back to the value in
            // an earlier secret, which was overridden until now.
            for secret in layout.require(&key)? {
                by_secret
                    .entry(secret)
                    .or_insert_with(|| edit(EditAction::Patch, secret))
                    .remove
                    .push(key.clone());
            }
        }
        change.apply(scope, by_secret.into_values().collect()).await
    };
    scope.enter(session, remove).await
}

pub async fn rollback(args: KeyRollback, session: &Session) -> Result<Report, Failure> {
    let KeyRollback { key, version, scope, change } = args;
    let roll_back = async |scope: &Scope| {
        let layout = scope.layout().await?;
        let is_present = layout.has(&key);
        // With several secrets, only the history can tell which of them once had a removed key.
        let is_located = is_present || read::former_holders(layout).len() <= 1;
        let (secret, version) = if version.is_some() && is_located {
            // The history is not needed here, and a proposer may not be allowed to read it.
            (layout.secret_for(&key)?, version)
        } else {
            let (secret, history) = read::changes(scope, &key).await?;
            if version.is_none()
                && let Some(rename) = history.differences.first().and_then(|last| last.renamed.clone())
            {
                let back =
                    EditRequest { key: rename.to, to: rename.from, ..edit(EditAction::Rename, secret) };
                return change.apply(scope, vec![back]).await;
            }

            let is_new = is_present && history.differences.first().map(read::kind) == Some("added");
            if is_new && version.is_none() {
                return Err(Failure::refused(format!(
                    "the last change added {key} to {}, so there is no previous value. To undo it, use 'conclave unset'. \
                     For an older value, add -version",
                    layout.shown()
                )));
            }
            (secret, version.or_else(|| history.differences.first()?.from.as_ref()?.version))
        };

        if version.is_none() {
            return Err(Failure::refused(format!(
                "{} keeps no earlier value of {key}: set a new one",
                layout.shown()
            )));
        }
        let roll_back_key = EditRequest { version, keys: vec![key], ..edit(EditAction::Rollback, secret) };
        change.apply(scope, vec![roll_back_key]).await
    };
    scope.enter(session, roll_back).await
}

pub async fn rename(args: KeyRename, session: &Session) -> Result<Report, Failure> {
    let KeyRename { old, new, scope, change } = args;
    let rename = async |scope: &Scope| {
        let layout = scope.layout().await?;
        let secrets = layout.require(&old)?;
        if layout.has(&new) {
            return Err(Failure::refused(format!(
                "{} already has {new}: choose another name",
                layout.shown()
            )));
        }

        let edits = secrets.iter().map(|secret| EditRequest {
            key: old.clone(),
            to: new.clone(),
            ..edit(EditAction::Rename, secret)
        });
        change.apply(scope, edits.collect()).await
    };
    scope.enter(session, rename).await
}

fn edit<'a>(action: EditAction, secret: &str) -> EditRequest<'a> {
    EditRequest { action: action.into(), secret: Some(secret.to_owned()), ..EditRequest::default() }
}
