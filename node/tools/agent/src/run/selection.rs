//! Chooses the keys that become variables, for `conclave run` and `conclave env`.

use clap::Args;
use conclave_proto::key_name;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;

/// The variables that decide which code a system, a shell or a language's runtime loads. With one of them, anybody who
/// may write a key could run their own code as the reader. Not all of `LD_*` is listed, because applications use such
/// names too.
const LOADER_VARIABLES: &str = "PATH PATHEXT HOME XDG_CONFIG_HOME SHELL COMSPEC PSModulePath \
    LD_AUDIT LD_LIBRARY_PATH LD_PRELOAD DYLD_* GCONV_PATH GLIBC_TUNABLES OPENSSL_CONF OPENSSL_ENGINES OPENSSL_MODULES \
    BASH_ENV BASH_FUNC_* PROMPT_COMMAND PS0 PS1 PS2 PS4 ZDOTDIR \
    NODE_OPTIONS NODE_PATH BUN_OPTIONS npm_config_node_options NPM_CONFIG_NODE_OPTIONS npm_config_script_shell \
    NPM_CONFIG_SCRIPT_SHELL PYTHONHOME PYTHONPATH PYTHONSTARTUP PYTHONUSERBASE PERL5DB PERL5LIB PERL5OPT PERLLIB \
    RUBYLIB RUBYOPT CLASSPATH JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS CORECLR_PROFILER_PATH* \
    DOTNET_STARTUP_HOOKS PHPRC PHP_INI_SCAN_DIR LUA_INIT* RUSTC_WRAPPER GIT_CONFIG_* GIT_EXEC_PATH GIT_SSH GIT_SSH_COMMAND";

#[derive(Args, Default)]
pub struct Selection {
    /// Only these keys, separated by commas. A * at the end stands for any text
    #[arg(long, value_name = "KEYS", value_delimiter = ',', value_parser = pattern)]
    only: Vec<String>,
    /// Leave these keys out, given as for -only
    #[arg(long, value_name = "KEYS", value_delimiter = ',', value_parser = pattern)]
    except: Vec<String>,
    /// Pass these keys on although they decide which code a program loads, as NODE_OPTIONS and PATH do
    #[allow(clippy::doc_markdown, reason = "this is a help text")]
    #[arg(long, value_name = "KEYS", value_delimiter = ',', value_parser = pattern)]
    allow: Vec<String>,
}

impl Selection {
    /// Whether `-only` and `-except` let the key through.
    pub(super) fn includes(&self, name: &str) -> bool {
        (self.only.is_empty() || matches_any(&self.only, name)) && !matches_any(&self.except, name)
    }

    /// Removes the variables that `-only` and `-except` leave out, and returns warnings. A name for which `is_known` holds
    /// is no typo, even if there is no such variable.
    pub fn narrow(
        &self,
        variables: &mut Vec<(String, String)>,
        is_known: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>, Failure> {
        let is_unmatched = |pattern: &&String| {
            !is_known(pattern) && !variables.iter().any(|(name, _)| matches(pattern, name))
        };
        let missing = key_name::list(self.only.iter().filter(is_unmatched));
        if !missing.is_empty() {
            return Err(Failure::refused(format!(
                "there is no key {missing}, which -only names. To see the keys: conclave keys"
            )));
        }

        // This is not refused, because one command line may serve environments with different keys.
        let unused = key_name::list(self.except.iter().filter(is_unmatched));
        let mut warnings = Vec::new();
        if !unused.is_empty() {
            warnings.push(format!("there is no key {unused}, which -except names"));
        }

        variables.retain(|(name, _)| self.includes(name));
        Ok(warnings)
    }

    /// Removes the variables that decide which code is loaded, unless the user has named them: in a flag, or so that
    /// `is_named` holds. Returns a warning if any was removed.
    pub fn remove_loader_variables(
        &self,
        variables: &mut Vec<(String, String)>,
        is_named: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let is_allowed = |name: &str| {
            is_named(name) || matches_any(&self.allow, name) || self.only.iter().any(|own| own == name)
        };
        let removed = variables.extract_if(.., |(name, _)| is_loader_variable(name) && !is_allowed(name));
        let names = key_name::list(removed.map(|(name, _)| name));
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "left out {names}, because such a key decides which code a program loads. To pass it on, add -allow={}",
            names.replace(", ", ",")
        ))
    }
}

fn pattern(text: &str) -> Result<String, &'static str> {
    // An unset variable of the shell must not select all keys.
    let text = text.trim();
    if text.is_empty() {
        return Err("the name of a key is empty");
    }
    if text.trim_suffix('*').contains('*') {
        return Err("a * can only stand at the end");
    }
    Ok(text.to_owned())
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, name))
}

fn is_loader_variable(name: &str) -> bool {
    let name = platform::variable_identity(name);
    platform::variable_identity(LOADER_VARIABLES).split(' ').any(|pattern| matches(pattern, &name))
}
