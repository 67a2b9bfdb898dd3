//! Writes the token to files: in plain, wrapped, or encrypted for a program that has published a key.

use std::convert::Infallible;
use std::os::unix::fs::PermissionsExt as _;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::rand::SystemRandom;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_client::{Client, Request, Secret};
use conclave_toolkit::failure::Failure;
use rustix::fs::{Gid, Uid, fchown};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::cache::Access;
use crate::config::{Recipient, Sink};
use crate::file;
use crate::retries::{Retries, WRITE_PAUSE_MAX};
use crate::undelivered::Undelivered;

/// The mode that Vault's agent gives a sink.
const VAULT_MODE: u32 = 0o640;

const KEY_BYTES: usize = 32;

/// Writes each new token to all sinks, with retries.
pub struct Sinks<'s> {
    /// Each sink, with the token that was last written to it.
    sinks: Vec<(&'s Sink, Option<Secret<String>>)>,
    client: &'s Client,
    access: watch::Receiver<Access>,
    retries: Retries,
}

impl<'s> Sinks<'s> {
    /// Creates the writer for `sinks`. `client` must have no token.
    pub fn new(
        sinks: &'s [Sink],
        client: &'s Client,
        access: watch::Receiver<Access>,
        undelivered: &Undelivered,
    ) -> Self {
        let sinks = sinks.iter().map(|sink| (sink, None)).collect();
        Self { sinks, client, access, retries: Retries::new(undelivered) }
    }

    /// Fails if no file can be created in the folder of a sink.
    pub fn check_folders(&self) -> Result<(), Failure> {
        for (sink, _) in self.sinks.iter().filter(|(sink, _)| !file::is_null(&sink.path)) {
            tempfile::tempfile_in(file::parent_folder(&sink.path))
                .map_err(|error| write_error(sink, &error))?;
        }
        Ok(())
    }

    /// Writes each new token to all sinks, and retries failed writes without a limit.
    pub async fn keep(&mut self) -> Infallible {
        loop {
            let token = self.access.borrow_and_update().token().cloned();
            if let Some(token) = &token {
                // With unlimited retries, no failure is returned.
                let _infallible = self.write_all(token, u32::MAX).await;
            }
            tokio::select! {
                Ok(()) = self.access.changed() => {}
                () = self.retries.due(), if token.is_some() => {}
                else => std::future::pending::<!>().await,
            }
        }
    }

    /// Waits for a token and writes it to all sinks. Fails if a sink still lacks it after `retries` retries.
    pub async fn finish(&mut self, retries: u32) -> Result<(), Failure> {
        if self.sinks.is_empty() {
            return Ok(());
        }

        let access = self.access.wait_for(|access| access.token().is_some()).await;
        let token = access.ok().and_then(|access| access.token().cloned());
        let token = token.ok_or_else(|| Failure::local("the login has ended"))?;

        loop {
            self.write_all(&token, retries).await?;
            if self.retries.is_empty() {
                return Ok(());
            }
            self.retries.due().await;
        }
    }

    /// Writes the token to the sinks that lack it. Fails if a sink has used up its `retries`.
    async fn write_all(&mut self, token: &Secret<String>, retries: u32) -> Result<(), Failure> {
        // Wrapping needs the cluster and may be slow, so plain sinks come first.
        self.sinks.sort_by_key(|(sink, _)| sink.wrap_ttl.is_some());
        for (sink, written) in &mut self.sinks {
            if written.as_ref().is_some_and(|written| written.matches(token.expose().as_ref())) {
                continue;
            }

            let name = sink.path.display().to_string();
            match write(sink, self.client, token).await {
                Ok(()) => {
                    *written = Some(token.clone());
                    self.retries.succeeded(&name);
                }
                Err(failure) if self.retries.is_last(&name, retries) => return Err(failure),
                Err(failure) => {
                    *written = None;
                    self.retries.failed(&name, &failure, WRITE_PAUSE_MAX);
                }
            }
        }
        Ok(())
    }
}

fn write_error(sink: &Sink, reason: &dyn std::fmt::Display) -> Failure {
    Failure::local(format!("cannot write the token to {}: {reason}", sink.path.display()))
}

/// Writes the token to one sink, wrapped if the sink asks for that. `client` must have no token.
async fn write(sink: &Sink, client: &Client, token: &Secret<String>) -> Result<(), Failure> {
    let wrapped = match &sink.wrap_ttl {
        None => None,
        Some(ttl) => {
            let body = json!({ "token": token.expose() });
            let client = client.with_token(token)?.with_wrap_ttl(ttl)?;
            let answer = client.send(Request::post("sys/wrapping/wrap", body)).await?;
            Some(answer.body()["wrap_info"].to_string())
        }
    };
    write_text(sink, wrapped.as_deref().unwrap_or(token.expose()))
}

/// Writes `text` to the file of a sink, encrypted if the sink has a recipient.
pub fn write_text(sink: &Sink, text: &str) -> Result<(), Failure> {
    let text = match &sink.recipient {
        None => text.to_owned(),
        Some(recipient) => encrypt(recipient, text).map_err(|reason| write_error(sink, &reason))?,
    };

    let mode = sink.mode.unwrap_or_else(|| file::default_mode(&sink.path, sink.gid, VAULT_MODE));
    let written = file::replace(&sink.path, text.as_bytes(), |file| {
        if sink.uid.is_some() || sink.gid.is_some() {
            fchown(file, sink.uid.map(Uid::from_raw), sink.gid.map(Gid::from_raw))?;
        }
        file.set_permissions(std::fs::Permissions::from_mode(mode))
    });
    written.map_err(|error| write_error(sink, &error))
}

/// Encrypts as Vault Agent does: X25519, optionally HKDF, and AES-256-GCM.
fn encrypt(recipient: &Recipient, text: &str) -> Result<String, String> {
    let path = recipient.path.display();
    let published = std::fs::read(&recipient.path).map_err(|error| format!("{path}: {error}"))?;
    let published: Value = serde_json::from_slice(&published).map_err(|_| format!("{path} is not JSON"))?;
    let theirs = published["curve25519_public_key"].as_str().and_then(|key| STANDARD.decode(key).ok());
    let theirs = theirs.ok_or_else(|| format!("{path} has no curve25519_public_key in Base64"))?;

    let broken = |_| "the key exchange has failed".to_owned();
    let random = SystemRandom::new();
    let private = EphemeralPrivateKey::generate(&X25519, &random).map_err(broken)?;
    let ours = private.compute_public_key().map_err(broken)?.as_ref().to_vec();

    let mut key = [0; KEY_BYTES];
    agree_ephemeral(private, UnparsedPublicKey::new(&X25519, &theirs), Unspecified, |shared| {
        if recipient.derives_key {
            // Both sides must derive the same key, so the public keys are used in sorted order.
            let (first, second) = if ours < theirs { (&ours, &theirs) } else { (&theirs, &ours) };
            let info = [second.as_slice()];
            let derived = Salt::new(HKDF_SHA256, first).extract(shared);
            derived.expand(&info, HKDF_SHA256).and_then(|derived| derived.fill(&mut key))
        } else {
            key.copy_from_slice(shared);
            Ok(())
        }
    })
    .map_err(|_| format!("{path} has an invalid curve25519_public_key"))?;

    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).map_err(broken)?);
    let nonce: [u8; NONCE_LEN] = rand::random();
    let mut payload = text.as_bytes().to_vec();
    key.seal_in_place_append_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::from(&recipient.aad),
        &mut payload,
    )
    .map_err(broken)?;

    let [ours, nonce, payload] = [&ours[..], &nonce, &payload].map(|bytes| STANDARD.encode(bytes));
    Ok(json!({ "curve25519_public_key": ours, "nonce": nonce, "encrypted_payload": payload }).to_string())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    /// Decrypts the envelope as the recipient would.
    #[test]
    fn a_token_is_encrypted_for_its_recipient_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.json");
        let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).unwrap();
        let public = STANDARD.encode(private.compute_public_key().unwrap());
        std::fs::write(&path, json!({ "curve25519_public_key": public }).to_string()).unwrap();
        let recipient = Recipient { path, derives_key: false, aad: "app".to_owned() };
        let envelope: Value = serde_json::from_str(&encrypt(&recipient, "s.canary").unwrap()).unwrap();
        let part = |name: &str| STANDARD.decode(envelope[name].as_str().unwrap()).unwrap();
        let sender = UnparsedPublicKey::new(&X25519, part("curve25519_public_key"));
        let opened = agree_ephemeral(private, sender, Unspecified, |shared| {
            let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, shared).unwrap());
            let nonce = Nonce::try_assume_unique_for_key(&part("nonce")).unwrap();
            let mut payload = part("encrypted_payload");
            String::from_utf8(key.open_in_place(nonce, Aad::from("app"), &mut payload).unwrap().to_vec())
                .map_err(|_| Unspecified)
        });
        assert_eq!(opened.unwrap(), "s.canary");
    }

    #[test]
    fn an_invalid_key_is_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.json");
        let recipient = Recipient { path: path.clone(), derives_key: true, aad: String::new() };
        for content in ["", "{}", "{\"curve25519_public_key\":\"YQ==\"}"] {
            std::fs::write(&path, content).unwrap();
            assert!(encrypt(&recipient, "s.canary").unwrap_err().contains("key.json"), "{content}");
        }
        let sink = Sink {
            path: PathBuf::from("/nonexistent/token"),
            mode: None,
            uid: None,
            gid: None,
            wrap_ttl: None,
            recipient: None,
        };
        let message = write_text(&sink, "s.canary").unwrap_err().to_string();
        assert!(message.contains("/nonexistent/token") && !message.contains("canary"), "{message}");
    }
}
