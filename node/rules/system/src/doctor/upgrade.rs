//! Reports how the rules about access differ from those under which a cluster's policies and tokens were made.

use conclave_access::review::{Review, differences};
use conclave_access::token::live;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error};

use super::{Examples, Finding};

const LIST_ALL: &str = "conclave read sys/access/differences";

pub(super) fn findings(ctx: &Context<'_>, review: Review<'_>) -> Result<Vec<Finding>, Error> {
    // A policy that is written after the upgrade surprises nobody.
    let check = review.mounts.account_check;
    let found = differences::find(ctx, review, check.map_or(u64::MAX, |check| check.at_ms))?;
    let examples = |lines: Vec<String>| {
        let mut examples = Examples::default();
        for line in lines {
            examples.add(line, LIST_ALL.to_owned());
        }
        examples
    };

    let mut findings = Vec::from_iter(examples(found.lost_access).into_finding(
        "deny-holds",
        "Since the upgrade, a deny holds where another rule lifted it",
        "Narrow the deny, or write an allow inside it. If it is right as it is, write its policy again",
    ));
    findings.extend(examples(found.wider_tokens).into_finding(
        "wide-token",
        "Tokens have the policies of their owner beside their own",
        "Create each token again, which makes its policies a ceiling, and revoke the old one",
    ));

    let ended = match check {
        None => live::count_without_account(ctx)?,
        Some(check) if ctx.now_ms < check.at_ms + DAY_MS => check.revoked_tokens,
        Some(_) => 0,
    };
    if ended > 0 {
        let problem = format!(
            "The upgrade has ended the tokens of users and roles that were deleted before it: {ended}"
        );
        let remedy = "If a program still used one, give it a role and let it log in again. This finding ends after a day";
        findings.push(Finding::new("ended-tokens", problem, remedy));
    }
    Ok(findings)
}
