//! The `conclave` program's commands. The binary passes the server in, and `agent` and `run` come from `conclave-agent`.
//!
//! A command sends requests through `conclave-client` and returns a `Report`, which is printed as a
//! table, JSON or YAML in one place. Commands have Vault's names and flags. Exit codes, which are Vault's:
//! 0 success, 1 usage or local error, 2 the server refused the request or did not respond.
//!
//! This crate must never decide anything that the server decides, or print a secret that was not
//! requested. No error message contains a token or a secret.

#![allow(rustdoc::bare_urls, reason = "the doc comments of arguments are the help texts that users read")]

mod arguments;
mod command;
#[cfg(unix)]
mod dev;
mod dispatch;
#[cfg(unix)]
mod editor;
mod export;
mod git;
mod git_hook;
mod help;
mod import;
mod input;
mod local;
mod output;
mod preview;
mod properties;
mod question;
mod renewal;
mod scan;
mod session;
mod terminal;
#[cfg(test)]
mod tests;
mod trust;
#[cfg(windows)]
mod unix_only;

use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

use clap::FromArgMatches as _;
#[cfg(unix)]
use conclave_agent as agent;
use conclave_toolkit::called_as;
use conclave_toolkit::failure::{self, Failure};

use self::arguments::{Arguments, Command};
pub use self::local::{Local, Server};
use self::output::{Format, Report};
use self::properties::Properties;
use self::session::Session;
#[cfg(windows)]
use self::unix_only::{agent, dev, editor};
use crate::command::operator::Operator;

/// Runs the program. `args` begins with the program's name.
pub fn run(args: impl IntoIterator<Item = OsString>, local: &Local) -> ExitCode {
    let mut args: Vec<OsString> = args.into_iter().collect();
    // Accept Vault's other spellings of the command `version`.
    if let [_, word] = &mut args[..]
        && (word == "-v" || (called_as().is_some() && (word == "-version" || word == "--version")))
    {
        *word = "version".into();
    }

    // The server parses its own flags, so it gets them before clap does.
    if args.get(1).is_some_and(|word| word == "server") {
        return run_server(args.into_iter().skip(2).collect(), local);
    }

    let args = arguments::with_two_dashes(args);
    let parsed = help::grouped(help::command())
        .version(local.version)
        .try_get_matches_from(&args)
        .and_then(|matches| Arguments::from_arg_matches(&matches));
    let arguments = match parsed {
        Ok(arguments) => arguments,
        Err(mut error) => {
            help::suggest_command(&mut error, args.get(1..).unwrap_or_default());
            // If printing fails, there is no other way to report it.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { failure::CODE_LOCAL } else { 0 });
        }
    };

    let Arguments { mut global, command } = arguments;
    if let Command::Server { args } = command {
        return run_server(args, local);
    }
    if let Command::Operator(Operator::Diagnose(diagnose)) = command {
        return run_server(diagnose.server_flags(global.format), local);
    }

    if global.non_interactive || global.previews() {
        terminal::never_ask();
    }
    // A header without a value is that of a guarded key.
    if matches!(command, Command::Set(_)) {
        global.header.retain(|header| header.contains('='));
    }
    let properties = Properties::of(&command);
    if properties.force_means_no_data {
        global.force = false;
    }
    let outcome = Session::new(global, properties.can_be_wrapped).and_then(|session| {
        if session.format == Format::Env && !properties.has_fields {
            return Err(Failure::usage(
                "the format env requires the fields of a secret: conclave kv get -format=env PATH",
            ));
        }
        let report = evaluate(command, &session, local).inspect_err(|failure| {
            if matches!(session.format, Format::Json | Format::Yaml)
                && let Some(json) = failure.json()
            {
                println!("{json}");
            }
        })?;
        print(&report, &session)?;
        Ok(report.code())
    });
    outcome.map_or_else(fail, ExitCode::from)
}

fn run_server(args: Vec<OsString>, local: &Local) -> ExitCode {
    local.require_server().map_or_else(fail, |server| (server.main)(args))
}

fn fail(failure: Failure) -> ExitCode {
    eprintln!("{}", terminal::printable_lines(&failure.to_string()));
    ExitCode::from(failure.code())
}

fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::local(format!("cannot start: {error}")))
}

fn evaluate(command: Command, session: &Session, local: &Local) -> Result<Report, Failure> {
    let runtime = runtime()?;
    if session.flags().previews() {
        runtime.block_on(preview::run(command, session, local))
    } else {
        runtime.block_on(dispatch::run(command, session, local))
    }
}

fn print(report: &Report, session: &Session) -> Result<(), Failure> {
    print_to_reader(report, session).map(drop)
}

/// Prints a report. Returns `false` if the reader of a pipe has exited, which for most commands is not an error.
pub(crate) fn print_to_reader(report: &Report, session: &Session) -> Result<bool, Failure> {
    let mut text = report.render(session.format, session.field.as_deref())?;
    if session.shows_tables_to_a_person() {
        text = terminal::printable_lines(&text);
    }
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());

    for warning in
        report.warnings().iter().chain(&report.format_warning(session.format, session.field.as_deref()))
    {
        eprintln!("Warning: {}", terminal::printable_lines(warning));
    }
    for hint in report.hints() {
        eprintln!("{}", terminal::printable_lines(hint));
    }

    match written {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::local(format!("cannot print: {error}")))
        }
        _ => Ok(written.is_ok()),
    }
}
