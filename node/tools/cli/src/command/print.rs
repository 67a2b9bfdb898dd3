//! `conclave print`: prints the current token, shell completions and manual pages.

use std::path::PathBuf;

use clap::Subcommand;
use conclave_toolkit::failure::Failure;

use crate::output::Report;
use crate::session::Session;

#[derive(Subcommand)]
pub enum Print {
    /// Print the current token: from the environment, from the last login, or from a new login with a service's credential
    Token,
    /// Print the completion script for a shell: source <(conclave print completions bash)
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write a manual page for each command to a directory
    Manual {
        /// Directory for the pages, which must exist
        folder: PathBuf,
    },
}

/// Runs `conclave print`. `program` returns the definition of all commands, for the completions and the manual pages.
pub fn run(print: &Print, session: &Session, program: fn() -> clap::Command) -> Result<Report, Failure> {
    match print {
        Print::Token => match session.request_token()? {
            Some(token) => Ok(Report::text(format!("{}\n", token.expose()))),
            None => Err(Failure::refused("no token found: log in, or set CONCLAVE_TOKEN")),
        },
        Print::Completions { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(*shell, &mut program(), "conclave", &mut text);
            Ok(Report::text(String::from_utf8_lossy(&text)))
        }
        Print::Manual { folder } => {
            clap_mangen::generate_to(program(), folder)
                .map_err(|error| Failure::local(format!("cannot write to {}: {error}", folder.display())))?;
            Ok(Report::silent())
        }
    }
}
