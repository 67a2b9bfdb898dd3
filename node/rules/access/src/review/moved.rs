//! Finds whose rights change when a folder is renamed: rules that allow the old path no longer apply to it, and rules
//! for the new path do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, View};

use super::Review;
use super::gains::{describe, policy_holder};
use super::policy_set::{Memo, PolicySet};
use super::principal::{Principal, PrincipalKind};
use super::who::{rule_may_matter, would_grant};
use crate::memory::Meter;
use crate::policy::{Caller, CompiledPolicy, Named, Policy, Right, Rule, Scope, name, store};

/// Maximum number of differences that a report names.
const NAMED_MAX: usize = 10;

/// One request at its old path in the old state, and at its new path in the new one.
pub type MovedRequest = [(Right, Scope); 2];

/// Returns, for each of these folders, the rest of each rule's path that lies below it, with a leading slash.
/// The rules may be meant for secrets that do not exist yet.
pub fn named_suffixes(
    ctx: &Context<'_>,
    folders: &[String],
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    let mut suffixes = BTreeMap::<String, BTreeSet<String>>::new();
    for name in store::names(ctx.view, ctx.barrier, ctx.now_ms)? {
        let Some(named) = store::named(ctx.view, ctx.barrier, &name)? else { continue };
        for pattern in named.policy.rules.iter().map(|rule| rule.path.text()) {
            for folder in folders {
                let mut segments = pattern.split('/');
                if folder.split('/').all(|own| segments.next().is_some_and(|its| its == own || its == "+")) {
                    let suffix = segments.flat_map(|segment| ["/", segment]).collect();
                    suffixes.entry(folder.clone()).or_default().insert(suffix);
                }
            }
        }
    }
    Ok(suffixes)
}

/// Cuts policies down to the rules that concern some paths. Most policies are then equal, so that their holders
/// need to be judged only once.
struct Excerpts<'a> {
    /// The paths, in lower case.
    paths: &'a [String],
    known: Vec<(Policy, Arc<CompiledPolicy>)>,
}

impl Excerpts<'_> {
    /// Loads a policy, and puts its excerpt into `set`.
    fn add(&mut self, ctx: &Context<'_>, name: &str, set: &mut PolicySet) -> Result<(), Error> {
        let Some(named) = store::named(ctx.view, ctx.barrier, name)? else { return Ok(()) };
        if name == name::ROOT {
            set.insert(&named);
            return Ok(());
        }

        let Policy { rules, only_paths, document } = &*named.policy;
        let concerned = rules.iter().filter(|rule| rule_may_matter(rule, self.paths));
        let excerpt = Policy {
            rules: concerned.map(|rule| Rule { line: 0, comment: None, ..rule.clone() }).collect(),
            only_paths: only_paths.clone(),
            document: document.clone(),
        };

        // The rules of projects count for less, and a denial depends on the mounts of its state.
        let is_generated = name::is_generated(name);
        let is_equal = |(other, one): &&(Policy, Arc<CompiledPolicy>)| {
            *other == excerpt
                && one.expires_ms == named.expires_ms
                && name::is_generated(&one.name) == is_generated
        };
        if let Some((_, equal)) = self.known.iter().find(is_equal).filter(|_| named.mounts.is_none()) {
            set.substitute(&named, Arc::clone(equal));
            return Ok(());
        }

        let prefix = if is_generated { name::GENERATED_PREFIX } else { "" };
        let stand_in = Named {
            name: format!("{prefix}excerpt-{}", self.known.len()).into(),
            policy: Arc::new(excerpt.clone()),
            ..named.clone()
        };
        let compiled = Arc::new(CompiledPolicy::new(&stand_in, &Meter::default()));
        set.substitute(&named, Arc::clone(&compiled));
        self.known.push((excerpt, compiled));
        Ok(())
    }
}

/// Returns the policies that concern `paths`, in the state of `ctx` and in `after`.
fn concerned_policies(
    ctx: &mut Context<'_>,
    after: &dyn View,
    paths: &[String],
) -> Result<[PolicySet; 2], Error> {
    let mut excerpts = Excerpts { paths, known: Vec::new() };
    let mut old = PolicySet::default();
    let mut names = store::names(ctx.view, ctx.barrier, ctx.now_ms)?;
    for name in &names {
        excerpts.add(ctx, name, &mut old)?;
    }

    // Only the policies that the move writes, and those that deny, are parsed a second time.
    let before = ctx.view;
    let later = Context { view: after, rng: &mut *ctx.rng, ..*ctx };
    let mut new = old.clone();
    names.extend(store::names(after, later.barrier, later.now_ms)?);
    for name in BTreeSet::from_iter(names) {
        let key = store::key(later.barrier, &name);
        if old.denies(&name) || before.stamp(&key)? != after.stamp(&key)? {
            new.remove(&name);
            excerpts.add(&later, &name, &mut new)?;
        }
    }
    Ok([old, new])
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
    let [old, new] = concerned_policies(ctx, after, &paths)?;
    let ctx = &*ctx;

    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mut questions = requests.iter().flatten().filter_map(|(_, scope)| scope.question());
    let has_statements = old.has_statements() || questions.any(|asked| asked.resource.policy.is_some());

    let mut verdicts = Memo::new();
    let mut found = Vec::new();
    let mut compare = |principal: Principal| {
        if found.len() > NAMED_MAX {
            return Ok(());
        }
        let mut fingerprint = old.fingerprint(&principal) + "," + &new.fingerprint(&principal);
        if has_statements {
            fingerprint += &principal.profile(ctx, review.mounts, &settings)?.fingerprint();
        }
        let find_difference = || {
            let [before, after] =
                [&old, &new].map(|set| set.caller(ctx, &principal, (review.mounts, &settings)));
            let callers = [before?, after?];
            Ok::<_, Error>(requests.iter().find_map(|request| difference(&callers, request)))
        };
        let verdict = verdicts.get_or_compute(fingerprint, find_difference).clone()?;
        if let Some(verdict) = verdict {
            found.push(format!("{}: {verdict}", describe(&principal)));
        }
        Ok(())
    };

    store::names(ctx.view, ctx.barrier, ctx.now_ms)?
        .iter()
        .try_for_each(|name| compare(policy_holder(name)))?;
    review.each_principal(ctx, PrincipalKind::NAMED, &mut compare)?;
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
