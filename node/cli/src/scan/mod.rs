//! `conclave scan`: finds the caller's secrets, and Conclave's credentials, in files and in git.
//!
//! Values are read as by `kv get`, and compared here. So nothing of the files reaches the cluster, which confirms no guess. Neither a
//! value nor a hash of one is printed or stored.

mod hook;
mod secrets;
mod sources;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use conclave_scan::{Encoding, FINDS_MAX, Find, Results, What};
use conclave_toolkit::failure::{CODE_LOCAL, CODE_REFUSED, Failure};
use serde_json::{Value, json};

use self::secrets::Known;
use self::sources::Gaps;
use crate::command::common::pages::counted;
use crate::output::Report;
use crate::session::Session;
use crate::terminal::{Progress, printable};

const REMEDY: &str = "Take them out. If others could have seen one, replace it: 'conclave leaked' ends a credential.\n\
    A line that is meant so gets the comment conclave:allow.";
/// A message names so many of a list.
const NAMED_MAX: usize = 5;

#[derive(Args)]
pub struct Scan {
    /// Files and folders [default: the current folder; with -staged and -history, its whole repository]
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Scan the files that are staged in git, as they would be committed
    #[arg(long, group = "mode")]
    staged: bool,
    /// Scan the files and messages of all commits, in all branches
    #[arg(long, group = "mode")]
    history: bool,
    /// Also scan the files that git ignores
    #[arg(long, group = "mode")]
    ignored: bool,
    /// Read only the secrets in this mount or folder; can be repeated [default: /, all that you may read]
    #[arg(long, value_name = "PATH")]
    only: Vec<String>,
    /// Read only the secrets of the projects that this repository's project files name, if it has any [default: in the hook]
    #[arg(long, conflicts_with = "only")]
    projects: bool,
    /// If the cluster cannot be asked: fail, or warn and look for credentials alone [default: fail; in the hook: warn]
    #[arg(long, value_name = "ACTION")]
    offline: Option<Offline>,
    /// Install a git hook that scans before each commit
    #[arg(long, group = "mode", conflicts_with = "paths")]
    install_hook: bool,
    /// Print the rules by which another scanner finds Conclave's credentials
    #[arg(long, group = "mode", value_name = "SCANNER", conflicts_with = "paths")]
    print_rules: Option<Scanner>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Offline {
    Fail,
    Warn,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scanner {
    Gitleaks,
    Kingfisher,
}

pub async fn run(args: Scan, session: &Session) -> Result<Report, Failure> {
    match args.print_rules {
        Some(Scanner::Gitleaks) => {
            return Ok(Report::text(include_str!("../../../../deploy/scanners/gitleaks.toml")));
        }
        Some(Scanner::Kingfisher) => {
            return Ok(Report::text(include_str!("../../../../deploy/scanners/kingfisher.yml")));
        }
        None => {}
    }
    let mut known = Known::default();
    let mut gaps = Gaps::default();
    if args.install_hook {
        if !args.only.is_empty() {
            let read = known.read(session, &args.only).await;
            read.map_err(|failure| {
                failure.with_hint("-only could not be checked, so no hook was installed")
            })?;
            known.require(&args.only)?;
        }
        return hook::install(&args.only, args.offline == Some(Offline::Fail));
    }
    // Before any secret is read: the command line may be wrong.
    let source = sources::open(args.paths, args.staged, args.history, args.ignored)?;
    let tops = if args.projects { hook::projects() } else { Ok(args.only.clone()) };
    let tops = tops.unwrap_or_else(|failure| {
        gaps.warnings.push(format!("all your secrets are read, since the projects are unknown: {failure}"));
        Vec::new()
    });
    let unasked = known.read(session, &tops).await.err();
    if unasked.is_none() {
        known.require(&args.only)?;
        // No error: a project may be new, or that of a colleague.
        if known.secrets.is_empty() && !tops.is_empty() {
            gaps.warnings.push(format!("there is no secret that you may read in {}", some_of(&tops)));
        }
    }
    let progress = Progress::start("Scanning");
    let mut outcome = Ok(());
    let results = conclave_scan::search(&known.matcher, &mut |feed| outcome = source.read(feed, &mut gaps));
    drop(progress);
    outcome?;

    let is_complete = unasked.is_none()
        && gaps.unreadable.is_empty()
        && gaps.warnings.is_empty()
        && known.warnings.is_empty();
    let mut report = report(&results, &known, &tops, gaps.ignored, is_complete && !results.is_truncated);
    known.warnings.iter().chain(&gaps.warnings).for_each(|warning| report.warn(warning));
    if !gaps.unreadable.is_empty() {
        report.warn(format!("not scanned: {}", some_of(&gaps.unreadable)));
    }
    if let Some(failure) = &unasked {
        let lacking =
            if known.secrets.is_empty() { "your secrets were" } else { "some of your secrets were" };
        report.warn(format!("the cluster could not be asked, so {lacking} NOT looked for.\n{failure}"));
    }
    Ok(match unasked.filter(|_| args.offline != Some(Offline::Warn)) {
        _ if !results.finds.is_empty() => report.with_code(CODE_REFUSED).with_hint(REMEDY),
        Some(failure) => report.with_code(failure.code()),
        None if !gaps.unreadable.is_empty() => report.with_code(CODE_LOCAL),
        None => report,
    })
}

fn report(results: &Results, known: &Known, tops: &[String], ignored: u64, is_complete: bool) -> Report {
    let (mut shown, finds): (String, Vec<Value>) =
        results.finds.iter().map(|find| describe(find, known)).unzip();
    shown += &format!(
        "{} in {}. Looked for Conclave's credentials and {} of {}",
        counted(finds.len() as u64, "find"),
        counted(results.sources, "file"),
        counted(known.fields.len() as u64, "value"),
        counted(known.secrets.len() as u64, "secret"),
    );
    if !tops.is_empty() {
        shown += &printable(&format!(" in {}", some_of(tops)));
    }
    if known.ordinary > 0 {
        shown += &format!("; left out as short or ordinary: {}", known.ordinary);
    }
    if ignored > 0 {
        shown += &format!(".\nSkipped {} that git ignores: see -ignored", counted(ignored, "path"));
    }
    let json = json!({
        "finds": finds, "complete": is_complete, "files": results.sources, "bytes": results.bytes, "ignored": ignored,
        "secrets": known.secrets.len(), "values": known.fields.len(), "ordinary_values": known.ordinary,
    });
    let mut report = Report::new(shown + ".\n", &json);
    if results.is_truncated {
        report.warn(format!("there are more finds: at most {FINDS_MAX} are shown"));
    }
    report
}

/// As a line that editors can jump to, and as JSON.
fn describe(find: &Find, known: &Known) -> (String, Value) {
    let name = &find.source.name;
    let file =
        if known.matcher.is_match(name.as_bytes()) { "(a file with a secret in its name)" } else { name };
    let encoding = match find.encoding {
        Encoding::Plain => None,
        Encoding::Json => Some("JSON"),
        Encoding::Url => Some("URL"),
        Encoding::Base64 => Some("Base64"),
    };
    let mut json = json!({
        "file": file, "line": find.line, "commit": find.source.commit, "encoding": encoding.map(str::to_lowercase),
    });
    let mut line = format!("{file}:{}: ", find.line);
    match find.what {
        What::Value(number) => {
            let (path, field) = &known.fields[number];
            (json["secret"], json["field"]) = (json!(path), json!(field));
            line += &format!("{field} of {path}");
        }
        What::Credential(name) => {
            json["credential"] = name.into();
            line += name;
        }
    }
    line.extend(encoding.map(|name| format!(", in {name} encoding")));
    line.extend(find.source.commit.iter().map(|commit| format!(" (commit {commit:.12})")));
    (printable(&line) + "\n", json)
}

fn some_of(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((first, rest @ [_, ..])) => format!("{}, and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
