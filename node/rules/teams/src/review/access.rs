//! `sys/access/who` and `sys/access/of`: who can reach a path, and what somebody can reach.

use conclave_access::policy::{Acl, Caller, Right};
use conclave_access::review::who::Probe;
use conclave_access::review::{reach, who};
use conclave_access::token;
use conclave_api::review::{PathAccess, ReachReport, ReachRequest, ReadableSecrets};
use conclave_kernel::{Context, Error, MountTable, Operation, Reply};
use conclave_kv::Location;
use conclave_kv::references::{self, Rights};
use conclave_kv::search::{Scope, may_name};
use conclave_system::cloud_api::access_key::AccessKey;
use serde_json::{Map, Value};

use super::{ONLY_LISTED, Readable, Reviewer, shared_readable_by};
use crate::sync::{Carrier, carriers};

/// Returns a probe for each way to read or change a path. Only the server knows its routes and engines.
type FindProbes<'a> = &'a dyn Fn(&Context<'_>, &str) -> Result<Vec<Probe>, Error>;

/// Handles `sys/access/who`: lists who can read or change a path, also through replicas and references.
pub fn who_reaches(
    ctx: &mut Context<'_>,
    reviewer: Reviewer<'_>,
    typed: &str,
    fields: &Map<String, Value>,
    find_probes: FindProbes<'_>,
) -> Result<Reply<PathAccess>, Error> {
    let rights = reviewer.rights;
    let mounts = reviewer.credentials.mounts;
    let mut all_probes = find_probes(ctx, typed)?;
    let mut warnings = Vec::new();

    // Readers of a replica can read the same values.
    for replica in replicas(ctx, mounts, typed)? {
        let replica_probes = find_probes(ctx, &replica)?;
        let Some(read) = replica_probes.into_iter().find(|probe| probe.verb == "read") else { continue };
        let name = if may_name(ctx, rights, mounts, &read.right.path) {
            replica.as_str()
        } else {
            "a secret that you may not list"
        };
        warnings.push(format!(
            "Replication keeps the same values in {name}: its readers are shown with read-replica"
        ));
        all_probes.push(Probe { verb: "read-replica", ..read });
    }

    // A preview's service gets keys only from the secrets that its preview refers to.
    for read in all_probes.iter_mut().filter(|probe| matches!(probe.verb, "read" | "read-replica")) {
        read.referrers = references::referring_paths(ctx, mounts, &read.right.path)?;
    }

    let reference_rights = Rights { caller: rights, table: mounts };
    warnings.extend(follow_references(find_probes, ctx, &reference_rights, typed, &mut all_probes)?);

    warnings.extend(sync_notes(ctx, rights, mounts, typed)?);

    let mut reply = who::answer(ctx, reviewer.review(), &all_probes, fields)?;
    match no_secret_warning(ctx, mounts, rights, typed)? {
        Some(warning) => reply.warnings.push(warning),
        None => reply.warnings.extend(warnings),
    }

    let secret = mounts.resolve_secret(typed);
    if let Some(note) = secret.approval_note()
        && may_name(ctx, rights, mounts, secret.present())
    {
        reply.warnings.push(format!("Also for those who may write, {note}"));
    }
    Ok(reply)
}

/// Makes the read probes in `all` depend on the targets of the secret's references. Returns notes about those
/// targets, and about the secrets that refer to this one.
fn follow_references(
    find_probes: FindProbes<'_>,
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    typed: &str,
    all: &mut [Probe],
) -> Result<Vec<String>, Error> {
    let &Rights { caller, table } = rights;
    let mut notes = Vec::new();
    let trial = references::targets(ctx, table, typed)?;
    if trial.is_broken {
        notes.push("One of its references is broken, so reads fail at present".to_owned());
    }

    for target in trial.targets {
        for read in all.iter_mut().filter(|probe| matches!(probe.verb, "read" | "read-replica")) {
            let probes = find_probes(ctx, &target.path)?;
            let found = probes.into_iter().find(|probe| probe.verb == "read");
            read.targets.extend(found.map(|probe| (probe, target.keys.clone())));
        }
        let name = if may_name(ctx, caller, table, &target.data_path) {
            target.path.as_str()
        } else {
            "a secret that you may not list"
        };
        notes.push(format!(
            "It refers to {name}: anybody who may change that target changes this secret too, and anybody \
             who may not read the target has only read-raw, unless the keys are shared"
        ));
    }

    let first_page = Map::from_iter([("limit".to_owned(), 10.into())]);
    let listed = match references::list(ctx, rights, typed, &first_page) {
        // The path is not a secret, or not one that the caller may know of.
        Err(Error::Invalid(_) | Error::Refused(_)) => return Ok(notes),
        listed => listed?,
    };
    let names: Vec<_> = listed.referrers.iter().map(|row| row.path.as_str()).collect();
    if !names.is_empty() {
        let more = if listed.next.is_none() && listed.hidden == 0 { "" } else { " and more" };
        notes.push(format!(
            "Its readers can also get its values through {}{more}. Those with read-key get only the shared keys",
            names.join(", ")
        ));
    }
    Ok(notes)
}

/// Returns a note for each sync that sends values of the secret to a platform.
fn sync_notes(
    ctx: &Context<'_>,
    caller: &Caller,
    table: &MountTable,
    typed: &str,
) -> Result<Vec<String>, Error> {
    if Location::find(table, typed).is_err() {
        return Ok(Vec::new());
    }
    let note = |carrier: Carrier| {
        let is_known =
            caller.acl().could(&Right::new(Operation::Read, format!("{}/syncs", carrier.project.path())));
        let title = if is_known { carrier.title() } else { "a sync that you may not list".to_owned() };
        format!("Its values are also sent by {title}: all who can deploy there can read them")
    };
    Ok(carriers(ctx, typed, None)?.into_iter().map(note).collect())
}

/// Returns the paths of the secret's replicas in other regions.
fn replicas(ctx: &Context<'_>, table: &MountTable, typed: &str) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    if let Ok(location) = Location::find(table, typed) {
        let shown = location.shown();
        location.each_replica(ctx, table, |own, other| {
            if own == shown {
                found.push(other.to_owned());
            }
        })?;
    }
    Ok(found)
}

/// Returns a warning if `typed` is a folder or names no secret. The answer for such a path must not be
/// mistaken for the answer about the secrets that were meant.
fn no_secret_warning(
    ctx: &Context<'_>,
    table: &MountTable,
    caller: &Caller,
    typed: &str,
) -> Result<Option<String>, Error> {
    let Ok(location) = Location::find(table, typed) else { return Ok(None) };
    let request = Map::from_iter([("path".to_owned(), typed.into()), ("limit".to_owned(), 1.into())]);
    let scope = Scope::of(caller, table, &request)?;
    let listed = Readable::find(ctx, &scope, &[Acl::root().into()], &request)?;

    let shown = location.shown();
    Ok(match listed.paths.first() {
        Some(first) if *first == shown => None,
        Some(first) => Some(format!(
            "{shown} is a folder, and rules for what is in it are left out: ask for a secret, such as {first}"
        )),
        None if location.path.is_some_and(|path| path.as_str().starts_with("data/")) => {
            Some(format!("There is no secret {shown} that you may list: write its path without data/"))
        }
        None => Some(format!("There is no secret {shown} that you may list")),
    })
}

/// Handles `sys/access/of`: lists what a principal or credential can reach and, if asked, the secrets that it
/// can read.
pub fn access_of(
    ctx: &mut Context<'_>,
    reviewer: Reviewer<'_>,
    name: &str,
    request: &Map<String, Value>,
    may_list_accessors: bool,
) -> Result<Reply<ReachReport>, Error> {
    let review = reviewer.review();

    // An access key stands for its token, but only for a caller who may know the accessors of tokens.
    let accessor = match AccessKey::load(ctx.view, ctx.barrier, name)? {
        Some(key) if may_list_accessors => Some(token::public_id(ctx.view, ctx.barrier, &key.token)?),
        _ => None,
    };

    let reach = reach::of(ctx, review, accessor.as_deref().unwrap_or(name))?;
    let mut report = ReachReport { principals: reach.rows, readable: None };
    let mut warnings = reach.warnings;

    if ReachRequest::parse(request)?.secrets {
        let scope = Scope::of(reviewer.rights, review.mounts, request)?;
        let Readable { paths, page } = Readable::find(ctx, &scope, &reach.callers, request)?;
        let other_secrets =
            shared_readable_by(ctx, reviewer.credentials, review.acl, &reach.callers, &mut warnings)?;
        report.readable = Some(ReadableSecrets { secrets: paths, page, other_secrets });
        if !review.acl.is_root() {
            warnings.push(ONLY_LISTED.to_owned());
        }
    }
    Ok(Reply { warnings, ..Reply::of(&report) })
}
