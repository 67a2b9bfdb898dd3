//! Messages about requests, for the outbox. No message contains a secret's value.

use conclave_api::teams::{Approval, ApprovalState};
use conclave_kernel::{Context, Error};
use conclave_proto::duration::format_short_s;
use conclave_proto::log::Txn;
use conclave_schema::{Encode, Response};
use conclave_system::alert::Settings;
use conclave_system::alert::outbox::{self, Message, Topic, quoted};

use super::approver;
use super::record::{Request, Subject};
use crate::project::Project;

#[derive(Response)]
struct Notice {
    #[api(flatten)]
    request: Approval,
    approvers: Vec<String>,
}

pub(super) fn plan(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    project: &Project,
    request: &Request,
) -> Result<(), Error> {
    let settings = Settings::load(ctx.view, ctx.barrier)?;
    if settings.receivers_of(Topic::Requests).next().is_none() {
        return Ok(());
    }

    let state = request.written_state;
    let notice = Notice {
        request: request.show(state, ctx.now_ms),
        approvers: approver::candidates(ctx, project, request)?,
    };
    let id = format!("request-{}-{state}", request.id);
    let message = Message::new(id, "conclave/request", ctx.now_ms, &text(request, state), &notice.to_json());
    outbox::plan(ctx, txn, &settings, Topic::Requests, &[message])
}

/// Returns the one line of text that the incoming webhooks of chat servers show.
fn text(request: &Request, state: ApprovalState) -> String {
    let Request { id, project, environment, .. } = request;
    let what = match request.subject {
        Subject::Access { ttl_s } => {
            format!("access to {project}/{environment} for {}", format_short_s(i64::from(ttl_s)))
        }
        Subject::Change { .. } => format!("a change of {project}/{environment}"),
        Subject::Sync { ref destination } => {
            format!("a sync of {project}/{environment} to {}", quoted(destination))
        }
        Subject::Share(ref change) => {
            let end = if change.removes { "the end of " } else { "" };
            format!("{end}a share of {} with {project}/{environment}", quoted(&change.shared.shown()))
        }
    };

    let requester = quoted(&request.requester);
    let reason = quoted(&request.reason);
    let by = quoted(request.ended.as_ref().or(request.decided.as_ref()).map_or("", |step| &step.by));
    let line = match state {
        ApprovalState::Pending => format!("{requester} asks for {what}: {reason}"),
        ApprovalState::Active | ApprovalState::Applied if request.is_emergency => {
            format!("EMERGENCY: {requester} got {what} without an approval: {reason}")
        }
        ApprovalState::Active | ApprovalState::Applied => {
            format!("{by} approved the request of {requester} for {what}")
        }
        _ => format!("{by} {state} the request of {requester} for {what}"),
    };
    format!("{line}. Details: `conclave access show {id}`")
}
