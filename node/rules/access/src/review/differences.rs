//! `sys/access/differences`: finds where access is not what people expect who come from Vault, OpenBao or an earlier release.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::review::AccessDifferences;
use conclave_kernel::{Context, Error};
use conclave_schema::Choice as _;

use super::gains::describe;
use super::lifted::refusals;
use super::policy_set::{Memo, PolicySet};
use super::principal::{Principal, PrincipalKind, Subjects};
use super::{Review, reading_policy};
use crate::policy::{Acl, Named, store};

/// Maximum number of lines in each list.
const LINES_MAX: usize = 1_000;

/// Lists the differences. Only the denials of policies that were last written before `written_before_ms` count.
pub fn find(
    ctx: &Context<'_>,
    review: Review<'_>,
    written_before_ms: u64,
) -> Result<AccessDifferences, Error> {
    let denying =
        store::denying(ctx)?.into_iter().filter(|(_, (_, modified_ms))| *modified_ms < written_before_ms);
    let mut search = Search {
        ctx,
        review,
        denying: denying.map(|(name, _)| name).collect(),
        present: PolicySet::default(),
        as_written: PolicySet::default(),
        losses: Memo::new(),
        subjects: Subjects::default(),
        found: AccessDifferences::default(),
    };
    let kinds = if search.denying.is_empty() { &[PrincipalKind::Token] } else { PrincipalKind::ALL };
    review.each_principal(ctx, kinds, &mut |principal| search.examine(&principal))?;

    let revoked_tokens = review.mounts.account_check.map_or(0, |check| check.revoked_tokens);
    search.found.lost_access.sort_unstable();
    search.found.lost_access.dedup();
    Ok(AccessDifferences { revoked_tokens, ..search.found })
}

struct Search<'a, 'c> {
    ctx: &'a Context<'c>,
    review: Review<'a>,
    /// The policies whose denials are reported.
    denying: BTreeSet<String>,
    present: PolicySet,
    /// The same policies, with denials that match only the spelling in which they are written.
    as_written: PolicySet,
    losses: Memo<Vec<String>>,
    subjects: Subjects,
    found: AccessDifferences,
}

impl Search<'_, '_> {
    fn examine(&mut self, principal: &Principal) -> Result<(), Error> {
        if principal.is_disabled() {
            return Ok(());
        }
        let Some((token, holder)) = &principal.token else {
            self.note_losses(&describe(principal), principal)?;
            // An entity's denial may meet the rules of a role that it logs in with, or the other way round.
            if principal.used_roles().next().is_some()
                && let Some(identity) = &principal.identity
            {
                for login in
                    self.review.logins_among(self.ctx, &mut self.subjects, identity, &mut Vec::new())?
                {
                    self.note_losses(&format!("{} with {}", describe(principal), describe(&login)), &login)?;
                }
            }
            return Ok(());
        };

        // The token of a login is reported as its user or role. A token with a breadth was made under today's rules.
        let entry = &token.entry;
        if !entry.path.starts_with("auth/token/create") || entry.limits.breadth.is_some() {
            return Ok(());
        }
        let who = format!("the token with the accessor {} ({holder})", principal.name);
        self.note_losses(&who, principal)?;

        let further = Vec::from_iter(
            principal.policies().into_iter().filter(|name| !entry.policies.iter().any(|own| own == name)),
        );
        if !further.is_empty() {
            let line =
                format!("{who} names {}, and also has {}", entry.policies.join(", "), further.join(", "));
            push(&mut self.found.wider_tokens, &mut self.found.more, line);
        }
        Ok(())
    }

    fn note_losses(&mut self, who: &str, principal: &Principal) -> Result<(), Error> {
        let Self { ctx, review, denying, present, as_written, losses, found, .. } = self;
        let held = principal.policies();
        if !held.iter().any(|name| denying.contains(*name)) {
            return Ok(());
        }

        present.add_for(ctx, principal)?;
        for name in held {
            if !as_written.has(name)
                && let Some(named) = store::named(ctx.view, ctx.barrier, name)?
            {
                as_written.insert(&Named { mounts: None, ..named });
            }
        }

        let compare = || {
            let [now, before] =
                [&*present, &*as_written].map(|policies| policies.compile(principal, ctx.now_ms));
            // One example for each policy is enough.
            let mut examples = BTreeMap::new();
            for (paths, policy) in refusals(&now, &before, Acl::most_specific) {
                examples.entry(policy.to_string()).or_insert(paths);
            }
            let describe = |(policy, paths): (String, String)| {
                let paths = if review.acl.holds(&reading_policy(&policy)) { &paths } else { "paths" };
                format!("is denied {paths} by the policy {policy}")
            };
            examples.into_iter().filter(|(policy, _)| denying.contains(policy)).map(describe).collect()
        };
        for loss in losses.get_or_compute(present.fingerprint(principal), compare) {
            push(&mut found.lost_access, &mut found.more, format!("{who} {loss}"));
        }
        Ok(())
    }
}

fn push(lines: &mut Vec<String>, more: &mut u64, line: String) {
    if lines.len() < LINES_MAX { lines.push(line) } else { *more += 1 }
}
