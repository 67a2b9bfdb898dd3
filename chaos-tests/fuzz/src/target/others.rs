//! Systems outside, such as databases and webhooks: they do what the script says.

use conclave_kernel::external_call::{ExternalResponse, ExternalResult};
use conclave_kernel::external_change::{ChangeResult, ExternalChange, ExternalUser};

pub struct Others {
    /// What webhooks answer.
    pub answer: ExternalResult,
    /// The name of the caller who asks for credentials.
    pub caller: String,
    are_down: bool,
    /// The users that a database lists.
    users: Vec<ExternalUser>,
}

impl Default for Others {
    fn default() -> Self {
        Self { answer: answer("200 "), caller: String::new(), are_down: false, users: Vec::new() }
    }
}

fn answer(text: &str) -> ExternalResult {
    let (status, body) = text.split_once(' ').unwrap_or((text, ""));
    let status = status.parse().map_err(|_| "it did not answer".to_owned())?;
    Ok(ExternalResponse {
        status,
        content_type: String::new(),
        retry_after: None,
        body: body.as_bytes().to_vec().into(),
    })
}

impl Others {
    /// Applies the line if it is an instruction for the other systems, and returns whether it was: `down`,
    /// `up`, `caller NAME`, `user NAME` or `answer STATUS BODY`.
    pub fn are_told(&mut self, line: &str) -> bool {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "down" => self.are_down = true,
            "up" => self.are_down = false,
            "caller" => rest.clone_into(&mut self.caller),
            "user" => self.users.push(ExternalUser { name: rest.to_owned(), place: String::new() }),
            "answer" => self.answer = answer(rest),
            _ => return false,
        }
        true
    }

    pub fn make(&self, change: &ExternalChange) -> ChangeResult {
        let result = if self.are_down { Err("it is down".to_owned()) } else { Ok(()) };
        if change.lists_users {
            return ChangeResult::of_users(result.map(|()| self.users.clone()));
        }
        ChangeResult::of(change, result)
    }
}
