//! Clients of the database engine. Whatever happens to the cluster, every database user must have a lease
//! that ends, and no user may be dropped before its lease ends. A password that is rotated on schedule must
//! be valid when a client receives it.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use conclave_faults::Checker;
use http::Method;
use serde_json::{Value, json};

use crate::database::{SimDatabase, TWO_USERS};
use crate::host::{Host, Slot};
use crate::random::Dice;
use crate::request;

/// How long an answer is waited for.
const TIMEOUT_US: u64 = 30_000_000;
/// The range of pauses between two requests of a client.
const PAUSE_US: (u64, u64) = (50_000, 1_500_000);

/// Clients that request database users, and sometimes revoke their leases.
pub struct Borrowers {
    borrowers: Vec<Borrower>,
    database: Arc<SimDatabase>,
    pub received: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    User,
    Revoke,
    /// A read of the password of the static role that rotates between two users.
    Password,
}

struct Borrower {
    dice: Dice,
    free_at_us: u64,
    /// The current request: the slot for its answer, the time when it was sent, and its kind.
    in_flight: Option<(Slot, u64, RequestKind)>,
    /// The client's last lease, which it may revoke with its next request.
    lease: Option<String>,
}

impl Borrowers {
    pub fn new(count: usize, database: &Arc<SimDatabase>, dice: &mut Dice) -> Self {
        let borrower = |_| Borrower { dice: dice.split(), free_at_us: 0, in_flight: None, lease: None };
        Self { borrowers: (0..count).map(borrower).collect(), database: Arc::clone(database), received: 0 }
    }

    /// Collects answers, and lets free clients send requests.
    ///
    /// # Errors
    /// A client has received a user that does not exist, or a password that is not valid.
    pub fn step(&mut self, now_us: u64, hosts: &[Host]) -> Result<()> {
        for borrower in &mut self.borrowers {
            if let Some((slot, sent_us, kind)) = borrower.in_flight.take() {
                let Some(answer) = slot.lock().take() else {
                    if now_us < sent_us + TIMEOUT_US {
                        borrower.in_flight = Some((slot, sent_us, kind));
                    }
                    continue;
                };

                // Only answers within half a rotation period are judged, because a password may be rotated while a
                // slower answer is under way.
                if kind == RequestKind::Password
                    && answer.status == 200
                    && now_us < sent_us + TWO_USERS.1 * 500_000
                {
                    let body = request::json_of(&answer)?;
                    ensure!(
                        self.database.lets_in_with(&body),
                        "{}: a password does not hold: {body}",
                        Checker::ExternalUsers
                    );
                }

                if kind == RequestKind::User && answer.status == 200 {
                    let body = request::json_of(&answer)?;
                    let user = body["data"]["username"].as_str().context("no user")?;
                    // On slow disks, these short leases can end before their answers arrive.
                    let may_have_expired = now_us >= sent_us + (crate::database::TTL_S - 1) * 1_000_000;
                    ensure!(
                        self.database.has(user) || may_have_expired,
                        "{}: the user of a new lease does not exist: {}",
                        Checker::ExternalUsers,
                        body["lease_id"]
                    );
                    borrower.lease = body["lease_id"].as_str().map(str::to_owned);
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
            let read = |path| request::call(&Method::GET, path, &[], &Value::Null);
            let (kind, call) = match borrower.lease.take() {
                Some(id) if borrower.dice.chance(300) => {
                    let body = json!({ "lease_id": id });
                    (RequestKind::Revoke, request::call(&Method::PUT, "sys/leases/revoke", &[], &body)?)
                }
                _ if borrower.dice.chance(300) => (RequestKind::Password, read("db/static-creds/two")?),
                _ => (RequestKind::User, read("db/creds/app")?),
            };
            borrower.in_flight = Some((host.ask(call), now_us, kind));
        }
        Ok(())
    }
}
