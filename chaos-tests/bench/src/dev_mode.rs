//! `server -dev`, as test suites start it: the time until it has stored a secret, and its memory then.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use hyper::Method;
use serde_json::json;

use crate::arguments::Arguments;
use crate::http::Api;
use crate::process::Process;
use crate::report::{NONE, Report, mebibytes, times};

/// The number of starts of each program that count. One more start comes first, and brings the program into
/// the page cache.
const STARTS: usize = 7;
const TOKEN: &str = "root";
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(2);

/// Microseconds until ready, and resident bytes.
type Figures = [u64; 2];

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let vault = arguments.vault.clone().or_else(|| {
        let folders = std::env::var_os("PATH")?;
        std::env::split_paths(&folders).map(|folder| folder.join("vault")).find(|file| file.is_file())
    });
    let programs: Vec<PathBuf> =
        [arguments.conclave.clone(), arguments.bao()].into_iter().chain(vault).collect();

    let mut runs = vec![Vec::new(); programs.len()];
    crate::say("server -dev");
    // The programs take turns, so that a busy moment of the machine hits all alike.
    for _ in 0..=STARTS {
        for (program, runs) in programs.iter().zip(&mut runs) {
            runs.push(start(program).await?);
        }
    }

    let milliseconds = |microseconds: u64| format!("{} ms", microseconds / 1_000);
    let rows: [(&str, &dyn Fn(u64) -> String); 2] =
        [("from its start to the first stored secret", &milliseconds), ("resident memory then", &mebibytes)];
    for (index, (title, show)) in rows.into_iter().enumerate() {
        let median = |runs: &Vec<Figures>| {
            let mut figures: Vec<u64> = runs[1..].iter().map(|figures| figures[index]).collect();
            figures.sort_unstable();
            figures[STARTS / 2]
        };
        let medians: Vec<u64> = runs.iter().map(median).collect();
        let ratio = |theirs: u64| times(theirs as f64 / medians[0] as f64);
        let vault = match medians.get(2) {
            Some(theirs) => format!("Vault: {}, {}", show(*theirs), ratio(*theirs)),
            None if index == 0 => "no `vault` on the PATH: name one with --vault".to_owned(),
            None => NONE.to_owned(),
        };
        let title = format!("`server -dev`, median of {STARTS} starts: {title}");
        report.row([&title, &show(medians[0]), &show(medians[1]), &ratio(medians[1]), &vault]);
    }
    Ok(())
}

async fn start(program: &Path) -> anyhow::Result<Figures> {
    let folder = tempfile::tempdir()?;
    let address = format!("127.0.0.1:{}", conclave_ports::unused_pair()?);
    let flags =
        format!("server -dev -dev-no-store-token -dev-root-token-id={TOKEN} -dev-listen-address={address}");
    let line = [program.into()].into_iter().chain(flags.split(' ').map(OsString::from)).collect();
    let api = Api::new(&format!("http://{address}"), TOKEN);
    let secret = json!({ "data": { "password": "first" } });

    let began = Instant::now();
    let mut process = Process::start(line, &folder.path().join("log"))?;
    // A write is tried instead of `sys/health`, because a server may be healthy before its mount takes
    // secrets.
    let write = async || api.call(Method::PUT, "secret/data/first", Some(&secret)).await;
    while !write().await.is_ok_and(|answer| answer.status.is_success()) {
        anyhow::ensure!(
            began.elapsed() < READY_TIMEOUT,
            "{} did not get ready:\n{}",
            program.display(),
            process.end_of_log()
        );
        tokio::time::sleep(PAUSE).await;
    }

    let figures = [began.elapsed().as_micros() as u64, process.resident_bytes()?];
    process.stop();
    Ok(figures)
}
