//! The figures as one Markdown table. A failure is written beside its figure, never left out.

use std::fmt;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use crate::agent::Idle;
use crate::arguments::Arguments;
use crate::cores::Cores;
use crate::database_leases::DatabaseLeases;
use crate::failover::Failover;
use crate::growth::Growth;
use crate::leases::Leases;
use crate::load::{Rate, Work};
use crate::logins::Logins;
use crate::million::Million;
use crate::returning_agents::ReturningAgents;
use crate::static_roles::StaticRoles;
use crate::steal::Ticks;
use crate::summary::{self, Run};
use crate::throughput::{AUDITED, At, DATABASE, Figure, Measured, SECRETS, TRANSIT};
use crate::watchers::Watchers;

pub struct Report {
    preamble: String,
    began: Option<Ticks>,
    rows: Vec<[String; 5]>,
}

/// Cell text where there is nothing to compare.
const NONE: &str = "";
/// How the parts `summary` and `keys` measure.
const AS_DEPLOYED: &str = "TLS, file audit, shared cores";
const AGENT: &str =
    "KV v2 read through an agent: from Conclave's cache, beside OpenBao's agent, which has none for KV";

impl Report {
    pub fn new(arguments: &Arguments, cores: Cores) -> anyhow::Result<Self> {
        let version = |program: &std::path::Path, argument: &str| {
            let output = Command::new(program).arg(argument).output();
            let output = output.with_context(|| format!("cannot run {}", program.display()))?;
            let text = String::from_utf8_lossy(&output.stdout);
            anyhow::Ok(text.lines().next().unwrap_or_default().trim().to_owned())
        };
        let conclave = version(&arguments.conclave, "--version")?;
        let openbao = version(&arguments.bao(), "version")?;
        let preamble = format!(
            "{} · {conclave} ({}) · {openbao} · {} · three nodes each on loopback · unless a row says otherwise: no TLS; \
             load by wrk, {} turns a figure ({} with TLS), {cores}",
            jiff::Timestamp::now().strftime("%F %H:%M UTC"),
            arguments.conclave.display(),
            machine(),
            arguments.seconds,
            arguments.short_turns()
        );
        Ok(Self { preamble, began: Ticks::now(), rows: Vec::new() })
    }

    /// Each figure from its worst run to its best.
    pub fn summary(&mut self, connections: u32, runs: &[Run]) {
        let mut range = |figure: &str, all: Vec<&Measured>| {
            let figure =
                format!("{connections} connections, {AS_DEPLOYED}, {} runs: {figure}, /s", runs.len());
            let [ours, theirs] = [0, 1].map(|system| {
                let rates: Vec<Rate> = all.iter().map(|measured| measured.rate(system)).collect();
                let (least, most) = bounds(rates.iter().map(|rate| rate.per_second));
                let failed = failures(rates.iter().map(|rate| rate.failed).sum());
                format!("{} to {}{failed}", thousands(least), thousands(most))
            });
            let (least, most) = bounds(all.iter().map(|measured| measured.ratio(0, 1)));
            self.row([&figure, &ours, &theirs, &format!("{} to {}", times(least), times(most)), NONE]);
        };
        for (place, Figure { work, at }) in summary::FIGURES.iter().enumerate() {
            range(
                &format!("{work} {at}{}", against(*at)),
                runs.iter().map(|run| &run.figures[place]).collect(),
            );
        }
        range(AGENT, runs.iter().map(|run| &run.agent).collect());
    }

    /// One operation with one type of key. If it is slower than OpenBao's, the row says why.
    pub fn key(&mut self, connections: u32, title: &str, measured: &Measured, handicap: Option<&str>) {
        let why = if measured.ratio(0, 1) < 1.0 {
            handicap.unwrap_or("**SLOWER, for no known reason**")
        } else {
            NONE
        };
        self.rate(&format!("{connections} connections, {AS_DEPLOYED}: {title}, /s"), measured, why);
    }

    /// Without an audit log, beside the ceilings.
    pub fn throughput(&mut self, connections: u32, figures: &[Measured], reads: &Rate, writes: f64) {
        for (Figure { work, at }, measured) in SECRETS.iter().zip(figures) {
            let ceiling = if *work == Work::Write { writes } else { reads.per_second };
            let share = 100.0 * measured.rate(0).per_second / ceiling;
            let figure = format!("{connections} connections: {work} {at}{}, /s", consistency(*work, *at));
            self.rate(&figure, measured, &format!("{share:.0} % of {}", thousands(ceiling)));
        }
        let figure = format!("{connections} connections: ceiling: bare hyper with the same bytes, /s");
        self.row([&figure, &rate_cell(reads), NONE, NONE, NONE]);
        let figure = format!("{connections} connections: ceiling: bare openraft on RocksDB with fsync, /s");
        self.row([&figure, &thousands(writes), NONE, NONE, NONE]);
    }

    /// With an audit log; the third system is Conclave without one.
    pub fn audited(&mut self, connections: u32, figures: &[Measured]) {
        for (Figure { work, at }, measured) in AUDITED.iter().zip(figures) {
            let without = thousands(measured.rate(2).per_second);
            let share = format!("{:.0} % of {without} without audit", 100.0 * measured.ratio(0, 2));
            let told = against(*at);
            let figure = format!("{connections} connections, file audit: {work} {at}{told}, /s");
            self.rate(&figure, measured, &share);
        }
    }

    /// Each rate beside that of a server that does nothing else.
    pub fn transit(&mut self, connections: u32, figures: &[Measured]) {
        for (Figure { work, at }, measured) in TRANSIT.iter().zip(figures) {
            let (most, share) = (measured.rate(2).per_second, 100.0 * measured.ratio(0, 2));
            let figure = format!("{connections} connections, file audit: {work} {at}{}, /s", against(*at));
            self.rate(&figure, measured, &format!("{share:.0} % of {}", thousands(most)));
        }
    }

    pub fn database(&mut self, connections: u32, figures: &[Measured]) {
        for (Figure { work, at }, measured) in DATABASE.iter().zip(figures) {
            self.rate(&format!("{connections} connections, file audit: {work} {at}, /s"), measured, NONE);
        }
    }

    /// Memory and disk space that very many logins use.
    pub fn logins(&mut self, ours: &Logins, theirs: &Logins) {
        let with = |what: &str| format!("{} logins: {what}", thousands(f64::from(ours.count)));
        let mut compare = |what: &str, mine: u64, other: u64| {
            #[expect(clippy::cast_precision_loss, reason = "far below 2^52 bytes")]
            let share = format!("{:.0} % of OpenBao's", 100.0 * mine as f64 / other as f64);
            self.row([&with(what), &mebibytes(mine), &mebibytes(other), &share, NONE]);
        };
        compare("resident memory they added, leader", ours.memory_bytes, theirs.memory_bytes);
        compare("disk they added, a node", ours.disk_bytes, theirs.disk_bytes);
    }

    pub fn failover(&mut self, ours: &Failover, theirs: &Failover) {
        let cell = |gap: Duration, of: &Failover| format!("{} ms ({} kills)", gap.as_millis(), of.gaps.len());
        let mut gap = |figure: &str, pick: fn(&Failover) -> Duration| {
            let (mine, other) = (pick(ours), pick(theirs));
            let ratio = times(other.as_secs_f64() / mine.as_secs_f64());
            self.row([figure, &cell(mine, ours), &cell(other, theirs), &ratio, NONE]);
        };
        gap("write gap after SIGKILL of the leader, median", Failover::median);
        gap("write gap after SIGKILL of the leader, longest", Failover::longest);
        let failed = |of: &Failover| format!("{} of {}", of.patient_failed, of.patient);
        let figure = "writes that failed meanwhile, client retries as `bao` (twice, 1 s apart)";
        self.row([figure, &failed(ours), &failed(theirs), NONE, NONE]);
    }

    pub fn million(&mut self, million: &Million) {
        let of = format!("{} secrets", thousands(million.secrets as f64));
        let mut own = |what: &str, value: String| {
            self.row([&format!("{of}: {what}"), &value, NONE, NONE, NONE]);
        };
        own("time to write them", format!("{:.0} s", million.fill.as_secs_f64()));
        own("resident memory, largest node", mebibytes(million.resident_bytes));
        own("disk a node, with log", mebibytes(million.disk_bytes));
        own(
            "killed node started until its first linearizable read",
            format!("{} ms", million.restart.as_millis()),
        );
        self.takeover(&of, &million.takeover);
    }

    pub fn growth(&mut self, figures: &[Growth]) {
        let ms = |time: Duration| format!("{} ms", thousands(time.as_secs_f64() * 1000.0));
        for figure in figures {
            let with = |what: &str| format!("a folder of {}: {what}", thousands(figure.secrets as f64));
            let mut own = |figure: &str, value: Duration| self.row([figure, &ms(value), NONE, NONE, NONE]);
            own(&with("a LIST"), figure.list);
            own(&with("longest read of a secret while 16 LISTs are made"), figure.longest_wait);
            own(&with("all of it in pages of 1,000"), figure.pages);
            let policies = thousands(figure.policies as f64);
            own(&format!("writing one policy beside {policies}"), figure.policy);
            let of = |what: &str| format!("{what} a mount of {}", thousands(figure.secrets as f64));
            own(&of("giving versions to"), figure.upgrade);
            own(&of("longest read meanwhile in"), figure.upgrade_wait);
            own(&of("clearing"), figure.clearing);
        }
    }

    pub fn leases(&mut self, leases: &Leases) {
        let with = [thousands(0.0), thousands(leases.leases as f64)];
        let mut own = |of: &str, what: &str, value: String| {
            self.row([&format!("{of} leases of tokens: {what}"), &value, NONE, NONE, NONE]);
        };
        let rate = leases.leases as f64 / leases.fill.as_secs_f64();
        own(&with[1], "AppRole logins, /s, all nodes", thousands(rate));
        for (of, resident_bytes) in with.iter().zip(leases.resident_bytes) {
            own(of, "resident memory, largest follower", mebibytes(resident_bytes));
        }
        for (of, takeover) in with.iter().zip(&leases.takeover) {
            self.takeover(&format!("{of} leases of tokens"), takeover);
        }
    }

    fn takeover(&mut self, of: &str, takeover: &Failover) {
        let kills = takeover.gaps.len();
        let mut own = |what: &str, value: String| {
            self.row([&format!("{of}: {what}"), &value, NONE, NONE, NONE]);
        };
        let median = format!("{} ms ({kills} kills)", takeover.median().as_millis());
        own("write gap after SIGKILL, median", median);
        own("write gap after SIGKILL, longest", format!("{} ms", takeover.longest().as_millis()));
        let failed = format!("{} of {}", takeover.patient_failed, takeover.patient);
        own("writes that failed meanwhile", failed);
    }

    /// Leases of database users, in both systems.
    pub fn database_leases(&mut self, leases: &DatabaseLeases) {
        let [ours, theirs] = &leases.systems;
        let of = format!("{} leases of database users", thousands(leases.users as f64));
        let rate = |made: Duration| thousands(leases.users as f64 / made.as_secs_f64());
        let ratio = theirs.made.as_secs_f64() / ours.made.as_secs_f64();
        self.row([&format!("{of}: made, /s"), &rate(ours.made), &rate(theirs.made), &times(ratio), NONE]);
        #[expect(clippy::cast_precision_loss, reason = "far below 2^52 bytes")]
        let share = 100.0 * ours.memory_bytes as f64 / theirs.memory_bytes as f64;
        let [mine, other] = [ours, theirs].map(|system| mebibytes(system.memory_bytes));
        let share = format!("{share:.0} % of OpenBao's");
        self.row([&format!("{of}: resident memory they added, leader"), &mine, &other, &share, NONE]);
        let ended = thousands(leases.ended as f64);
        let rate = |time: Duration| leases.ended as f64 / time.as_secs_f64();
        let most = rate(leases.bare);
        let mut compare = |what: &str, mine: f64, other: f64, share: &str| {
            let ratio = times(mine / other);
            self.row([
                &format!("{ended} of them end at once: {what}"),
                &thousands(mine),
                &thousands(other),
                &ratio,
                share,
            ]);
        };
        let [mine, other] = [ours, theirs].map(|system| rate(system.revoked));
        compare("revoked, /s", mine, other, &format!("{:.0} % of {}", 100.0 * mine / most, thousands(most)));
        let [mine, other] = [ours, theirs].map(|system| format!("{} ms", system.longest_read.as_millis()));
        let figure = format!("{ended} of them end at once: longest KV read meanwhile");
        self.row([&figure, &mine, &other, NONE, NONE]);
        for (of, takeover) in ["0 leases of database users", &of].into_iter().zip(&leases.takeover) {
            self.takeover(of, takeover);
        }
    }

    pub fn static_roles(&mut self, roles: &StaticRoles) {
        let of = format!(
            "{} static roles, each rotated every {} s",
            thousands(roles.roles as f64),
            roles.period.as_secs()
        );
        let mut own = |what: &str, value: String| {
            self.row([&format!("{of}: {what}"), &value, NONE, NONE, NONE]);
        };
        let ms = |time: Duration| format!("{} ms", thousands(time.as_secs_f64() * 1000.0));
        own("rotations that were watched", thousands(roles.rotations as f64));
        own("delay past due, median", ms(roles.delay[0]));
        own("delay past due, longest", ms(roles.delay[1]));
        own("longest KV read meanwhile", ms(roles.longest_read));
    }

    pub fn watchers(&mut self, figures: &Watchers) {
        let of = format!("{} watchers of a secret at a follower", thousands(figures.watchers as f64));
        let mut own = |what: &str, value: String| {
            self.row([&format!("{of}: {what}"), &value, NONE, NONE, NONE]);
        };
        for (what, delay) in ["median", "p99", "longest"].into_iter().zip(figures.delay) {
            own(
                &format!("from a write to its event, {what}"),
                format!("{:.1} ms", delay.as_secs_f64() * 1000.0),
            );
        }
        own("resident memory each", format!("{} KiB", figures.bytes_each / 1024));
    }

    /// Reads through the proxies, beside a server that answers with the same bytes.
    pub fn agent(&mut self, connections: u32, measured: &Measured, ceiling: &Rate) {
        let most = ceiling.per_second;
        let share = 100.0 * measured.rate(0).per_second / most;
        let figure = format!("{connections} connections: {AGENT}, /s");
        self.rate(&figure, measured, &format!("{share:.0} % of {}", thousands(most)));
    }

    pub fn idle_agent(&mut self, idle: &Idle) {
        let of = format!("an agent with {} templates", idle.templates);
        let resident = format!("{} MiB", idle.resident_bytes / (1024 * 1024));
        self.row([&format!("{of}: resident memory"), &resident, NONE, NONE, NONE]);
        let figure = format!("{of}: processor time in {} s without changes", idle.during.as_secs());
        self.row([
            &figure,
            &format!("{:.1} ms", idle.processor_time.as_secs_f64() * 1000.0),
            NONE,
            NONE,
            NONE,
        ]);
    }

    pub fn returning_agents(&mut self, figures: &ReturningAgents) {
        let of = format!(
            "{} agents after {} s without any node",
            thousands(figures.agents.into()),
            figures.outage.as_secs()
        );
        for (what, time) in [
            ("from the first write until all files have it", figures.delay),
            ("longest KV read meanwhile", figures.longest_read),
        ] {
            self.row([&format!("{of}: {what}"), &format!("{} ms", time.as_millis()), NONE, NONE, NONE]);
        }
    }

    fn rate(&mut self, figure: &str, measured: &Measured, share: &str) {
        let [ours, theirs] = [0, 1].map(|system| rate_cell(&measured.rate(system)));
        self.row([figure, &ours, &theirs, &times(measured.ratio(0, 1)), share]);
    }

    fn row(&mut self, cells: [&str; 5]) {
        self.rows.push(cells.map(str::to_owned));
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.preamble)?;
        if let Some((now, began)) = Ticks::now().zip(self.began) {
            write!(f, " · steal time: {:.0} %", now.stolen_percent(began))?;
        }
        writeln!(f, "\n")?;
        writeln!(f, "| figure | Conclave | OpenBao | ratio | share, or note |")?;
        writeln!(f, "|---|---|---|---|---|")?;
        for row in &self.rows {
            writeln!(f, "| {} |", row.join(" | "))?;
        }
        Ok(())
    }
}

/// A note for figures in which the two systems give different consistency.
fn consistency(work: Work, at: At) -> &'static str {
    match (work, at) {
        (Work::Read, At::Follower(_)) => " (Conclave linearizable, OpenBao stale)",
        _ => NONE,
    }
}

/// A note for figures of a follower that are compared with OpenBao's leader.
fn against(at: At) -> &'static str {
    if matches!(at, At::Leader) { NONE } else { " (OpenBao: its leader)" }
}

fn rate_cell(rate: &Rate) -> String {
    let failed = failures(rate.failed);
    format!("{} (p50 {}, p99 {}{failed})", thousands(rate.per_second), rate.median, rate.p99)
}

fn failures(count: u64) -> String {
    if count == 0 { String::new() } else { format!(", **{count} FAILED**") }
}

/// The least and the most.
fn bounds(numbers: impl Iterator<Item = f64>) -> (f64, f64) {
    numbers.fold((f64::INFINITY, 0.0), |(least, most), number| (least.min(number), most.max(number)))
}

fn times(ratio: f64) -> String {
    format!("**{ratio:.1}x**")
}

fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", thousands((bytes / (1024 * 1024)) as f64))
}

/// `1234567.8` as `1,234,568`.
fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index) % 3 == 0 {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Cores, memory and processor, as far as Linux tells.
fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let line = |file: &str, mark: &str| {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let line = text.lines().find(|line| line.starts_with(mark)).map(str::to_owned);
        line.and_then(|line| line.split_once(':').map(|(_, value)| value.trim().to_owned()))
            .unwrap_or_default()
    };
    let memory_kib: u64 = line("/proc/meminfo", "MemTotal").trim_end_matches(" kB").parse().unwrap_or(0);
    format!("{cores} cores ({}), {} GiB", line("/proc/cpuinfo", "model name"), memory_kib / (1024 * 1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_numbers_are_grouped() {
        assert_eq!([0.0, 999.4, 1000.0, 1_234_567.8].map(thousands), ["0", "999", "1,000", "1,234,568"]);
    }

    fn measured(ours: f64, theirs: f64, failed: u64) -> Measured {
        let rate = |per_second| vec![Rate { per_second, median: "1ms".into(), p99: "2ms".into(), failed }];
        Measured { rates: vec![rate(ours), rate(theirs)] }
    }

    fn empty() -> Report {
        Report { preamble: String::new(), began: None, rows: Vec::new() }
    }

    #[test]
    fn the_summary_has_the_worst_run_and_the_best_and_the_failures_of_all() {
        let run = |ours, theirs, failed| Run {
            figures: summary::FIGURES.iter().map(|_| measured(ours, theirs, failed)).collect(),
            agent: measured(ours, theirs, 0),
        };
        let mut report = empty();
        report.summary(32, &[run(900.0, 100.0, 0), run(1200.0, 200.0, 2), run(800.0, 100.0, 0)]);
        assert_eq!(report.rows[0][1], "800 to 1,200, **2 FAILED**");
        assert_eq!(report.rows[0][3], "**6.0x** to **9.0x**");
    }

    #[test]
    fn an_operation_that_is_slower_says_why_or_that_nobody_knows() {
        let mut report = empty();
        for (ours, handicap) in [(2.0, Some("portable")), (0.5, Some("portable")), (0.5, None)] {
            report.key(32, "rsa-2048 sign", &measured(ours, 1.0, 0), handicap);
        }
        let notes: Vec<&str> = report.rows.iter().map(|row| row[4].as_str()).collect();
        assert_eq!(notes, ["", "portable", "**SLOWER, for no known reason**"]);
    }

    #[test]
    fn a_failed_request_stands_beside_the_rate() {
        let mut rate = Rate { per_second: 2070.0, median: "1ms".into(), p99: "2ms".into(), failed: 0 };
        assert_eq!(rate_cell(&rate), "2,070 (p50 1ms, p99 2ms)");
        rate.failed = 3;
        assert!(rate_cell(&rate).contains("3 FAILED"));
    }
}
