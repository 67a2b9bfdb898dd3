//! Queues the serious findings of `doctor` that a receiver does not know yet.

use std::collections::BTreeMap;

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
/// Maximum number of findings of one code that a message's text names. `ATTACHED_MAX` is the same for its
/// data.
const NAMED_MAX: usize = 5;
const ATTACHED_MAX: usize = 25;
/// Maximum number of findings of one examination that are tracked.
const FINDINGS_MAX: usize = 2_000;
/// The codes of findings that an operator may have chosen, or that pass by themselves. All others are
/// serious, so findings with a new code are sent.
const NOT_SERIOUS: &str = "audit audit-collector audit-rotation github-services heavy-caller incomplete leader-zone long-link open-files \
    project-drift recovery-keys root-token seal-disabled seal-unused storage-format trash two-sites unguarded-reference versions voters \
    zone-loss zone-missing zone-spelling";

/// The examination that has made some findings. A finding that it no longer makes has ended.
#[derive(Clone, Copy)]
pub enum Scope {
    /// The nodes, and the work that they do.
    Health,
    /// The findings that need a scan of secrets, tokens or roles.
    Contents,
}

impl Scope {
    pub(super) const ALL: [Self; 2] = [Self::Health, Self::Contents];

    pub(super) fn key(self, ctx: &Context<'_>, receiver: &str) -> Vec<u8> {
        let name = match self {
            Self::Health => "health",
            Self::Contents => "contents",
        };
        ctx.barrier.key(Kind::Outbox, [receiver, "sent", name])
    }
}

/// Returns an ID that stays the same while a finding lasts. The finding's problem is left out, because it has
/// counts and times.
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
    lines.extend((findings.len() > NAMED_MAX).then(|| format!("and {} more", findings.len() - NAMED_MAX)));
    lines.push("For the remedy: `conclave doctor`".to_owned());

    // The commands are left out, because they may contain the accessors of tokens.
    let attached = findings
        .iter()
        .take(ATTACHED_MAX)
        .map(|one| json!({ "problem": one.problem, "nodes": one.nodes, "remedy": one.remedy }));
    let data = json!({ "code": code, "count": findings.len(), "findings": Vec::from_iter(attached) });
    Message::new(
        format!("finding-{}", new_uuid(ctx)),
        "conclave/finding",
        ctx.now_ms,
        &lines.join("\n"),
        &data,
    )
}

/// Queues messages about serious findings that are new to a receiver, or due for a reminder. `findings` must
/// be all findings of the scope. One that is not confirmed is neither sent nor taken to have ended.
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

    let mut txn = Txn::default();
    for (name, _) in Settings::load(ctx.view, ctx.barrier)?.receivers_of(Topic::Findings) {
        let key = scope.key(ctx, name);
        let found = stored::load::<BTreeMap<String, u64>>(ctx.view, ctx.barrier, &key, 0)?;
        let (revision, before) = found.map(|found| (found.revision, found.value)).unwrap_or_default();

        let (mut sent, mut new) = (BTreeMap::new(), BTreeMap::<&str, Vec<&Finding>>::new());
        for (identity, finding) in &serious {
            if let Some(sent_ms) = before.get(identity).filter(|sent_ms| ctx.now_ms < **sent_ms + REMINDER_MS)
            {
                sent.insert(identity.clone(), *sent_ms);
            } else if is_confirmed(finding) {
                sent.insert(identity.clone(), ctx.now_ms);
                new.entry(&finding.code).or_default().push(finding);
            }
        }

        for (code, findings) in new {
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
