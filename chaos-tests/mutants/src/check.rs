//! Tries one way of noticing one planted bug.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use conclave_faults::{PlantedBug, planted};
use serde::{Deserialize, Serialize};

use crate::process::{End, run};
use crate::programs::Program;
use crate::verdict::catch;
use crate::ways::{BREAK_THE_SETUP, CALM, FEW, Way};

/// The time limit of a test. A test that takes longer is waiting for an event that never comes, which is a
/// failure too.
const TEST_MAX: Duration = Duration::from_secs(180);
/// How many runs of a test or of chaos a bug gets, because some bugs show only by chance.
const RUNS: u32 = 3;
/// The length of the first run of chaos, which catches most bugs.
const CHAOS_SHORT_SECONDS: u64 = 25;
/// The length of each further run, with another seed. On a slow machine, clients need that long to lock a
/// user out.
const CHAOS_LONG_SECONDS: u64 = 100;
/// The length of a soak: enough for some samples in each quarter of the run.
const SOAK_SECONDS: u64 = 200;
/// Extra time for judging and healing.
const CHAOS_EXTRA: Duration = Duration::from_secs(180);
const CHAOS_NODES: &str = "3";
/// The number of seeds within which a bug must show itself, and the number that must be clean without it.
const SIM_SEEDS: u64 = 1000;
const SIM_CLEAN_SEEDS: u64 = 20;
/// After this many seeds that fail in another way, the bug counts as missed.
const SIM_MISSES_MAX: usize = 20;
/// The time limit for all seeds of one way, on a busy machine.
const SIM_MAX: Duration = Duration::from_secs(3600);

/// Paths of the programs under test, and settings.
pub struct Harness {
    pub programs: BTreeMap<String, Program>,
    pub conclave: PathBuf,
    pub chaos: PathBuf,
    /// The simulation, built with the planted bugs.
    pub sim: PathBuf,
    pub out: PathBuf,
    pub seed: u64,
    /// For each way, the result of its control run without a bug.
    pub controls: BTreeMap<String, Result<(), String>>,
}

/// The result of one way.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    pub bug: &'static str,
    pub way: String,
    pub caught: bool,
    /// The checker's or the test's own message, one line.
    pub said: String,
    /// The time of all runs together, up to the one that caught the bug.
    pub seconds: f64,
    pub operations: Option<u64>,
}

/// The part of a chaos report that is of interest here.
#[derive(Deserialize)]
struct ChaosReport {
    operations: Operations,
    violations: Vec<String>,
}

#[derive(Deserialize)]
struct Operations {
    all: u64,
}

/// The part of a simulation's report that is of interest here.
#[derive(Deserialize)]
struct SimReport {
    seeds: u64,
    operations: u64,
    violations: Vec<SimViolation>,
    failures: Vec<String>,
}

#[derive(Deserialize)]
struct SimViolation {
    seed: u64,
    violation: Option<String>,
}

/// How a run ended: all that was wrong, and its number of operations.
struct RunResult {
    wrong: Vec<String>,
    operations: Option<u64>,
}

impl Harness {
    /// Runs one way with one bug planted, and reports whether the bug was caught.
    ///
    /// # Errors
    /// The way itself does not work, so nothing was found out about the bug.
    pub fn try_way(&mut self, row: &PlantedBug, way: Way) -> anyhow::Result<Finding> {
        let name = describe(way);
        self.control(way).map_err(|wrong| anyhow::anyhow!("{name} fails without any bug: {wrong}"))?;

        let began = Instant::now();
        let runs = if matches!(way, Way::Sim | Way::SimOnly(_) | Way::Drill(_)) { 1 } else { RUNS };
        let mut operations = None;
        let mut wrong: Vec<String> = Vec::new();
        let mut said = String::new();
        let mut caught = false;
        for run in 0..runs {
            let seen = self.once(Some(row), way, run)?;
            operations = seen.operations;
            wrong.extend(seen.wrong);
            let verdict = match (way, wrong.first()) {
                (Way::Test { .. }, Some(failure)) => Ok(failure.as_str()),
                _ => catch(row.caught_by, &wrong),
            };
            caught = verdict.is_ok();
            said = verdict.map_or_else(|instead| one_line(&instead), one_line);
            if caught {
                break;
            }
        }

        let seconds = began.elapsed().as_secs_f64();
        Ok(Finding { bug: row.name, way: name, caught, said, seconds, operations })
    }

    /// Checks that the way passes without any bug. The result is cached, so it runs once for all bugs.
    fn control(&mut self, way: Way) -> Result<(), String> {
        let name = describe(way);
        if let Some(known) = self.controls.get(&name) {
            return known.clone();
        }

        let result = match self.once(None, way, 0) {
            Ok(seen) => seen.wrong.first().map_or(Ok(()), |wrong| Err(one_line(wrong))),
            Err(error) => Err(format!("{error:#}")),
        };
        self.controls.insert(name, result.clone());
        result
    }

    fn once(&self, bug: Option<&PlantedBug>, way: Way, run: u32) -> anyhow::Result<RunResult> {
        let folder = self.out.join(bug.map_or("without", |row| row.name));
        std::fs::create_dir_all(&folder)?;
        match way {
            Way::Test { program, name } => self.test(bug, program, name, &folder, run),
            Way::Chaos { faults, clients } => {
                self.chaos(bug, way, faults, clients, &folder.join(file_name(faults)), run)
            }
            Way::Soak => self.chaos(bug, way, CALM, FEW, &folder.join("soak"), run),
            Way::Sim => self.simulate(bug, &[], SIM_SEEDS, &folder.join("sim")),
            Way::SimOnly(part) => {
                self.simulate(bug, &[format!("--only-{part}").as_str()], SIM_SEEDS, &folder.join(part))
            }
            Way::Drill(name) => {
                self.simulate(bug, &["--only-sites", "--drill", name], SIM_CLEAN_SEEDS, &folder.join(name))
            }
        }
    }

    fn test(
        &self,
        bug: Option<&PlantedBug>,
        program: &str,
        name: &str,
        folder: &Path,
        run_number: u32,
    ) -> anyhow::Result<RunResult> {
        let found = self.programs.get(program).with_context(|| format!("no test program {program}"))?;
        let mut command = Command::new(&found.path);
        command.args(["--exact", name, "--test-threads", "1"]).current_dir(&found.folder);
        command.env_remove(planted::VARIABLE);
        if let Some(row) = bug {
            command.env(planted::VARIABLE, row.name);
        }

        let output = folder.join(format!("{}-{run_number}.txt", file_name(name)));
        let end = run(command, &output, TEST_MAX)?;
        let text = String::from_utf8_lossy(&std::fs::read(&output)?).into_owned();
        anyhow::ensure!(text.contains("running 1 test"), "{program} has no test {name}");

        let wrong = match end {
            End::Good => Vec::new(),
            End::Bad => vec![complaint(&text)],
            End::Overdue => vec![format!("it waits for ever (longer than {TEST_MAX:?})")],
        };
        Ok(RunResult { wrong, operations: None })
    }

    fn chaos(
        &self,
        bug: Option<&PlantedBug>,
        way: Way,
        faults: &str,
        clients: u8,
        folder: &Path,
        run_number: u32,
    ) -> anyhow::Result<RunResult> {
        std::fs::create_dir_all(folder)?;
        let mut command = Command::new(&self.chaos);
        command.arg("--conclave").arg(&self.conclave).arg("--out").arg(folder);
        let seed = self.seed + u64::from(run_number);
        command.args(["--nodes", CHAOS_NODES, "--faults", faults, "--seed", &seed.to_string()]);
        command.args(["--clients", &clients.to_string()]);
        let seconds = match (way, run_number) {
            (Way::Soak, _) => SOAK_SECONDS,
            (_, 0) => CHAOS_SHORT_SECONDS,
            _ => CHAOS_LONG_SECONDS,
        };
        command.args(["--seconds", &seconds.to_string()]);
        command.arg(if way == Way::Soak { "--soak".to_owned() } else { format!("--run-seconds={seconds}") });
        command.arg("--until-violation").env_remove(planted::VARIABLE);

        if let Some(row) = bug {
            let flag = if BREAK_THE_SETUP.contains(&row.bug) { "--late-env" } else { "--env" };
            command.args([flag, &format!("{}={}", planted::VARIABLE, row.name)]);
        }

        // Remove an earlier run's report, so that it is not mistaken for this run's.
        let report = folder.join("report.json");
        if report.exists() {
            std::fs::remove_file(&report)?;
        }

        let limit = Duration::from_secs(seconds) + CHAOS_EXTRA;
        let end = run(command, &folder.join("output.txt"), limit)?;
        anyhow::ensure!(end != End::Overdue, "chaos did not end within {limit:?}");

        let Ok(report) = std::fs::read(&report) else {
            // The cluster could not be founded, or ended on the way.
            let said = std::fs::read_to_string(folder.join("output.txt"))?;
            let last = said.lines().last().unwrap_or_default().to_owned();
            anyhow::ensure!(end == End::Bad && bug.is_some(), "chaos wrote no report: {last}");
            return Ok(RunResult {
                wrong: vec![format!("undecided: the run broke off: {last}")],
                operations: None,
            });
        };

        let report: ChaosReport = serde_json::from_slice(&report)?;
        Ok(RunResult { wrong: report.violations, operations: Some(report.operations.all) })
    }

    /// Runs simulated seeds. The simulation stops at its first violation. If that does not catch the bug, the
    /// following seeds are tried.
    fn simulate(
        &self,
        bug: Option<&PlantedBug>,
        arguments: &[&str],
        seeds: u64,
        folder: &Path,
    ) -> anyhow::Result<RunResult> {
        std::fs::create_dir_all(folder)?;
        let path = folder.join("report.json");
        let until = self.seed + if bug.is_some() { seeds } else { SIM_CLEAN_SEEDS };
        let began = Instant::now();
        let mut from = self.seed;
        let mut wrong: Vec<String> = Vec::new();
        let mut operations = 0;

        while from < until {
            if path.exists() {
                std::fs::remove_file(&path)?;
            }

            let mut command = Command::new(&self.sim);
            command.args([
                "many",
                "--stop",
                "--seeds",
                &(until - from).to_string(),
                "--from",
                &from.to_string(),
            ]);
            command.args(arguments).arg("--out").arg(&path).env_remove(planted::VARIABLE);
            if let Some(row) = bug {
                command.env(planted::VARIABLE, row.name);
            }

            let end = run(command, &folder.join("output.txt"), SIM_MAX.saturating_sub(began.elapsed()))?;
            anyhow::ensure!(end != End::Overdue, "the simulation did not end within {SIM_MAX:?}");
            let report: SimReport = serde_json::from_slice(&std::fs::read(&path)?)?;

            from += report.seeds;
            operations += report.operations;
            for SimViolation { seed, violation } in report.violations {
                wrong.push(format!("seed {seed}: {}", violation.unwrap_or_default()));
            }
            // A seed whose process broke off is neither clean nor a catch.
            wrong.extend(report.failures.iter().map(|failure| format!("undecided: {}", one_line(failure))));

            if wrong.len() >= SIM_MISSES_MAX || bug.is_none_or(|row| catch(row.caught_by, &wrong).is_ok()) {
                break;
            }
        }
        Ok(RunResult { wrong, operations: Some(operations) })
    }
}

pub fn describe(way: Way) -> String {
    match way {
        Way::Test { program, name } => format!("test {program} {name}"),
        Way::Chaos { faults, clients } => format!("chaos with {faults}, {clients} clients a node"),
        Way::Soak => "a short soak".to_owned(),
        Way::Drill(name) => format!("the simulated drill {name}"),
        Way::Sim => "simulated clusters".to_owned(),
        Way::SimOnly(part) => format!("simulated clusters, only {part}"),
    }
}

/// The first error message of a failing test.
fn complaint(output: &str) -> String {
    let mut lines = output.lines().skip_while(|line| !line.contains("panicked at"));
    let place = lines.next();
    let words = lines.next().map(one_line);
    words.or(place.map(one_line)).unwrap_or_else(|| "it failed".to_owned())
}

/// Shortens the text to one line that fits into a cell of a Markdown table.
fn one_line(text: &str) -> String {
    const LENGTH_MAX: usize = 160;
    let line = text.lines().next().unwrap_or_default().replace('|', "/");
    line.chars().take(LENGTH_MAX).collect()
}

fn file_name(text: &str) -> String {
    text.replace(['/', ':', ','], "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_that_has_failed_fails_for_the_next_bug_too() {
        let out = std::env::temp_dir().join(format!("conclave-mutants-control-{}", std::process::id()));
        let mut harness = Harness {
            programs: BTreeMap::new(),
            conclave: PathBuf::new(),
            chaos: PathBuf::new(),
            sim: PathBuf::new(),
            out,
            seed: 1,
            controls: BTreeMap::new(),
        };
        for row in &conclave_faults::BUGS[..2] {
            let error = harness.try_way(row, Way::Test { program: "missing", name: "any" }).unwrap_err();
            assert!(error.to_string().contains("fails without any bug"), "{error}");
        }
        std::fs::remove_dir_all(&harness.out).unwrap();
    }

    #[test]
    fn a_complaint_is_what_follows_the_place_of_a_panic() {
        let output = "running 1 test\nthread 'x' panicked at a.rs:1:2:\nassertion failed: a | b\nnote: run\n";
        assert_eq!(complaint(output), "assertion failed: a / b");
        assert_eq!(complaint("FAILED"), "it failed");
    }
}
