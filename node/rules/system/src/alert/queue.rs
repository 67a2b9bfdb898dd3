//! Alerts about emergencies and the keys of nodes. Each is queued by a transaction, so it needs no audit device,
//! and no failover loses it. The leader's detector takes the alerts out of the queue, and raises them.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::scan::any_below;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;

use super::{Alert, Client, Rule};

/// Queues an alert in `txn`. `path` must name this event and no other, because it identifies the alert.
pub fn plan(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    rule: Rule,
    client: Client,
    path: &str,
) -> Result<(), Error> {
    let alert = Alert {
        id: 0,
        rule,
        networks: Vec::from_iter(Some(client.network.clone()).filter(|network| !network.is_empty())),
        client,
        count: 1,
        paths: vec![path.to_owned()],
        request_id: String::new(),
        first_ms: ctx.now_ms,
        last_ms: ctx.now_ms,
    };
    let key = ctx.barrier.key(Kind::QueuedAlert, [path]);
    stored::put(ctx, txn, &key, "alert", &alert, 0)
}

pub fn is_empty(ctx: &Context<'_>) -> Result<bool, Error> {
    Ok(!any_below(ctx.view, &plain_key(Kind::QueuedAlert))?)
}
