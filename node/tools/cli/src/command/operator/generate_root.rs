//! `conclave operator generate-root`: generates a new root token with a quorum of key shares.

use clap::Args;
use conclave_api::cluster::ceremony::{RootGenerationRequest, RootGenerationStatus};
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::root_token;
use serde_json::Value;

use super::{pgp_keys, quorum};
use crate::input;
use crate::output::Report;

const ATTEMPT: &str = "sys/generate-root/attempt";
const UPDATE: &str = "sys/generate-root/update";
const OTP_CHARACTERS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The largest multiple of 62 up to 256. Random bytes from this value on are discarded, so that all characters
/// of a one-time password are equally likely.
const UNBIASED_END: u8 = 248;
/// Maximum length of a generated one-time password, in bytes.
const OTP_BYTES_MAX: usize = 1_024;

const TITLES: [(&str, &str); 8] = [
    ("Nonce", "nonce"),
    ("Started", "started"),
    ("Progress", quorum::PROGRESS),
    ("Complete", "complete"),
    ("PGP Fingerprint", "pgp_fingerprint"),
    ("Encoded Token", "encoded_token"),
    ("OTP", "otp"),
    ("OTP Length", "otp_length"),
];

#[derive(Args)]
pub struct GenerateRoot {
    /// Start the generation; without --otp the server generates the one-time password, and shows it only now
    #[arg(long)]
    init: bool,
    /// One-time password that encodes the token
    #[arg(long, value_name = "PASSWORD")]
    otp: Option<String>,
    /// With --init: file of a PGP public key that the token is encrypted to, instead of a one-time password
    #[arg(long, value_name = "FILE", requires = "init", conflicts_with = "otp")]
    pgp_key: Option<String>,
    /// Generate a one-time password for --otp
    #[arg(long)]
    generate_otp: bool,
    /// Show the progress
    #[arg(long)]
    status: bool,
    /// Cancel the generation
    #[arg(long)]
    cancel: bool,
    /// Decode the encoded token, which needs --otp; "-" reads it from standard input
    #[arg(long, value_name = "TEXT", requires = "otp")]
    decode: Option<String>,
    /// Nonce that --init printed [default: ask the server, which needs a token]
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// An unseal key; "-" reads it from standard input, and without it the command prompts for it. With
    /// --init or --cancel it authenticates you if you have no token
    key: Option<String>,
}

pub async fn run(args: GenerateRoot, client: &Client) -> Result<Report, Failure> {
    if let (Some(encoded), Some(otp)) = (&args.decode, &args.otp) {
        return decode(encoded, otp);
    }
    if args.generate_otp {
        return generate_otp(client).await;
    }
    if args.status {
        return Ok(report(&client.send(Request::get(ATTEMPT)).await?.into_body()));
    }
    if args.init {
        let pgp_key = args.pgp_key.as_deref().map(pgp_keys::read).transpose()?.unwrap_or_default();
        let request = RootGenerationRequest {
            otp: args.otp,
            pgp_key: pgp_key.into(),
            credential: quorum::credential(args.key),
        };
        let begun = client.send(Request::put(ATTEMPT, request.to_body())).await;
        // Most operators run this command because they have no token.
        let hint = "without a token, authenticate with a key share: --init KEY. Without key shares, run \
                    'conclave operator recover-root' beside a node";
        return Ok(report(&begun.map_err(|error| Failure::with_permission_hint(error, hint))?.into_body()));
    }
    if args.cancel {
        let body = quorum::credential(args.key).to_body();
        client.send(Request::delete(ATTEMPT).body(body)).await?;
        return Ok(Report::done("Success! Root token generation canceled (if it was started)"));
    }

    // Without one of the flags above, the command submits a key share.
    let nonce = match args.nonce {
        Some(nonce) => nonce,
        None => running(client).await?,
    };
    let body = quorum::submission(args.key, nonce)?;
    Ok(report(&client.send(Request::put(UPDATE, body)).await?.into_body()))
}

fn report(answer: &Value) -> Report {
    quorum::report(answer, "required", &TITLES)
}

/// Returns the nonce of the root token generation that is in progress.
async fn running(client: &Client) -> Result<String, Failure> {
    let hint = "without a token, pass the nonce that --init printed: --nonce=NONCE";
    let status = client
        .send(Request::get(ATTEMPT))
        .await
        .map_err(|error| Failure::with_permission_hint(error, hint))?
        .into_body();
    match RootGenerationStatus::from_json(&status)?.nonce.filter(|nonce| !nonce.is_empty()) {
        Some(nonce) => Ok(nonce),
        None => Err(Failure::refused("no root token generation is in progress: start one with --init")),
    }
}

async fn generate_otp(client: &Client) -> Result<Report, Failure> {
    let status = client.send(Request::get(ATTEMPT)).await?.into_body();
    let length = RootGenerationStatus::from_json(&status)?
        .otp_length
        .filter(|length| (1..=OTP_BYTES_MAX).contains(length))
        .ok_or_else(|| Failure::refused("the server did not report the length of the one-time password"))?;
    Ok(Report::text(one_time_password(length) + "\n"))
}

fn one_time_password(length: usize) -> String {
    let mut password = String::with_capacity(length);
    while password.len() < length {
        let byte: u8 = rand::random();
        if byte < UNBIASED_END {
            password.push(char::from(OTP_CHARACTERS[usize::from(byte) % OTP_CHARACTERS.len()]));
        }
    }
    password
}

fn decode(encoded: &str, otp: &str) -> Result<Report, Failure> {
    let encoded = if encoded == "-" { input::line(std::io::stdin().lock())? } else { encoded.to_owned() };
    let token = root_token::decode(&encoded, otp).map_err(Failure::usage)?;
    Ok(Report::text(token + "\n"))
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD_NO_PAD;

    use super::*;
    use crate::output::Format;

    #[test]
    fn a_token_is_decoded_as_it_was_hidden() {
        let (token, otp) = ("s.abcdefghijklmnop", "0123456789ABCDEFGH");
        let mixed: Vec<u8> = token.bytes().zip(otp.bytes()).map(|(token, otp)| token ^ otp).collect();
        for encoded in [STANDARD_NO_PAD.encode(&mixed), STANDARD_NO_PAD.encode(&mixed) + "="] {
            let shown = decode(&encoded, otp).ok().unwrap().render(Format::Table, None).unwrap();
            assert_eq!(shown.trim_end(), token);
        }
        assert!(decode("!!", otp).is_err() && decode(&STANDARD_NO_PAD.encode(&mixed), "short").is_err());
    }

    #[test]
    fn passwords_have_the_length_that_was_asked_for() {
        for length in [1, 26, 51] {
            let password = one_time_password(length);
            assert!(password.len() == length && password.bytes().all(|byte| byte.is_ascii_alphanumeric()));
        }
        assert_ne!(one_time_password(51), one_time_password(51));
    }
}
