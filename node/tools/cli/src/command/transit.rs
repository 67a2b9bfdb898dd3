//! `conclave transit import`: encrypts a key with the engine's wrapping key, so that the key never travels in clear.

use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded as _};
use aws_lc_rs::rsa::{OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use conclave_api::transit::TransitWrappingKey;
use conclave_client::{Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use zeroize::Zeroizing;

use super::trimmed;
use crate::command::common::change;
use crate::input;
use crate::output::Report;

/// Maximum number of bytes that wrapping adds to a key (RFC 5649).
const WRAP_BYTES_MAX: usize = 15;

#[derive(Subcommand)]
pub enum Transit {
    /// Create a key from key material that you have
    Import(Key),
    /// Add a version to a key that was imported
    ImportVersion(Key),
}

#[derive(Args)]
pub struct Key {
    /// The key's path, such as transit/keys/orders
    path: String,
    /// The key in base64, a private key as PKCS #8 (DER); @FILE and - read it from a file or standard input
    key: String,
    /// Further fields, such as type=rsa-2048
    #[arg(value_name = "KEY=VALUE")]
    options: Vec<String>,
}

pub async fn run(command: Transit, client: &Client) -> Result<Report, Failure> {
    let (args, endpoint) = match command {
        Transit::Import(args) => (args, "import"),
        Transit::ImportVersion(args) => (args, "import_version"),
    };
    let path = trimmed(&args.path);
    let (mount, _) =
        path.rsplit_once("/keys/").ok_or_else(|| Failure::usage("the path must be MOUNT/keys/NAME"))?;

    let given = input::data(&[format!("key={}", args.key)])?;
    let key = from_base64(given["key"].as_str().unwrap_or_default());
    let key = key.ok_or_else(|| Failure::usage("the key must be in base64"))?;
    let mut body = input::data(&args.options)?;

    let answer = client.send(Request::get(format!("{mount}/wrapping_key"))).await?;
    let wrapped = wrap(&key, &TransitWrappingKey::from_json(answer.data())?.public_key);
    let wrapped = wrapped.ok_or_else(|| Failure::refused("the server's wrapping key is not an RSA key"))?;
    body.insert("ciphertext".to_owned(), STANDARD.encode(wrapped).into());
    body.insert("hash_function".to_owned(), "SHA256".into());

    let answer = change::send(client, Request::post(format!("{path}/{endpoint}"), body.into())).await?;
    Ok(change::done(&answer, &format!("Success! Imported the key to: {path}")))
}

/// Decodes base64, which may be the inside of a PEM block.
fn from_base64(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with("-----"));
    STANDARD.decode(lines.collect::<String>()).ok().filter(|bytes| !bytes.is_empty()).map(Zeroizing::new)
}

/// Encrypts a new AES key with the RSA key in `pem`, and `key` with the AES key. Returns both, in that order.
fn wrap(key: &[u8], pem: &str) -> Option<Vec<u8>> {
    let public =
        OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(&from_base64(pem)?).ok()?).ok()?;
    let ephemeral = Zeroizing::new(rand::random::<[u8; 32]>());
    let mut head = vec![0; public.ciphertext_size()];
    let mut rest = vec![0; key.len() + WRAP_BYTES_MAX];
    let head = public.encrypt(&OAEP_SHA256_MGF1SHA256, ephemeral.as_slice(), &mut head, None).ok()?;
    let rest = AesKek::new(&AES_256, ephemeral.as_slice()).ok()?.wrap_with_padding(key, &mut rest).ok()?;
    Some([&*head, &*rest].concat())
}
