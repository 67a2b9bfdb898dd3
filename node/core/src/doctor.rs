//! `sys/doctor`: finds what in the replicated state would hurt on a bad day. The server adds what only its nodes know.

use std::collections::BTreeSet;

use conclave_access::policy::{name, store};
use conclave_access::review::Review;
use conclave_access::review::principal::{Principal, PrincipalKind};
use conclave_kernel::failing::{self, Work};
use conclave_kernel::hold::Hold;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error};
use serde::{Deserialize, Serialize};

use crate::backup_schedule::{CONFIGURED, Schedule, Schedules, status};

const DAY_MS: u64 = 86_400_000;
/// How long before its end a certificate is a finding.
pub const CERTIFICATE_WARNING_MS: u64 = 14 * DAY_MS;
/// The same for a token, if it was made to last at least four times as long: its holder does not seem to renew it.
const TOKEN_WARNING_MS: u64 = 7 * DAY_MS;
/// The last backup may be so many intervals old, and so much more while the next one is made.
const BACKUP_INTERVALS_MAX: u64 = 2;
const BACKUP_GRACE_MS: u64 = 600_000;
/// Examples in one finding.
const NAMED_MAX: usize = 5;

#[derive(Serialize, Deserialize)]
pub struct Finding {
    /// Stays the same, so that scripts can ignore it.
    pub check: String,
    pub problem: String,
    pub remedy: String,
}

impl Finding {
    pub fn new(check: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check: check.to_owned(), problem: problem.into(), remedy: remedy.into() }
    }
}

/// The findings, and a warning if the caller may not list everything that was to be checked.
pub fn examine(
    ctx: &Context<'_>,
    review: Review<'_>,
    configured: Option<&Schedule>,
) -> Result<(Vec<Finding>, Option<String>), Error> {
    let mut findings = backups(ctx, configured)?;
    if Hold::load(ctx.view, ctx.barrier)?.is_some() {
        let remedy = "If no other cluster does this work: conclave operator activate";
        findings.push(Finding::new("hold", "The cluster is held: rotations or revocations wait", remedy));
    }
    if review.mounts.trash_retention_s == 0 {
        let problem = "There is no trash: one command deletes a mount or a secret for good";
        findings.push(Finding::new("trash", problem, "conclave trash retention 7d"));
    }
    let mut failures = 0;
    for work in [Work::Revocation, Work::Rotation, Work::Password] {
        failures += failing::overview(ctx.view, ctx.barrier, work, ctx.now_ms)?.count;
    }
    if failures > 0 {
        let problem = format!("Revocations, rotations or passwords keep failing in other systems: {failures}");
        findings.push(Finding::new("failing", problem, "conclave lease failing"));
    }
    let policies = store::names(ctx.view, ctx.barrier, ctx.now_ms)?.into_iter().collect();
    let mut access = AccessFindings::default();
    let warning = review.each_principal(ctx, &PrincipalKind::ALL, &mut |principal| {
        access.examine(&principal, &policies, ctx.now_ms);
        Ok(())
    })?;
    findings.extend(access.into_findings());
    Ok((findings, warning))
}

fn backups(ctx: &Context<'_>, configured: Option<&Schedule>) -> Result<Vec<Finding>, Error> {
    let schedules = Schedules::load(ctx.view, ctx.barrier)?;
    let named = schedules.by_name.iter().map(|(name, schedule)| (name.as_str(), schedule));
    let all: Vec<_> = named.chain(configured.map(|schedule| (CONFIGURED, schedule))).collect();
    if all.is_empty() {
        let remedy = "conclave write sys/storage/raft/snapshot-auto/config/daily interval=24h retain=7 \
                      storage_type=local path_prefix=FOLDER";
        return Ok(vec![Finding::new("backup", "No backups are scheduled", remedy)]);
    }
    let mut findings = Vec::new();
    for (name, schedule) in all {
        let status = status::load(ctx.view, ctx.barrier, name)?.0.unwrap_or_default();
        let age_ms_max = schedule.interval_s.saturating_mul(1_000 * BACKUP_INTERVALS_MAX) + BACKUP_GRACE_MS;
        let problem = match (&status.last, &status.failure) {
            (_, Some(failure)) => format!("The backups of the schedule {name} fail since {}", shown(failure.since_ms)),
            (None, None) => format!("The schedule {name} has no verified backup yet"),
            (Some(last), None) if status.age_ms(ctx.now_ms) > age_ms_max => {
                format!("The last verified backup of the schedule {name} is from {}", shown(last.began_ms))
            }
            (Some(_), None) => continue,
        };
        let remedy = format!("conclave read sys/storage/raft/snapshot-auto/status/{name}, and conclave operator snapshot backup");
        findings.push(Finding::new("backup", problem, remedy));
    }
    Ok(findings)
}

/// A time without its fraction of a second.
pub fn shown(time_ms: u64) -> String {
    time_text(time_ms / 1_000 * 1_000)
}

#[derive(Default)]
struct AccessFindings {
    root_tokens: Examples,
    ending_tokens: Examples,
    ending_certificates: Examples,
    missing_policies: Examples,
}

impl AccessFindings {
    fn examine(&mut self, principal: &Principal, policies: &BTreeSet<String>, now_ms: u64) {
        let who = || format!("{} {}{}", principal.kind.name(), principal.mount, principal.name);
        if let Some((token, holder)) = &principal.token {
            if token.entry.is_root() {
                self.root_tokens.add(|| principal.name.clone());
            }
            let is_ending = token.expires_at_ms > 0 && token.expires_at_ms < now_ms + TOKEN_WARNING_MS;
            // A client that has logged in can log in again.
            if is_ending && token.entry.login.is_none() && token.entry.ttl_ms >= 4 * TOKEN_WARNING_MS {
                self.ending_tokens.add(|| format!("{} ({holder}) at {}", principal.name, shown(token.expires_at_ms)));
            }
            return;
        }
        if let Some(end_ms) = principal.trusted_until_ms.filter(|end_ms| *end_ms < now_ms + CERTIFICATE_WARNING_MS) {
            self.ending_certificates.add(|| format!("{} at {}", who(), shown(end_ms)));
        }
        let exists = |policy: &str| name::normalised(policy).is_ok_and(|policy| policies.contains(&policy));
        for policy in principal.own_policies.iter().filter(|policy| !exists(policy)) {
            self.missing_policies.add(|| format!("{policy} (of {})", who()));
        }
    }

    fn into_findings(self) -> impl Iterator<Item = Finding> {
        [
            self.root_tokens.into_finding(
                "root-token",
                "Root tokens are valid, with these accessors",
                "conclave token revoke -accessor ACCESSOR. 'conclave operator generate-root' makes one when it is needed",
            ),
            self.ending_tokens.into_finding(
                "token-expiry",
                "Long-lived tokens end within 7 days",
                "conclave token renew -accessor ACCESSOR, or give their holders a login",
            ),
            self.ending_certificates.into_finding(
                "certificate-expiry",
                "The certificates that these roles trust end within 14 days",
                "Write each role with a new certificate",
            ),
            self.missing_policies.into_finding(
                "missing-policy",
                "Policies are named that do not exist",
                "conclave policy write NAME FILE, or correct the name: a new policy of that name would apply at once",
            ),
        ]
        .into_iter()
        .flatten()
    }
}

/// The first of many cases, and their number.
#[derive(Default)]
struct Examples {
    named: Vec<String>,
    count: usize,
}

impl Examples {
    fn add(&mut self, describe: impl FnOnce() -> String) {
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(describe());
        }
    }

    fn into_finding(self, check: &str, problem: &str, remedy: &str) -> Option<Finding> {
        let more = match self.count - self.named.len() {
            0 => String::new(),
            more => format!(", and {more} more"),
        };
        (self.count > 0).then(|| Finding::new(check, format!("{problem}: {}{more}", self.named.join(", ")), remedy))
    }
}
