//! `conclave run -watch`: restarts the command when its variables change.
//!
//! A person's command restarts at once. A service's command waits for its turn among the replicas, and is then on trial:
//! if it does not stay up, it gets its earlier values back, and the other replicas keep theirs.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_api::restart::RestartStep;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::{Child, Listeners};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, sleep_until};

use super::fitting::Fitting;
use super::launcher::Launcher;
use super::session::RunSession;
use super::switch;
use super::turns::{Change, Turns};
use super::usage::Usage;
use super::values::{Fields, Values};
use super::variables::{Variables, Wishes};
use crate::guarded;

/// SIGTERM.
const STOP_SIGNAL: i32 = 15;
/// A delay after a change, so that changes that arrive together cause one restart.
const CHANGES_SETTLE: Duration = Duration::from_millis(200);
/// How long a command that listened before its restart may take to listen again.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const LISTEN_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for a turn after credentials were replaced, as a part of their lifetime. The earlier credentials
/// expire soon afterwards.
const EXPIRING_WAIT_PART: f64 = 0.1;

/// Where the variables come from.
pub struct Source<'a> {
    pub session: RunSession,
    pub values: Values,
    pub overrides: Option<&'a Map<String, Value>>,
    pub wishes: &'a Wishes<'a>,
    pub fitting: Fitting<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The command has the latest values.
    Current,
    /// The command has the proven values, and waits for its turn. It restarts without one at the deadline.
    Waiting { deadline: Option<Instant> },
    /// The command has the latest values, and must show that it stays up.
    OnTrial,
    /// The command has failed with new values, and starts with the proven ones again. It keeps its turn meanwhile.
    Recovering,
    /// The command has the proven values, because it has failed with the latest ones.
    Failed,
}

enum Event {
    Exited(i32),
    Changed(Variables),
    Turn,
    Judged { is_up: bool },
}

struct Supervisor<'a> {
    source: Source<'a>,
    launcher: Launcher<'a>,
    child: Child,
    turns: Turns,
    usage: Usage,
    /// How long a restarted command must stay up.
    stay_up: Duration,
    phase: Phase,
    /// The last variables with which the command has stayed up, or those with which it was started first.
    proven: Variables,
    latest: Variables,
    /// The difference between `proven` and `latest`.
    change: Change,
    /// The number of ports on which the command listened before its restart.
    ports: usize,
}

/// Runs the command with `variables`, and restarts it whenever they change. Ends this process when the command ends.
pub async fn supervise<'a>(
    source: Source<'a>,
    mut launcher: Launcher<'a>,
    variables: Variables,
    stay_up: Duration,
) -> ! {
    let started = launcher.start(&variables, &source.session);
    let mut supervisor = Supervisor {
        child: started.unwrap_or_else(|code| launcher.exit(code)),
        turns: Turns::new(source.session.upstream.clone()),
        usage: Usage::default(),
        source,
        launcher,
        stay_up,
        phase: Phase::Current,
        proven: variables.clone(),
        latest: variables,
        change: Change::default(),
        ports: 0,
    };

    loop {
        match supervisor.next_event().await {
            Event::Exited(code) => supervisor.handle_exit(code).await,
            Event::Changed(variables) => supervisor.handle_change(variables).await,
            Event::Turn => supervisor.restart().await,
            Event::Judged { is_up } => supervisor.end_trial(is_up).await,
        }
    }
}

impl Supervisor<'_> {
    /// Waits for what happens next. A new secret ID is no event, because it only changes where the values
    /// come from.
    async fn next_event(&mut self) -> Event {
        let Source { session, values, overrides, wishes, fitting } = &mut self.source;
        let (is_waiting, deadline) = match self.phase {
            Phase::Waiting { deadline } => (true, deadline),
            _ => (false, None),
        };
        let is_on_trial = matches!(self.phase, Phase::OnTrial | Phase::Recovering);
        let mut judged = Box::pin(stays_up(self.child.listeners(), self.ports, self.stay_up));

        loop {
            let paths = values.paths();
            let upstream = session.upstream.clone();
            let is_current = self.phase == Phase::Current;
            self.usage.report(&upstream);
            let usage = &mut self.usage;
            let unchanged = |values: &Values| {
                if is_current && usage.versions != values.reported_versions {
                    usage.versions.clone_from(&values.reported_versions);
                    usage.report(&upstream);
                }
            };
            tokio::select! {
                code = self.child.wait() => return Event::Exited(code),
                changed = changed_variables(values, wishes, fitting, &self.latest, unchanged) => return Event::Changed(changed),
                () = self.turns.wait(&self.change), if is_waiting => return Event::Turn,
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return Event::Turn,
                is_up = &mut judged, if is_on_trial => return Event::Judged { is_up },
                (next, its_values) = switch::next_session(session, &paths, *overrides) => {
                    *values = its_values;
                    self.turns.switch_to(next.upstream.clone());
                    self.launcher.switch_to(&next.upstream);
                    std::mem::replace(session, next).forget();
                }
            }
        }
    }

    fn is_service(&self) -> bool {
        self.source.session.credential.is_some()
    }

    fn enter(&mut self, phase: Phase, step: RestartStep) {
        self.phase = phase;
        self.turns.announce(&self.change, step);
    }

    async fn handle_change(&mut self, variables: Variables) {
        self.latest = variables;
        let differences = differences(&self.source.values, &self.proven, &self.latest);
        if differences.is_empty() && self.phase != Phase::OnTrial {
            if self.phase != Phase::Recovering {
                eprintln!("The values are again those that the command has");
                self.enter(Phase::Current, RestartStep::Withdrawn);
            }
            return;
        }
        self.change = Change::new(&self.source.values.paths(), &differences);

        let has_turn = matches!(self.phase, Phase::OnTrial | Phase::Recovering);
        if has_turn || !self.is_service() {
            return self.restart().await;
        }

        // The deadline is random, because replicas that started together replace their credentials together.
        let lifetime =
            differences.iter().filter_map(|(_, value)| self.source.values.time_left((*value)?)).min();
        let deadline = lifetime.map(|lifetime| {
            Instant::now() + lifetime.mul_f64(EXPIRING_WAIT_PART * rand::random_range(0.5..1.0))
        });
        self.phase = Phase::Waiting { deadline };
    }

    /// Restarts the command with the latest values.
    async fn restart(&mut self) {
        eprintln!("The values have changed: restarting the command");
        if let Ok(Fields { fields, .. }) = self.source.values.current() {
            self.source.wishes.name_defaults(&fields);
        }

        let was_on_trial = self.phase == Phase::OnTrial;
        if self.is_service() {
            if matches!(self.phase, Phase::Waiting { .. }) {
                self.ports = self.child.listeners().count_ports();
            }
            self.enter(Phase::OnTrial, RestartStep::Restarting);
        }

        // A command that has just failed its trial gets its chance with the newer values.
        if let Some(code) = self.child.stop(STOP_SIGNAL).await {
            if !was_on_trial || !self.is_failure(code) {
                self.exit(code, RestartStep::Withdrawn).await;
            }
            self.child.end_descendants().await;
        }

        let variables = self.latest.clone();
        self.start(&variables).await;
        if !self.is_service() {
            self.proven = variables;
        }
    }

    async fn start(&mut self, variables: &[(String, String)]) {
        if self.child.is_ending() {
            let code = self.child.wait().await;
            self.exit(code, RestartStep::Withdrawn).await;
        }
        match self.launcher.start(variables, &self.source.session) {
            Ok(child) => self.child = child,
            Err(code) => self.exit(code, RestartStep::Failed).await,
        }
    }

    /// Whether the command has ended by a failure, rather than because its work is done or this process was told to stop.
    fn is_failure(&self, code: i32) -> bool {
        code != 0 && !self.child.is_ending()
    }

    async fn handle_exit(&mut self, code: i32) {
        if self.phase == Phase::OnTrial && self.is_failure(code) {
            self.child.end_descendants().await;
            return self.fall_back(&format!("has exited with {code}")).await;
        }

        // A command that has exited with 0 is not started again, because that could repeat its work. The other replicas
        // would exit too, so they must still keep their values.
        let has_failed = match self.phase {
            Phase::OnTrial => !self.child.is_ending(),
            Phase::Recovering | Phase::Failed => true,
            Phase::Current | Phase::Waiting { .. } => false,
        };
        self.exit(code, if has_failed { RestartStep::Failed } else { RestartStep::Withdrawn }).await
    }

    async fn end_trial(&mut self, is_up: bool) {
        // The command may have ended just now, or still wait for its descendants.
        if self.child.has_exited() || self.child.is_ending() {
            let code = self.child.wait().await;
            return self.handle_exit(code).await;
        }

        if self.phase == Phase::Recovering {
            if self.source.values.differ(&self.latest, &self.proven) {
                self.enter(Phase::Failed, RestartStep::Failed);
            } else {
                self.enter(Phase::Current, RestartStep::Withdrawn);
            }
        } else if is_up {
            self.proven.clone_from(&self.latest);
            self.enter(Phase::Current, RestartStep::Running);
        } else if let Some(code) = self.child.stop(STOP_SIGNAL).await {
            self.handle_exit(code).await;
        } else {
            self.fall_back("has not listened on any port").await;
        }
    }

    /// Starts the command with the proven values again. `problem` says what it has done with the latest ones.
    async fn fall_back(&mut self, problem: &str) {
        eprintln!(
            "With the new values, the command {problem}: starting it with the earlier values. Correct the change, or undo it"
        );
        self.enter(Phase::Recovering, RestartStep::Recovering);

        // The earlier credentials will expire. So new ones are kept, unless nothing else can be at fault.
        let values = &self.source.values;
        let (expiring, lasting): (Vec<_>, Vec<_>) = differences(values, &self.proven, &self.latest)
            .into_iter()
            .partition(|(_, value)| value.is_some_and(|value| values.time_left(value).is_some()));
        let mut variables = self.proven.clone();
        if !lasting.is_empty() {
            for (name, value) in &mut variables {
                if let Some((_, Some(new))) = expiring.iter().find(|(own, _)| own == name) {
                    (*new).clone_into(value);
                }
            }
        }

        self.start(&variables).await;
        self.proven = variables;
    }

    async fn exit(&mut self, code: i32, step: RestartStep) -> ! {
        if self.phase != Phase::Current {
            self.turns.leave(&self.change, step).await;
        }
        self.usage.withdraw().await;
        self.launcher.exit(code)
    }
}

/// Waits until the variables differ from `current`. Calls `unchanged` for all values that give the same variables.
async fn changed_variables(
    values: &mut Values,
    wishes: &Wishes<'_>,
    fitting: &mut Fitting<'_>,
    current: &[(String, String)],
    mut unchanged: impl FnMut(&Values),
) -> Variables {
    let mut last_warning: Option<String> = None;
    loop {
        // The values are compared before the first wait, because a restart reads them too, and so takes their update.
        let variables = values.current().map_err(Failure::from).and_then(|Fields { fields, guarded }| {
            let mut variables = wishes.variables(&fields, fitting, current)?;
            guarded::attach(&mut variables, guarded);
            Ok(variables)
        });
        match variables {
            Ok(changed) if values.differ(&changed, current) => return changed,
            Ok(_) => {
                last_warning = None;
                unchanged(values);
            }
            Err(failure) => {
                let message = failure.to_string();
                if last_warning.as_ref() != Some(&message) {
                    eprintln!("{message}\n  The command keeps running with its current values");
                    last_warning = Some(message);
                }
            }
        }

        values.changed().await;
        sleep(CHANGES_SETTLE).await;
    }
}

/// Returns the names of the variables that differ, each with its new value unless it is gone.
fn differences<'v>(
    values: &Values,
    old: &'v [(String, String)],
    new: &'v [(String, String)],
) -> Vec<(&'v str, Option<&'v str>)> {
    let mut old = BTreeMap::from_iter(old.iter().map(|variable| (variable.0.as_str(), variable)));
    let mut differences = Vec::new();
    for variable @ (name, value) in new {
        let earlier = old.remove(name.as_str()).map(std::slice::from_ref).unwrap_or_default();
        if values.differ(std::slice::from_ref(variable), earlier) {
            differences.push((name.as_str(), Some(value.as_str())));
        }
    }
    differences.extend(old.into_keys().map(|name| (name, None)));
    differences.sort_unstable();
    differences
}

/// Waits until a restarted command listens on as many `ports` as before, and then for `stay_up`. Returns false if it
/// has not listened at all. The caller watches for its exit.
async fn stays_up(mut listeners: Listeners, ports: usize, stay_up: Duration) -> bool {
    let deadline = Instant::now() + LISTEN_TIMEOUT;
    while ports > 0 && listeners.count_ports() < ports {
        // The change may have closed one of several ports on purpose.
        if Instant::now() >= deadline {
            return listeners.count_ports() > 0;
        }
        sleep(LISTEN_INTERVAL).await;
    }
    sleep(stay_up).await;
    true
}
