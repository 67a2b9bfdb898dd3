//! Keeps statements in IAM's language tied to the principals that they name: records the names that pass to
//! other holders, and finds the statements that match nothing. `policy/iam/binding.rs` explains generations.
//!
//! Changes are detected in the transaction's writes, so this covers every route.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::crypto::Kind;
use conclave_kernel::mount::AUTH_PREFIX;
use conclave_kernel::object::Source;
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, Operation, Plan, stored};
use conclave_proto::log::{Txn, Write};
use serde::Serialize;

use crate::identity::{self, ResolvedEntity};
use crate::policy::iam::binding::{self, CLUSTER, FormerNames, Name};
use crate::policy::iam::{Attachment, Bindings, Document, Effect, Statement};
use crate::policy::{Acl, Right, store};
use crate::review::preview::Preview;
use crate::token::{Method, role};

/// A restore keeps these records, because it must not bind a released name to the policies that named its
/// former holder.
pub const RECORDS: RecordType =
    RecordType::new(Kind::PrincipalName, "generations of names", Class::Derived(Merge::Union));

/// Maximum number of former names that are kept for one holder, and of former holders for one name.
const FORMER_MAX: usize = 64;
const WARNINGS_MAX: usize = 10;

/// Names, each with the ID of its holder. The ID is empty for users and roles, which cannot be renamed.
type HeldNames = BTreeSet<(Name, String)>;

/// Adds to `txn` the records of the names that it releases or takes. Adds harms and warnings to the reply for the caller, whose
/// rights are `acl`.
///
/// If `is_undo`, the users and roles that `txn` creates are deleted ones that come back, not new holders.
pub fn follow(
    ctx: &mut Context<'_>,
    acl: &Acl,
    mounts: &MountTable,
    Plan { txn, reply }: &mut Plan,
    is_undo: bool,
) -> Result<(), Error> {
    let touches = |kind: Kind| txn.writes.iter().any(|write| kind.matches(&write.key));
    let may_move_regions = touches(Kind::Mounts) || touches(Kind::CloudApis);
    let may_rename = may_move_regions || touches(Kind::EntityName);
    if !may_rename
        && !touches(Kind::TokenRole)
        && !Method::ALL.map(Method::subject_kind).into_iter().any(touches)
    {
        return Ok(());
    }

    // Compare the names that are held before and after the transaction.
    let Context { view, barrier, now_ms, agreed_ms, .. } = *ctx;
    let preview = Preview::new(view, &txn.writes, None);
    let before = held_names(ctx, &txn.writes)?;
    let regions_before = if may_move_regions { Some(regions(ctx)?) } else { None };
    let later = Context { view: &preview, barrier, now_ms, agreed_ms, rng: &mut *ctx.rng };
    let after = held_names(&later, &txn.writes)?;

    let mut released = Vec::new();
    let mut is_renamed = false;
    for (name, holder) in before.difference(&after) {
        let lives_on = !holder.is_empty() && holder_exists(&later, holder)?;
        is_renamed |= lives_on;
        // Logins make entities with random names, which nobody else will get.
        if lives_on || !matches!(name, Name::Entity(name) if name.starts_with("entity_")) {
            released.push((name, holder));
        }
    }

    // Report the statements that match something now, but will not after the transaction.
    let regions_differ = may_move_regions && Some(regions(&later)?) != regions_before;
    if is_renamed || regions_differ {
        let matched = statement_matches(&later)?;
        let mounts_after = MountTable::load(&preview, barrier)?;
        // Nothing is left to protect in a mount that was disabled.
        let is_disabled =
            |uuid: &str| by_uuid(mounts, uuid).is_some() && by_uuid(&mounts_after, uuid).is_none();
        let lost = statement_matches(ctx)?
            .into_iter()
            .filter(|found| !matched.contains(found) && !is_disabled(&found.target));
        let (allowing, denying): (Vec<_>, Vec<_>) = lost.partition(|found| found.allows);
        reply.warnings.extend(unmatched_texts(acl, mounts, allowing.into_iter()));
        let lifted = unmatched_texts(acl, mounts, denying.into_iter()).into_iter();
        reply.harms.extend(lifted.map(|text| Harm::new(HarmKind::LiftedSafeguard, text)));
    }

    // Only resource policies are bound to generations.
    if !binding::is_in_use(mounts) {
        return Ok(());
    }
    if regions_differ {
        reply.warnings.push(
            "The ARNs of secrets change, so a resource policy that allows by a full ARN may no longer match: \
             'conclave doctor' lists such policies"
                .to_owned(),
        );
    }

    let taken = after.difference(&before).filter(|(_, holder)| !is_undo || !holder.is_empty());
    reply.warnings.extend(put_generations(ctx, txn, &released, taken)?);
    Ok(())
}

/// Begins new generations for the names of a new user and their entity, so that no earlier resource policy
/// applies to them, not even one that was written for somebody who did not exist yet.
pub fn detach_names(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    mount: &Mount,
    user: &str,
) -> Result<(), Error> {
    if !binding::is_in_use(mounts) {
        return Ok(());
    }
    for name in [Name::Entity(user.to_owned()), Name::Subject(format!("{}/{user}", mount.uuid()))] {
        let mut generations = name.generations(ctx)?;
        generations.releases = generations.releases.saturating_add(1);
        generations.since = generations.releases;
        put(ctx, txn, &name.key(), &generations)?;
    }
    Ok(())
}

/// Writes the generations of the names that are released or taken. Returns a warning if a name has passed to
/// somebody else.
fn put_generations<'n>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    released: &[(&Name, &String)],
    taken: impl Iterator<Item = &'n (Name, String)>,
) -> Result<Option<String>, Error> {
    let mut changed = BTreeMap::new();
    let mut warning = None;

    for &(name, holder) in released {
        let mut generations = name.generations(ctx)?;
        if !holder.is_empty() {
            let mut former = binding::former_names(ctx, holder)?;
            let range = generations.since..=generations.releases;
            let append = |list: &mut FormerNames, text: &str| {
                list.push((text.to_owned(), range.clone()));
                list.drain(..list.len().saturating_sub(FORMER_MAX));
            };
            append(&mut former, name.text());
            append(&mut generations.holders, holder);
            put(ctx, txn, holder, &former)?;
        }
        generations.releases = generations.releases.saturating_add(1);
        changed.insert(name.key(), generations);
    }

    for (name, holder) in taken {
        let mut generations = changed.remove(&name.key()).map_or_else(|| name.generations(ctx), Ok)?;
        if generations.since == generations.releases {
            // Nothing has to be written. But the view may be outdated, and the name may have been taken and
            // released since, so require the record.
            require(ctx, txn, &name.key())?;
            continue;
        }
        if generations.holders.last().is_none_or(|(last, _)| last != holder) {
            let text = "This name has had another holder. Resource policies from that time grant nothing to \
                the new holder until they are written again: 'conclave doctor' lists them";
            warning = Some(text.to_owned());
        }
        generations.since = generations.releases;
        changed.insert(name.key(), generations);
    }

    changed.iter().try_for_each(|(path, generations)| put(ctx, txn, path, generations))?;
    Ok(warning)
}

/// Requires that the record at `path` is unchanged, and returns its key.
fn require(ctx: &Context<'_>, txn: &mut Txn, path: &str) -> Result<Vec<u8>, Error> {
    let key = binding::record_key(ctx, path);
    txn.require(key.clone(), ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision));
    Ok(key)
}

fn put(ctx: &mut Context<'_>, txn: &mut Txn, path: &str, value: &impl Serialize) -> Result<(), Error> {
    let key = require(ctx, txn, path)?;
    stored::put(ctx, txn, &key, path, value, 0)
}

/// Returns the names that the records at the keys of `writes` hold in the view of `ctx`.
fn held_names(ctx: &Context<'_>, writes: &[Write]) -> Result<HeldNames, Error> {
    let mut held = HeldNames::new();
    for write in writes {
        let path = || -> Result<Option<String>, Error> {
            let Some(record) = ctx.view.get(&write.key)? else { return Ok(None) };
            Ok(Some(ctx.barrier.open(&write.key, &record.sealed)?.path))
        };

        if Kind::Mounts.matches(&write.key) {
            let mounts = MountTable::load(ctx.view, ctx.barrier)?;
            let logins = mounts.iter().filter(|mount| mount.is_auth());
            held.extend(
                logins.map(|mount| (Name::Mount(mount.own_path().to_owned()), mount.uuid().to_owned())),
            );
        } else if Kind::CloudApis.matches(&write.key) {
            let account = CloudApis::load(ctx.view, ctx.barrier)?.value.aws_account_id.clone();
            held.insert((Name::Account(account), CLUSTER.to_owned()));
        } else if Kind::Entity.matches(&write.key) {
            let entity = path()?.map(|id| identity::entity(ctx, &id)).transpose()?.flatten();
            held.extend(entity.map(|found| (Name::Entity(found.value.name), found.value.id)));
        } else if Kind::TokenRole.matches(&write.key) {
            held.extend(path()?.map(|name| (Name::TokenRole(name), String::new())));
        } else if Kind::MappedUser.matches(&write.key) {
            // An LDAP or GitHub user exists in another system, so deleting this record does not release their name.
        } else if Method::ALL.into_iter().any(|method| method.subject_kind().matches(&write.key)) {
            held.extend(path()?.map(|name| (Name::Subject(name), String::new())));
        }
    }
    Ok(held)
}

fn by_uuid<'m>(mounts: &'m MountTable, uuid: &str) -> Option<&'m Mount> {
    mounts.iter().find(|mount| mount.uuid() == uuid)
}

fn holder_exists(ctx: &Context<'_>, holder: &str) -> Result<bool, Error> {
    Ok(holder == CLUSTER
        || ResolvedEntity::load(ctx.view, ctx.barrier, holder)?.is_some()
        || by_uuid(&*MountTable::load_shared(ctx.view, ctx.barrier)?, holder).is_some())
}

/// Returns the cluster's account ID, and the region of each mount by the mount's UUID.
fn regions(ctx: &Context<'_>) -> Result<(String, BTreeMap<String, String>), Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mounts = MountTable::load(ctx.view, ctx.barrier)?;
    let region =
        |mount: &Mount| Some((mount.uuid().to_owned(), settings.region_of(mount.path())?.to_owned()));
    Ok((settings.aws_account_id.clone(), mounts.iter().filter_map(region).collect()))
}

/// A statement of a caller's policy, and one thing that it matches.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Match {
    allows: bool,
    policy: String,
    statement: usize,
    /// The uuid of a mount, or a principal.
    target: String,
}

/// Returns the mounts and principals that each statement of the callers' policies matches.
fn statement_matches(ctx: &Context<'_>) -> Result<BTreeSet<Match>, Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mounts = MountTable::load(ctx.view, ctx.barrier)?;
    let mut all = BTreeSet::new();
    for policy in store::names(ctx.view, ctx.barrier, ctx.now_ms)? {
        let Some(named) = store::named(ctx.view, ctx.barrier, &policy)? else { continue };
        for statement in named.policy.document.iter().flat_map(|document| &document.statements) {
            let reached = mounts.iter().filter(|mount| statement.reaches(&settings, mount));
            let mut targets: Vec<_> = reached.map(|mount| mount.uuid().to_owned()).collect();
            for principal in statement.principal_names() {
                if exists(ctx, &mounts, &principal, None)? {
                    targets.push(principal);
                }
            }

            let allows = statement.effect == Effect::Allow;
            let statement = statement.number;
            all.extend(targets.into_iter().map(|target| Match {
                allows,
                policy: policy.clone(),
                statement,
                target,
            }));
        }
    }
    Ok(all)
}

/// Describes the matches that are lost. A caller who may not list policies gets only their number.
fn unmatched_texts(acl: &Acl, mounts: &MountTable, mut lost: impl Iterator<Item = Match>) -> Vec<String> {
    let may_list = acl.could(&Right::new(Operation::List, "sys/policies/acl/"));
    let warning = |Match { allows, policy, statement, target }| {
        let effect = if allows { "Allow" } else { "Deny" };
        let target =
            by_uuid(mounts, &target).map_or(target, |mount| format!("the secrets of {}", mount.path()));
        format!(
            "Statement {statement} ({effect}) of the policy {policy} no longer matches {target}: correct that policy"
        )
    };

    let mut warnings: Vec<_> =
        lost.by_ref().take(if may_list { WARNINGS_MAX } else { 0 }).map(warning).collect();
    let others: BTreeSet<_> = lost.map(|found| (found.policy, found.statement)).collect();
    if !others.is_empty() {
        warnings.push(format!(
            "Statements that no longer match, and are not named here: {}. See 'conclave doctor'",
            others.len()
        ));
    }
    warnings
}

/// Splits a principal's name into the path of a login mount, without `auth/`, and the user or role that the
/// principal may mean.
fn split_login<'a>(settings: &'a CloudApis, kind: &str, name: &'a str) -> Option<(&'a str, &'a str)> {
    match name.rfind('/') {
        Some(slash) => Some(name.split_at(slash + 1)),
        None => (kind == "role").then_some((settings.aws_web_identity_mount.as_str(), name)),
    }
}

/// Binds the names in a resource policy that replaces the text `earlier`, which may be empty. A released name
/// that is in both policies keeps its old binding as long as nobody else has taken the name. So editing a
/// policy does not open it to a future holder of that name.
pub fn bind(
    ctx: &Context<'_>,
    earlier: &str,
    document: &Document,
    bindings: &mut Bindings,
) -> Result<(), Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mounts = MountTable::load(ctx.view, ctx.barrier)?;
    let kept =
        Document::parse(earlier, Attachment::Secret).map(|earlier| names_in(&settings, &mounts, &earlier));
    let kept = kept.unwrap_or_default();

    for name in names_in(&settings, &mounts, document) {
        let releases = name.generations(ctx)?.releases;
        if releases > 0 && !(kept.contains(&name) && name.tenure(ctx)?.is_meant_by(bindings)) {
            bindings.insert(name.key(), releases);
        }
    }
    Ok(())
}

fn names_in(settings: &CloudApis, mounts: &MountTable, document: &Document) -> Vec<Name> {
    let mut names = Vec::new();
    for principal in document.statements.iter().flat_map(Statement::principal_names) {
        let Some((kind, name)) = principal.split_once('/') else { continue };
        names.push(if kind == "role" {
            Name::TokenRole(name.to_owned())
        } else {
            Name::Entity(name.to_owned())
        });
        if let Some((path, subject)) = split_login(settings, kind, name) {
            names.push(Name::Mount(path.to_owned()));
            let mount = mounts.find(&format!("{AUTH_PREFIX}{path}"));
            names.extend(mount.map(|mount| Name::Subject(format!("{}/{subject}", mount.uuid()))));
        }
    }
    names
}

/// Whether a principal such as `user/kim` means anybody. Without `bindings`, only the name is compared, not
/// its generation.
fn exists(
    ctx: &Context<'_>,
    mounts: &MountTable,
    principal: &str,
    bindings: Option<&Bindings>,
) -> Result<bool, Error> {
    let Some((kind, text)) = principal.split_once('/') else { return Ok(false) };
    let is_meant = |name: &Name| {
        bindings.map_or(Ok::<_, Error>(true), |bindings| Ok(name.tenure(ctx)?.is_meant_by(bindings)))
    };
    let former_holder = |name: &Name| -> Result<Option<String>, Error> {
        let mut holders = name.generations(ctx)?.holders.into_iter();
        let found = bindings
            .and_then(|bindings| holders.find(|(_, range)| name.during(range.clone()).is_meant_by(bindings)));
        Ok(found.map(|(holder, _)| holder))
    };
    let is_stored = |key: Vec<u8>| Ok::<_, Error>(ctx.view.stamp(&key)?.is_some());

    let is_found = if kind == "role" {
        is_stored(role::key(ctx.barrier, text))? && is_meant(&Name::TokenRole(text.to_owned()))?
    } else {
        let name = Name::Entity(text.to_owned());
        let id = former_holder(&name)?.unwrap_or_else(|| text.to_owned());
        (identity::entity_by_name(ctx, text)?.is_some() && is_meant(&name)?)
            || ResolvedEntity::load(ctx.view, ctx.barrier, &id)?.is_some()
            || is_stored(ctx.barrier.key(Kind::AccessKey, [text]))?
    };
    if is_found {
        return Ok(true);
    }

    // Without a path, a name may be that of a user or role of any mount.
    let (path, subject) = text.split_at(text.rfind('/').map_or(0, |slash| slash + 1));
    let mount_name = Name::Mount(path.to_owned());
    let subject = subject.to_lowercase();
    let moved = former_holder(&mount_name)?;
    for mount in mounts.iter() {
        let Some(method) = Method::of(mount) else { continue };
        if method.has_roles() != (kind == "role") {
            continue;
        }

        let is_its_mount = path.is_empty()
            || moved.as_deref() == Some(mount.uuid())
            || (mount.own_path() == path && is_meant(&mount_name)?);
        if is_its_mount
            && (is_stored(ctx.barrier.key(method.subject_kind(), [mount.uuid(), subject.as_str()]))?
                || (method.maps_groups() && !path.is_empty()))
            && is_meant(&Name::Subject(format!("{}/{subject}", mount.uuid())))?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the resources and principals that the resource policy of a secret in `mount` refers to.
pub fn secret_references(
    ctx: &Context<'_>,
    mounts: &MountTable,
    mount: &Mount,
    text: &str,
    bindings: &Bindings,
) -> Result<Vec<Reference>, Error> {
    let Ok(document) = Document::parse(text, Attachment::Secret) else { return Ok(Vec::new()) };
    references(ctx, mounts, &document, Some((mount, bindings)))
}

/// Returns the resources and principals that a caller's stored policy refers to, each with the policy's API
/// path.
pub fn policy_references(
    ctx: &Context<'_>,
    mounts: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let named = store::named(ctx.view, ctx.barrier, source.sealed_path)?;
    let Some(document) = named.and_then(|named| named.policy.document.clone()) else { return Ok(Vec::new()) };
    let path = format!("sys/policies/acl/{}", source.sealed_path);
    Ok(references(ctx, mounts, &document, None)?.into_iter().map(|found| (path.clone(), found)).collect())
}

fn references(
    ctx: &Context<'_>,
    mounts: &MountTable,
    document: &Document,
    secret: Option<(&Mount, &Bindings)>,
) -> Result<Vec<Reference>, Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mut found = Vec::new();
    for statement in &document.statements {
        let reaches = match secret {
            // A denial in a secret's resource policy applies whatever the secret's ARN is.
            Some((mount, _)) => statement.effect == Effect::Deny || statement.reaches(&settings, mount),
            None => {
                !statement.is_about_secrets()
                    || mounts.iter().any(|mount| statement.reaches(&settings, mount))
            }
        };
        found.push(Reference::object("resource", format!("that of statement {}", statement.number), reaches));
        for principal in statement.principal_names() {
            let exists = exists(ctx, mounts, &principal, secret.map(|(_, bindings)| bindings))?;
            found.push(Reference::object("principal", principal, exists));
        }
    }
    Ok(found)
}
