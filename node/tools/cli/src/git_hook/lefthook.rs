//! Adds the scan to lefthook's configuration, as text, so that comments and layout stay.
//!
//! The scan is added as a script and not as a command, because lefthook skips a command if it sees no changed
//! file, as in a push of a tag or of another branch.

use std::path::{Path, PathBuf};

use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;
use serde_json::Value;

use super::{Hook, text_of};

pub const SCRIPT: &str = "conclave-scan";

pub struct Config {
    pub file: PathBuf,
    text: String,
}

/// Returns the configuration files that exist, in lefthook's order of preference.
fn files(top: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for name in ["lefthook", "lefthook-local"] {
        for extension in ["yml", "yaml", "json", "jsonc", "toml"] {
            files.extend(["", ".", ".config/"].map(|start| top.join(format!("{start}{name}.{extension}"))));
        }
    }
    files.retain(|file| file.exists());
    files
}

/// Whether lefthook may hide the output of a script that passes. `entry` is a hook that lefthook has written.
/// Returns true if lefthook's configuration cannot be read.
pub fn limits_output(top: &Path, entry: &Path) -> bool {
    let is_set = |variable: &str| std::env::var_os(variable).is_some_and(|value| !value.is_empty());
    if is_set("LEFTHOOK_OUTPUT") || is_set("LEFTHOOK_QUIET") {
        return true;
    }

    let Some(settings) = merged_settings(top, entry) else { return true };
    !settings["output"].is_null() || !settings["skip_output"].is_null()
}

/// Asks lefthook for its configuration, which includes the files of `extends` and `remotes`. lefthook need not
/// be on the PATH, so the hook's own function finds it.
fn merged_settings(top: &Path, entry: &Path) -> Option<Value> {
    let hook = text_of(entry);
    let (definitions, _) = hook.rsplit_once("call_lefthook run")?;
    let script = format!("{definitions}call_lefthook dump --format json");
    let output = platform::git_shell().args(["-c", &script]).current_dir(top).output().ok()?;
    serde_json::from_slice(&output.stdout).ok()
}

impl Config {
    pub fn find(top: &Path) -> Self {
        let file = files(top).into_iter().next().unwrap_or_else(|| top.join("lefthook.yml"));
        Self { text: text_of(&file), file }
    }

    /// Returns the path of the scan's script for `hook`, relative to the top of the repository.
    pub fn script(&self, hook: Hook) -> PathBuf {
        let folder = self.text.lines().find(|line| key(line) == "source_dir").map_or(".lefthook", value);
        [folder, hook.name(), SCRIPT].iter().collect()
    }

    /// Whether the configuration runs the scan in `hook`. To work for all of lefthook's formats, this only
    /// checks that the script's name appears after this hook's name, and before the other hook's.
    pub fn has_script(&self, hook: Hook) -> bool {
        let mut section = None;
        self.text.lines().filter(|line| is_content(line)).any(|line| {
            let table = key(line).trim_start_matches('[');
            section = Hook::ALL.into_iter().find(|hook| table.starts_with(hook.name())).or(section);
            section == Some(hook) && line.contains(SCRIPT)
        })
    }

    /// Returns the text of the configuration with the scan added to `hook`.
    pub fn with_script(&self, hook: Hook) -> Result<String, Failure> {
        if self.has_script(hook) {
            return Ok(self.text.clone());
        }

        let name = hook.name();
        let use_stdin = hook == Hook::Push;
        let entry = format!("{SCRIPT}: {{ runner: sh, use_stdin: {use_stdin} }}");
        let edited = match self.file.extension().and_then(|extension| extension.to_str()) {
            // A file that could not be read must not be replaced.
            _ if self.text.is_empty() => None,
            Some("yml" | "yaml") => insert(&self.text, [name, "scripts"], &entry),
            Some("toml") => Some(format!(
                "{}\n[{name}.scripts.{SCRIPT}]\nrunner = \"sh\"\nuse_stdin = {use_stdin}\n",
                self.text
            )),
            _ => None,
        };
        edited.ok_or_else(|| {
            Failure::local(format!(
                "{} cannot be edited safely. Add this to its hook {name}, and run this again:\n  \
                 \"scripts\": {{ \"{SCRIPT}\": {{ \"runner\": \"sh\", \"use_stdin\": {use_stdin} }} }}",
                self.file.display()
            ))
        })
    }
}

/// Adds `entry` to the YAML mapping at `keys`, and adds the keys that are missing. Returns `None` if a
/// mapping on the way is not a plain block, and so cannot be edited as text.
fn insert(text: &str, keys: [&str; 2], entry: &str) -> Option<String> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let mut block = 0..lines.len();
    let mut depth = 0;

    // Each round narrows `block` to the lines below one key, and sets `depth` to their indentation.
    for wanted in keys {
        let members: Vec<_> =
            block.clone().filter(|at| is_content(&lines[*at]) && indentation(&lines[*at]) == depth).collect();
        if members.iter().any(|at| lines[*at].trim_start().starts_with(['<', '{'])) {
            return None;
        }

        let found = members.into_iter().find(|at| key(&lines[*at]) == wanted);
        let at = found.unwrap_or(if depth == 0 { block.end } else { block.start });
        if found.is_none() {
            lines.insert(at, format!("{:depth$}{wanted}:", ""));
        } else if !value(&lines[at]).is_empty() {
            return None;
        }

        let inner = lines[at + 1..].iter().take_while(|line| !is_content(line) || indentation(line) > depth);
        block = at + 1..at + 1 + inner.count();
        let first = lines[block.clone()].iter().find(|line| is_content(line));
        depth = first.map_or(depth + 2, |line| indentation(line));
    }

    lines.insert(block.start, format!("{:depth$}{entry}", ""));
    Some(lines.join("\n") + "\n")
}

fn is_content(line: &str) -> bool {
    line.trim_start().chars().next().is_some_and(|first| first != '#')
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn key(line: &str) -> &str {
    unquoted(line.split([':', '=']).next().unwrap_or_default())
}

fn value(line: &str) -> &str {
    unquoted(line.split([':', '=', '#']).nth(1).unwrap_or_default())
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\'', ','])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_joins_plain_mappings_and_no_others() {
        for (before, after) in [
            ("# a\nx: 1", Some("# a\nx: 1\na:\n  b:\n    new\n")),
            ("a: # why\n    c:\n    - b:\n", Some("a: # why\n    b:\n      new\n    c:\n    - b:\n")),
            ("'a':\n  c: 1\n\n  b:\n     d: 1\n", Some("'a':\n  c: 1\n\n  b:\n     new\n     d: 1\n")),
            ("a:\nx:\n  b:\n", Some("a:\n  b:\n    new\nx:\n  b:\n")),
            ("a: { c: 1 }\n", None),
            ("a:\n  <<: *shared\n", None),
        ] {
            assert_eq!(insert(before, ["a", "b"], "new").as_deref(), after, "{before}");
        }
    }
}
