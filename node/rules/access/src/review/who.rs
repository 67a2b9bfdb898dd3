//! `sys/access/who`: everybody who may do something at a path, and by which rule.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_api::review::{AccessVerdict, CitedRule, PagePosition, PathAccess, PrincipalAccess};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::{Context, Error, Operation, Reply};
use serde_json::{Map, Value};

use super::policy_set::{Memo, PolicySet};
use super::{Review, owned};
use crate::policy::iam::{Effect, Profile, Truth};
use crate::policy::{Acl, Caller, Capability, Policy, Right, Rule, Scope, Source, shared_key};

/// One way to act on a path, with the verb that reports use for it. Several probes may have the same verb.
pub struct Probe {
    pub verb: &'static str,
    pub right: Right,
    pub scope: Scope,
    /// The reads that the secret's references lead to, with the keys that they use. A caller who lacks one of
    /// them gets the secret only with its references unresolved.
    pub targets: Vec<(Probe, BTreeSet<String>)>,
    /// The API paths of the secrets whose references lead to this secret, or `None` if they are not known.
    pub referrers: Option<Vec<String>>,
    /// The secret's guarded keys. A share of one lets its holder use it.
    pub guarded_keys: Vec<String>,
}

pub fn answer(
    ctx: &Context<'_>,
    review: Review<'_>,
    probes: &[Probe],
    request: &Map<String, Value>,
) -> Result<Reply<PathAccess>, Error> {
    let mut page = SortedPage::parse(request)?;
    let all =
        || probes.iter().chain(probes.iter().flat_map(|probe| &probe.targets).map(|(target, _)| target));
    let mut paths: Vec<String> = all().map(|probe| probe.right.path.to_lowercase()).collect();
    paths.extend(probes.iter().flat_map(|probe| &probe.referrers).flatten().map(|path| path.to_lowercase()));
    let policies = PolicySet::load(ctx, |policy| policy.document.is_some() || may_matter(policy, &paths))?;
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let has_statements = policies.has_statements()
        || all().filter_map(|probe| probe.scope.question()).any(|asked| asked.resource.policy.is_some());

    let mut verdicts = Memo::new();
    let hidden = review.each_possible_principal(ctx, &mut |principal| {
        if principal.is_disabled() {
            return Ok(());
        }
        let mut fingerprint = policies.fingerprint(&principal);
        let profile =
            if has_statements { Some(principal.profile(ctx, review.mounts, &settings)?) } else { None };
        fingerprint.extend(profile.as_ref().map(Profile::fingerprint));
        let build_row = || {
            let acl = Arc::new(policies.compile(&principal, ctx.now_ms));
            let caller = Caller::new(acl, profile.unwrap_or_default(), Arc::clone(&settings), ctx.now_ms);
            row(review, &caller, probes, principal.stands_for_many())
        };
        if let Some(verdict) = verdicts.get_or_compute(fingerprint, build_row) {
            page.add(principal.key(), || PrincipalAccess {
                principal: principal.shown(),
                verdict: verdict.clone(),
            });
        }
        Ok(())
    })?;

    let Rows { rows, total, next } = page.into_rows();
    let report = PathAccess { principals: rows, page: PagePosition { total, next } };
    Ok(Reply { warnings: hidden.into_iter().collect(), ..Reply::of(&report) })
}

/// Whether a rule of the policy may match one of the paths, whatever its templates stand for. Only a rule
/// that matches can change a decision.
pub(super) fn may_matter(policy: &Policy, paths: &[String]) -> bool {
    policy.rules.iter().any(|rule| rule_may_matter(rule, paths))
}

pub(super) fn rule_may_matter(rule: &Rule, paths: &[String]) -> bool {
    // A denial may apply to other paths than it names: by another spelling, or to the other folders of KV v2.
    if rule.capabilities.denies() {
        return true;
    }

    let text = rule.path.text();
    let text = shared_key::split(text).map_or(text, |(secret, _)| secret);
    let text = shared_key::inherited_path(text).unwrap_or(text);
    let head = text[..text.find(['+', '*', '{']).unwrap_or(text.len())].trim_end_matches('/').to_lowercase();
    paths.iter().any(|path| path.starts_with(&head))
}

/// Reports what one caller may do, and by which rules and statements; `None`: none of them grants or denies
/// anything at the path.
fn row(
    review: Review<'_>,
    caller: &Caller,
    probes: &[Probe],
    stands_for_many: bool,
) -> Option<AccessVerdict> {
    let mut may = Vec::new();
    let mut may_if_template_fits = Vec::new();
    let mut sources = Vec::new();
    let mut is_denied = false;
    let mut has_conditions = false;
    let acl = caller.acl();
    let mut statements = Vec::new();

    for Probe { verb, right, scope, targets, referrers, guarded_keys } in probes {
        let verdict = caller.decide(&right.access(), scope);
        let is_granted = verdict.is_by_rule();
        let grant = verdict.grant;

        for cited in &verdict.statements.cited {
            let has_effect = cited.statement.effect == Effect::Deny || verdict.obstacle.is_none();
            // A denial for everybody would otherwise list everybody, also those who never had the right.
            if has_effect && (verdict.granted() != Truth::No || cited.is_own_denial()) {
                push_new(&mut statements, review.statement(cited));
            }
        }
        if verdict.statements.denied == Truth::Yes {
            is_denied = true;
            continue;
        }

        let denies = grant.is_some_and(|grant| grant.capabilities.denies());
        if verdict.is_possible() {
            let may_follow = |(target, keys): &(Probe, BTreeSet<String>)| {
                let verdict = caller.decide(&target.right.access(), &target.scope);
                verdict.is_possible()
                    || keys.iter().all(|key| verdict.key_share(&target.right.path, key).is_some())
                    || (stands_for_many && acl.void().iter().any(|source| would_grant(source, &target.right)))
            };
            push_new(&mut may, if targets.iter().all(may_follow) { *verb } else { "read-raw" });
            has_conditions |= !verdict.is_allowed();
        } else if matches!(*verb, "read" | "read-replica") {
            let named = acl.named_keys().filter(|(path, _)| *path == right.path);
            let mut inheritance = verdict.key_share(&right.path, shared_key::ANY_INHERITED);
            if inheritance.is_some() && !could_read_referrer(acl, referrers.as_deref()) {
                inheritance = None;
            }
            for share in named.filter_map(|(path, key)| verdict.key_share(path, key)).chain(inheritance) {
                push_new(&mut may, "read-key");
                sources.extend(&share.sources);
            }
            let is_named = |key: &String| acl.named_keys().any(|named| named == (&*right.path, &**key));
            let is_shared = |key: &String| is_named(key) && verdict.key_share(&right.path, key).is_some();
            if guarded_keys.iter().any(|key| inheritance.is_some() || is_shared(key)) {
                push_new(&mut may, "use-key");
            }
        }

        // Cite the rules that have decided, and those that would grant for some value of their templates.
        is_denied |= denies;
        if let Some(grant) = grant
            && (is_granted || denies || verdict.fails_by_conditions())
        {
            for source in &grant.sources {
                push_new(&mut sources, source);
            }
        }
        if stands_for_many && !is_granted {
            for source in acl.void().iter().filter(|source| would_grant(source, right)) {
                push_new(&mut may_if_template_fits, *verb);
                push_new(&mut sources, source);
            }
        }
    }

    if sources.is_empty() && statements.is_empty() && !acl.is_root() {
        return None;
    }

    may_if_template_fits.retain(|verb| !may.contains(verb));
    let mut rules: Vec<_> = sources.into_iter().map(|source| review.rule(source)).collect();
    rules.extend(statements);
    if acl.is_root() {
        rules.push(CitedRule::only_policy("root"));
    }
    rules.dedup();
    Some(AccessVerdict {
        may: owned(may),
        may_if_template_fits: owned(may_if_template_fits),
        denied: is_denied,
        conditions: has_conditions,
        rules,
    })
}

/// Whether the caller might read one of a secret's referrers. The right to inherit a secret's keys is of no use
/// without such a referrer.
fn could_read_referrer(acl: &Acl, referrers: Option<&[String]>) -> bool {
    let Some(referrers) = referrers else { return true };
    referrers
        .iter()
        .any(|path| acl.has_statements() || acl.could(&Right::new(Operation::Read, path.as_str())))
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// Whether a rule grants the right for some values of its templates.
pub(super) fn would_grant(source: &Source, right: &Right) -> bool {
    let has = |capability| source.capabilities.has(capability);
    if !has(Capability::needed(right.operation, right.creates))
        || (right.needs_sudo && !has(Capability::Sudo))
    {
        return false;
    }

    let (stem, is_glob) =
        source.path.strip_suffix('*').map_or((source.path.as_str(), false), |stem| (stem, true));
    let mut segments = stem.split('/').peekable();
    let mut parts = right.path.split('/');
    while let Some(segment) = segments.next() {
        let Some(part) = parts.next() else { return false };
        let is_open = is_glob && segments.peek().is_none();
        let fits = match segment.split_once("{{") {
            Some((before, _)) => part.starts_with(before),
            None if is_open => part.starts_with(segment),
            None => segment == "+" || segment == part,
        };
        if !fits {
            return false;
        }
    }
    is_glob || parts.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::testing::acl;

    #[test]
    fn a_template_may_fit_only_where_the_rest_of_its_rule_matches() {
        let acl = acl(&[r#"path "kv/+/team-{{identity.entity.name}}/*" { capabilities = ["read"] }"#]);
        let fits = |operation, path: &str| would_grant(&acl.void()[0], &Right::new(operation, path));
        assert!(fits(Operation::Read, "kv/data/team-a/db") && fits(Operation::Read, "kv/x/team-b/c/d"));
        for path in ["kv/data/team-a", "kv/data/hr/db", "other/data/team-a/db"] {
            assert!(!fits(Operation::Read, path), "{path}");
        }
        assert!(!fits(Operation::Delete, "kv/data/team-a/db"));
    }
}
