//! Finds the denials and second factors that a change would take away as a side effect.
//!
//! A denial names a path, and so does not follow secrets that move. And it belongs to an entity, and so does not follow a
//! login that gets another one.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, Operation};
use conclave_proto::log::Txn;

use super::Review;
use super::policy_set::PolicySet;
use super::preview::Preview;
use super::principal::{Principal, Subjects};
use crate::identity::{self, Alias, ResolvedEntity};
use crate::mfa;
use crate::person::{display_name, has_user};
use crate::policy::iam::Effect;
use crate::policy::{
    Acl, Grant, KV_FOLDERS, PathSet, Pattern, Policy, Right, Segment, name, present_spellings, store,
};
use crate::token::Method;

/// Maximum number of harms that one change reports.
const HARMS_MAX: usize = 10;

/// Returns the harms of moving secrets from the API path `from` to `to`. With `is_folder`, all paths below them move too.
pub fn by_move(
    ctx: &Context<'_>,
    acl: &Acl,
    [from, to]: [&str; 2],
    is_folder: bool,
) -> Result<Vec<Harm>, Error> {
    let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
    let moves = |rest: &Pattern| is_folder || rest.segments().is_empty();
    uncovered(ctx, acl, [&mounts, &mounts], [from, to], &moves)
}

/// Returns the harms of a transaction that moves a mount, gives it versions, or releases a former name in it.
pub fn by_mounts(ctx: &Context<'_>, review: Review<'_>, txn: &Txn) -> Result<Vec<Harm>, Error> {
    let mut harms = Vec::new();
    if !txn.writes.iter().any(|write| Kind::Mounts.matches(&write.key)) {
        return Ok(harms);
    }

    let before = review.mounts;
    let after = MountTable::load(&Preview::new(ctx.view, &txn.writes, None), ctx.barrier)?;
    for old in before.iter() {
        let is_same = |new: &&Mount| new.uuid() == old.uuid();
        let Some(new) = after.find(old.path()).filter(is_same).or_else(|| after.iter().find(is_same)) else {
            continue;
        };

        let gets_versions = new.is_versioned() && !old.is_versioned();
        // A former name also leaves the table when the folder is renamed back to it, which is no release.
        let releases_name = old.record.moved_folders.keys().any(|former| {
            new.moved_to(former).is_none()
                && !new.record.moved_folders.values().any(|present| present == former)
        });
        if new.path() != old.path() || gets_versions || releases_name {
            let to = if gets_versions { format!("{}data/", new.path()) } else { new.path().to_owned() };
            // A rule that was written for the mount with versions is not about one of its present secrets.
            let moves = |rest: &Pattern| match rest.segments() {
                [] => false,
                [Segment::Literal(first), _, ..] if gets_versions => !KV_FOLDERS.contains(&&**first),
                _ => true,
            };
            harms.extend(uncovered(ctx, review.acl, [before, &after], [old.path(), &to], &moves)?);
        }
    }
    Ok(harms)
}

/// Describes each policy that denies paths below `from` which it will not deny below `to`. Only the paths that `moves`
/// accepts count.
///
/// # Errors
/// The caller may not write such a policy, and so may not lift its denial by force either.
fn uncovered(
    ctx: &Context<'_>,
    acl: &Acl,
    [before, after]: [&MountTable; 2],
    [from, to]: [&str; 2],
    moves: &dyn Fn(&Pattern) -> bool,
) -> Result<Vec<Harm>, Error> {
    let mut harms = Vec::new();
    for (name, (policy, _)) in store::denying(ctx)? {
        let kept = denied_patterns(&policy, after);
        let denied = denied_patterns(&policy, before).into_iter().flat_map(|denial| denial.relative_to(from));
        let mut needed = denied.filter(moves).map(|rest| rest.inside(to));
        let Some(open) = needed.find(|paths| !kept.iter().any(|denial| denial.covers(paths))) else {
            continue;
        };

        if !acl.holds(&Right::new(Operation::Write, format!("sys/policies/acl/{name}"))) {
            return Err(Error::refused(
                "a deny would stop applying: ask an administrator to extend it to the new path first",
            ));
        }
        let text =
            format!("A deny of the policy {name} stops applying. First let that policy deny \"{open}\" too");
        harms.push(Harm::new(HarmKind::LiftedSafeguard, text));
    }
    harms.truncate(HARMS_MAX);
    Ok(harms)
}

/// Returns what a policy denies, in all spellings. A template stays as it is written.
fn denied_patterns(policy: &Policy, mounts: &MountTable) -> Vec<Pattern> {
    let written = policy.denying_rules().map(|rule| Pattern::from_plain_text(rule.path.text()));
    written.flat_map(|denial| [vec![denial.clone()], present_spellings(&denial, mounts)]).flatten().collect()
}

/// Returns the harm of a change of groups after which nobody could set up a second factor.
pub fn by_groups(ctx: &mut Context<'_>, txn: &Txn, is_strict: bool) -> Result<Option<Harm>, Error> {
    let preview = Preview::new(ctx.view, &txn.writes, None);
    mfa::enrolment::harm_to_enrolments(ctx, &preview, is_strict)
}

/// Returns the harms of a transaction that deletes or merges entities, or takes aliases from them.
pub fn by_identities(ctx: &mut Context<'_>, review: Review<'_>, txn: &Txn) -> Result<Vec<Harm>, Error> {
    let mut changed = Vec::new();
    for write in txn.writes.iter().filter(|write| Kind::Entity.matches(&write.key)) {
        let Some(record) = ctx.view.get(&write.key)? else { continue };
        let id = ctx.barrier.open(&write.key, &record.sealed)?.path;
        let found = ResolvedEntity::load(ctx.view, ctx.barrier, &id)?;
        // An entity that blocks a leaver's logins is deleted in order to let them in again.
        let found = found.filter(|old| old.entity.id == id && !identity::offboard::is_blocking(&old.entity));
        if let Some(old) = found {
            changed.push((Arc::new(old), mfa::has_second_factor(ctx, &id)?));
        }
    }

    let preview = Preview::new(ctx.view, &txn.writes, None);
    let later = &Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
    let mut comparison =
        Comparison { ctx: later, review, policies: PolicySet::default(), subjects: Subjects::default() };
    let mut harms = Vec::new();
    for (old, had_second_factor) in &changed {
        if let Some(loss) = comparison.loss(old, *had_second_factor)? {
            let name = display_name(&old.entity);
            let text = format!(
                "{name:?} {loss}. To end their access, run: conclave identity offboard {}",
                old.entity.id
            );
            harms.push(Harm::new(HarmKind::LiftedSafeguard, text));
        }
    }
    harms.truncate(HARMS_MAX);
    Ok(harms)
}

/// Compares entities with what takes their place. `ctx` has the state after the change.
struct Comparison<'a, 'c> {
    ctx: &'a Context<'c>,
    review: Review<'a>,
    policies: PolicySet,
    subjects: Subjects,
}

impl Comparison<'_, '_> {
    /// Says which safeguard of `old` stops applying, as the end of a message.
    fn loss(&mut self, old: &Arc<ResolvedEntity>, had_second_factor: bool) -> Result<Option<String>, Error> {
        let ctx = self.ctx;
        let same_id = ResolvedEntity::load(ctx.view, ctx.barrier, &old.entity.id)?.map(Arc::new);
        let merged_into = same_id.filter(|new| new.entity.id != old.entity.id);
        let mut successors = Vec::from_iter(merged_into.iter().map(|new| (None, Some(Arc::clone(new)))));
        for alias in &old.entity.aliases {
            let owner = identity::entity_by_alias(ctx, &alias.mount_accessor, &alias.name)?
                .map(|found| found.value.id);
            if owner.as_ref() != Some(&old.entity.id) && self.can_log_in(alias)? {
                let new =
                    owner.map(|id| ResolvedEntity::load(ctx.view, ctx.barrier, &id)).transpose()?.flatten();
                successors.push((Some(alias), new.map(Arc::new)));
            }
        }

        for (alias, new) in successors {
            let entity = new.as_ref().map(|new| &new.entity);
            let is_held_back =
                |one: &ResolvedEntity| one.policies.iter().any(|policy| policy == name::HELD_BACK);
            let is_locked_out = |one: &ResolvedEntity| one.entity.disabled || is_held_back(one);
            if is_locked_out(old) && !new.as_deref().is_some_and(is_locked_out) {
                return Ok(Some("is locked out, and can work again".to_owned()));
            }
            if had_second_factor && !entity.map_or(Ok(false), |new| mfa::has_second_factor(ctx, &new.id))? {
                return Ok(Some("loses their second factor, and keeps their login".to_owned()));
            }
            if let Some(policy) = self.lost_denial(old, alias, new)? {
                return Ok(Some(format!("is no longer denied what the policy {policy} denies")));
            }
        }
        Ok(None)
    }

    fn can_log_in(&self, alias: &Alias) -> Result<bool, Error> {
        match self.review.mounts.iter_shown().find(|mount| mount.accessor() == alias.mount_accessor) {
            Some(mount) if Method::of(mount) == Some(Method::Userpass) => {
                has_user(self.ctx, mount, &alias.name)
            }
            mount => Ok(mount.is_some()),
        }
    }

    /// Returns a policy of `old` whose denial stops applying. In a merge, which has no `alias`, every denial counts. When an alias
    /// leaves, its logins lose the entity's rights too, so a rule counts only if they are then allowed what it denies.
    fn lost_denial(
        &mut self,
        old: &Arc<ResolvedEntity>,
        alias: Option<&Alias>,
        new: Option<Arc<ResolvedEntity>>,
    ) -> Result<Option<String>, Error> {
        let ctx = self.ctx;
        let kept = BTreeSet::from_iter(new.iter().flat_map(|new| &new.policies));
        let mut loses_rule = false;
        for name in old.policies.iter().filter(|name| !kept.contains(name) && !name::is_generated(name)) {
            let Some(named) = store::named(ctx.view, ctx.barrier, name)? else { continue };
            let mut statements = named.policy.document.iter().flat_map(|document| &document.statements);
            let has_rule = named.policy.denying_rules().next().is_some();
            if statements.any(|statement| statement.effect == Effect::Deny) || (has_rule && alias.is_none()) {
                return Ok(Some(name.clone()));
            }
            loses_rule |= has_rule;
        }
        let Some(alias) = alias.filter(|_| loses_rule) else { return Ok(None) };

        let mount = self.review.mounts.iter().find(|mount| mount.accessor() == alias.mount_accessor);
        for login in self.review.principals_of(ctx, &mut self.subjects, old)? {
            if !login.mount.is_empty() && Some(login.mount.as_str()) != mount.map(Mount::path) {
                continue;
            }
            self.policies.add_for(ctx, &login)?;
            let before = self.policies.compile(&login, ctx.now_ms);
            let own_policies = if login.mount.is_empty() { Vec::new() } else { login.own_policies };
            let successor = Principal { identity: new.clone(), own_policies, ..login };
            self.policies.add_for(ctx, &successor)?;
            let after = self.policies.compile(&successor, ctx.now_ms);
            if let Some((_, policy)) = refusals(&before, &after, Acl::find).next() {
                return Ok(Some(policy.to_string()));
            }
        }
        Ok(None)
    }
}

/// Returns the paths that `strict` denies and that `lax` allows by the rule that `choose` picks, each with a policy that denies them.
pub(super) fn refusals<'a>(
    strict: &'a Acl,
    lax: &'a Acl,
    choose: for<'l> fn(&'l Acl, &str, Operation) -> Option<&'l Grant>,
) -> impl Iterator<Item = (String, &'a Arc<str>)> {
    strict.denials().filter_map(move |denial| {
        let head = denial.pattern.head();
        let mut allowing = lax.grants_near([head.as_str()]).filter(|grant| !grant.capabilities.denies());
        allowing.find_map(|grant| {
            let paths = PathSet::new(&denial.pattern).intersection(&PathSet::new(&grant.pattern))?;
            let example = paths.example();
            let operation = if example.ends_with('/') { Operation::List } else { Operation::Read };
            choose(lax, &example, operation)
                .filter(|rule| !rule.capabilities.denies() && !rule.capabilities.is_empty())?;
            let deciding = strict.find(&example, operation)?;
            let source = deciding.sources.iter().find(|source| source.capabilities.denies())?;
            Some((paths.text(), &source.policy))
        })
    })
}
