//! Prints variables in the syntax of one reader, such as a shell or Docker. Fails if that reader would not get every
//! variable back unchanged.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::{key_name, variable};
use conclave_scan::quoting;

use crate::dialects;
use crate::env_file::is_shell_name;
use crate::failure::Failure;

/// Docker's client refuses a file with a line of this many bytes or more.
const DOCKER_LINE_BYTES_LIMIT: usize = 64 * 1024;
/// The most UTF-16 units that a variable of Windows holds, without its closing NUL.
const WINDOWS_UNITS_MAX: usize = 32_766;
/// The variables that bash or dash refuses to set, or sets by itself.
const SHELL_NAMES: &str = "_ BASHOPTS BASHPID BASH_ALIASES BASH_ARGC BASH_ARGV BASH_CMDS BASH_COMMAND BASH_LINENO \
    BASH_SOURCE BASH_SUBSHELL BASH_VERSINFO DIRSTACK EPOCHREALTIME EPOCHSECONDS EUID FUNCNAME GROUPS HISTCMD LINENO \
    OPTIND PIPESTATUS PPID RANDOM SECONDS SHELLOPTS SHLVL SRANDOM UID";
/// Further variables that zsh refuses to set, or gives a meaning of its own.
const ZSH_NAMES: &str =
    "ARGC EGID GID HISTSIZE PROMPT SAVEHIST TTYIDLE USERNAME argv cdpath fpath path status";
/// The variables that GitHub's runner sets for each step, without their prefix `GITHUB_`.
const GITHUB_NAMES: &str = "ACTION ACTIONS ACTION_PATH ACTION_REF ACTION_REPOSITORY ACTOR ACTOR_ID API_URL BASE_REF ENV \
    EVENT_NAME EVENT_PATH GRAPHQL_URL HEAD_REF JOB OUTPUT PATH REF REF_NAME REF_PROTECTED REF_TYPE REPOSITORY \
    REPOSITORY_ID REPOSITORY_OWNER REPOSITORY_OWNER_ID RETENTION_DAYS RUN_ATTEMPT RUN_ID RUN_NUMBER SERVER_URL SHA STATE \
    STEP_SUMMARY TRIGGERING_ACTOR WORKFLOW WORKFLOW_REF WORKFLOW_SHA WORKSPACE";
/// The variables that GitHub's runner sets about itself, without their prefix `RUNNER_`.
const RUNNER_NAMES: &str = "ARCH ENVIRONMENT NAME OS TEMP TOOL_CACHE WORKSPACE";

const UNFIT_NAME: &str = "its name has a character that this reader does not allow";
const RESERVED_NAME: &str = "this reader reserves the name";
const SAME_NAME: &str = "another name differs from it only in case, which Windows ignores";
const NO_AGREED_SPELLING: &str = "dotenv libraries disagree on each way to write its value";

/// The lines for one variable, or the reason why the variable cannot be printed. The reason never quotes the value.
type Lines = Result<String, &'static str>;

/// The program that will read the printed variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    Shell,
    Powershell,
    Docker,
    Compose,
    Dotenv,
    Github,
    Json,
}

impl Reader {
    /// Prints all variables. If the reader cannot receive some of them intact, the error lists their names.
    pub fn print(self, variables: &BTreeMap<String, String>) -> Result<String, Failure> {
        let lines_of: fn(&str, &str) -> Lines = match self {
            Self::Shell => for_shell,
            Self::Powershell => for_powershell,
            Self::Docker => for_docker,
            Self::Compose => for_compose,
            Self::Dotenv => for_dotenv,
            Self::Github => for_github,
            Self::Json => {
                return Ok(serde_json::to_string_pretty(variables).expect("texts become JSON") + "\n");
            }
        };

        let mut text = String::new();
        let mut refused = Vec::new();
        let mut names = BTreeSet::new();
        for (name, value) in variables {
            if self == Self::Powershell && !names.insert(name.to_uppercase()) {
                refused.push(format!("  {}: {SAME_NAME}", key_name::shown(name)));
                continue;
            }

            let lines = variable::check(name, value, variable::BYTES_MAX)
                .map_err(|unfit| unfit.to_string())
                .and_then(|()| lines_of(name, value).map_err(str::to_owned));
            match lines {
                Ok(lines) => text += &lines,
                Err(reason) => refused.push(format!("  {}: {reason}", key_name::shown(name))),
            }
        }

        if refused.is_empty() {
            return Ok(text);
        }
        Err(Failure::refused(format!(
            "Nothing was printed, because these keys would not arrive intact:\n{}\n{}",
            refused.join("\n"),
            self.remedy()
        )))
    }

    /// Returns a warning about the variables that would not arrive if the reader is the user's `shell`, and that is zsh.
    /// They are not refused, because a script for bash may read them.
    pub fn zsh_warning(self, shell: &str, variables: &BTreeMap<String, String>) -> Option<String> {
        let reserved = Vec::from_iter(variables.keys().filter(|name| is_in(ZSH_NAMES, name)));
        if self != Self::Shell || !shell.ends_with("zsh") || reserved.is_empty() {
            return None;
        }
        Some(format!(
            "zsh reserves {}, so eval cannot set that there. Start the program with: conclave run -- COMMAND",
            key_name::list(reserved)
        ))
    }

    fn remedy(self) -> &'static str {
        if self == Self::Docker {
            return "Leave these keys out with -except, or give Docker only their names: conclave run -- docker run -e KEY IMAGE";
        }
        "Leave these keys out with -except, or start the program with: conclave run -- COMMAND"
    }
}

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Whether Compose and all dotenv libraries accept the name.
fn is_loader_name(name: &str) -> bool {
    name.chars().all(|sign| sign.is_ascii_alphanumeric() || matches!(sign, '_' | '.' | '-'))
}

fn for_shell(name: &str, value: &str) -> Lines {
    if !is_shell_name(name) {
        return Err(UNFIT_NAME);
    }
    if is_in(SHELL_NAMES, name) {
        return Err(RESERVED_NAME);
    }
    Ok(format!("export {name}='{}'\n", quoting::escape_for_sh(value)))
}

/// Writes one line of ASCII, because PowerShell splits a program's output into lines, and decodes it in the
/// console's code page.
fn for_powershell(name: &str, value: &str) -> Lines {
    if !is_loader_name(name) {
        return Err(UNFIT_NAME);
    }
    if value.is_empty() {
        return Err("it is empty, and PowerShell before 7.5 deletes an empty variable");
    }
    if value.encode_utf16().count() > WINDOWS_UNITS_MAX {
        return Err("it is longer than a variable of Windows can be");
    }

    let escaped = quoting::escape_for_powershell(value);
    Ok(format!("${{env:{name}}} = \"{escaped}\"\n"))
}

/// Docker takes each line literally: it knows neither quotes nor escapes.
fn for_docker(name: &str, value: &str) -> Lines {
    if name.starts_with('#') || name.contains(|sign| sign == ' ' || key_name::is_invisible(sign)) {
        return Err(UNFIT_NAME);
    }
    if value.contains('\n') || value.ends_with('\r') {
        return Err("its value has a line break");
    }

    let line = format!("{name}={value}");
    if line.len() >= DOCKER_LINE_BYTES_LIMIT {
        return Err("it is larger than 64 KiB");
    }
    Ok(line + "\n")
}

fn for_compose(name: &str, value: &str) -> Lines {
    if !is_loader_name(name) {
        return Err(UNFIT_NAME);
    }

    let escaped = quoting::escape_for_compose(value);
    Ok(format!("{name}=\"{escaped}\"\n"))
}

/// Uses the first spelling that all dotenv libraries read alike. The libraries share no escape for a quote or a `$`.
fn for_dotenv(name: &str, value: &str) -> Lines {
    if !is_loader_name(name) {
        return Err(UNFIT_NAME);
    }

    // Node's own `--env-file` drops a carriage return, and reads the escape `\r` as two characters.
    if value.contains('\r') {
        return Err("its value has a carriage return, which Node.js would not read");
    }

    let mut spellings = Vec::new();
    if !value.contains('\'') {
        spellings.push(format!("'{value}'"));
    }
    if !value.contains(['"', '\\']) {
        spellings.push(format!("\"{}\"", value.replace('\n', "\\n")));
    }
    // JavaScript's patterns also end a line at Unicode's separators of lines and paragraphs.
    if !value.starts_with(['\'', '"']) && !value.contains(['\n', '\u{2028}', '\u{2029}']) {
        spellings.push(value.to_owned());
    }

    let written =
        spellings.iter().find(|written| dialects::is_portable(written)).ok_or(NO_AGREED_SPELLING)?;
    Ok(format!("{name}={written}\n"))
}

fn for_github(name: &str, value: &str) -> Lines {
    if name.contains(|sign| sign == '<' || key_name::is_invisible(sign)) {
        return Err(UNFIT_NAME);
    }

    let is_of = |prefix: &str, list: &str| name.strip_prefix(prefix).is_some_and(|rest| is_in(list, rest));
    if name.eq_ignore_ascii_case("NODE_OPTIONS")
        || is_of("GITHUB_", GITHUB_NAMES)
        || is_of("RUNNER_", RUNNER_NAMES)
    {
        return Err(RESERVED_NAME);
    }

    // A runner on Windows would read a final carriage return as part of the line break that follows.
    if value.ends_with('\r') {
        return Err("its value ends with a carriage return");
    }
    if !value.contains('\n') {
        return Ok(format!("{name}={value}\n"));
    }

    // A value that contained the delimiter could set other variables.
    let mut delimiter = "END".to_owned();
    for number in 1_u32.. {
        if !value.contains(&delimiter) {
            break;
        }
        delimiter = format!("END_{number}");
    }
    Ok(format!("{name}<<{delimiter}\n{value}\n{delimiter}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_of_zsh_are_warned_of_its_names() {
        let variables =
            BTreeMap::from(["HOST_NAME", "USERNAME"].map(|name| (name.to_owned(), "a".to_owned())));
        assert!(Reader::Shell.zsh_warning("/bin/zsh", &variables).unwrap().contains("reserves USERNAME, so"));
        assert_eq!(Reader::Shell.zsh_warning("/bin/bash", &variables), None);
        assert_eq!(Reader::Docker.zsh_warning("/bin/zsh", &variables), None);
    }
}
