//! Queues the serious findings of `doctor` that a receiver does not know yet.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::Kind;
use conclave_kernel::finding::Finding;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{Message, Queue, Topic, quoted};
use crate::alert::Settings;

/// A finding that lasts is sent again after this time.
const REMINDER_MS: u64 = 7 * DAY_MS;
/// Maximum number of findings that a message's text names. `ATTACHED_MAX` limits the findings in the message's
/// data.
const NAMED_MAX: usize = 5;
const ATTACHED_MAX: usize = 25;
/// Maximum number of findings of one examination that are tracked.
const FINDINGS_MAX: usize = 2_000;
/// The codes of findings about a condition that an operator may intend, or that ends by itself. All others are
/// serious, so findings with a new code are sent.
const NOT_SERIOUS: &str = "audit-collector audit-rotation github-services heavy-caller incomplete leader-zone long-link open-files \
    preview-services project-drift recovery-keys root-token seal-disabled seal-unused storage-format trash two-sites unguarded-reference versions voters \
    zone-loss zone-missing zone-spelling";

/// One of the examinations that produce findings. The sent findings are remembered for each scope separately, and
/// are compared with that scope's next results.
#[derive(Clone, Copy)]
pub enum Scope {
    /// The nodes, and the work that they do.
    Health,
    /// The findings that need a scan of secrets, tokens or roles.
    Contents,
    /// The periodic jobs of the nodes.
    Jobs,
}

impl Scope {
    pub(super) const ALL: [Self; 3] = [Self::Health, Self::Contents, Self::Jobs];

    pub(super) fn key(self, ctx: &Context<'_>, receiver: &str) -> Vec<u8> {
        let name = match self {
            Self::Health => "health",
            Self::Contents => "contents",
            Self::Jobs => "jobs",
        };
        ctx.barrier.key(Kind::Outbox, [receiver, "sent", name])
    }
}

/// What to conclude when a finding was sent earlier, and is missing from the new results.
enum Absence {
    /// The finding has ended, which needs no message.
    Ended,
    /// The job works again, and the receiver is told.
    Resolved,
    /// The finding may still apply.
    Unknown,
}

/// Returns an ID that stays the same while a finding lasts. The text in `problem` is not part of the ID, because it
/// has counts and times that change.
pub fn identity(finding: &Finding) -> String {
    let parts = json!([finding.code, finding.nodes, finding.objects, finding.commands]);
    hex::encode(&Sha256::digest(parts.to_string())[..12])
}

/// One message for findings that have the same code.
pub fn message(ctx: &mut Context<'_>, code: &str, findings: &[&Finding]) -> Message {
    let mut lines = vec![format!("Conclave has found a problem: {}", quoted(code))];
    lines.extend(findings.iter().take(NAMED_MAX).map(|finding| match finding.nodes.as_slice() {
        [] => quoted(&finding.problem),
        nodes => quoted(&format!("{}: {}", nodes.join(", "), finding.problem)),
    }));
    if findings.len() > NAMED_MAX {
        lines.push(format!("and {} more", findings.len() - NAMED_MAX));
    }
    lines.push("For the remedy: `conclave doctor`".to_owned());

    // The commands are left out, because they may contain the accessors of tokens.
    let attached = findings.iter().take(ATTACHED_MAX).map(
        |finding| json!({ "problem": finding.problem, "nodes": finding.nodes, "remedy": finding.remedy }),
    );
    let data = json!({ "code": code, "count": findings.len(), "findings": Vec::from_iter(attached) });
    Message::new(
        format!("finding-{}", new_uuid(ctx)),
        "conclave/finding",
        ctx.now_ms,
        &lines.join("\n"),
        &data,
    )
}

/// Queues messages about serious findings that are new to a receiver, or due for a reminder. `findings` must be all
/// findings of the scope. A finding that `is_confirmed` rejects is not sent. If it was sent recently, it still
/// counts as known.
pub fn plan(
    ctx: &mut Context<'_>,
    scope: Scope,
    findings: &[Finding],
    is_confirmed: impl Fn(&Finding) -> bool,
) -> Result<Option<Txn>, Error> {
    let serious = findings.iter().filter(|finding| NOT_SERIOUS.split(' ').all(|code| code != finding.code));
    let serious = Vec::from_iter(
        serious.take(FINDINGS_MAX).map(|finding| (identity(finding), without_accessors(finding))),
    );
    plan_messages(ctx, scope, &serious, is_confirmed, |_| Absence::Ended)
}

/// Queues messages about the jobs that keep failing, and about the jobs that were reported as failing and for which
/// `works` is true now. A job's label identifies it, and is shown to people.
pub fn plan_jobs(
    ctx: &mut Context<'_>,
    failing_by_label: &BTreeMap<String, Finding>,
    works: impl Fn(&str) -> bool,
) -> Result<Option<Txn>, Error> {
    let failing = Vec::from_iter(failing_by_label.clone());
    let absence = |label: &str| if works(label) { Absence::Resolved } else { Absence::Unknown };
    plan_messages(ctx, Scope::Jobs, &failing, |_| true, absence)
}

fn resolution(ctx: &mut Context<'_>, label: &str) -> Message {
    let text = format!("A job of Conclave works again: {}", quoted(label));
    let id = format!("resolved-{}", new_uuid(ctx));
    Message::new(id, "conclave/resolved", ctx.now_ms, &text, &json!({ "job": label }))
}

/// Compares the findings of a scope with those that each receiver knows, and queues messages about the difference.
/// Each of `findings` comes with its identity.
fn plan_messages(
    ctx: &mut Context<'_>,
    scope: Scope,
    findings: &[(String, Finding)],
    is_confirmed: impl Fn(&Finding) -> bool,
    absence: impl Fn(&str) -> Absence,
) -> Result<Option<Txn>, Error> {
    let present: BTreeSet<_> = findings.iter().map(|(identity, _)| identity).collect();
    let mut txn = Txn::default();
    for (name, _) in Settings::load(ctx.view, ctx.barrier)?.receivers_of(Topic::Findings) {
        let key = scope.key(ctx, name);
        let found = stored::load::<BTreeMap<String, u64>>(ctx.view, ctx.barrier, &key, 0)?;
        let (revision, before) = found.map(|found| (found.revision, found.value)).unwrap_or_default();

        let mut sent = BTreeMap::new();
        let mut new = BTreeMap::<&str, Vec<&Finding>>::new();
        for (identity, finding) in findings {
            if let Some(sent_ms) = before.get(identity).filter(|sent_ms| ctx.now_ms < **sent_ms + REMINDER_MS)
            {
                sent.insert(identity.clone(), *sent_ms);
            } else if is_confirmed(finding) {
                sent.insert(identity.clone(), ctx.now_ms);
                new.entry(&finding.code).or_default().push(finding);
            }
        }

        for (identity, sent_ms) in before.iter().filter(|(identity, _)| !present.contains(identity)) {
            match absence(identity) {
                Absence::Ended => {}
                Absence::Resolved => {
                    let message = resolution(ctx, identity);
                    Queue(name).push(ctx, &mut txn, &message)?;
                }
                Absence::Unknown => _ = sent.insert(identity.clone(), *sent_ms),
            }
        }

        for (code, mut findings) in new {
            findings.sort_by_key(|finding| finding.due_ms.unwrap_or(u64::MAX));
            let message = message(ctx, code, &findings);
            Queue(name).push(ctx, &mut txn, &message)?;
        }
        if sent != before {
            txn.require(key.clone(), revision);
            stored::put(ctx, &mut txn, &key, "sent", &sent, 0)?;
        }
    }
    Ok(Some(txn).filter(|txn| !txn.is_empty()))
}

/// Removes accessors from a finding's problem. An accessor can revoke its token, and a chat has more readers
/// than `doctor`.
fn without_accessors(finding: &Finding) -> Finding {
    let accessors = finding.commands.iter().filter_map(|command| command.split_once(" -accessor "));
    let problem = accessors
        .fold(finding.problem.clone(), |problem, (_, accessor)| problem.replace(accessor, "a token"));
    Finding { problem, ..finding.clone() }
}
