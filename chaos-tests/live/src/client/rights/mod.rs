//! Clients that test access control: they make, use, renew and revoke tokens, change policies, log
//! in, and wrap answers, at all nodes. A revoked token or right is often tried at all nodes at
//! once, right after the revocation was acknowledged.

mod choice;
mod device;
mod leases;
mod logins;
mod pool;
mod signer;
mod step;

pub use logins::enable_codes;
pub use pool::Pool;
pub use step::HELD;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_oracle::access::{Access, Use};
use conclave_oracle::history::{Action, Operation, Outcome};
use reqwest::Method;
use serde_json::{Value, json};

use super::{SHUT_PAUSE, Shared, connection, send};
use crate::random::Random;
use pool::{Held, User};
use step::Step;

/// Wrong passwords that lock a user out, and for how long.
pub const LOCK_THRESHOLD: usize = 3;
pub const LOCK_MS: u64 = 12_000;
/// How long clients log in as a user: beyond the end of the user's lockout.
const USER_US: u64 = (LOCK_MS + 8_000) * 1_000;
/// How long a token of a login lasts: nobody uses it.
const LOGIN_LASTS: &str = "10s";
/// Longest pause of an access client between requests.
const THINK_MAX: Duration = Duration::from_millis(120);
/// The history gives an access client one number for each node, from here on, with room for
/// `HANDS_MAX` nodes.
const FIRST_HAND: u32 = 2_000_000;
const HANDS_MAX: u32 = 16;

/// A client that can send requests at several nodes at once. It has no `Debug`: it holds tokens.
pub struct Holder {
    id: u32,
    shared: Arc<Shared>,
    http: reqwest::Client,
    random: Random,
    timeout: Duration,
    /// Policies that only this client changes, and whether they have their rule.
    policies: Vec<(String, bool)>,
    /// The JWT mount that only this client changes, and the key that it is to trust.
    signed: Option<(String, Option<u64>)>,
    era: u64,
}

/// A request and its outcome. It has no `Debug`: it holds tokens.
struct Response {
    step: Step,
    outcome: Outcome,
    body: Value,
}

impl Holder {
    pub fn new(id: u32, shared: Arc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let (http, timeout) = connection(id)?;
        // The client has a random stream of its own. Stream 0 and the small numbers are in use elsewhere.
        let random = Random::part(seed, u64::from(FIRST_HAND + id));
        Ok(Self { id, shared, http, random, timeout, policies: Vec::new(), signed: None, era: 0 })
    }

    pub async fn run(mut self) -> anyhow::Result<()> {
        while !self.shared.stop.load(Ordering::Relaxed) {
            let era = self.shared.era();
            if era != self.era {
                self.policies.clear();
                self.signed = None;
                self.era = era;
            }
            self.act().await?;
            tokio::time::sleep(self.random.between(Duration::ZERO, THINK_MAX * self.shared.slower)).await;
        }
        Ok(())
    }

    /// Tries all tokens that have ended, at every node.
    pub async fn sweep(mut self) -> anyhow::Result<()> {
        self.era = self.shared.era();
        for held in self.shared.rights.all_ended() {
            self.at_all_nodes(&[held], Use::Itself).await?;
        }
        Ok(())
    }

    fn node(&mut self) -> usize {
        self.random.index(self.shared.urls.len())
    }

    /// Performs each step at its node, all at once; no two at one node. Does nothing while the gate is shut.
    async fn perform(&mut self, steps: Vec<(usize, Step)>) -> anyhow::Result<Vec<Response>> {
        let shared = self.shared.clone();
        let Some(inside) = shared.gate.enter() else {
            tokio::time::sleep(SHUT_PAUSE).await;
            return Ok(Vec::new());
        };
        // The step's tokens and users must not be used any more. While a request is inside the
        // gate, the era does not change.
        if shared.era() != self.era {
            return Ok(Vec::new());
        }

        let asked = steps.into_iter().map(|(node, step)| self.ask(node, step));
        let told: Vec<Response> = futures::future::try_join_all(asked).await?;
        told.iter().for_each(|told| self.learn(told));
        drop(inside);
        Ok(told)
    }

    /// Sends one request and records it in the history.
    async fn ask(&self, node: usize, step: Step) -> anyhow::Result<Response> {
        let shared = &self.shared;
        let action = Action::Access(step.access.clone());
        let request = step.request(&self.http, &shared.urls[node]).timeout(self.timeout);
        let invoked_us = shared.recorder.now();
        let answer = send(request).await;
        let returned_us = shared.recorder.now();

        let body = answer.as_ref().map(|raw| raw.body.clone()).unwrap_or_default();
        let outcome = shared.outcome(&action, answer);
        let hand = u32::try_from(node)?;
        let client = FIRST_HAND + self.id * HANDS_MAX + hand;
        let told = outcome.clone();

        if shared.judged.load(Ordering::Relaxed) {
            shared.recorder.record(Operation {
                client,
                node: hand,
                invoked_us,
                returned_us,
                action,
                outcome,
            })?;
        }
        Ok(Response { step, outcome: told, body })
    }

    /// Updates the shared pool with the outcome.
    fn learn(&mut self, told: &Response) {
        let pool = &self.shared.rights;
        let done = matches!(told.outcome, Outcome::Ok(_));
        let refused = matches!(told.outcome, Outcome::Failed { status: 400..500 });
        let unknown = told.outcome == Outcome::Unknown;
        match &told.step.access {
            Access::CreateToken { token, policy, role, .. } if done => {
                // Only a token that certainly exists is shared.
                let auth = &told.body["auth"];
                let text = |name: &str| auth[name].as_str().unwrap_or_default().to_owned();
                pool.add_token(Held {
                    name: token.clone(),
                    secret: text("client_token"),
                    accessor: text("accessor"),
                    policy: policy.clone(),
                    ancestors: told.step.ancestors.clone(),
                    role: role.clone(),
                    lease: None,
                });
            }
            Access::RevokeLeases { role } if done || unknown => {
                pool.of_role(role).iter().for_each(|held| pool.end(&held.name));
            }
            Access::RevokeToken { token, .. } if done || unknown => pool.end(token),
            // The token has expired.
            Access::RenewToken { token } | Access::RevokeToken { token, .. } if refused => pool.end(token),
            Access::Grant { policy } | Access::Withdraw { policy } if done => {
                let has_rule = matches!(told.step.access, Access::Grant { .. });
                match self.policies.iter_mut().find(|(name, _)| name == policy) {
                    Some((_, has)) => *has = has_rule,
                    None => self.policies.push((policy.clone(), has_rule)),
                }
                pool.add_policy(policy);
            }
            // The unknown change may take effect at any time from now on.
            Access::Grant { policy } | Access::Withdraw { policy } if unknown => {
                self.policies.retain(|(name, _)| name != policy);
                pool.drop_policy(policy);
            }
            Access::Login { user, right: false } if !done && !refused && !unknown => {
                pool.give_back_guess(user)
            }
            _ => {}
        }
    }

    /// Uses one token at each node, all at once; the tokens take turns.
    async fn at_all_nodes(&mut self, tokens: &[Held], what: Use) -> anyhow::Result<()> {
        let uses = (0..self.shared.urls.len()).zip(tokens.iter().cycle());
        let steps = uses.map(|(node, held)| (node, using(held, what))).collect();
        self.perform(steps).await.map(drop)
    }

    /// Adds a new user. These requests are no part of the history: the user is shared only once it
    /// surely exists.
    async fn add_user(&mut self) -> anyhow::Result<()> {
        let shared = self.shared.clone();
        let name = format!("{}/{}", locks(), shared.rights.fresh("u"));
        let password = format!("right-{:016x}", self.random.next());
        let body = json!({"password": password, "token_ttl": LOGIN_LASTS});
        if self.prepare(Method::POST, &step::of_user(&name, "users"), &body).await.is_some() {
            let guesses_left = LOCK_THRESHOLD - usize::from(self.random.chance(choice::SPARED_PERCENT));
            let until_us = shared.recorder.now() + USER_US;
            self.share(|pool| pool.add_user(User { name, password, guesses_left, until_us }));
        }
        Ok(())
    }

    /// Shares a prepared item with all clients, unless a restore may have taken it back meanwhile.
    fn share(&self, add: impl FnOnce(&Pool)) {
        if let Some(_inside) = self.shared.gate.enter()
            && self.shared.era() == self.era
        {
            add(&self.shared.rights);
        }
    }

    /// Sends a preparing request as root to some node, outside the history. Returns the body, or `None`
    /// unless the request has certainly succeeded.
    async fn prepare(&mut self, method: Method, path: &str, body: &Value) -> Option<Value> {
        let shared = self.shared.clone();
        let _inside = shared.gate.enter()?;
        if shared.era() != self.era {
            return None;
        }

        let url = format!("{}/v1/{path}", shared.urls[self.node()]);
        let mut request = self.http.request(method, url).header("X-Vault-Token", &shared.token);
        if !body.is_null() {
            request = request.body(body.to_string());
        }
        let raw = send(request.timeout(self.timeout)).await.ok()?;
        (200..300).contains(&raw.status).then_some(raw.body)
    }
}

/// Returns the name of the users' login mount, which encodes its lockout settings for the oracle.
pub fn locks() -> String {
    format!("{}{LOCK_THRESHOLD}-{LOCK_MS}", conclave_oracle::lockout::LOCKS)
}

fn using(held: &Held, what: Use) -> Step {
    Step::new(Access::UseToken { token: held.name.clone(), what }, &held.secret)
}
