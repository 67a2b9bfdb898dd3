//! Starts the command of `conclave run`: with its files, behind its mask, and without the caller's credentials.

use std::ffi::OsStr;
use std::io;
use std::process::Command;

use conclave_client::Secret;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::{self, Child, SHELL_LINE_EXAMPLE};
use conclave_toolkit::token_file;

use super::files::{FileKey, PrivateFolder};
use super::session::RunSession;
use super::{Run, credential, notices};

/// The exit codes of a shell for a command that it cannot execute, and for one that it cannot find.
const CODE_NOT_EXECUTABLE: i32 = 126;
const CODE_NOT_FOUND: i32 = 127;
const TOKEN_VARIABLES: [&str; 3] = ["CONCLAVE_TOKEN", "VAULT_TOKEN", "BAO_TOKEN"];

pub struct Launcher<'a> {
    command: Command,
    masks: bool,
    files: &'a [FileKey],
    /// The folder of the files, if there are any.
    folder: Option<PrivateFolder>,
}

impl<'a> Launcher<'a> {
    pub fn new(args: &'a Run, session: &RunSession) -> Result<Self, Failure> {
        let mut command = Command::new(&args.command[0]);
        command.args(&args.command[1..]);
        if session.credential.is_some() {
            for name in credential::VARIABLES {
                command.env_remove(name);
            }
        }
        if !args.with_token {
            for name in TOKEN_VARIABLES {
                command.env_remove(name);
            }
        }

        let folder = if args.file.is_empty() { None } else { Some(PrivateFolder::create()?) };
        Ok(Self { command, masks: args.mask, files: &args.file, folder })
    }

    /// Starts the command. If that fails, says why, and returns the exit code.
    pub fn start(
        &mut self,
        variables: &[(String, String)],
        credentials: &[Secret<String>],
    ) -> Result<Child, i32> {
        let mask = self.masks.then(|| notices::mask(variables, credentials));

        let mut variables = variables.to_vec();
        for (name, value) in &mut variables {
            if let Some(folder) = &self.folder
                && self.files.iter().any(|file| file.variable == *name)
            {
                *value = folder.write(name, value).map_err(|error| {
                    eprintln!("cannot write the file for {name}: {error}. Set XDG_RUNTIME_DIR to a folder with space");
                    1
                })?;
            }
        }
        Child::start(&mut self.command, &variables, mask)
            .map_err(|error| report_not_started(self.command.get_program(), &error))
    }

    /// Runs the command once, and ends this process as the command ends.
    pub async fn run_once(mut self, variables: &[(String, String)], credentials: &[Secret<String>]) -> ! {
        if !self.masks && self.folder.is_none() {
            let error = platform::replace_process(&mut self.command, variables).await;
            std::process::exit(report_not_started(self.command.get_program(), &error));
        }

        let mut child = self.start(variables, credentials).unwrap_or_else(|code| self.exit(code));
        child.wait().await;
        self.folder = None;
        match child.exit_alike().await {}
    }

    /// Removes the files, and ends this process.
    pub fn exit(&mut self, code: i32) -> ! {
        self.folder = None;
        std::process::exit(code)
    }
}

/// Returns the credentials that a command could print: those of the session, the tokens in the environment, and the
/// stored token, which `conclave` within the command would use.
pub fn credentials(session: &RunSession) -> Vec<Secret<String>> {
    let inherited = TOKEN_VARIABLES.into_iter().filter_map(|name| std::env::var(name).ok().map(Secret::new));
    let secret_id = session.credential.as_ref().and_then(|credential| credential.secret_id());
    let stored = token_file::read(token_file::path().as_deref()).unwrap_or_default();
    inherited.chain(stored).chain(session.upstream.token.token()).chain(secret_id).collect()
}

/// Says why the command cannot be started, and returns the exit code that a shell gives for that.
fn report_not_started(program: &OsStr, error: &io::Error) -> i32 {
    let name = program.to_string_lossy();
    eprintln!("cannot run {name}: {error}");
    if error.kind() != io::ErrorKind::NotFound {
        return CODE_NOT_EXECUTABLE;
    }

    let looks_like_shell_line = name.contains([' ', '|', ';', '&', '$', '=', '<', '>']);
    if looks_like_shell_line {
        eprintln!("  The command is not run by a shell. To use one: conclave run -- {SHELL_LINE_EXAMPLE}");
    }
    CODE_NOT_FOUND
}
