//! Who may open which of the answers in the agent's folder.

use std::path::Path;
use std::time::Duration;

use conclave_client::{OfflineCache, Secret};
use conclave_toolkit::failure::Failure;
use ring::hmac;

use crate::config::Method;

/// The answers that are kept in the agent's folder. They cannot be read on another machine, or without the folder's key.
pub struct AgentCache {
    key: hmac::Key,
    answers: OfflineCache,
}

impl AgentCache {
    /// Reads the key in this folder, and makes one if there is none.
    pub fn open(folder: &Path, age_max: Duration) -> Result<Self, Failure> {
        let path = folder.join("key");
        let fault = |error: std::io::Error| Failure::local(format!("{}: {error}", path.display()));
        let key = match std::fs::read(&path) {
            Ok(key) => key,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                std::fs::create_dir_all(folder).map_err(fault)?;
                let key: [u8; 32] = rand::random();
                // Readable by its owner alone, as temporary files are.
                crate::file::replace(&path, &key, |_| Ok(())).map_err(fault)?;
                key.to_vec()
            }
            Err(error) => return Err(fault(error)),
        };
        // A copy of the folder on another machine is of no use. There may be no such file in a container.
        let machine = std::fs::read("/etc/machine-id").unwrap_or_default();
        let root = hmac::Key::new(hmac::HMAC_SHA256, &key);
        let key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&root, &machine).as_ref());
        Ok(Self { key, answers: OfflineCache::new(folder.join("answers"), age_max) })
    }

    /// A key for another purpose.
    pub fn key_for(&self, purpose: &str) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&self.key, purpose.as_bytes()).as_ref())
    }

    /// The part for clients with this token.
    pub fn of_token(&self, token: &str) -> OfflineCache {
        self.part(&format!("token {token}"))
    }

    /// The part for the agent itself, whose token changes. With another role, it is another agent.
    pub fn own(&self, method: &Method) -> OfflineCache {
        self.of_method("agent", method)
    }

    /// The part for its login, which stays when its answers are forgotten.
    pub fn login(&self, method: &Method) -> OfflineCache {
        self.of_method("login", method)
    }

    fn of_method(&self, purpose: &str, method: &Method) -> OfflineCache {
        let role = method
            .options
            .get("role_id_file_path")
            .and_then(|path| std::fs::read_to_string(path.as_str()?).ok());
        let options = serde_json::Value::Object(method.options.clone());
        self.part(&format!(
            "{purpose} {} {} {options} {}",
            method.kind,
            method.mount,
            role.unwrap_or_default().trim()
        ))
    }

    /// The part for this owner.
    pub fn part(&self, owner: &str) -> OfflineCache {
        self.answers.for_owner(Secret::new(hex::encode(hmac::sign(&self.key, owner.as_bytes()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_read_by_its_agent_on_its_machine_alone() {
        let folder = tempfile::tempdir().unwrap();
        let open = || AgentCache::open(folder.path(), Duration::from_secs(60)).unwrap();
        open().of_token("s.a").keep(b"q", b"answer").unwrap();
        assert_eq!(open().of_token("s.a").find(b"q").unwrap().content, b"answer");
        assert!(open().of_token("s.b").find(b"q").is_none());
        std::fs::remove_file(folder.path().join("key")).unwrap();
        assert!(open().of_token("s.a").find(b"q").is_none());
    }
}
