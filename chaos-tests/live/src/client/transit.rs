//! Clients with transit keys of their own, which they rotate and trim at all nodes. Each judges
//! the answers itself: a ciphertext must decrypt until its version of the key may have been trimmed,
//! and never once that version was certainly trimmed. Both rules also hold after a restore into the same cluster.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_faults::Checker;
use reqwest::Method;
use serde_json::{Value, json};

use super::Shared;
use super::witness::{Connection, Witness};
use crate::node::name;

/// The first number of the key owners' random streams. No other client uses these numbers.
const FIRST_OWNER: u64 = 3_000_000;
/// The most ciphertexts that are kept to be decrypted later.
const KEPT_MAX: usize = 200;
/// How many versions behind the newest one are kept when a key is trimmed.
const VERSIONS_KEPT: u64 = 3;
/// One in this many acts makes a new key, so that some keys are newer than a backup.
const NEW_KEY_ODDS: usize = 100;

pub struct KeyOwner {
    connection: Connection,
    key: Key,
    /// A second key, which is swapped with `key` before each act.
    other: Key,
}

/// What the owner knows of its key.
#[derive(Default)]
struct Key {
    /// The number in the key's name, or `None` if the key does not exist yet.
    number: Option<u64>,
    /// The version that the last encryption used.
    latest: u64,
    /// Versions below this one are trimmed for certain.
    trimmed: u64,
    /// Versions below this one may be trimmed.
    maybe_trimmed: u64,
    ciphertexts: VecDeque<Ciphertext>,
}

struct Ciphertext {
    text: String,
    version: u64,
    plaintext: String,
    era: u64,
}

impl Key {
    /// Returns the violation in this answer to a decryption, if any.
    fn judge(&self, ciphertext: &Ciphertext, status: u16, body: &Value) -> Option<String> {
        let version = ciphertext.version;
        match status {
            200 if version < self.trimmed => {
                Some(format!("version {version} was trimmed, and still decrypts"))
            }
            200 if body["data"]["plaintext"] != ciphertext.plaintext => {
                Some(format!("a ciphertext of version {version} decrypts to another text"))
            }
            400 if version >= self.maybe_trimmed => {
                Some(format!("a ciphertext of version {version} does not decrypt: {}", body["errors"]))
            }
            _ => None,
        }
    }
}

impl KeyOwner {
    pub fn new(id: u32, shared: Arc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let connection = Connection::new(id, shared, seed, FIRST_OWNER + u64::from(id))?;
        Ok(Self { connection, key: Key::default(), other: Key::default() })
    }
}

impl Witness for KeyOwner {
    const THINK_MAX: Duration = Duration::from_millis(120);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    fn forget(&mut self) {
        if self.connection.notice_loss() {
            (self.key, self.other) = Default::default();
        }
    }

    async fn act(&mut self) {
        std::mem::swap(&mut self.key, &mut self.other);
        if self.key.number.is_none() || self.connection.random.index(NEW_KEY_ODDS) == 0 {
            return self.make().await;
        }
        match self.connection.random.index(10) {
            0 => self.rotate().await,
            7.. if self.connection.shared.is_restoring() => self.rotate().await,
            1 => self.trim().await,
            2..=4 => self.encrypt().await,
            _ => self.decrypt().await,
        }
    }
}

impl KeyOwner {
    async fn make(&mut self) {
        self.key = Key { number: Some(self.connection.shared.fresh_value()), ..Key::default() };
        match self.post("keys", "", json!({})).await {
            Some((..300, _)) => self.encrypt().await,
            _ => self.key.number = None,
        }
    }

    async fn rotate(&mut self) {
        self.post("keys", "/rotate", json!({})).await;
        self.encrypt().await;
    }

    async fn encrypt(&mut self) {
        // Any eight digits are valid base64.
        let plaintext = format!("{:08}", self.connection.shared.fresh_value() % 100_000_000);
        let Some((200, body)) = self.post("encrypt", "", json!({ "plaintext": plaintext })).await else {
            return;
        };
        let (Some(text), Some(version)) =
            (body["data"]["ciphertext"].as_str(), body["data"]["key_version"].as_u64())
        else {
            return;
        };

        if version < self.key.latest {
            let checker = Checker::NeverLost.name();
            let latest = self.key.latest;
            let finding =
                format!("{checker}: a transit key has gone back from version {latest} to {version}");
            self.connection.shared.accuse_unless_lost(finding);
        }

        self.key.latest = version;
        let era = self.connection.era;
        self.key.ciphertexts.push_back(Ciphertext { text: text.to_owned(), version, plaintext, era });
        if self.key.ciphertexts.len() > KEPT_MAX {
            self.key.ciphertexts.pop_front();
        }
    }

    /// Disables the key's old versions for decryption, and then deletes them.
    async fn trim(&mut self) {
        let least = self.key.latest.saturating_sub(VERSIONS_KEPT);
        if least <= self.key.trimmed.max(1) {
            return;
        }

        self.key.maybe_trimmed = self.key.maybe_trimmed.max(least);
        let settings = json!({ "min_decryption_version": least, "min_encryption_version": least });
        let is_set = self.post("keys", "/config", settings).await.is_some_and(|(status, _)| status < 300);
        if !is_set {
            return;
        }

        let trimmed = self.post("keys", "/trim", json!({ "min_available_version": least })).await;
        if trimmed.is_some_and(|(status, _)| status < 300) {
            self.key.trimmed = least;
        }
    }

    async fn decrypt(&mut self) {
        if self.key.ciphertexts.is_empty() {
            return;
        }

        let place = self.connection.random.index(self.key.ciphertexts.len());
        let body = json!({ "ciphertext": self.key.ciphertexts[place].text });
        let node = self.connection.node();
        let Some((status, body)) = self.post_at(node, "decrypt", "", body).await else { return };

        let shared = &self.connection.shared;
        let ciphertext = &self.key.ciphertexts[place];
        if let Some(finding) = self.key.judge(ciphertext, status, &body) {
            let checker = Checker::TransitKeys.name();
            shared.accuse_unless_lost(format!("{checker}: {} at {}", finding, name(node)));
        } else if status == 200 && ciphertext.era != self.connection.era && !shared.is_restoring() {
            shared.still_decrypted.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Posts to any node, and returns the status and the body, or `None` if the outcome is unknown. `behind`
    /// is appended to the key's name in the path.
    async fn post(&mut self, operation: &str, behind: &str, body: Value) -> Option<(u16, Value)> {
        let node = self.connection.node();
        self.post_at(node, operation, behind, body).await
    }

    async fn post_at(&self, node: usize, operation: &str, behind: &str, body: Value) -> Option<(u16, Value)> {
        let path = format!("transit/{operation}/key-{}{behind}", self.key.number?);
        self.connection.ask(node, Method::POST, &path, Some(body)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_trimmed_version_may_be_refused_and_it_must_be() {
        let key = Key { trimmed: 2, maybe_trimmed: 4, ..Key::default() };
        let told = |version, status, plaintext: &str| {
            let ciphertext =
                Ciphertext { text: String::new(), version, plaintext: "YQ==".to_owned(), era: 0 };
            key.judge(&ciphertext, status, &json!({ "data": { "plaintext": plaintext } })).is_some()
        };
        for (version, status, text, is_wrong) in [
            (1, 200, "YQ==", true),
            (1, 400, "", false),
            (3, 200, "YQ==", false),
            (3, 400, "", false),
            (4, 400, "", true),
            (4, 200, "YQ==", false),
            (4, 200, "YWE=", true),
            (4, 503, "", false),
        ] {
            assert_eq!(told(version, status, text), is_wrong, "version {version}: {status}");
        }
    }
}
