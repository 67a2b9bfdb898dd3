//! Clients of the database engine. Whatever happens to the cluster, no user may be left without a lease that ends, and none
//! may go before its lease. A password that is rotated on schedule must be valid when a client receives it.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use http::Method;
use serde_json::{Value, json};

use crate::database::{SimDatabase, TWO_USERS};
use crate::host::{Host, Slot};
use crate::random::Dice;
use crate::request;

/// How long an answer is waited for.
const PATIENCE_US: u64 = 30_000_000;
/// Between two requests of a client.
const PAUSE_US: (u64, u64) = (50_000, 1_500_000);

/// Clients that ask for users, and sometimes give them back.
pub struct Borrowers {
    borrowers: Vec<Borrower>,
    database: Arc<SimDatabase>,
    pub received: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wish {
    User,
    Return,
    /// The password of one of two users that take turns.
    Password,
}

struct Borrower {
    dice: Dice,
    free_at_us: u64,
    asked: Option<(Slot, u64, Wish)>,
    /// The lease that it has, to be given back.
    lease: Option<String>,
}

impl Borrowers {
    pub fn new(count: usize, database: &Arc<SimDatabase>, dice: &mut Dice) -> Self {
        let borrower = |_| Borrower { dice: dice.split(), free_at_us: 0, asked: None, lease: None };
        Self { borrowers: (0..count).map(borrower).collect(), database: Arc::clone(database), received: 0 }
    }

    /// Collects answers, and lets free clients send requests.
    ///
    /// # Errors
    /// A client has got a user that does not exist, or a password that does not hold.
    pub fn step(&mut self, now_us: u64, hosts: &[Host]) -> Result<()> {
        for borrower in &mut self.borrowers {
            if let Some((slot, asked_us, wish)) = borrower.asked.take() {
                let Some(answer) = slot.lock().take() else {
                    if now_us < asked_us + PATIENCE_US {
                        borrower.asked = Some((slot, asked_us, wish));
                    }
                    continue;
                };
                // An answer that took longer than a password lasts may tell one that was replaced meanwhile.
                if wish == Wish::Password && answer.status == 200 && now_us < asked_us + TWO_USERS.1 * 500_000
                {
                    let told = request::json_of(&answer)?;
                    ensure!(self.database.lets_in_with(&told), "a password does not hold: {told}");
                }
                if wish == Wish::User && answer.status == 200 {
                    let told = request::json_of(&answer)?;
                    let user = told["data"]["username"].as_str().context("no user")?;
                    ensure!(
                        self.database.has(user),
                        "the user of a new lease does not exist: {}",
                        told["lease_id"]
                    );
                    borrower.lease = told["lease_id"].as_str().map(str::to_owned);
                    self.received += 1;
                }
                borrower.free_at_us = now_us + borrower.dice.range(PAUSE_US.0, PAUSE_US.1);
                continue;
            }
            let up: Vec<&Host> = hosts.iter().filter(|host| host.serves()).collect();
            if borrower.free_at_us > now_us || up.is_empty() {
                continue;
            }
            let host = *borrower.dice.pick(&up);
            let lease = borrower.lease.take().filter(|_| borrower.dice.chance(300));
            let read = |path| request::call(&Method::GET, path, &[], &Value::Null);
            let (wish, call) = match lease {
                Some(id) => {
                    let body = json!({ "lease_id": id });
                    (Wish::Return, request::call(&Method::PUT, "sys/leases/revoke", &[], &body)?)
                }
                None if borrower.dice.chance(300) => (Wish::Password, read("db/static-creds/two")?),
                None => (Wish::User, read("db/creds/app")?),
            };
            borrower.asked = Some((host.ask(call), now_us, wish));
        }
        Ok(())
    }
}
