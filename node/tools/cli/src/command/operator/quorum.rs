//! Shared parts of the commands that take key shares.

use std::io::{IsTerminal as _, Write as _};

use conclave_api::cluster::ceremony::{KeyShareCredential, KeyShareRequest};
use conclave_schema::Deferred;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::input;
use crate::output::{Report, table, value};

/// Returns the key share from the argument, from standard input, or from a prompt at the terminal.
pub fn key(argument: Option<String>) -> Result<String, Failure> {
    match argument {
        Some(key) if key != "-" => Ok(key.trim().to_owned()),
        from_input => read_key(from_input.is_some()),
    }
}

/// Reads a key share from standard input, or from a hidden prompt at a terminal. If `from_input`, there is no
/// prompt, even at a terminal.
fn read_key(from_input: bool) -> Result<String, Failure> {
    if from_input || !std::io::stdin().is_terminal() {
        return input::line(std::io::stdin().lock());
    }
    if !crate::terminal::is_interactive() {
        return Err(Failure::usage("-non-interactive forbids asking for the key: give it on standard input"));
    }

    eprint!("Unseal Key (will be hidden): ");
    // A prompt that cannot be shown is no reason to stop.
    let _ = std::io::stderr().flush();
    let key = rpassword::read_password()
        .map_err(|error| Failure::local(format!("cannot read the key: {error}")))?;
    Ok(key.trim().to_owned())
}

/// Wraps the optional key share that authenticates a caller without a token.
pub fn credential(key: Option<String>) -> KeyShareCredential {
    KeyShareCredential { key: Deferred::from_flag(key) }
}

/// Builds the request body that submits a key share. `argument` is as for [`key`].
pub fn submission(argument: Option<String>, nonce: String) -> Result<Value, Failure> {
    Ok(KeyShareRequest { key: key(argument)?.into(), nonce }.to_body())
}

/// A pseudo field for the `titles` of [`report`]. Its row shows the numbers of submitted and of required key
/// shares, as in `2/3`.
pub const PROGRESS: &str = "progress_shown";

/// Reports the status of a key ceremony as a table. `titles` has pairs of a row's title and a field's name, and
/// a missing or empty field gets no row. `required` names the field that holds the number of required key shares.
pub fn report(answer: &Value, required: &str, titles: &[(&str, &str)]) -> Report {
    let progress = match (answer["progress"].as_u64(), answer[required].as_u64(), &answer["started"]) {
        (Some(progress), Some(required), Value::Bool(true)) => json!(format!("{progress}/{required}")),
        _ => Value::Null,
    };
    let rows: Vec<[String; 2]> = titles
        .iter()
        .filter_map(|(title, name)| {
            let field = if *name == PROGRESS { Some(&progress) } else { answer.get(*name) };
            let field = field.filter(|field| !field.is_null() && **field != "")?;
            Some([(*title).to_owned(), value::cell(name, field)])
        })
        .collect();
    Report::new(table::columns(["Key", "Value"], &rows), answer)
}
