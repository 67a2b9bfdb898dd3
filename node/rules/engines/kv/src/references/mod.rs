//! Answers questions about references between secrets: what refers to a secret, what it refers to, and which
//! events its change causes.
//!
//! `v2/expansion.rs` expands and checks references, and `v2/referrers.rs` keeps their index.

pub mod earlier;

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};

use conclave_access::policy::{Access, Acl, Caller};
use conclave_api::kv::{ReferencesRequest, Referrer, SecretReferences};
use conclave_kernel::backend::read_rights::ReadRights;
use conclave_kernel::crypto::Kind;
use conclave_kernel::event::Announcement;
use conclave_kernel::finding::Finding;
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, Operation, ResolvedPath};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};

use crate::reference_syntax::{self, format_target};
use crate::rights::{self, Place};
use crate::statements;
use crate::store::{Location, Secret};
pub use crate::v2::expansion::Trial;
use crate::v2::expansion::{self, DEPTH_MAX, InheritedKeys, Origin};
use crate::v2::reference_target::{self, Target, present_path};
use crate::v2::{Meta, referrers};
use crate::whole::WholeSecret;
use crate::wiped::WipedValue;

/// Maximum number of referrers that get an event of their own for one change.
const EVENTS_MAX: usize = 5_000;
/// Maximum number of referrers that a review of access looks at.
const REFERRING_PATHS_MAX: usize = 256;
/// Maximum number of findings for one mount.
const FINDINGS_MAX: usize = 100;

/// Decides which targets of references a `Caller` may read or resolve.
pub struct Rights<'a> {
    pub caller: &'a Caller,
    pub table: &'a MountTable,
}

impl ReadRights for Rights<'_> {
    fn mounts(&self) -> &MountTable {
        self.table
    }

    fn may_read(&self, ctx: &Context<'_>, path: &ResolvedPath<'_>) -> Result<bool, Error> {
        let read = Access::at(Operation::Read, path);
        let scope = statements::scope(ctx, self.caller, path, &read, None)?;
        Ok(self.caller.decide(&read, &scope).is_allowed())
    }

    fn may_resolve(&self, ctx: &Context<'_>, key: &ResolvedPath<'_>) -> Result<bool, Error> {
        let Some(name) = key.key() else { return Ok(false) };
        let read = Access::at(Operation::Read, key);
        let scope = statements::scope(ctx, self.caller, key, &read, None)?;
        let is_shared = self.caller.decide(&read, &scope).key_share(key.present(), name).is_some();
        if is_shared {
            ctx.view.note_shared_key(key.present(), name);
        }
        Ok(is_shared)
    }
}

/// The index of referrers, across all mounts.
pub(crate) struct Referrers<'t> {
    table: &'t MountTable,
    mounts: Vec<&'t Mount>,
}

impl<'t> Referrers<'t> {
    pub(crate) fn load(ctx: &Context<'_>, table: &'t MountTable) -> Result<Self, Error> {
        Ok(Self { table, mounts: referrers::mounts(ctx, table)? })
    }

    /// Calls `visit` with each readable secret that refers to `target`, and with the present path of the
    /// secret that it names. References to former paths of `target` count too.
    pub(crate) fn each(
        &self,
        ctx: &Context<'_>,
        (target, is_recursive): (&str, bool),
        mut visit: impl FnMut(Secret<'t>, &str) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        for &mount in &self.mounts {
            for target in self.table.former_paths(target).iter().map(String::as_str).chain([target]) {
                referrers::each(ctx, mount, (target, is_recursive), |path, named| {
                    ctx.view.spend(4)?;
                    match Secret::find(ctx, mount, path)? {
                        Some(referrer) if referrer.readable_version(ctx.now_ms).is_some() => {
                            visit(referrer, &present_path(self.table, named))
                        }
                        _ => Ok(Continue(())),
                    }
                })?;
            }
        }
        Ok(())
    }

    /// Returns the secrets that refer to `target`, directly or through other secrets. Returns `None` if there
    /// are more than `count_max`.
    fn reaching(
        &self,
        ctx: &Context<'_>,
        target: String,
        count_max: usize,
    ) -> Result<Option<Vec<Secret<'t>>>, Error> {
        let mut seen = BTreeSet::from([target.clone()]);
        let mut level = vec![target];
        let mut found = Vec::new();

        // Search breadth first, as deep as references may be nested.
        for _ in 0..DEPTH_MAX {
            for target in std::mem::take(&mut level) {
                self.each(ctx, (&target, false), |referrer, _| {
                    if seen.insert(referrer.shown()) {
                        level.push(referrer.shown());
                        found.push(referrer);
                    }
                    Ok(if found.len() > count_max { Break(()) } else { Continue(()) })
                })?;
                if found.len() > count_max {
                    return Ok(None);
                }
            }
        }
        Ok(Some(found))
    }
}

/// Returns the API paths of the secrets that refer to the secret at `data_path`, directly or through other
/// secrets. Returns `None` if there are too many. No rights are checked.
pub fn referring_paths(
    ctx: &Context<'_>,
    table: &MountTable,
    data_path: &str,
) -> Result<Option<Vec<String>>, Error> {
    let Some(target) = table.resolve_path(data_path).path_of_values() else { return Ok(Some(Vec::new())) };
    let found = Referrers::load(ctx, table)?.reaching(ctx, target, REFERRING_PATHS_MAX)?;
    let to_data_path =
        |referrer: &Secret<'_>| format!("{}data/{}", referrer.mount.path(), referrer.path.as_str());
    Ok(found.map(|referrers| referrers.iter().map(to_data_path).collect()))
}

/// Whether a response may name the secret, because the caller may list it or read it.
fn may_know(caller: &Caller, place: Place<'_>) -> bool {
    rights::may_name(caller, place) || rights::may_read(caller, place, "data")
}

/// Whether the secret exists, and a response to this caller may name it.
pub fn is_known(ctx: &Context<'_>, rights: &Rights<'_>, typed: &str) -> Result<bool, Error> {
    Ok(find(ctx, rights.table, typed)?.is_some_and(|found| may_know(rights.caller, (&found).into())))
}

/// Whether the secret exists, and a response to this caller may name its keys.
pub fn are_keys_known(ctx: &Context<'_>, rights: &Rights<'_>, typed: &str) -> Result<bool, Error> {
    let found = find(ctx, rights.table, typed)?;
    Ok(found.is_some_and(|found| {
        ["subkeys", "data"].iter().any(|folder| rights::may_read(rights.caller, &found, folder))
    }))
}

/// Whether the caller may read the values of a secret.
pub fn are_values_known(ctx: &Context<'_>, rights: &Rights<'_>, typed: &str) -> Result<bool, Error> {
    Ok(find(ctx, rights.table, typed)?.is_some_and(|found| rights::may_read(rights.caller, &found, "data")))
}

/// Whether a statement denies the caller the secret's value, whatever the unknown facts of the request are.
pub fn is_certainly_denied(ctx: &Context<'_>, rights: &Rights<'_>, typed: &str) -> Result<bool, Error> {
    let Some((mount, path)) = rights.table.resolve(typed) else { return Ok(false) };
    let data = format!("{}data/{path}", mount.path());
    let path = rights.table.resolve_path(&data);
    let read = Access::at(Operation::Read, &path);
    let scope = statements::scope(ctx, rights.caller, &path, &read, None)?;
    Ok(rights.caller.decide(&read, &scope).is_certainly_denied())
}

/// `sys/secrets/references/PATH`: lists the secrets that refer to a path, and those that the secret at the
/// path refers to.
pub fn list(
    ctx: &Context<'_>,
    &Rights { caller, table }: &Rights<'_>,
    typed: &str,
    request: &Map<String, Value>,
) -> Result<SecretReferences, Error> {
    let location = Location::find(table, typed)?;
    let is_recursive = ReferencesRequest::parse(request)?.recursive;
    let mount = location.mount;
    let own = find(ctx, table, typed)?;

    let may_know_path = |path: SecretPath| -> Result<bool, Error> {
        let found = Secret::find(ctx, mount, path.clone())?;
        Ok(may_know(caller, Place::new(mount, &path, found.as_ref())))
    };

    // For a folder, the made-up name `-` stands for any secret in it.
    if !may_know_path(location.join(if is_recursive { "-" } else { "" })?)? {
        return Err(Error::refused(format!(
            "permission denied: this needs the right to list or read {}",
            location.shown()
        )));
    }

    // If the caller may not know one of a reference's two secrets, the reference is counted as hidden.
    let mut page = SortedPage::parse(request)?;
    let mut hidden = 0;
    Referrers::load(ctx, table)?.each(ctx, (&location.shown(), is_recursive), |referrer, target| {
        let below = crate::path_to_change(target.trim_prefix(mount.path()))?;
        if may_know(caller, (&referrer).into()) && may_know_path(below)? {
            page.add(format!("{} {target}", referrer.shown()), || Referrer {
                path: referrer.shown(),
                target: target.to_owned(),
            });
        } else {
            hidden += 1;
        }
        Ok(Continue(()))
    })?;

    // The secret's own targets are part of its value, so only its readers get them.
    let readable =
        own.filter(|own| own.readable_version(ctx.now_ms).is_some() && rights::may_read(caller, own, "data"));
    let meta = readable.and_then(|own| own.meta);
    let refers_to = meta.iter().flat_map(|meta| meta.targets(meta.current())).map(str::to_owned).collect();

    let Rows { rows, total, next } = page.into_rows();
    Ok(SecretReferences { harms: None, refers_to, referrers: rows, hidden, total, next })
}

/// Finds the secret at a path as `kv get` takes it. A path that can name no secret gives `None`.
pub(crate) fn find<'t>(
    ctx: &Context<'_>,
    table: &'t MountTable,
    typed: &str,
) -> Result<Option<Secret<'t>>, Error> {
    match Location::find(table, typed) {
        Ok(Location { mount, path: Some(path) }) => Secret::find(ctx, mount, path),
        _ => Ok(None),
    }
}

/// Tries to read a secret's current version with these rights.
fn try_secret(ctx: &Context<'_>, rights: &Rights<'_>, secret: &Secret<'_>) -> Result<Trial, Error> {
    let has_references = |number: &u64| secret.meta.as_ref().is_some_and(|meta| meta.has_references(*number));
    let Some(number) = secret.readable_version(ctx.now_ms).filter(has_references) else {
        return Ok(Trial::default());
    };
    let origin = Origin { mount: secret.mount, path: &secret.path, is_current: true };
    expansion::try_read(ctx, rights, origin, &secret.value(ctx, &secret.details()?, number)?)
}

/// Returns the targets that a read of `typed` needs, in the order in which the read meets them. No rights are
/// checked.
pub fn targets(ctx: &Context<'_>, table: &MountTable, typed: &str) -> Result<Trial, Error> {
    let Some(secret) = find(ctx, table, typed)? else { return Ok(Trial::default()) };
    try_secret(ctx, &Rights { caller: &Acl::root().into(), table }, &secret)
}

/// A preview is an environment that inherits from a parent, whose secrets its service may not read directly. Returns
/// the path and the name of each key that the caller gets only through such an inheritance.
pub(crate) fn inherited_keys(ctx: &Context<'_>, rights: &Rights<'_>) -> Result<InheritedKeys, Error> {
    let mut keys = InheritedKeys::new();
    if !rights.caller.acl().inherits_keys() {
        return Ok(keys);
    }

    for mount in referrers::mounts(ctx, rights.table)? {
        Location { mount, path: None }.each(ctx, None, |secret| {
            if has_targets(&secret) && rights::could_read(rights.caller, &secret) {
                match expansion::inherited_keys(ctx, rights, (secret.mount, &secret.path)) {
                    // A damaged secret gives no keys, and must not prevent an offboarding.
                    Err(Error::Corrupt(_)) => {}
                    found => keys.extend(found?),
                }
            }
            Ok(Continue(()))
        })?;
    }
    keys.retain(|(_, key)| key != reference_syntax::ALL_KEYS);
    Ok(keys)
}

/// Returns an event for each secret that a change of a target reaches, directly or through other secrets.
/// Returns `None` if there are too many.
///
/// The events do not name the target, because their subscribers may have no right to know it.
pub fn events<'t>(
    ctx: &Context<'_>,
    table: &'t MountTable,
    event_type: &str,
    data_path: &str,
) -> Result<Option<Vec<(&'t Mount, Announcement)>>, Error> {
    let operation = event_type.split_once('/').unwrap_or_default().1;
    // A patch is also reported as a write, so the patch's own event is not passed on.
    if operation.ends_with("-patch") {
        return Ok(Some(Vec::new()));
    }

    let Some(target) = table.resolve_path(data_path).path_of_values() else { return Ok(Some(Vec::new())) };
    let event_type = match operation {
        "write" | "data-write" | "undelete" => "kv-v2/data-write".to_owned(),
        // The event gets a type of its own, so that a tool that mirrors the referrer does not take the referrer for
        // deleted.
        _ => format!("kv-v2/reference-{operation}"),
    };

    let Some(referrers) = Referrers::load(ctx, table)?.reaching(ctx, target, EVENTS_MAX)? else {
        return Ok(None);
    };
    let mut events = Vec::new();
    for referrer in referrers {
        let event_type = event_type.clone();
        let path = format!("data/{}", referrer.path.as_str());
        let versions = referrer.meta.map(|meta| (meta.current(), meta.oldest_version));
        let event = Announcement { event_type, data_path: path.clone(), path, versions, name: None };
        events.push((referrer.mount, event));
    }
    Ok(Some(events))
}

fn has_targets(secret: &Secret<'_>) -> bool {
    secret.meta.as_ref().is_some_and(|meta| meta.targets(meta.current()).next().is_some())
}

/// Whether `txn` gives a secret a target that it did not have. This decrypts no record.
pub fn adds_target(txn: &Txn) -> bool {
    txn.writes.iter().any(|write| write.value.is_some() && Kind::KvReference.matches(&write.key))
}

/// Calls `visit` with each secret at or below `typed` that has targets.
pub fn each_with_targets(
    ctx: &Context<'_>,
    table: &MountTable,
    typed: &str,
    mut visit: impl FnMut(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    let Ok(folder) = Location::find(table, typed) else { return Ok(()) };
    folder.each(ctx, None, |secret| {
        if has_targets(&secret) {
            visit(&secret.shown())?;
        }
        Ok(Continue(()))
    })?;
    Ok(())
}

/// Checks that the caller may use the targets of all versions of a copied secret, and the targets of those
/// targets. A copy is a write, so it needs the same rights.
pub(crate) fn check_copy(
    ctx: &Context<'_>,
    caller: &Caller,
    secret: &Secret<'_>,
    whole: &WholeSecret,
    to: &Mount,
) -> Result<(), Error> {
    let Some(meta) = secret.meta.as_ref().filter(|meta| !meta.references.is_empty()) else { return Ok(()) };
    if !to.is_versioned() && meta.has_references(meta.current()) {
        return Err(Error::invalid(format!(
            "{} has references, which need a mount with versions: choose another target",
            secret.shown()
        )));
    }

    let rights = Rights { caller, table: &MountTable::load(ctx.view, ctx.barrier)? };

    // `to_check` has the JSON texts whose references are still to be checked.
    let with_references = whole.versions.iter().filter(|(number, _)| meta.has_references(**number));
    let mut to_check: Vec<_> = with_references.map(|(_, json)| json.clone()).collect();
    let mut checked_references = BTreeSet::new();
    let mut loaded_paths = BTreeSet::new();
    while let Some(json) = to_check.pop() {
        let fields = WipedValue::parse(&json)?;
        for reference in reference_syntax::references(&fields.0) {
            if reference.path.is_empty() || !checked_references.insert(format_target(reference)) {
                continue;
            }

            let Target { mount, path, is_readable, .. } =
                match reference_target::locate(ctx, &rights, reference) {
                    // The target's mount does not exist, but may be restored next.
                    Err(Error::Invalid(_)) => continue,
                    Ok(Target { is_inherited: true, .. }) => {
                        return Err(reference_target::unreadable(reference.path));
                    }
                    located => located?,
                };
            if is_readable
                && loaded_paths.insert(reference.path.to_owned())
                && let Some(target) = Secret::find(ctx, mount, path)?.filter(has_targets)
                && let Some(number) = target.meta.as_ref().map(Meta::current)
                && target.stored_versions().contains(&number)
            {
                to_check.push(target.read(ctx, number)?);
            }
        }
    }
    Ok(())
}

/// Returns a harm if the copy of a secret still refers to the folder that is being copied.
pub(crate) fn copy_harm(secret: &Secret<'_>, source: &Location<'_>) -> Option<Harm> {
    let meta = secret.meta.as_ref()?;
    let folder = format!("{}/", source.shown().trim_end_matches('/'));
    let target = meta.targets(meta.current()).find(|target| format!("{target}/").starts_with(&folder))?;
    let text = format!(
        "The copy of {} still refers to {target}, and not to the copy of that secret. Between the environments of a \
         project, a promotion adapts references",
        secret.shown()
    );
    Some(Harm::new(HarmKind::WrongValue, text))
}

/// Reports the secrets of a mount that nobody can read, because one of their references is broken.
pub(crate) fn findings(ctx: &Context<'_>, table: &MountTable, mount: &Mount) -> Result<Vec<Finding>, Error> {
    let root = Rights { caller: &Acl::root().into(), table };
    let mut findings = Vec::new();
    if referrers::mounts(ctx, table)?.iter().all(|other| other.uuid() != mount.uuid()) {
        return Ok(findings);
    }

    Location { mount, path: None }.each(ctx, None, |secret| {
        if try_secret(ctx, &root, &secret)?.is_broken {
            let problem = format!("{} cannot be read, because one of its references is broken", secret.shown());
            let remedy = "'conclave kv get' names the reference. Restore its target, or correct it with 'conclave kv edit'";
            let finding = Finding::new("broken-reference", problem, remedy);
            findings.push(finding.about(format!("{}metadata/{}", mount.path(), secret.path.as_str())));
        }
        Ok(if findings.len() < FINDINGS_MAX { Continue(()) } else { Break(()) })
    })?;
    Ok(findings)
}

/// Whether the secret certainly has no such key. A secret that inherits may get the key from its parent, so
/// it never counts.
pub fn lacks_key(ctx: &Context<'_>, table: &MountTable, typed: &str, key: &str) -> Result<bool, Error> {
    let Some(secret) = find(ctx, table, typed)? else { return Ok(false) };
    let Some(number) = secret.readable_version(ctx.now_ms) else { return Ok(false) };
    let fields = WipedValue::parse(&secret.read(ctx, number)?)?;
    Ok(fields.0.get(key).is_none() && fields.0.get(reference_syntax::ALL_KEYS).is_none())
}

#[cfg(test)]
mod tests;
