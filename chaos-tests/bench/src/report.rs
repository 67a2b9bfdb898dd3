//! The figures as one Markdown table. A failure is written beside its figure, never left out.

use std::fmt;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use crate::arguments::Arguments;
use crate::cores::Cores;
use crate::failover::Failover;
use crate::load::Rate;
use crate::measured::Measured;
use crate::steal::Ticks;

pub struct Report {
    preamble: String,
    began: Option<Ticks>,
    rows: Vec<[String; 5]>,
    /// Further tables, which have columns of their own.
    tables: String,
}

/// Cell text where there is nothing to compare.
pub const NONE: &str = "";
/// How the parts `summary` and `keys` measure.
pub const AS_DEPLOYED: &str = "TLS, file audit, shared cores";
pub const AGENT: &str =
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
        Ok(Self { preamble, began: Ticks::now(), rows: Vec::new(), tables: String::new() })
    }

    /// Adds the row for one operation with one type of key. If Conclave is slower than OpenBao, the row says
    /// so.
    pub fn key(&mut self, connections: u32, title: &str, measured: &Measured) {
        let note = if measured.ratio(0, 1) < 1.0 { "**SLOWER**" } else { NONE };
        self.rate(&format!("{connections} connections, {AS_DEPLOYED}: {title}, /s"), measured, note);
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

    pub fn takeover(&mut self, of: &str, takeover: &Failover) {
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

    pub fn rate(&mut self, figure: &str, measured: &Measured, share: &str) {
        let [ours, theirs] = [0, 1].map(|system| rate_cell(&measured.rate(system)));
        self.row([figure, &ours, &theirs, &times(measured.ratio(0, 1)), share]);
    }

    pub fn table(&mut self, markdown: &str) {
        self.tables.push('\n');
        self.tables.push_str(markdown);
    }

    pub fn row(&mut self, cells: [&str; 5]) {
        self.rows.push(cells.map(str::to_owned));
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.preamble)?;
        if let Some((now, began)) = Ticks::now().zip(self.began) {
            write!(f, " · steal time: {:.0} %", now.stolen_percent(began))?;
        }
        writeln!(f)?;

        if !self.rows.is_empty() {
            writeln!(f, "\n| figure | Conclave | OpenBao | ratio | share, or note |")?;
            writeln!(f, "|---|---|---|---|---|")?;
        }
        for row in &self.rows {
            writeln!(f, "| {} |", row.join(" | "))?;
        }
        f.write_str(&self.tables)
    }
}

pub fn rate_cell(rate: &Rate) -> String {
    let failed = failures(rate.failed);
    format!("{} (p50 {}, p99 {}{failed})", thousands(rate.per_second), rate.median, rate.p99)
}

pub fn failures(count: u64) -> String {
    if count == 0 { String::new() } else { format!(", **{count} FAILED**") }
}

pub fn times(ratio: f64) -> String {
    format!("**{ratio:.1}x**")
}

pub fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", thousands((bytes / (1024 * 1024)) as f64))
}

/// Rounds a number and groups its digits: `1234567.8` becomes `1,234,568`.
pub fn thousands(number: f64) -> String {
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
    use crate::summary::{self, Run};

    #[test]
    fn large_numbers_are_grouped() {
        assert_eq!([0.0, 999.4, 1000.0, 1_234_567.8].map(thousands), ["0", "999", "1,000", "1,234,568"]);
    }

    fn measured(ours: f64, theirs: f64, failed: u64) -> Measured {
        let rate = |per_second| vec![Rate { per_second, median: "1ms".into(), p99: "2ms".into(), failed }];
        Measured { rates: vec![rate(ours), rate(theirs)] }
    }

    fn empty() -> Report {
        Report { preamble: String::new(), began: None, rows: Vec::new(), tables: String::new() }
    }

    #[test]
    fn the_summary_has_the_worst_run_and_the_best_and_the_failures_of_all() {
        let run = |ours: f64, theirs, failed| Run {
            figures: summary::FIGURES.iter().map(|_| measured(ours, theirs, failed)).collect(),
            synced: summary::FIGURES.iter().map(|_| measured(ours / 2.0, theirs, 0)).collect(),
            agent: measured(ours, theirs, 0),
        };
        let mut report = empty();
        summary::add_rows(
            &mut report,
            32,
            &[run(900.0, 100.0, 0), run(1200.0, 200.0, 2), run(800.0, 100.0, 0)],
        );
        assert_eq!(report.rows[0][1], "800 to 1,200, **2 FAILED**");
        assert_eq!(report.rows[0][3], "**6.0x** to **9.0x**");
        assert!(report.rows[1][0].contains("audit synced"));
        assert_eq!(report.rows[1][1], "400 to 600");
    }

    #[test]
    fn an_operation_that_is_slower_is_marked() {
        let mut report = empty();
        for ours in [2.0, 0.5] {
            report.key(32, "rsa-2048 sign", &measured(ours, 1.0, 0));
        }
        let notes: Vec<&str> = report.rows.iter().map(|row| row[4].as_str()).collect();
        assert_eq!(notes, ["", "**SLOWER**"]);
    }

    #[test]
    fn a_failed_request_stands_beside_the_rate() {
        let mut rate = Rate { per_second: 2070.0, median: "1ms".into(), p99: "2ms".into(), failed: 0 };
        assert_eq!(rate_cell(&rate), "2,070 (p50 1ms, p99 2ms)");
        rate.failed = 3;
        assert!(rate_cell(&rate).contains("3 FAILED"));
    }
}
