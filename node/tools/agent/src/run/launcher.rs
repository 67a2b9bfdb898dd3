//! Starts the command of `conclave run`: with its files and its proxy, behind its mask, and without the caller's credentials.

use std::ffi::OsStr;
use std::io;
use std::process::Command;

use conclave_client::Secret;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::{self, Child, SHELL_LINE_EXAMPLE};
use conclave_toolkit::token_file;

use super::files::FileKey;
use super::session::RunSession;
use super::{Run, credential, notices};
use crate::cache::Upstream;
use crate::guarded::{self, Proxy};
use crate::private_folder::PrivateFolder;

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
    /// The proxy of the running command, if that has guarded keys.
    proxy: Option<Proxy>,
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
        Ok(Self { command, masks: args.mask, files: &args.file, folder, proxy: None })
    }

    /// Starts the command. If that fails, says why, and returns the exit code.
    pub fn start(&mut self, variables: &[(String, String)], session: &RunSession) -> Result<Child, i32> {
        let (secrets, keys) = guarded::detach(variables);
        let mut variables = secrets.clone();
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

        let program = self.command.get_program();
        self.proxy = Proxy::start(keys, &session.upstream, program, &mut variables).map_err(|failure| {
            eprintln!("{failure}");
            i32::from(failure.code())
        })?;

        let mask = self.masks.then(|| {
            let mut credentials = credentials(session);
            credentials.extend(self.proxy.as_ref().map(Proxy::password));
            notices::mask(&secrets, &credentials)
        });
        Child::start(&mut self.command, &variables, mask)
            .map_err(|error| report_not_started(self.command.get_program(), &error))
    }

    /// Runs the command once, and ends this process as the command ends.
    pub async fn run_once(mut self, variables: &[(String, String)], session: RunSession) -> ! {
        let has_guarded_keys = !guarded::detach(variables).1.is_empty();
        if !self.masks && self.folder.is_none() && !has_guarded_keys {
            drop(session);
            let error = platform::replace_process(&mut self.command, variables).await;
            std::process::exit(report_not_started(self.command.get_program(), &error));
        }

        let mut child = self.start(variables, &session).unwrap_or_else(|code| self.exit(code));
        // Only guarded keys need the token while the command runs.
        let _renewal = if has_guarded_keys {
            Some(session.keep_token())
        } else {
            drop(session);
            None
        };
        child.wait().await;
        self.clean_up();
        match child.exit_alike().await {}
    }

    /// Makes the running command use its guarded keys with another login.
    pub fn switch_to(&self, upstream: &Upstream) {
        if let Some(proxy) = &self.proxy {
            proxy.switch_to(upstream.clone());
        }
    }

    /// Removes the files, and ends this process.
    pub fn exit(&mut self, code: i32) -> ! {
        self.clean_up();
        std::process::exit(code)
    }

    fn clean_up(&mut self) {
        self.folder = None;
        self.proxy = None;
    }
}

/// Returns the credentials that a command could print: those of the session, the tokens in the environment, and the
/// stored token, which `conclave` within the command would use.
fn credentials(session: &RunSession) -> Vec<Secret<String>> {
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
