//! What is scanned: files and folders, or objects of git.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use conclave_scan::{Feed, Source};
use conclave_toolkit::failure::Failure;

use crate::git;

const STAGED: &str = "diff --cached";
/// Oldest first. `-c` adds what a merge has brought in by itself.
const HISTORY: &str =
    "log --all --full-history --topo-order --reverse --root -c --no-show-signature --format=%H";
/// The same output with any settings of the user.
const RAW: &str = "--raw -z --no-abbrev --no-renames --no-relative --no-color --";

pub enum Sources {
    Files { paths: Vec<PathBuf>, with_ignored: bool },
    Git { folder: PathBuf, paths: Vec<PathBuf>, is_history: bool, is_shallow: bool },
}

/// What was not scanned.
#[derive(Default)]
pub struct Gaps {
    pub ignored: u64,
    pub unreadable: Vec<String>,
    pub warnings: Vec<String>,
}

pub fn open(
    mut paths: Vec<PathBuf>,
    staged: bool,
    is_history: bool,
    with_ignored: bool,
) -> Result<Sources, Failure> {
    // In git, a path may be gone by now.
    if !staged && !is_history {
        paths.extend(paths.is_empty().then(|| PathBuf::from(".")));
        for path in &paths {
            path.metadata().map_err(|error| {
                let failure = Failure::usage(format!("cannot scan {}: {error}", path.display()));
                failure.with_hint("To list the secrets below a path: conclave kv scan PATH")
            })?;
        }
        return Ok(Sources::Files { paths, with_ignored });
    }
    let mut folder = PathBuf::from(".");
    // It may be another repository.
    if let [only] = &mut paths[..]
        && only.is_dir()
    {
        std::mem::swap(only, &mut folder);
        if git::output(&folder, &["rev-parse", "--show-prefix"])?.is_empty() {
            paths.clear();
        }
    }
    let is_shallow = git::output(&folder, &["rev-parse", "--is-shallow-repository"])? == b"true";
    Ok(Sources::Git { folder, paths, is_history, is_shallow })
}

impl Sources {
    pub fn read(&self, feed: &mut Feed, gaps: &mut Gaps) -> Result<(), Failure> {
        match self {
            Self::Files { paths, with_ignored } => {
                paths.iter().for_each(|top| walk(top, *with_ignored, feed, gaps))
            }
            Self::Git { folder, paths, is_history, is_shallow } => {
                if *is_history && *is_shallow {
                    gaps.warnings.push("this clone lacks older commits: git fetch --unshallow".to_owned());
                }
                read_git(folder, if *is_history { HISTORY } else { STAGED }, paths, feed)
                    .map_err(git::failed)?;
            }
        }
        Ok(())
    }
}

/// Follows no link but `top` itself: git would store only the link.
fn walk(top: &Path, with_ignored: bool, feed: &mut Feed, gaps: &mut Gaps) {
    let list = || {
        git::output(top, &["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"])
            .ok()
    };
    // Outside of a repository nothing is ignored, nor in an ignored folder that was asked for.
    let names = (top.is_dir() && !with_ignored).then(list).flatten().unwrap_or_default();
    let names = names.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let mut ignored: HashSet<PathBuf> = names.map(|name| top.join(OsStr::from_bytes(name))).collect();
    if ignored.contains(top) {
        ignored.clear();
    }
    let mut waiting = vec![(top.to_owned(), top.is_dir())];
    while let Some((path, is_folder)) = waiting.pop() {
        let name = path.strip_prefix(".").unwrap_or(&path).to_string_lossy();
        let read = if ignored.contains(&path) {
            gaps.ignored += 1;
            Ok(())
        } else if is_folder {
            entries(&path).map(|entries| waiting.extend(entries.into_iter().rev()))
        } else {
            File::open(&path)
                .and_then(|mut file| feed.add(Source { name: name.to_string(), commit: None }, &mut file))
        };
        gaps.unreadable.extend(read.err().map(|error| format!("{name} ({error})")));
    }
}

/// Files and folders in order, each with whether it is a folder.
fn entries(folder: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_file() || (kind.is_dir() && entry.file_name() != ".git") {
            entries.push((entry.path(), kind.is_dir()));
        }
    }
    entries.sort();
    Ok(entries)
}

/// One git lists the objects, and another hands them out. Both end when their pipes are closed.
fn read_git(folder: &Path, listing: &str, paths: &[PathBuf], feed: &mut Feed) -> io::Result<()> {
    let args = listing.split(' ').chain(RAW.split(' '));
    let mut list = git::command(folder).args(args).args(paths).stdout(Stdio::piped()).spawn()?;
    let mut store = git::command(folder)
        .args(["cat-file", "--batch"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut fields = BufReader::new(list.stdout.take().expect("it is piped")).split(0);
    let mut objects = BufReader::new(store.stdout.take().expect("it is piped"));
    let mut next =
        || fields.next().transpose().map(|field| Some(String::from_utf8_lossy(&field?).into_owned()));
    let (mut commit, mut seen) = (None, HashSet::new());
    while let Some(field) = next()? {
        // A commit's ID, or `:MODE MODE ID ID STATUS` with a colon, a mode and an ID more for each further parent.
        let (id, name) = match &field.split_whitespace().collect::<Vec<_>>()[..] {
            [] => continue,
            [id] => {
                commit = Some((*id).to_owned());
                (*id, format!("(message of {id:.12})"))
            }
            words @ [.., id, _] => {
                let name = next()?.ok_or(io::ErrorKind::UnexpectedEof)?;
                let is_deleted_or_submodule = matches!(words[words.len() / 2 - 1], "000000" | "160000");
                if is_deleted_or_submodule || !seen.insert(format!("{id}{name}")) {
                    continue;
                }
                (*id, name)
            }
        };
        store.stdin.as_mut().expect("it is piped").write_all(format!("{id}\n").as_bytes())?;
        read_object(&mut objects, Source { name, commit: commit.clone() }, feed)?;
    }
    match [list.wait()?, store.wait()?].into_iter().find(|status| !status.success()) {
        Some(status) => Err(io::Error::other(status.to_string())),
        None => Ok(()),
    }
}

/// `ID TYPE SIZE`, the content, and a line end.
fn read_object(objects: &mut impl BufRead, source: Source, feed: &mut Feed) -> io::Result<()> {
    let mut head = String::new();
    objects.read_line(&mut head)?;
    let size = head.split_whitespace().nth(2).and_then(|size| size.parse().ok());
    let size = size.ok_or_else(|| io::Error::other(format!("it cannot read {}", source.name)))?;
    let mut content = objects.by_ref().take(size);
    // The message follows the first empty line.
    while head.contains(" commit ") && content.skip_until(b'\n')? > 1 {}
    feed.add(source, &mut content)?;
    objects.read_exact(&mut [0])
}
