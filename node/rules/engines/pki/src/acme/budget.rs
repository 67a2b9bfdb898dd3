//! Limits the accounts and orders that lead to no certificate. They are charged to a budget when they are
//! created, and refunded when the certificate is issued, so a working client never meets a limit.
//!
//! A budget refills within a day. Its record holds the time at which the budget is full again, and expires at
//! that time.

use std::net::IpAddr;

use conclave_kernel::{Context, Error};
use ipnet::Ipv6Net;
use serde::{Deserialize, Serialize};

use super::problem::{RATE_LIMITED, Refusal};
use super::record_types::BUDGETS;
use super::store::Store;

const REFILL_MS: u64 = 24 * 3_600_000;
/// The cost of a new account. Each name in an order costs 1.
pub const ACCOUNT_COST: usize = 5;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Payer {
    /// The ID of an account that has a binding or a certificate. No flood of strangers touches its budget.
    Account(String),
    /// The IPv4 address or IPv6 network of any other client. All strangers also share one common budget.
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

    /// Returns the name and the size of each of the payer's budgets, and the words that begin the error
    /// message when the budget is used up.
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
