//! Lets offboarding and the response to a leak find receivers by their makers, and remove them. That matters
//! because a receiver's maker has chosen the address to which its alerts and requests are sent.

use conclave_kernel::credential::{Credential, CredentialType, Selection, Tracking, Visit};
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;

use super::{Receiver, api, project_hook};
use crate::alert::Settings;

pub const RECEIVER: CredentialType = CredentialType {
    name: "receiver",
    issued_at: &[],
    tracking: Tracking::Stored { each, find: |_, _, _, _| Ok(()), end },
};

fn each(ctx: &Context<'_>, _: &Mount, _: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    let mut visit_receiver = |handle: &str, title: String, receiver: Receiver| {
        visit(Credential {
            id: format!("receiver/{handle}"),
            description: format!("{title} at {}", receiver.webhook.host()),
            maker: receiver.webhook.maker.unwrap_or_default(),
            handle: handle.to_owned(),
            ..Credential::default()
        })
    };

    for (name, receiver) in Settings::load(ctx.view, ctx.barrier)?.receivers() {
        visit_receiver(name, format!("the receiver {name}"), receiver)?;
    }
    project_hook::each(ctx, None, |hook, receiver| {
        let title = format!("the deploy hook {} of {}/{}", hook.name, hook.project, hook.environment);
        visit_receiver(&hook.id(), title, receiver)
    })
}

fn end(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, found: &[Credential]) -> Result<(), Error> {
    txn.append(api::plan_removal(ctx, found.iter().map(|receiver| receiver.handle.as_str()))?);
    Ok(())
}
