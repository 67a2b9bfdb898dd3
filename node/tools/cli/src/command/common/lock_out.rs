//! Changes that may take away the last administrator: a person at a terminal is asked first, and a script is warned.

use std::fs::File;
use std::io::{BufReader, IsTerminal as _, stderr, stdout};

use clap::Args;
use conclave_client::{Answer, Client, ErrorCode, Request};
use conclave_proto::wire::{HEADER_REFUSE, REFUSE_LOCK_OUT, WARNING_LOCK_OUT};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;

use super::change;
use crate::terminal::{self, Progress};

#[derive(Args, Clone, Copy)]
pub struct Guard {
    /// Do not ask for confirmation before the last administrator is removed
    #[arg(long)]
    pub yes: bool,
}

impl Guard {
    /// Sends `request` as [`change::send`] does, but asks a person before the last administrator is removed.
    pub async fn send(self, client: &Client, request: Request) -> Result<Answer, Failure> {
        self.send_during(client, request, &mut None).await
    }

    /// Sends `request` as [`Self::send`] does, while `progress` is shown. The progress line is removed before a question,
    /// because it would overwrite the question.
    pub async fn send_during(
        self,
        client: &Client,
        request: Request,
        progress: &mut Option<Progress>,
    ) -> Result<Answer, Failure> {
        if !terminal::asks(self.yes) {
            return Ok(change::send(client, request).await?);
        }
        send_asking(client, request, |question| {
            *progress = None;
            terminal::confirm(question, false)
        })
        .await
    }

    /// Sends `request` as [`Self::send`] does, for a command whose data came from standard input. A person may have typed
    /// such a pipeline, so the answer to a question is read from the terminal's device instead.
    pub async fn send_piped(self, client: &Client, request: Request) -> Result<Answer, Failure> {
        let is_watched =
            !self.yes && terminal::is_interactive() && stdout().is_terminal() && stderr().is_terminal();
        if is_watched && let Ok(keyboard) = File::open(platform::KEYBOARD) {
            return send_asking(client, request, |question| {
                terminal::ask(question, BufReader::new(keyboard))
            })
            .await;
        }
        self.send(client, request).await
    }
}

/// Has the server refuse `request` if it removes the last administrator. After such a refusal, asks, and
/// sends the request again without that condition.
async fn send_asking(
    client: &Client,
    request: Request,
    ask: impl FnOnce(&str) -> Result<(), Failure>,
) -> Result<Answer, Failure> {
    match change::send(client, request.clone().header(HEADER_REFUSE, REFUSE_LOCK_OUT)).await {
        Err(error) if error.code() == Some(ErrorCode::LastAdministrator) => {
            ask(&format!("{WARNING_LOCK_OUT}.\nMake it all the same?"))?;
            Ok(change::send(client, request).await?)
        }
        answered => Ok(answered?),
    }
}

/// Prints the server's warning that the last administrator is removed, for a command that does not show the
/// server's answer.
pub fn pass_on_warning(answer: &Answer) {
    if answer.warnings().contains(&WARNING_LOCK_OUT) {
        eprintln!("Warning: {WARNING_LOCK_OUT}");
    }
}
