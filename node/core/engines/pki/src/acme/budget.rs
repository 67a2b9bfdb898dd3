//! Bounds the accounts and orders that lead to no certificate. They are charged when they are made, and refunded with the
//! certificate, so a client that works never meets a limit.
//!
//! A budget refills within a day. Its record is the time at which it is full again, and expires then.

use std::net::IpAddr;

use conclave_kernel::{Context, Error};
use ipnet::Ipv6Net;
use serde::{Deserialize, Serialize};

use super::problem::{RATE_LIMITED, Refusal};
use super::record_types::BUDGETS;
use super::store::Store;

const REFILL_MS: u64 = 24 * 3_600_000;
/// What an account costs; a name in an order costs 1.
pub const ACCOUNT_COST: usize = 5;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Payer {
    /// One with a binding or a certificate. No flood by strangers touches its budget.
    Account(String),
    /// The network of any other. All of them together also have one budget.
    Stranger(String),
}

impl Payer {
    pub fn stranger(from: Option<IpAddr>) -> Self {
        Self::Stranger(match from.map(|address| address.to_canonical()) {
            Some(IpAddr::V6(address)) => Ipv6Net::new_assert(address, 64).trunc().to_string(),
            Some(address) => address.to_string(),
            None => "unknown".to_owned(),
        })
    }

    /// The name and the size of each of its budgets, and who has used it up.
    fn budgets(&self) -> Vec<(&str, u64, &'static str)> {
        match self {
            Self::Account(id) => vec![(id, 5_000, "this account has")],
            Self::Stranger(network) => {
                vec![
                    (network, 2_000, "clients at this address have"),
                    ("strangers", 20_000, "new clients have"),
                ]
            }
        }
    }

    pub fn charge(&self, ctx: &mut Context<'_>, store: &mut Store<'_>, cost: usize) -> Result<(), Refusal> {
        for (name, size, who) in self.budgets() {
            let full_ms = store.get::<u64>(ctx, &BUDGETS, &[name])?.unwrap_or(ctx.now_ms);
            let full_ms = full_ms + cost as u64 * (REFILL_MS / size);
            if let wait_ms @ 1.. = full_ms.saturating_sub(ctx.now_ms + REFILL_MS) {
                let detail = format!("{who} begun too much that has led to no certificate: try again later");
                return Err(RATE_LIMITED
                    .because(&detail)
                    .with_header("retry-after", wait_ms.div_ceil(1_000).to_string()));
            }
            store.put(ctx, &BUDGETS, &[name], &full_ms, full_ms)?;
        }
        Ok(())
    }

    pub fn refund(&self, ctx: &mut Context<'_>, store: &mut Store<'_>, cost: usize) -> Result<(), Error> {
        for (name, size, _) in self.budgets() {
            let Some(full_ms) = store.get::<u64>(ctx, &BUDGETS, &[name])? else { continue };
            match full_ms.saturating_sub(cost as u64 * (REFILL_MS / size)) {
                full_ms if full_ms > ctx.now_ms => store.put(ctx, &BUDGETS, &[name], &full_ms, full_ms)?,
                _ => store.delete(ctx, &BUDGETS, &[name]),
            }
        }
        Ok(())
    }
}
