//! The steps that drills are made of. The clients keep working during each step.

use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use conclave_faults::Checker;
use conclave_oracle::fork::{Fork, position};
use conclave_oracle::history::{Operation, Outcome};
use conclave_oracle::judge::{Judgement, judge};
use conclave_oracle::random;
use serde_json::Value;

use crate::clients::{Clients, Role, Sent};
use crate::findings::{Demand, Findings, Miss};
use crate::plan::{Plan, name};
use crate::testbed::{Request, Response, SECOND_US, Testbed};

/// How long `eventually` keeps trying before it fails.
const EVENTUALLY_US: u64 = 120 * SECOND_US;
const RETRY_US: u64 = 250_000;
/// The limit for a promotion or a planned switch.
const COMMAND_US: u64 = 30 * SECOND_US;

/// The result of one attempt. The inner error says why the attempt is to be repeated; the outer one ends the
/// drill.
type Attempt<T> = Result<Result<T, String>>;

pub struct Operator<'a> {
    pub plan: &'a Plan,
    pub testbed: &'a mut dyn Testbed,
    clients: Clients,
    has_load: bool,
    killed: Vec<usize>,
    demands: Vec<Demand>,
    findings: Findings,
    random: u64,
}

impl<'a> Operator<'a> {
    pub fn new(plan: &'a Plan, testbed: &'a mut dyn Testbed) -> Self {
        Self {
            plan,
            testbed,
            clients: Clients::new(plan.nodes.len(), !plan.random),
            has_load: false,
            killed: Vec::new(),
            demands: Vec::new(),
            findings: Findings::default(),
            random: plan.random,
        }
    }

    pub fn finish(mut self, ended: Result<()>) -> Findings {
        self.findings.violations.extend(ended.err().map(|error| format!("{error:#}")));
        self.findings.history.append(&mut self.clients.history);
        self.findings
    }

    pub fn now_us(&self) -> u64 {
        self.testbed.now_us()
    }

    /// Draws a random number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        random::next(&mut self.random) % end
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }

    pub fn note(&mut self, event: &'static str) {
        self.findings.events.push((self.testbed.now_us(), event));
    }

    fn tick(&mut self) -> Result<()> {
        self.testbed.tick()?;
        self.clients.step(self.testbed, |node| self.has_load && !self.killed.contains(&node))
    }

    pub fn wait(&mut self, us: u64) -> Result<()> {
        let until_us = self.now_us() + us;
        while self.now_us() < until_us {
            self.tick()?;
        }
        Ok(())
    }

    /// Waits for a random time: mostly short, and sometimes up to a second, because the steps of a protocol
    /// vary as much.
    pub fn hesitate(&mut self) -> Result<()> {
        let most_us = self.pick(&[10_000, 30_000, 100_000, 300_000, SECOND_US]);
        let us = self.below(most_us);
        self.wait(us)
    }

    /// Repeats `attempt` until it has a result. Fails after `EVENTUALLY_US`.
    pub fn eventually<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Attempt<T>) -> Result<T> {
        let deadline_us = self.now_us() + EVENTUALLY_US;
        loop {
            match attempt(self)? {
                Ok(found) => return Ok(found),
                Err(why) => {
                    ensure!(self.now_us() < deadline_us, "after {} s, {why}", EVENTUALLY_US / SECOND_US)
                }
            }
            self.wait(RETRY_US)?;
        }
    }

    pub fn cut(&mut self, links: &[(usize, usize)]) -> Result<()> {
        self.testbed.cut(links)?;
        while self.testbed.is_cutting() {
            self.tick()?;
        }
        Ok(())
    }

    /// Cuts and heals the links several times, and leaves them healed.
    pub fn flap(&mut self, links: &[(usize, usize)]) -> Result<()> {
        self.note("a link between sites flapped");
        for _ in 0..4 {
            self.cut(&[])?;
            self.hesitate()?;
            self.cut(links)?;
            let us = self.below(4 * SECOND_US);
            self.wait(us)?;
        }
        self.cut(&[])
    }

    pub fn kill(&mut self, nodes: &[usize]) -> Result<()> {
        self.killed.extend(nodes);
        nodes.iter().try_for_each(|node| self.testbed.kill(*node))
    }

    pub fn start(&mut self, node: usize) -> Result<()> {
        self.killed.retain(|other| *other != node);
        self.testbed.start(node)
    }

    pub fn start_all(&mut self) -> Result<()> {
        self.killed.drain(..).try_for_each(|node| self.testbed.start(node))
    }

    pub fn send(&mut self, node: usize, request: Request) -> Result<Sent> {
        Sent::new(self.testbed, node, request)
    }

    pub fn receive(&mut self, sent: &Sent) -> Result<Response> {
        loop {
            self.tick()?;
            if let Some(response) = sent.poll(self.now_us()) {
                return Ok(response);
            }
        }
    }

    pub fn ask(&mut self, node: usize, request: Request) -> Result<Response> {
        let sent = self.send(node, request)?;
        self.receive(&sent)
    }

    /// Asks all running nodes at once.
    pub fn ask_all(&mut self, path: &str) -> Result<Vec<(usize, Response)>> {
        let nodes = self.plan.all_but(&self.killed);
        let sent: Result<Vec<_>> = nodes.iter().map(|node| self.send(*node, Request::get(path))).collect();
        nodes.into_iter().zip(sent?).map(|(node, sent)| Ok((node, self.receive(&sent)?))).collect()
    }

    /// Sends an operator's command, and returns the response's data. A miss is recorded if the command is
    /// slow or has to be repeated.
    pub fn command(&mut self, what: &str, node: usize, request: impl Fn() -> Request) -> Result<Value> {
        let asked_us = self.now_us();
        let response = self.ask(node, request())?;
        let during_us = asked_us..self.now_us();
        if response.is_success() {
            self.time(what, during_us, COMMAND_US);
            return Ok(response.body["data"].clone());
        }

        let what = format!("{what} had to be repeated after {response}");
        self.findings.misses.push(Miss { during_us, late_us: None, what });
        self.insist(node, request)
    }

    /// Repeats a request until it succeeds, and returns its data.
    pub fn insist(&mut self, node: usize, request: impl Fn() -> Request) -> Result<Value> {
        self.eventually(|operator| {
            let response = operator.ask(node, request())?;
            let data = response.is_success().then(|| response.body["data"].clone());
            Ok(data.ok_or_else(|| format!("{} answers {} with {response}", name(node), request().path)))
        })
    }

    /// Repeats a request until it is refused with status 400 and `reason` in the error message. Fails if it
    /// ever succeeds.
    pub fn expect_refusal(
        &mut self,
        event: &'static str,
        reason: &str,
        node: usize,
        request: impl Fn() -> Request,
    ) -> Result<()> {
        self.eventually(|operator| {
            let response = operator.ask(node, request())?;
            let why = format!("it is not true that {event}: {} answers {response}", name(node));
            ensure!(!response.is_success(), "{}: {why}", Checker::Refusal);
            Ok(if response.status == 400 && response.to_string().contains(reason) {
                Ok(())
            } else {
                Err(why)
            })
        })?;
        self.note(event);
        Ok(())
    }

    /// Waits until all running nodes serve, list all members, and agree on a leader and on one of these sets of voters.
    /// Returns the leader.
    pub fn await_voters(&mut self, allowed: &[&[usize]]) -> Result<usize> {
        self.eventually(|operator| {
            let mut leaders = Vec::new();
            for (node, response) in operator.ask_all("sys/storage/raft/configuration")? {
                let Some(leader) = leader_of(&response, operator.plan.nodes.len(), allowed) else {
                    let names =
                        allowed.iter().map(|set| set.iter().copied().map(name).collect::<Vec<_>>().join("+"));
                    let names = names.collect::<Vec<_>>().join(" or ");
                    return Ok(Err(format!(
                        "the voters should be {names}, but {} says {response}",
                        name(node)
                    )));
                };
                leaders.push(leader);
            }

            if let Some((node, read)) =
                operator.ask_all("secret/config")?.into_iter().find(|(_, read)| !read.is_success())
            {
                return Ok(Err(format!("{} answers a read with {read}", name(node))));
            }

            leaders.dedup();
            Ok(if leaders.len() == 1 {
                Ok(leaders[0])
            } else {
                Err("the nodes follow different leaders".to_owned())
            })
        })
    }

    /// Starts the clients on new keys. Returns the cluster's epoch.
    pub fn start_load(&mut self) -> Result<u64> {
        self.clients.folder += 1;
        self.at_every_node(Role::Writer, 0)?;
        self.at_every_node(Role::Reader, 1)?;
        self.has_load = true;
        Ok(self.clients.history.iter().find_map(position).context("no answer has an index")?.0)
    }

    /// Stops the clients, reads every key at every node, and judges all that they have seen since they were started.
    pub fn judge_load(&mut self, fork: Option<Fork>) -> Result<()> {
        self.has_load = false;
        self.await_answers()?;
        for shift in 0..self.plan.nodes.len() {
            self.at_every_node(Role::Reader, shift)?;
        }

        let history = &mut self.clients.history;
        let reports: Vec<_> = match fork {
            Some(fork) => {
                ["the old branch", "the promoted branch"].into_iter().zip(fork.judge(history)).collect()
            }
            None => vec![("the history", judge(history))],
        };
        for (what, report) in reports {
            ensure!(report.judgement() == Judgement::Clean, "{what} is not that of one server: {report}");
        }

        for demand in self.demands.drain(..) {
            self.findings.judge(&demand, history);
        }
        self.findings.history.append(history);
        Ok(())
    }

    /// Has each node serve one request, for the key that is `shift` places after its own.
    fn at_every_node(&mut self, role: Role, shift: usize) -> Result<()> {
        let nodes = self.plan.nodes.len();
        self.eventually(|operator| {
            for node in 0..nodes {
                operator.clients.send(operator.testbed, node, role, (node + shift) % nodes)?;
            }
            operator.await_answers()?;
            let mut last = operator.clients.history.iter().rev().take(nodes);
            let failed = last.find(|operation| !matches!(operation.outcome, Outcome::Ok(_)));
            Ok(failed.map_or(Ok(()), |operation| Err(format!("a node does not serve: {operation}"))))
        })
    }

    fn await_answers(&mut self) -> Result<()> {
        while !self.clients.are_idle() {
            self.tick()?;
        }
        // One more tick makes sure that the next request is later than all answers.
        self.tick()
    }

    /// Returns the successful requests of the current load from these clients, in the order of their answers.
    pub fn served(&self, roles: &[Role], nodes: &[usize]) -> impl Iterator<Item = &Operation> {
        let clients = clients_at(roles, nodes);
        let is_served =
            move |of: &&Operation| clients.contains(&of.client) && matches!(of.outcome, Outcome::Ok(_));
        self.clients.history.iter().filter(is_served)
    }

    /// Returns the time allowed for a takeover: noticing a fault, an election, new connections, and the new
    /// leader's first entry.
    pub fn takeover_us(&self) -> u64 {
        3 * SECOND_US + 20 * self.plan.round_trip_us
    }

    /// Returns the time allowed for a request, including the conflicts that a write may meet.
    pub fn request_us(&self) -> u64 {
        SECOND_US + 12 * self.plan.round_trip_us
    }

    /// Demands that no request of these clients from `from_us` until now has failed, or has waited for a
    /// takeover after `settled_us`. The demand is checked by `judge_load`.
    pub fn demand(&mut self, roles: &[Role], nodes: &[usize], from_us: u64, settled_us: u64) {
        let clients = clients_at(roles, nodes);
        let (during_us, takeover_us, request_us) =
            (from_us..self.now_us(), self.takeover_us(), self.request_us());
        self.demands.push(Demand { clients, during_us, settled_us, takeover_us, request_us });
    }

    /// Records how long something took, and a miss if that exceeds its limit.
    pub fn time(&mut self, what: &str, during_us: Range<u64>, limit_us: u64) {
        let took_us = during_us.end.saturating_sub(during_us.start);
        let key = format!("{what}, sites {} ms apart", self.plan.round_trip_us / 1_000);
        self.findings.times_ms.entry(key).or_default().push(took_us / 1_000);
        if took_us > limit_us {
            let [from, took, limit] = [during_us.start, took_us, limit_us].map(|us| us / 1_000);
            let what = format!("{what}: {took} ms from {from} ms on, and the limit is {limit} ms");
            let during_us = during_us.start..during_us.start + limit_us;
            self.findings.misses.push(Miss { during_us, late_us: Some(took_us - limit_us), what });
        }
    }
}

fn clients_at(roles: &[Role], nodes: &[usize]) -> Vec<u32> {
    roles.iter().flat_map(|role| nodes.iter().map(|node| role.at(*node) as u32)).collect()
}

/// Returns the leader in a Raft configuration, if that lists all nodes and one of the `allowed` sets of
/// voters.
fn leader_of(configuration: &Response, nodes: usize, allowed: &[&[usize]]) -> Option<usize> {
    let servers = configuration.body["data"]["config"]["servers"].as_array()?;
    let is = |node: usize, what: &str| {
        servers.iter().any(|server| server["node_id"] == name(node) && server[what] == true)
    };
    let voters: Vec<usize> = (0..nodes).filter(|node| is(*node, "voter")).collect();
    let is_right = servers.len() == nodes && allowed.iter().any(|set| **set == voters[..]);
    voters.into_iter().find(|node| is_right && is(*node, "leader"))
}
