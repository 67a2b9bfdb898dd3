//! Messages about requests, for the cluster's webhook. Each is queued by the transaction that it tells of, and the leader deletes
//! it once it was accepted. So it arrives at least once, also after a failover. None has a value.

use std::ops::ControlFlow;

use conclave_core::alert::Settings;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::external_call::ExternalRequest;
use conclave_kernel::scan::scan;
use conclave_kernel::time::{DAY_MS, time_text};
use conclave_kernel::{Context, Error, stored};
use conclave_proto::duration::format_short_s;
use conclave_proto::log::Txn;
use serde_json::json;

use super::approver;
use super::record::{Request, State, Subject};
use crate::project::Project;

pub(super) fn plan(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    project: &Project,
    request: &Request,
) -> Result<(), Error> {
    if Settings::load(ctx.view, ctx.barrier)?.request_webhook.is_none() {
        return Ok(());
    }
    let state = request.written_state;
    let mut data = request.to_json(state, ctx.now_ms);
    data["approvers"] = approver::candidates(ctx, project, request)?.into();
    let body = json!({
        "type": "conclave/request",
        "timestamp": time_text(ctx.now_ms),
        "text": text(request, state),
        "data": data,
    });
    let id = format!("request-{}-{}", request.id, state.name());
    // By time, so that the oldest comes first.
    let hashed = ctx.barrier.key(Kind::RequestNotice, [id.as_str()]);
    let key = [&plain_key(Kind::RequestNotice)[..], &ctx.now_ms.to_be_bytes(), &hashed].concat();
    let until_ms = ctx.now_ms + DAY_MS;
    stored::put(ctx, txn, &key, &id, &body, until_ms)
}

/// One line, which the incoming webhooks of chat servers show.
fn text(request: &Request, state: State) -> String {
    let Request { id, project, environment, .. } = request;
    let what = match request.subject {
        Subject::Access { ttl_s } => {
            format!("access to {project}/{environment} for {}", format_short_s(i64::from(ttl_s)))
        }
        Subject::Change { .. } => format!("a change of {project}/{environment}"),
        Subject::Share(ref change) => {
            let end = if change.removes { "the end of " } else { "" };
            format!("{end}a share of {} with {project}/{environment}", quoted(&change.shared.shown()))
        }
    };
    let (requester, reason) = (quoted(&request.requester), quoted(&request.reason));
    let by = quoted(request.ended.as_ref().or(request.decided.as_ref()).map_or("", |step| &step.by));
    let line = match state {
        State::Pending => format!("{requester} asks for {what}: {reason}"),
        State::Active | State::Applied if request.is_emergency => {
            format!("EMERGENCY: {requester} got {what} without an approval: {reason}")
        }
        State::Active | State::Applied => format!("{by} approved the request of {requester} for {what}"),
        _ => format!("{by} {} the request of {requester} for {what}", state.name()),
    };
    format!("{line}. Details: `conclave access show {id}`")
}

/// A code span that the text cannot leave, without the angle brackets of Slack's links and mentions.
fn quoted(text: &str) -> String {
    let plain = |sign: char| match sign {
        '`' => '\'',
        '<' => '‹',
        '>' => '›',
        sign if sign.is_control() => ' ',
        sign => sign,
    };
    format!("`{}`", text.chars().map(plain).collect::<String>())
}

/// The oldest message that waits.
pub struct Waiting {
    /// `None`: the webhook was deleted.
    pub message: Option<ExternalRequest>,
    /// Takes it out of the queue.
    pub sent: Txn,
}

pub fn next(ctx: &Context<'_>) -> Result<Option<Waiting>, Error> {
    let mut waiting = None;
    scan(ctx.view, &plain_key(Kind::RequestNotice), None, |key, record| {
        if stored::has_expired(record.expires_at_ms, ctx.now_ms) {
            return Ok(ControlFlow::Continue(()));
        }
        let opened = ctx.barrier.open(key, &record.sealed)?;
        let webhook = Settings::load(ctx.view, ctx.barrier)?.request_webhook;
        let message = webhook
            .map(|webhook| webhook.receiver().request(&opened.path, ctx.agreed_ms / 1_000, opened.payload));
        let mut sent = Txn::default();
        sent.delete(key.to_vec());
        waiting = Some(Waiting { message: message.transpose()?, sent });
        Ok(ControlFlow::Break(()))
    })?;
    Ok(waiting)
}
