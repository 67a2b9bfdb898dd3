//! The targets, by the source of their input: a client's request, another node's message, a file, the disk.

pub mod aws;
pub mod aws_engine;
pub mod clone;
pub mod configuration;
pub mod engine;
pub mod frames;
pub mod google_azure;
pub mod guarded;
pub mod http;
pub mod iam_policy;
pub mod identity;
pub mod login;
pub mod operator;
mod others;
pub mod peer;
pub mod policy;
pub mod seal;
pub mod snapshot;
pub mod storage;
pub mod vault_storage;
pub mod x509;

use conclave_server::failure::Failure;
use conclave_server::pipeline::{Reservation, parse_object};
use serde_json::{Map, Value};

use crate::canary;

/// Statuses of errors that the client must correct.
const BLAME_CALLER: std::ops::RangeInclusive<u16> = 400..=415;

/// Asserts the rules that hold for every refusal of a request.
///
/// # Panics
/// If it blames the server, or repeats a secret to the caller or to the log.
#[track_caller]
fn check_refusal(failure: &Failure) {
    let status = failure.status();
    assert!(BLAME_CALLER.contains(&status), "status {status}: {failure}");
    failure.messages().iter().for_each(|message| canary::assert_absent(message));
    canary::assert_absent(&failure.to_string());
}

/// Parses a JSON body. Its memory is limited by the target's own bound.
fn object(body: &[u8]) -> Result<Map<String, Value>, Failure> {
    parse_object(body, &mut Reservation::default())
}

/// Splits the input into its first line and the rest.
fn first_line(input: &[u8]) -> (&[u8], &[u8]) {
    let end = input.iter().position(|&byte| byte == b'\n');
    end.map_or((input, &[][..]), |end| (&input[..end], &input[end + 1..]))
}
