//! `conclave scan`: finds the caller's secrets, and Conclave's credentials, in files and in git.
//!
//! Values are read as by `kv get`, and compared on this machine. So no file's contents reach the cluster,
//! and the cluster cannot be used to confirm a guess. Neither a value nor a hash of one is printed or stored.
//! Leaked and replaced values are not read: the cluster sends their fingerprints.

mod hook;
mod objects;
mod secrets;
mod sources;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use conclave_api::kv::FingerprintedValue;
use conclave_scan::{Encoding, FINDS_MAX, Find, Results, What};
use conclave_toolkit::failure::{CODE_LOCAL, CODE_REFUSED, Failure};
use serde_json::{Value, json};

use self::objects::Objects;
use self::secrets::Known;
use self::sources::Gaps;
use crate::command::common::pages::counted;
use crate::git_hook;
use crate::output::Report;
use crate::session::Session;
use crate::terminal::{Progress, printable};

const REMEDY: &str = "Remove these secrets. If others could have seen one, replace it with 'conclave key leaked KEY'. 'conclave leaked -revoke' revokes a credential.\n\
    To allow a secret on purpose, add the comment conclave:allow to its line.";
const PUSH_REMEDY: &str = "A further commit does not remove the secrets from the history: \
    use 'git commit --amend' or 'git rebase -i'.";
const LEFT_OUT: &str = "What was left out may hold a secret. To pass without it, add -incomplete=warn.";
const WITHOUT_SCAN: &str = "To go on without the scan, repeat the git command with --no-verify.";
const HIDDEN_BY_PRE_COMMIT: &str = "pre-commit would hide this warning if the scan passed, so it fails. \
    For a hook that only warns, remove this entry of its configuration, and run: conclave scan -install-hook -offline=warn";
const HIDDEN_BY_LEFTHOOK: &str = "lefthook's output setting could hide this warning if the scan passed, so it fails. \
    For a hook that only warns, remove that setting: 'lefthook dump' shows it";
/// Maximum number of a list's items that a message names.
const NAMED_MAX: usize = 5;

#[derive(Args)]
pub struct Scan {
    /// Files and folders; with -history also revisions, such as main or origin/main..HEAD [default: the current folder; with -staged and -history, its whole repository]
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Scan the files that are staged in git, as they would be committed
    #[arg(long, group = "mode")]
    staged: bool,
    /// Scan the files and messages of commits and tags [default: all, with the stashes]
    #[arg(long, group = "mode")]
    history: bool,
    /// In git's pre-push hook: scan what is pushed to this remote, by the references on standard input
    #[arg(long, group = "mode", value_name = "REMOTE", conflicts_with = "paths")]
    pre_push: Option<String>,
    /// Also scan the files that git ignores
    #[arg(long, group = "mode")]
    ignored: bool,
    /// Read only the secrets in this mount or folder; can be repeated [default: /, all that you may read]
    #[arg(long, value_name = "PATH")]
    only: Vec<String>,
    /// Read only the secrets of the projects that this repository's project files name, if it has any [default: in the hook]
    #[arg(long, conflicts_with = "only")]
    projects: bool,
    /// If the cluster cannot be asked: fail, or warn and look for credentials alone [default: fail]
    #[arg(long, value_name = "ACTION")]
    offline: Option<Action>,
    /// If archives, Git LFS files, submodules or secrets that you may read are left out: fail, or warn [default: fail; with -staged and -pre-push, warn]
    #[arg(long, value_name = "ACTION", conflicts_with = "install_hook")]
    incomplete: Option<Action>,
    /// Install and test git hooks that scan before each commit and push, also with husky, lefthook or pre-commit
    #[arg(long, group = "mode", conflicts_with = "paths")]
    install_hook: bool,
    /// Print the rules by which another scanner finds Conclave's credentials
    #[arg(long, group = "mode", value_name = "SCANNER", conflicts_with = "paths")]
    print_rules: Option<Scanner>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Action {
    Fail,
    Warn,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scanner {
    Gitleaks,
    Kingfisher,
}

enum Sources {
    Files(Vec<PathBuf>),
    Git(Objects),
}

pub async fn run(args: Scan, session: &Session) -> Result<Report, Failure> {
    match args.print_rules {
        Some(Scanner::Gitleaks) => {
            return Ok(Report::text(include_str!("../../../../../deploy/scanners/gitleaks.toml")));
        }
        Some(Scanner::Kingfisher) => {
            return Ok(Report::text(include_str!("../../../../../deploy/scanners/kingfisher.yml")));
        }
        None => {}
    }

    git_hook::answer_probe()?;
    if args.install_hook {
        if !args.only.is_empty() {
            let mut known = Known::default();
            let read = known.read(session, &args.only).await;
            read.map_err(|failure| {
                failure.with_hint("-only could not be checked, so no hook was installed")
            })?;
            known.require(&args.only)?;
        }
        return hook::install(&args.only, args.offline != Some(Action::Warn));
    }

    // Resolve the sources before any secret is read, because the command line may be wrong.
    let mut gaps = Gaps::default();
    let paths = args.paths.clone();
    let source = match &args.pre_push {
        Some(_) if is_run_by_pre_commit() => {
            return Err(Failure::usage(
                "pre-commit does not pass on what is pushed. Remove this entry, and run: conclave scan -install-hook",
            ));
        }
        Some(remote) => {
            let references = std::io::read_to_string(std::io::stdin())
                .map_err(|error| Failure::local(format!("cannot read standard input: {error}")))?;
            let Some(objects) = Objects::pushed(remote, &references)? else {
                return Ok(Report::done("Nothing to scan: this push sends no commit."));
            };
            Sources::Git(objects)
        }
        None if args.staged => Sources::Git(Objects::staged(paths)?),
        None if args.history => Sources::Git(Objects::history(paths, &mut gaps)?),
        None => Sources::Files(sources::tops(paths)?),
    };

    let mut report = scan(&args, &source, gaps, session).await?;
    if let Some(warning) = git_hook::displaced() {
        report.warn(warning);
    }
    Ok(report)
}

/// Whether the scan runs as an entry in the configuration of the tool pre-commit, which shows the output only
/// after a failure.
fn is_run_by_pre_commit() -> bool {
    std::env::var_os("PRE_COMMIT").is_some_and(|value| value == "1")
}

async fn scan(args: &Scan, source: &Sources, mut gaps: Gaps, session: &Session) -> Result<Report, Failure> {
    let mut known = Known::default();
    let tops = if args.projects { hook::projects() } else { Ok(args.only.clone()) };
    let tops = tops.unwrap_or_else(|failure| {
        gaps.warnings.push(format!("all your secrets are read, since the projects are unknown: {failure}"));
        Vec::new()
    });

    // If the cluster cannot be asked, the scan still looks for credentials and for the values read so far.
    let read_failure = known.read(session, &tops).await.err();
    if read_failure.is_none() {
        known.require(&args.only)?;
        // Finding no secret is not an error: a project may be new, or belong to a colleague.
        if known.secrets.is_empty() {
            let place = if tops.is_empty() { "this cluster".to_owned() } else { some_of(&tops) };
            gaps.warnings.push(format!("there is no secret that you may read in {place}"));
        }
    }

    let progress = Progress::start("Scanning");
    let mut outcome = Ok(());
    let mut has_no_file = false;
    let results = conclave_scan::search(&known.matcher, &mut |feed| match source {
        Sources::Files(paths) => {
            paths.iter().for_each(|top| sources::walk(top, args.ignored, feed, &mut gaps));
            has_no_file = gaps.empty.len() == paths.len();
        }
        Sources::Git(objects) => outcome = objects.read(feed, &mut gaps),
    });
    drop(progress);
    outcome?;

    let mut warnings = omissions(&results, &known, &gaps);
    if let Some(failure) = &read_failure {
        let lacking =
            if known.secrets.is_empty() { "your secrets were" } else { "some of your secrets were" };
        warnings.push(format!("the cluster could not be asked, so {lacking} NOT looked for.\n{failure}"));
    }
    let is_complete = warnings.is_empty() && !results.is_truncated;
    let mut report = report(&results, &known, &tops, gaps.ignored, is_complete);
    warnings.into_iter().for_each(|warning| report.warn(warning));

    if !results.finds.is_empty() {
        let report = report.with_code(CODE_REFUSED).with_hint(REMEDY);
        return Ok(if args.pre_push.is_some() { report.with_hint(PUSH_REMEDY) } else { report });
    }

    // Nothing was found. The scan still fails if it was incomplete, unless the user allows that and will see the warning.
    let is_push = args.pre_push.is_some();
    let is_hook = args.staged || is_push;
    // Committing an archive or a submodule is ordinary work, which a hook must not stop.
    let must_be_complete = args.incomplete.map_or(!is_hook, |action| action == Action::Fail);
    let has_left_out =
        !gaps.repositories.is_empty() || !results.packed.is_empty() || !known.warnings.is_empty();
    Ok(match read_failure {
        Some(failure) if args.offline != Some(Action::Warn) => {
            let report = report.with_code(failure.code());
            if is_hook { report.with_hint(WITHOUT_SCAN) } else { report }
        }
        _ if has_no_file || !gaps.unreadable.is_empty() => report.with_code(CODE_LOCAL),
        _ if has_left_out && must_be_complete => report.with_code(CODE_REFUSED).with_hint(LEFT_OUT),
        Some(failure) if is_run_by_pre_commit() => {
            report.with_code(failure.code()).with_hint(HIDDEN_BY_PRE_COMMIT)
        }
        Some(failure) if is_hook && git_hook::hides_warnings(is_push) => {
            report.with_code(failure.code()).with_hint(HIDDEN_BY_LEFTHOOK)
        }
        _ => report,
    })
}

/// Returns a warning for each kind of secret or file that was left out.
fn omissions(results: &Results, known: &Known, gaps: &Gaps) -> Vec<String> {
    let mut warnings = [&known.warnings[..], &gaps.warnings].concat();
    for (files, remedy) in [
        (Vec::from_iter(gaps.unreadable.iter().chain(&gaps.empty)), ""),
        (
            Vec::from_iter(&gaps.repositories),
            ". Scan each submodule or repository by itself: conclave scan -history PATH",
        ),
        (
            Vec::from_iter(&results.packed),
            ". Archives and files in Git LFS are not opened: scan their unpacked content",
        ),
    ] {
        let names: Vec<_> = files.into_iter().map(|name| shown_name(name, known).to_owned()).collect();
        if !names.is_empty() {
            warnings.push(format!("not scanned: {}{remedy}", some_of(&names)));
        }
    }
    warnings
}

/// Returns a file's name, or a replacement if the name itself contains a secret.
fn shown_name<'a>(name: &'a str, known: &Known) -> &'a str {
    if known.matcher.is_match(name.as_bytes()) { "(a file with a secret in its name)" } else { name }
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
    if known.lacks_earlier {
        shown += ".\nDid not look for leaked or replaced values, because the cluster does not tell you their fingerprints";
    } else if !known.earlier.is_empty() {
        shown += &format!(".\nAlso looked for {}", counted(known.earlier.len() as u64, "earlier value"));
    }
    if ignored > 0 {
        shown += &format!(".\nSkipped {} that git ignores: see -ignored", counted(ignored, "path"));
    }
    if known.denied > 0 {
        shown += &format!(
            ".\nDid not look for the values of {} that you may not read",
            counted(known.denied, "secret")
        );
    }
    if !is_complete {
        shown += ".\nThe scan is incomplete: see the warnings";
    }

    let json = json!({
        "finds": finds, "complete": is_complete, "files": results.sources, "bytes": results.bytes, "ignored": ignored,
        "secrets": known.secrets.len(), "values": known.fields.len(), "ordinary_values": known.ordinary,
        "denied_secrets": known.denied, "earlier_values": (!known.lacks_earlier).then_some(known.earlier.len()),
    });
    let mut report = Report::new(shown + ".\n", &json);
    if results.is_truncated {
        report.warn(format!("there are more finds: at most {FINDS_MAX} are shown"));
    }
    report
}

/// Describes a find as a line that editors can jump to, and as JSON.
fn describe(find: &Find, known: &Known) -> (String, Value) {
    let file = shown_name(&find.source.name, known);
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
            json["secret"] = json!(path);
            json["field"] = json!(field);
            line += &format!("{field} of {path}");
        }
        What::Fingerprinted(number) => {
            let FingerprintedValue { path, key, leaked, .. } = &known.earlier[number];
            let state = if *leaked { "leaked" } else { "replaced" };
            json["secret"] = json!(path);
            json["field"] = json!(key);
            json["state"] = state.into();
            line += &format!("a {state} value of {key} of {path}");
        }
        What::KeyName(number) => {
            let (path, field) = &known.key_names[number];
            json["secret"] = json!(path);
            json["field"] = json!(field);
            json["by_name"] = true.into();
            line += &format!("probably {field} of {path}, judging by its name");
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

/// Joins the first few names, and says how many more there are.
fn some_of(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((first, rest @ [_, ..])) => format!("{}, and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
