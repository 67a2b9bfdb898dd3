//! `conclave project propose` and `promote`, and the diff of a change.
//!
//! The server names only keys. Stored values are fetched by ordinary reads, so that the audit log shows who has seen them.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use conclave_api::kv::{EditAction, ProposedEdit, ProposedValues};
use conclave_api::teams::{
    Approval, ApprovalState, ChangeOutcome, ChangeRequest, ChangeResult, ChangeRow, EditRequest, ProjectList,
    WARNING_LEFT_ALONE,
};
use conclave_client::{Answer, Client, Request};
use conclave_proto::key_name;
use conclave_schema::{Encode, Response};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use conclave_toolkit::mount::{Kind, Location};
use serde_json::Value;

use super::api;
use crate::command::common::destination::{Destination, check_data_files};
use crate::command::common::pages::{cell, counted};
use crate::command::key::guard;
use crate::command::kv::{diff, references};
use crate::command::trimmed;
use crate::input;
use crate::output::Report;
use crate::question;
use crate::terminal::printable;

#[derive(Args)]
#[command(group(ArgGroup::new("whole").conflicts_with_all(["data", "remove", "replace", "references"])))]
pub struct Propose {
    /// The environment, for its secret "app", or another secret in it
    #[arg(value_name = "PROJECT/ENV[/SECRET]")]
    target: String,
    /// Keys to set: key=value, key=@file, key=-, @file or -
    #[arg(value_name = "DATA")]
    data: Vec<String>,
    /// Keys to remove, separated by commas
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    remove: Vec<String>,
    /// Remove all keys that are not given
    #[arg(long, conflicts_with = "remove")]
    replace: bool,
    /// The values refer to other secrets
    #[arg(long)]
    references: bool,
    /// Delete the current version; -rollback brings it back
    #[arg(long, group = "whole")]
    delete: bool,
    /// Write an earlier or deleted version as the newest
    #[arg(long, value_name = "VERSION", group = "whole")]
    rollback: Option<u64>,
    /// Roll back only these keys, separated by commas
    #[arg(long, value_delimiter = ',', requires = "rollback")]
    keys: Vec<String>,
    /// Rename a key
    #[arg(long, value_name = "OLD=NEW", group = "whole")]
    rename: Option<String>,
    /// Permanently remove a version
    #[arg(long, value_name = "VERSION", group = "whole")]
    destroy: Option<u64>,
    /// Begin the secret's rotation, ahead of its schedule
    #[arg(long, group = "whole")]
    rotate: bool,
    /// Retire the previous value, which the last rotation replaced
    #[arg(long, group = "whole")]
    confirm_rotation: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
pub struct Promote {
    /// The environment that has the values, such as orders/staging
    #[arg(value_name = "PROJECT/FROM")]
    source: String,
    /// The environment that gets them, such as prod. It keeps the keys that FROM lacks
    to: String,
    /// Only this secret [default: all; with -keys, "app"]
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    /// Only these keys, separated by commas. They replace the values that TO has
    #[arg(long, value_delimiter = ',')]
    keys: Vec<String>,
    /// Only the keys that TO lacks. This is the default, except with -keys
    #[arg(long)]
    missing: bool,
    /// Also replace the values that TO has, hosts and passwords too
    #[arg(long, conflicts_with = "missing")]
    overwrite: bool,
    /// Print the values in the diff
    #[arg(long)]
    show_values: bool,
    /// Do not ask for confirmation. A script needs this flag if -overwrite replaces a value
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
struct Options {
    /// The reason, for the approvers
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Break-glass: write at once, without approval. This raises an alert
    #[arg(long, requires = "reason")]
    emergency: bool,
    /// Only show the diff
    #[arg(long)]
    dry_run: bool,
    /// Write even if that does harm, such as locking out a service. For a proposal, its approver decides that
    #[arg(long)]
    force: bool,
}

pub async fn propose(args: Propose, client: &Client) -> Result<Report, Failure> {
    let (project, environment, secret) = split(without_mount(client, &args.target).await?)?;
    let Options { reason, emergency, dry_run, force } = args.options;
    if reason.is_none() && !dry_run {
        return Err(Failure::usage("tell the approvers why: add -reason=TEXT"));
    }

    check_data_files(&args.data, Destination::Environment { project, name: environment }, client).await?;

    let action = match (args.rollback, args.destroy) {
        (Some(_), _) => EditAction::Rollback,
        (_, Some(_)) => EditAction::Destroy,
        _ if args.rename.is_some() => EditAction::Rename,
        _ if args.delete => EditAction::Delete,
        _ if args.rotate => EditAction::Rotate,
        _ if args.confirm_rotation => EditAction::ConfirmRotation,
        _ if args.replace => EditAction::Put,
        _ => EditAction::Patch,
    };
    let set = match action {
        EditAction::Put | EditAction::Patch if args.remove.is_empty() => Some(input::some_data(&args.data)?),
        EditAction::Put | EditAction::Patch => Some(input::data(&args.data)?),
        _ => None,
    };
    let (key, to) = match &args.rename {
        Some(names) => names
            .split_once('=')
            .ok_or_else(|| Failure::usage("give both names of the key: -rename=OLD=NEW"))?,
        None => ("", ""),
    };

    let edit = EditRequest {
        action: action.into(),
        secret: secret.map(str::to_owned),
        version: args.rollback.or(args.destroy),
        set: set.as_ref(),
        remove: args.remove,
        references: args.references.then_some(true),
        keys: args.keys,
        key: key.to_owned(),
        to: to.to_owned(),
        ..EditRequest::default()
    };
    let edits = Value::Array(vec![edit.to_body()]);
    let change = ChangeRequest {
        environment: environment.to_owned(),
        changes: Some(&edits),
        propose: true.into(),
        reason: reason.unwrap_or_default().into(),
        emergency,
        force,
        dry_run,
        ..ChangeRequest::default()
    };

    let (answer, result) = send(client, project, &change).await?;
    Ok(report(&answer, &result, &diff(client, &result.changes, None, false).await?))
}

pub async fn promote(args: Promote, client: &Client) -> Result<Report, Failure> {
    let (project, from, secret) = split(without_mount(client, &args.source).await?)?;
    let to = without_mount(client, &args.to).await?;
    let secret = args.secret.as_deref().or(secret);
    // The target environment may be typed with its project too, as `PROJECT/ENV`.
    let to = match to.split_once('/') {
        Some((named, environment)) if named == project => environment,
        _ => to,
    };

    let promotion = |secret: Option<&str>| EditRequest {
        action: EditAction::Promote.into(),
        secret: secret.map(str::to_owned),
        keys: args.keys.clone(),
        ..EditRequest::default()
    };
    let is_partial = secret.is_some() || !args.keys.is_empty();
    let selected = is_partial.then(|| Value::Array(vec![promotion(secret).to_body()]));

    // A dry run gives the diff to show. The request never relies on the server's default, which is to overwrite in
    // release 0.6.0.
    let adds_only = args.missing || (args.keys.is_empty() && !args.overwrite);
    let change = ChangeRequest {
        environment: to.to_owned(),
        changes: selected.as_ref(),
        from: from.to_owned(),
        missing_only: Some(adds_only),
        dry_run: true,
        ..ChangeRequest::default()
    };
    let (answer, preview) = send(client, project, &change).await?;
    let mut shown = diff(client, &preview.changes, None, args.show_values).await?;
    let Options { reason, emergency, dry_run, force } = args.options;
    if dry_run || preview.changes.is_empty() {
        return Ok(with_keys_left_alone(report(&answer, &preview, &shown), &answer, &answer));
    }

    let is_proposed = preview.needs_approval && !emergency;
    if is_proposed && reason.is_none() {
        return Err(Failure::usage("this change needs approval: add -reason=TEXT to ask for it"));
    }
    // A change that would lock a service out needs no confirmation, because the server refuses it and says why.
    let is_refused = !preview.lockouts.is_empty() && !force && !is_proposed;
    if !is_refused && !args.yes {
        let warnings: Vec<_> =
            answer.warnings().iter().map(|warning| format!("Warning: {warning}\n")).collect();
        let effects = format!("{shown}\n{}", warnings.concat());
        let act = if is_proposed { "Propose this for" } else { "Write this to" };
        let asked = format!("{act} {project}/{to}?");
        if question::would_ask(false) {
            shown.clear();
        }

        // Adding keys destroys nothing, -keys names what it replaces, and a proposal is shown to its approver.
        let replaces_values = preview.changes.iter().any(|row| !row.edit.changed.is_empty());
        if replaces_values && args.keys.is_empty() && !is_proposed {
            question::require_consent(&effects, &asked, false)?;
        } else {
            question::double_check(&format!("{effects}{asked}"), false)?;
        }
    }

    // Pin the versions of the diff, so that the server refuses if a secret has changed since it was shown.
    let pin = |ChangeRow { edit, .. }: &ChangeRow| EditRequest {
        from_version: edit.from_version,
        base_version: Some(edit.base_version),
        ..promotion(Some(&edit.secret))
    };
    let pinned: Value = preview.changes.iter().map(|row| pin(row).to_body()).collect();
    let change = ChangeRequest {
        changes: Some(&pinned),
        dry_run: false,
        propose: is_proposed.into(),
        emergency,
        force,
        reason: reason.unwrap_or_default().into(),
        ..change
    };
    let (last_answer, result) = send(client, project, &change).await?;
    Ok(with_keys_left_alone(report(&last_answer, &result, &shown), &last_answer, &answer))
}

/// Completes the `report` of `answer` with the keys that a promotion leaves alone. Only the `preview` names them all,
/// because the write leaves out the secrets that get no key.
fn with_keys_left_alone(mut report: Report, answer: &Answer, preview: &Answer) -> Report {
    let mut left_alone = preview.warnings();
    left_alone.retain(|warning| warning.starts_with(WARNING_LEFT_ALONE));
    if left_alone.is_empty() {
        return report;
    }

    for warning in left_alone {
        if !answer.warnings().contains(&warning) {
            report.warn(warning);
        }
    }
    report.with_hint("To replace values, name their keys with -keys, or add -overwrite")
}

/// Turns `MOUNT/PROJECT/ENV`, as it is typed for `kv`, into `PROJECT/ENV`. The path stays as it is unless it
/// begins with a project's mount and name.
async fn without_mount<'t>(client: &Client, typed: &'t str) -> Result<&'t str, Failure> {
    let typed = trimmed(typed);
    let [first, second, _] = typed.splitn(3, '/').collect::<Vec<_>>()[..] else { return Ok(typed) };

    let answer = client.send(Request::get(api::API)).await?;
    let projects = ProjectList::from_json(answer.data())?.projects.key_info;
    // A project may have the name of a mount, so `PROJECT/ENV` takes precedence.
    if projects.get(first).is_some_and(|project| project.environments.iter().any(|one| one.name == second)) {
        return Ok(typed);
    }

    let below = projects.iter().find_map(|(name, project)| {
        let rest = typed.strip_prefix(&project.mount)?;
        (rest.split('/').next() == Some(name)).then_some(rest)
    });
    Ok(below.unwrap_or(typed))
}

/// Splits `PROJECT/ENV[/SECRET]` into its parts.
fn split(target: &str) -> Result<(&str, &str, Option<&str>), Failure> {
    let mut parts = trimmed(target).splitn(3, '/');
    let named = parts.next().zip(parts.next());
    let (project, environment) =
        named.ok_or_else(|| Failure::usage("name a project and its environment, such as orders/prod"))?;
    Ok((project, environment, parts.next()))
}

pub async fn send(
    client: &Client,
    project: &str,
    change: &ChangeRequest<'_>,
) -> Result<(Answer, ChangeResult), Failure> {
    let answer =
        client.send(Request::post(format!("sys/projects/{project}/changes"), change.to_body())).await?;
    let result = ChangeResult::from_json(answer.data())?;
    Ok((answer, result))
}

pub fn report(answer: &Answer, change: &ChangeResult, diff: &str) -> Report {
    let secrets = counted(change.changes.len() as u64, "secret");
    let request_id = change.request.as_ref().map(|details| &details.row.request.id);
    let id = cell(&request_id);
    let result = match change.outcome.known() {
        _ if change.changes.is_empty() => "There is nothing to change".to_owned(),
        Some(ChangeOutcome::Proposed) => {
            format!("Proposed as {id}. It is written when a maintainer runs: conclave access approve {id}")
        }
        Some(ChangeOutcome::Written) if request_id.is_none() => format!("Success! Changed {secrets}"),
        Some(ChangeOutcome::Written) => {
            format!("Changed {secrets} without approval, and raised an alert. The request is {id}")
        }
        _ if change.needs_approval => format!("Would change {secrets}, after approval"),
        _ => format!("Would change {secrets}"),
    };

    let mut fields = object(answer.data()).clone();
    fields.insert("id".to_owned(), request_id.to_json());
    let updated: Vec<_> =
        change.updated.iter().map(|what| format!("The rename includes {}\n", cell(what))).collect();
    let shown = format!("{diff}{}\n{result}\n", updated.concat());
    let mut report = Report::answer(answer, shown.trim_start()).with_fields(fields);

    // Only a preview needs warnings about lockouts. After a write, the server sends its own warnings.
    if change.outcome == ChangeOutcome::Preview {
        for lockout in &change.lockouts {
            report.warn(format!("This change needs -force. {lockout}"));
        }
    }
    report
}

/// Formats the changes of `request` as text, or those of a preview if there is no request.
pub async fn diff(
    client: &Client,
    changes: &[ChangeRow],
    request: Option<&Approval>,
    show_values: bool,
) -> Result<String, Failure> {
    // The values of a pending proposal are in no secret yet, so they are read from the request.
    let mut proposed = BTreeMap::new();
    if show_values && let Some(request) = request.filter(|request| request.state == ApprovalState::Pending) {
        let path = format!("sys/projects/{}/requests/{}/values", cell(&request.project), cell(&request.id));
        proposed = ProposedValues::from_json(client.send(Request::get(path)).await?.data())?.values;
    }

    let mut parts = Vec::new();
    for row in changes {
        let edit = &row.edit;
        let mut old = Value::Null;
        let mut new = Value::Null;
        let is_unread =
            !edit.compared && request.is_none_or(|request| request.state == ApprovalState::Pending);
        if show_values && edit.action != EditAction::Destroy {
            // A developer may propose a change of an environment that they cannot read.
            if edit.compared || request.is_some() {
                old = read(client, &edit.path, Some(edit.base_version), is_unread).await?;
            }
            new = match (proposed.get(&edit.secret), &edit.from) {
                (Some(values), _) => values.clone().into(),
                _ if edit.written_version.is_some() => {
                    read(client, &edit.path, edit.written_version, false).await?
                }
                (None, Some(source)) => {
                    as_promoted(read(client, source, edit.from_version, false).await?, edit)
                }
                (None, None) => read(client, &edit.path, edit.version, false).await?,
            };
        }
        parts.push(heading(row) + &diff::field_lines(&edit.to_json(), &old, &new));
    }
    Ok(parts.join("\n"))
}

/// Returns the source's fields as the target gets them: references into the source environment are redirected
/// to the target environment.
fn as_promoted(mut fields: Value, edit: &ProposedEdit) -> Value {
    for one in &edit.promoted_references {
        let Some(Value::String(text)) = fields.get_mut(&one.key) else { continue };
        // An escaped reference, which has a second `$`, is plain text and must not be redirected.
        let [from, to] = [&one.from, &one.to].map(|target| format!("${{{target}}}"));
        let escaped = format!("${from}");
        *text = text.split(&escaped).map(|part| part.replace(&from, &to)).collect::<Vec<_>>().join(&escaped);
    }
    fields
}

/// Reads the keys of a version as they were written, with those that it inherits. Returns null if the version is
/// gone, or if it may not be read and `is_optional` is set.
async fn read(
    client: &Client,
    path: &str,
    version: Option<u64>,
    is_optional: bool,
) -> Result<Value, Failure> {
    let Some(version @ 1..) = version else { return Ok(Value::Null) };
    let path = Location::find(client, None, path).await?.path(Kind::Data);
    match client.send(Request::get(&path).query("version", version.to_string()).query("raw", "true")).await {
        Ok(answer) => Ok(references::with_inherited(client, &answer).await?.into()),
        Err(error) if error.is_missing() => Ok(Value::Null),
        Err(error) if error.is_denied() && is_optional => Ok(Value::Null),
        Err(error) => Err(Failure::at(&path, error)),
    }
}

/// Formats the lines above one secret's diff: its path, the kind of change, and the warnings.
fn heading(row: &ChangeRow) -> String {
    let edit = &row.edit;
    let base = edit.base_version;
    let version = cell(&edit.version);
    let mut notes = vec![match edit.action.known() {
        _ if !edit.rotation.is_empty() => printable(&edit.rotation),
        Some(EditAction::Delete) => format!("delete version {base}"),
        Some(EditAction::Destroy) => format!("destroy version {version} permanently"),
        Some(EditAction::Rotate) => format!("rotate version {base}"),
        Some(EditAction::ConfirmRotation) => {
            "revoke the value that the last rotation has replaced".to_owned()
        }
        Some(EditAction::Rollback) => format!("from version {base} back to {version}"),
        Some(EditAction::Rename) => format!("rename a key of version {base}"),
        _ if base == 0 => "new".to_owned(),
        _ => format!("version {base}"),
    }];

    if let Some(from) = &edit.from {
        notes.push(format!("from {} version {}", printable(from), cell(&edit.from_version)));
    }
    if let Some(written) = edit.written_version {
        notes.push(format!("written as version {written}"));
    }
    if edit.references {
        notes.push("with references".to_owned());
    }
    if !edit.compared && !edit.changed.is_empty() {
        notes.push("values not compared".to_owned());
    }
    if edit.stale {
        notes.push("CHANGED SINCE: this cannot be approved".to_owned());
    }
    if !edit.conflicts.is_empty() {
        notes.push(format!("conflicts: {}", key_name::list(&edit.conflicts)));
    }

    let promoted = edit
        .promoted_references
        .iter()
        .map(|one| format!("  {} refers to {}\n", key_name::shown(&one.key), key_name::visible(&one.to)));
    let guarded = edit.guarded.iter().map(|(key, destination)| {
        format!("  Guarded: {} {}\n", key_name::shown(key), key_name::visible(&guard::describe(destination)))
    });
    let unguarded = edit.unguarded_targets.iter();
    let warnings: Vec<_> = unguarded
        .map(|path| format!("! This secret will follow {}, whose changes need no approval\n", cell(path)))
        .chain(row.warnings.iter().map(|warning| format!("! {}\n", cell(warning))))
        .chain(promoted)
        .chain(guarded)
        .collect();
    format!("{} ({})\n{}", cell(&edit.path), notes.join(", "), warnings.concat())
}
