//! Lets offboarding and the response to a leak find receivers by their makers, and remove them. That matters
//! because a receiver's maker has chosen the address to which its alerts and requests are sent.

use conclave_kernel::credential::{Credential, CredentialType, Selection, Tracking, Visit};
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;

use super::api;
use crate::alert::Settings;

pub const RECEIVER: CredentialType = CredentialType {
    name: "receiver",
    issued_at: &[],
    tracking: Tracking::Stored { each, find: |_, _, _, _| Ok(()), end },
};

fn each(ctx: &Context<'_>, _: &Mount, _: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    for (name, receiver) in Settings::load(ctx.view, ctx.barrier)?.receivers() {
        visit(Credential {
            id: format!("receiver/{name}"),
            description: format!("the receiver {name} at {}", receiver.webhook.host()),
            maker: receiver.webhook.maker.unwrap_or_default(),
            handle: name.to_owned(),
            ..Credential::default()
        })?;
    }
    Ok(())
}

fn end(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, found: &[Credential]) -> Result<(), Error> {
    txn.append(api::plan_removal(ctx, found.iter().map(|receiver| receiver.handle.as_str()))?);
    Ok(())
}
