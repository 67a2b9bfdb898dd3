//! Finds whose rights change when a folder moves: rules for the old path no longer apply to it, and rules for
//! the new path do.

use std::collections::BTreeSet;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, View};

use super::Review;
use super::gains::{describe, holder_of};
use super::policy_set::{Memo, PolicySet};
use super::principal::{Principal, PrincipalKind};
use super::who::{may_matter, would_grant};
use crate::policy::{Caller, Policy, Right, Scope, store};

/// Maximum number of differences that a report names.
const NAMED_MAX: usize = 10;

/// One request at its old path in the old state, and at its new path in the new one.
pub type MovedRequest = [(Right, Scope); 2];

/// Returns the paths that rules name below these folders, each with a leading slash. The rules may be meant
/// for secrets that do not exist yet.
pub fn named_suffixes(ctx: &Context<'_>, folders: &[String]) -> Result<BTreeSet<String>, Error> {
    let mut suffixes = BTreeSet::new();
    for name in store::names(ctx.view, ctx.barrier, ctx.now_ms)? {
        let Some(named) = store::named(ctx.view, ctx.barrier, &name)? else { continue };
        for pattern in named.policy.rules.iter().map(|rule| rule.path.text()) {
            for folder in folders {
                let mut segments = pattern.split('/');
                if folder.split('/').all(|own| segments.next().is_some_and(|its| its == own || its == "+")) {
                    suffixes.insert(segments.flat_map(|segment| ["/", segment]).collect());
                }
            }
        }
    }
    Ok(suffixes)
}

/// Describes whose access to these requests differs after the move, with the differences of policies first.
/// `ctx` has the old state.
pub fn differences(
    ctx: &mut Context<'_>,
    after: &dyn View,
    review: Review<'_>,
    requests: &[MovedRequest],
) -> Result<Vec<String>, Error> {
    let paths = BTreeSet::from_iter(requests.iter().flatten().map(|(right, _)| right.path.to_lowercase()));
    let paths = Vec::from_iter(paths);
    let matters = |policy: &Policy| policy.document.is_some() || may_matter(policy, &paths);
    let new = PolicySet::load(&Context { view: after, rng: &mut *ctx.rng, ..*ctx }, matters)?;
    let ctx = &*ctx;
    let old = PolicySet::load(ctx, matters)?;

    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mut questions = requests.iter().flatten().filter_map(|(_, scope)| scope.question());
    let has_statements = old.has_statements() || questions.any(|asked| asked.resource.policy.is_some());

    let mut verdicts = Memo::new();
    let mut found = Vec::new();
    let mut compare = |principal: Principal| {
        if found.len() > NAMED_MAX {
            return Ok(());
        }
        let mut fingerprint = old.fingerprint(&principal) + &new.fingerprint(&principal);
        if has_statements {
            fingerprint += &principal.profile(ctx, review.mounts, &settings)?.fingerprint();
        }
        let judge = || {
            let [before, after] =
                [&old, &new].map(|set| set.caller(ctx, &principal, (review.mounts, &settings)));
            let callers = [before?, after?];
            Ok::<_, Error>(requests.iter().find_map(|request| difference(&callers, request)))
        };
        let verdict = verdicts.result(fingerprint, judge).clone()?;
        found.extend(verdict.map(|verdict| format!("{}: {verdict}", describe(&principal))));
        Ok(())
    };

    store::names(ctx.view, ctx.barrier, ctx.now_ms)?.iter().try_for_each(|name| compare(holder_of(name)))?;
    review.each_principal(ctx, &PrincipalKind::NAMED, &mut compare)?;
    if let Some(last) = found.get_mut(NAMED_MAX) {
        "more policies, users, roles, groups or entities".clone_into(last);
    }
    Ok(found)
}

fn difference(callers: &[Caller; 2], request: &MovedRequest) -> Option<String> {
    let [(was_allowed, was_denied), (is_allowed, is_denied)] = [0, 1].map(|at| {
        let (right, scope) = &request[at];
        let acl = callers[at].acl();
        let verdict = callers[at].decide(&right.access(), scope);
        let by_template = acl.void().iter().any(|source| would_grant(source, right));
        ((verdict.allowed(), by_template), verdict.is_denied() || acl.denies(&right.path, right.operation))
    });

    let [(old, _), (new, _)] = request;
    if is_allowed > was_allowed {
        Some(format!("access is gained at {}", new.path))
    } else if is_allowed < was_allowed {
        Some(format!("access is lost at {}", new.path))
    } else if was_denied && !is_denied {
        Some(format!("the denial of {} does not cover {}", old.path, new.path))
    } else {
        (is_denied && !was_denied).then(|| format!("{} is denied", new.path))
    }
}
