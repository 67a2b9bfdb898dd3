//! Decides when a deploy hook is called. Each call may start a deployment, so a hook is not served like a chat:
//!
//! - The messages that wait are merged into one, because one deployment reads all present values.
//! - A post is counted in the replicated state before it is sent (I8). It stays counted unless the hook has clearly
//!   turned it away. So a post with an unknown outcome is repeated at most twice, whichever nodes lead.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::external_call::{ExternalRequest, ExternalResult};
use conclave_kernel::finding::{Finding, shown};
use conclave_kernel::hold::{Hold, Scope};
use conclave_kernel::outbound::Outbound;
use conclave_kernel::{Context, Error, ErrorCode, stored};
use conclave_proto::backoff::doubled_ms;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::{Blame, Failure, Message, Queue, RETENTION_MS, Receiver, Rejection, Waiting};

/// The pause before each repetition of a post with an unknown outcome, unless the hook has asked for another.
const REPEAT_PAUSES_MS: [u64; 2] = [30_000, 120_000];
const POSTS_MAX: usize = REPEAT_PAUSES_MS.len() + 1;
/// The first and the longest pause after a post that was turned away.
const REFUSAL_PAUSE_MS: u64 = 1_000;
const REFUSAL_PAUSE_MAX_MS: u64 = 60_000;
/// The statuses with which a server says that it has started nothing. Any other status may come after the work has
/// begun, as a redirect to the new build or a gateway's timeout does.
const REFUSALS: [u16; 10] = [401, 403, 404, 405, 408, 409, 410, 423, 429, 503];

/// The attempts to post a hook's oldest message.
#[derive(Default, Serialize, Deserialize)]
struct Posts {
    message_id: String,
    /// How many posts may have started a deployment, including one that is under way.
    uncertain: usize,
    /// How many posts in a row were turned away.
    refused: u32,
    /// The earliest time of the next post.
    next_ms: u64,
}

impl Posts {
    /// Loads the record, and makes `txn` require that it stays unchanged.
    fn require(ctx: &Context<'_>, txn: &mut Txn, queue: Queue<'_>) -> Result<Option<Self>, Error> {
        let found = stored::load::<Self>(ctx.view, ctx.barrier, &queue.posts_key(ctx), 0)?;
        txn.require(queue.posts_key(ctx), found.as_ref().map_or(0, |found| found.revision));
        Ok(found.map(|found| found.value))
    }

    fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, queue: Queue<'_>) -> Result<(), Error> {
        let key = queue.posts_key(ctx);
        let until_ms = ctx.now_ms + RETENTION_MS;
        stored::put(ctx, txn, &key, "posts", self, until_ms)
    }

    /// Returns the pause before the next repetition, or 0 if none is left.
    fn repeat_pause_ms(&self) -> u64 {
        REPEAT_PAUSES_MS.get(self.uncertain.saturating_sub(1)).copied().unwrap_or(0)
    }
}

/// What to do next for a hook.
pub enum Step {
    /// Nothing, until the hook, its queue or the cluster's hold changes.
    Rest,
    /// Ask again after this many milliseconds.
    Wait(u64),
    /// Commit the transaction, and only then send the post, if there is one. Then ask again.
    Commit(Txn, Option<Box<Post>>),
}

pub struct Post {
    pub request: ExternalRequest,
    /// The limits of a project's hook. An administrator's hook has none.
    pub outbound: Option<Outbound>,
    key: Vec<u8>,
    message_id: String,
}

/// Joins messages about the changes of one project, which come oldest first.
pub type Merge = fn(&mut Context<'_>, &[Message]) -> Result<Message, Error>;

/// Plans the next step for the hook with the queue `name`. `txn` must require that the hook stays unchanged.
pub fn plan_step(
    ctx: &mut Context<'_>,
    mut txn: Txn,
    (name, hook): (&str, &Receiver),
    merge: Merge,
    console: Option<&str>,
) -> Result<Step, Error> {
    // A held cluster may be a copy, and the message may have been queued before the copy was made.
    let hold = Hold::load(ctx.view, ctx.barrier)?;
    txn.require(plain_key(Kind::Hold), hold.as_ref().map_or(0, |hold| hold.revision));
    if hold.is_some_and(|hold| hold.scope == Scope::Cluster) {
        return Ok(Step::Rest);
    }

    let queue = Queue(name);
    let Some(Waiting { key, message: oldest }) = queue.next(ctx, None)? else { return Ok(Step::Rest) };
    let mut messages = take_later_messages(ctx, &mut txn, queue, &key, &oldest)?;
    let mut posts = Posts::require(ctx, &mut txn, queue)?.unwrap_or_default();

    // New values need a deployment whatever became of the last post, so only a refusal makes them wait.
    let is_repeat = messages.is_empty() && posts.message_id == oldest.id;
    if ctx.now_ms < posts.next_ms && (is_repeat || posts.refused > 0) {
        return Ok(Step::Wait(posts.next_ms - ctx.now_ms));
    }
    if is_repeat && posts.uncertain >= POSTS_MAX {
        give_up(ctx, &mut txn, queue, key, "the leader changed before it answered")?;
        return Ok(Step::Commit(txn, None));
    }

    // The message is written even if it is unchanged, so that it does not expire while the hook is down.
    let message = if messages.is_empty() {
        oldest
    } else {
        messages.insert(0, oldest);
        merge(ctx, &messages)?
    };
    message.put(ctx, &mut txn, &key)?;

    posts.message_id.clone_from(&message.id);
    posts.uncertain = if is_repeat { posts.uncertain + 1 } else { 1 };
    posts.next_ms = ctx.now_ms + posts.repeat_pause_ms();
    posts.put(ctx, &mut txn, queue)?;

    let outbound = hook.project_id.as_ref().map(|_| Outbound::require(ctx, &mut txn)).transpose()?;
    let request = message.with_link(hook, console).request(ctx, hook)?;
    Ok(Step::Commit(txn, Some(Box::new(Post { request, outbound, key, message_id: posts.message_id }))))
}

/// Deletes and returns the messages after `oldest` that are about the changes of the same project.
fn take_later_messages(
    ctx: &Context<'_>,
    txn: &mut Txn,
    queue: Queue<'_>,
    oldest_key: &[u8],
    oldest: &Message,
) -> Result<Vec<Message>, Error> {
    let mut messages = Vec::new();
    let mut after = oldest_key.to_vec();
    while let Some(Waiting { key, message }) = queue.next(ctx, Some(&after))? {
        let is_same_project = message.data()["project"] == oldest.data()["project"];
        if is_same_project && message.is_about_changes() && oldest.is_about_changes() {
            txn.delete(key.clone());
            messages.push(message);
        }
        after = key;
    }
    Ok(messages)
}

impl Post {
    /// Records what became of this post to the hook with the queue `name`.
    pub fn plan_outcome(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        result: &ExternalResult,
    ) -> Result<Option<Txn>, Error> {
        // The hook may have been removed meanwhile, or another leader may have posted newer changes.
        let queue = Queue(name);
        let mut txn = Txn::default();
        let posts = Posts::require(ctx, &mut txn, queue)?;
        let Some(mut posts) = posts.filter(|posts| posts.message_id == self.message_id) else {
            return Ok(None);
        };

        // A deployment has all values, so it also makes up for an earlier post that was given up.
        let Some(rejection) = Rejection::of(result) else {
            txn.delete(self.key.clone());
            txn.delete(queue.posts_key(ctx));
            txn.delete(queue.failure_key(ctx));
            return Ok(Some(txn));
        };

        let asked_ms = rejection.retry_after.map(|pause| pause.as_millis() as u64);
        let pause_ms = if is_refusal(result) {
            let own_ms = doubled_ms(REFUSAL_PAUSE_MS, posts.refused, REFUSAL_PAUSE_MAX_MS);
            posts.uncertain = posts.uncertain.saturating_sub(1);
            posts.refused = posts.refused.saturating_add(1);
            own_ms.max(asked_ms.unwrap_or(0))
        } else if posts.uncertain < POSTS_MAX {
            posts.refused = 0;
            asked_ms.unwrap_or_else(|| posts.repeat_pause_ms())
        } else {
            give_up(ctx, &mut txn, queue, self.key.clone(), &rejection.reason)?;
            return Ok(Some(txn));
        };
        posts.next_ms = ctx.now_ms + pause_ms;
        posts.put(ctx, &mut txn, queue)?;

        let rejection = Rejection { blame: Blame::Receiver, ..rejection };
        txn.append(queue.plan_outcome(ctx, None, Some(&rejection))?.unwrap_or_default());
        Ok(Some(txn))
    }
}

/// Whether a failed post has certainly started nothing.
fn is_refusal(result: &ExternalResult) -> bool {
    match result {
        Ok(response) => REFUSALS.contains(&response.status),
        Err(error) => error.message.code() != Some(ErrorCode::UpstreamUnknown),
    }
}

/// Drops the message at `key`, and keeps the reason for a finding.
fn give_up(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    queue: Queue<'_>,
    key: Vec<u8>,
    reason: &str,
) -> Result<(), Error> {
    let reason =
        format!("{POSTS_MAX} posts may have deployed, so no further one is sent. At the last, {reason}");
    let rejection = Rejection { reason, blame: Blame::Message, retry_after: None };
    txn.append(queue.plan_outcome(ctx, Some(key), Some(&rejection))?.unwrap_or_default());
    txn.delete(queue.posts_key(ctx));
    Ok(())
}

/// Lets a hook whose settings are being corrected be called at once.
pub(super) fn end_pause(ctx: &mut Context<'_>, txn: &mut Txn, name: &str) -> Result<(), Error> {
    match Posts::require(ctx, txn, Queue(name))? {
        Some(posts) => Posts { refused: 0, next_ms: 0, ..posts }.put(ctx, txn, Queue(name)),
        None => Ok(()),
    }
}

/// Returns a finding if the last post to the hook with the queue `name` has failed. `title` names the hook for people.
pub fn finding(
    ctx: &Context<'_>,
    name: &str,
    title: &str,
    test_command: &str,
) -> Result<Option<Finding>, Error> {
    let Some(Failure { since_ms, rejection }) = Queue(name).failure(ctx)? else { return Ok(None) };
    let problem = format!(
        "The deploy hook {title} has confirmed no change since {}, so old values may still be deployed: {}",
        shown(since_ms),
        rejection.reason
    );
    let remedy =
        "Repair or remove the hook. A successful test deploys the present values, and clears this finding";
    Ok(Some(Finding::new("receiver", problem, remedy).with_command(test_command)))
}
