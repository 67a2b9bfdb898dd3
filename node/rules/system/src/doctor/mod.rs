//! `sys/doctor`: finds problems in the replicated state before they hurt. The server adds what only its nodes
//! know.

mod ignored_cas;
mod references;
mod upgrade;

use std::collections::BTreeMap;

use conclave_access::policy::{Caller, Right};
use conclave_access::review::Review;
use conclave_access::review::principal::{Principal, PrincipalKind};
use conclave_access::rights::PathProperties;
use conclave_api::cluster::node::DoctorFinding;
use conclave_kernel::backend::{Engines, RecordTypes};
use conclave_kernel::failing::{self, Work};
pub use conclave_kernel::finding::{Finding, shown};
use conclave_kernel::hold::{Hold, Scope};
pub use conclave_kernel::shell::quoted;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, MountTable, Operation};
use conclave_schema::Choice as _;

use crate::backup_schedule::{CONFIGURED, Schedule, Schedules, status};

/// How long before its expiry a certificate is reported.
const CERTIFICATE_WARNING_MS: u64 = 14 * DAY_MS;
/// How long before its expiry a token is reported. This applies only to a token that did not come from a login, and
/// whose lifetime is at least four times as long. The holder of such a token does not seem to renew it.
const TOKEN_WARNING_MS: u64 = 7 * DAY_MS;
/// The last backup may be this many intervals old, plus `BACKUP_GRACE_MS` while the next one is made.
const BACKUP_INTERVALS_MAX: u64 = 2;
const BACKUP_GRACE_MS: u64 = 600_000;
/// Maximum number of examples in one finding.
const NAMED_MAX: usize = 5;
const ROTATIONS_MAX: usize = 100;

/// The caller of an examination, with the functions that only the server can supply.
pub struct Examiner<'a> {
    pub types: RecordTypes,
    pub review: Review<'a>,
    pub caller: &'a Caller,
    pub place_of: fn(&Context<'_>, Operation, &str, &MountTable, &Caller) -> PathProperties,
    pub may_name_secret: fn(&Context<'_>, &Caller, &MountTable, &str) -> bool,
}

impl Examiner<'_> {
    /// Whether the caller may read or list what is at a path.
    fn may_name(&self, ctx: &Context<'_>, path: &str) -> bool {
        let mounts = self.review.mounts;
        if mounts.resolve(path).is_some_and(|(mount, rest)| mount.is_kv() && rest.starts_with("metadata/")) {
            return (self.may_name_secret)(ctx, self.caller, mounts, path);
        }

        let folder = path.trim_end_matches(|sign| sign != '/');
        // An object with both a name and an ID is also listed in a second folder. The right to list either folder
        // is enough.
        let other = folder.replace("/id/", "/name/").replace("/issuer/", "/issuers/");
        self.could(ctx, Operation::Read, path)
            || [folder, other.as_str()].iter().any(|list| self.could(ctx, Operation::List, list))
    }

    fn could(&self, ctx: &Context<'_>, operation: Operation, path: &str) -> bool {
        let place = (self.place_of)(ctx, operation, path, self.review.mounts, self.caller);
        self.review.acl.could(&Right::new(operation, path).with_sudo(place.root_protected))
    }

    /// Collects the findings of the mounts. Findings about objects that the caller may not list are only
    /// counted, under their codes, so that a scheduled job still fails.
    fn mount_findings(&self, ctx: &Context<'_>) -> Result<Vec<Finding>, Error> {
        let mut shown = Vec::new();
        let mut hidden = BTreeMap::<String, usize>::new();
        for mount in self.review.mounts.iter() {
            let mut findings = match self.types.engines.of(mount) {
                _ if mount.is_auth() => Vec::new(),
                Ok(engine) => engine.findings(ctx, self.review.mounts, mount)?,
                Err(_) => {
                    let problem =
                        format!("{} was not examined: this node does not know its type", mount.path());
                    vec![Finding::new("incomplete", problem, "Upgrade this node, or ask another one")]
                }
            };
            findings.extend(ignored_cas::findings(ctx, self.types, mount)?);

            for finding in findings {
                let is_shown = match finding.objects.as_slice() {
                    [] => self.may_name(ctx, mount.path()),
                    objects => objects.iter().all(|path| self.may_name(ctx, path)),
                };
                if is_shown { shown.push(finding) } else { *hidden.entry(finding.code).or_default() += 1 }
            }
        }

        shown.extend(hidden.iter().map(|(code, count)| {
            let problem = format!("Findings about objects that this token may not list: {count}");
            Finding::new(code, problem, "Ask again with a token that may list them")
        }));
        Ok(shown)
    }
}

/// Converts a finding to the form that clients get.
pub fn described(finding: Finding) -> DoctorFinding {
    let Finding { code, problem, nodes, remedy, commands, objects: _, due_ms: _ } = finding;
    DoctorFinding { code, problem, nodes, remedy, commands }
}

/// Examines the cluster's own work, which needs no scan. `configured` is the backup schedule of the node's
/// configuration.
pub fn examine_work(
    ctx: &Context<'_>,
    mounts: &MountTable,
    configured: Option<&Schedule>,
) -> Result<Vec<Finding>, Error> {
    let mut findings = backups(ctx, configured)?;

    if let Some(hold) = Hold::load(ctx.view, ctx.barrier)? {
        let mut problem = "The cluster is held: rotations, revocations or backups wait".to_owned();
        if hold.scope == Scope::Cluster {
            problem.push_str(&format!(", because {}", hold.reason));
        }
        let finding = Finding::new("hold", problem, "If no other cluster does this work, activate this one");
        findings.push(finding.with_command("conclave operator activate"));
    }

    if mounts.trash_retention_s == 0 {
        let problem = "There is no trash: one command deletes a mount or a secret for good";
        let finding =
            Finding::new("trash", problem, "Turn on the trash, which keeps deleted data for some days");
        findings.push(finding.with_command("conclave write sys/trash/config retention=168h"));
    }

    let mut failures = 0;
    for work in [Work::Revocation, Work::Rotation, Work::Password] {
        failures += failing::overview(ctx.view, ctx.barrier, work, ctx.now_ms)?.count;
    }
    if failures > 0 {
        let problem =
            format!("Revocations, rotations or passwords keep failing in other systems: {failures}");
        let finding = Finding::new("failing", problem, "List them, and repair the connections that they use");
        findings.push(finding.with_command("conclave lease failing"));
    }

    findings.extend(crate::alert::outbox::failing(ctx)?);
    Ok(findings)
}

/// Returns a finding for each rotation or password that keeps failing, with its path. [`examine_work`] only
/// counts them, since its caller may not be allowed to list them.
pub fn failing_rotations(
    ctx: &Context<'_>,
    engines: Engines,
    mounts: &MountTable,
) -> Result<Vec<Finding>, Error> {
    let describe = |(work, path, since_ms): (Work, String, u64)| {
        let problem = format!("The {} at {path} has been failing since {}", work.name(), shown(since_ms));
        Finding::new("failing", problem, "Read that path for the reason").about(path)
    };
    Ok(crate::lease::failing::rotations(ctx, engines, mounts, ROTATIONS_MAX)?
        .into_iter()
        .map(describe)
        .collect())
}

/// Examines secrets, tokens and roles.
pub fn examine_contents(ctx: &Context<'_>, examiner: &Examiner<'_>) -> Result<Vec<Finding>, Error> {
    let review = examiner.review;
    let mut findings = examiner.mount_findings(ctx)?;
    findings.extend(examiner.missing_targets(ctx)?);

    let mut access = AccessFindings::default();
    let hidden = review.each_principal(ctx, PrincipalKind::ALL, &mut |principal| {
        access.examine(&principal, ctx.now_ms);
        Ok(())
    })?;
    findings.extend(access.into_findings());
    findings.extend(upgrade::findings(ctx, review)?);

    // What could not be examined is a finding and not a warning, because a scheduled job looks only at the
    // exit code.
    let remedy = "Let this token list users, roles, groups, entities and token accessors";
    findings.extend(hidden.map(|hidden| Finding::new("incomplete", hidden, remedy)));
    Ok(findings)
}

fn backups(ctx: &Context<'_>, configured: Option<&Schedule>) -> Result<Vec<Finding>, Error> {
    let schedules = Schedules::load(ctx.view, ctx.barrier)?;
    let named = schedules.by_name.iter().map(|(name, schedule)| (name.as_str(), schedule));
    let all: Vec<_> = named.chain(configured.map(|schedule| (CONFIGURED, schedule))).collect();
    if all.is_empty() {
        let remedy = "Schedule backups, to a folder on shared storage or to a bucket";
        let command = "conclave write sys/storage/raft/snapshot-auto/config/daily interval=24h \
                       storage_type=local path_prefix=FOLDER";
        return Ok(vec![
            Finding::new(
                "backup",
                "No backups are scheduled, and those of the nodes are lost with their disks",
                remedy,
            )
            .with_command(command),
        ]);
    }

    let mut findings = Vec::new();
    for (name, schedule) in all {
        if let Some(ignored) = schedule.ignored_ca() {
            findings.push(ignored.finding(&format!("the backup schedule {name}")));
        }

        let status = status::load(ctx.view, ctx.barrier, name)?.0.unwrap_or_default();
        if let Some(problem) = backup_problem(&status, schedule.interval_s, ctx.now_ms) {
            let remedy = "Make a backup now. If that fails, the command says why";
            let finding = Finding::new("backup", format!("The backup schedule {name} {problem}"), remedy);
            findings
                .push(finding.with_command(format!("conclave operator snapshot backup {}", quoted(name))));
        }
    }
    Ok(findings)
}

fn backup_problem(status: &status::Status, interval_s: u64, now_ms: u64) -> Option<String> {
    let age_ms_max = interval_s.saturating_mul(1_000 * BACKUP_INTERVALS_MAX).saturating_add(BACKUP_GRACE_MS);
    match (&status.last, &status.failure) {
        (_, Some(failure)) => Some(format!("has been failing since {}", shown(failure.since_ms))),
        (None, None) => Some("has no verified backup yet".to_owned()),
        (Some(last), None) => (now_ms.saturating_sub(last.began_ms) > age_ms_max)
            .then(|| format!("made its last verified backup at {}", shown(last.began_ms))),
    }
}

#[derive(Default)]
struct AccessFindings {
    root_tokens: Examples,
    ending_tokens: Examples,
    ending_certificates: Examples,
}

impl AccessFindings {
    fn examine(&mut self, principal: &Principal, now_ms: u64) {
        let Principal { name, mount, .. } = principal;
        if let Some((token, holder)) = &principal.token {
            if token.entry.is_root() {
                self.root_tokens.add(name.clone(), format!("conclave token revoke -accessor {name}"));
            }

            let is_ending = token.expires_at_ms > 0 && token.expires_at_ms < now_ms + TOKEN_WARNING_MS;
            // Tokens from logins are not reported, because their clients can log in again.
            if is_ending && token.entry.login.is_none() && token.entry.ttl_ms >= 4 * TOKEN_WARNING_MS {
                let case = format!("{name} ({holder}) at {}", shown(token.expires_at_ms));
                let lifetime_s = token.entry.ttl_ms / 1_000;
                let command = format!("conclave token renew -increment={lifetime_s}s -accessor {name}");
                self.ending_tokens.add(case, command);
            }
            return;
        }

        let who = || {
            format!("{} {name}{}{mount}", principal.kind.name(), if mount.is_empty() { "" } else { " at " })
        };
        if let Some(end_ms) =
            principal.trusted_until_ms.filter(|end_ms| *end_ms < now_ms + CERTIFICATE_WARNING_MS)
        {
            let command =
                format!("conclave write {} certificate=@FILE", quoted(&format!("{mount}certs/{name}")));
            self.ending_certificates.add(format!("{} at {}", who(), shown(end_ms)), command);
        }
    }

    fn into_findings(self) -> impl Iterator<Item = Finding> {
        [
            self.root_tokens.into_finding(
                "root-token",
                "Root tokens are valid, with these accessors",
                "Give administrators logins of their own, then revoke these tokens, which revokes their children \
                 too. 'conclave operator generate-root' or 'recover-root' makes a new one when it is needed",
            ),
            self.ending_tokens.into_finding(
                "token-expiry",
                "Long-lived tokens expire within 7 days",
                "Renew them. If one has reached its maximum lifetime, give its holder a new token or a login",
            ),
            self.ending_certificates.into_finding(
                "role-certificate",
                "The certificates that these roles trust expire within 14 days",
                "Give each role a new certificate",
            ),
        ]
        .into_iter()
        .flatten()
    }
}

/// The first few cases of a problem with their remedies, and the total number of cases.
#[derive(Default)]
struct Examples {
    named: Vec<String>,
    commands: Vec<String>,
    count: usize,
    /// The number of further cases, which the caller may not list.
    hidden: usize,
}

impl Examples {
    fn add(&mut self, case: String, command: impl Into<Option<String>>) {
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(case);
            if let Some(command) = command.into().filter(|command| !self.commands.contains(command)) {
                self.commands.push(command);
            }
        }
    }

    fn into_finding(mut self, code: &str, problem: &str, remedy: &str) -> Option<Finding> {
        let more = self.count - self.named.len();
        if more > 0 {
            self.named.push(format!("and {more} more"));
        }
        if self.hidden > 0 {
            self.named.push(format!("{} that this token may not list", self.hidden));
        }
        if self.named.is_empty() {
            return None;
        }

        let finding = Finding::new(code, format!("{problem}: {}", self.named.join(", ")), remedy);
        Some(Finding { commands: self.commands, ..finding })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_add_to_a_command() {
        assert_eq!(quoted("auth/cert/certs/web-1"), "auth/cert/certs/web-1");
        assert_eq!(quoted("a b;$(c)"), "'a b;$(c)'");
    }

    #[test]
    fn a_backup_is_too_old_after_two_intervals_and_the_time_to_make_one() {
        let (node, url) = (String::new(), String::new());
        let last =
            status::Good { node_id: 1, node, began_ms: DAY_MS, ended_ms: DAY_MS, url, bytes: 1, index: 1 };
        let status = status::Status { last: Some(last), ..Default::default() };
        assert_eq!(backup_problem(&status, 86_400, 3 * DAY_MS + BACKUP_GRACE_MS), None);
        let problem = backup_problem(&status, 86_400, 3 * DAY_MS + BACKUP_GRACE_MS + 1).unwrap();
        assert!(problem.contains("1970-01-02"), "{problem}");
        assert!(backup_problem(&status::Status::default(), 86_400, 0).is_some());
    }

    #[test]
    fn a_finding_names_a_few_cases_and_counts_the_others() {
        let mut examples = Examples::default();
        (0..7).for_each(|number| examples.add(number.to_string(), "same".to_owned()));
        let finding = examples.into_finding("code", "Cases", "").unwrap();
        assert_eq!(finding.problem, "Cases: 0, 1, 2, 3, 4, and 2 more");
        assert_eq!(finding.commands, ["same"]);
        assert!(Examples::default().into_finding("code", "Cases", "").is_none());
    }
}
