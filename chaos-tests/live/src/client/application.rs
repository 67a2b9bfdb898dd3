//! Applications that each read a secret of their own through `conclave agent`. After the first successful read, no
//! read may fail, whatever happens to the cluster. A response that is not marked as stale must have the newest version.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use reqwest::Method;
use serde_json::{Value, json};

use super::Shared;
use super::witness::{Connection, Witness};
use crate::cluster::Process;

/// The first number of the applications' random streams. No other client uses these numbers.
const FIRST_APPLICATION: u64 = 5_000_000;
/// How long the agent may take to listen.
const START: Duration = Duration::from_secs(10);
const HEADER_STALE: &str = "x-conclave-stale";

/// The agent that all applications of a run read through. Its process ends when this value is dropped.
pub struct Agent {
    pub process: Process,
    pub url: String,
}

impl Agent {
    pub async fn start(program: &Path, shared: &Shared, folder: &Path) -> anyhow::Result<Self> {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], conclave_ports::unused(1)?[0]));
        let config = folder.join("agent.hcl");
        let text = format!(
            "vault {{ address = \"{}\" }}\nlistener \"tcp\" {{\n  address = \"{address}\"\n  tls_disable = true\n}}\n\
             api_proxy {{ use_auto_auth_token = true }}\ncache {{}}\n",
            shared.urls.join(",")
        );
        std::fs::write(&config, text)?;

        let mut command = Command::new(program);
        command.arg("agent").arg(format!("-config={}", config.display())).env("VAULT_TOKEN", &shared.token);
        let process = Process::start(command, &folder.join("agent.log"))?;

        let listens = async {
            while tokio::net::TcpStream::connect(address).await.is_err() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(START, listens).await.context("the agent does not listen")?;
        Ok(Self { process, url: format!("http://{address}") })
    }
}

pub struct Application {
    id: u32,
    connection: Connection,
    agent: Arc<Agent>,
    known: Versions,
}

/// Versions of the application's secret.
#[derive(Default)]
struct Versions {
    /// The latest version that was certainly written.
    written: u64,
    /// The latest version that the agent has returned.
    read: u64,
}

impl Versions {
    /// Returns the violation in this answer, if any. `written` is the version that certainly existed when the
    /// read began.
    fn judge(&mut self, written: u64, status: Option<u16>, is_stale: bool, body: &Value) -> Option<String> {
        let version = body["data"]["metadata"]["version"].as_u64().unwrap_or_default();
        let had = self.read;
        if status != Some(200) {
            let status = status.map_or_else(|| "no answer".to_owned(), |status| format!("status {status}"));
            return (had > 0)
                .then(|| format!("a read fails that has succeeded before: {status}, {}", body["errors"]));
        }

        self.read = version;
        if version < had {
            return Some(format!("version {version} is read after {had}"));
        }
        if version < written && !is_stale {
            return Some(format!("version {version} is not marked as old: {written} is there"));
        }
        None
    }
}

impl Application {
    pub fn new(id: u32, shared: Arc<Shared>, agent: Arc<Agent>, seed: u64) -> anyhow::Result<Self> {
        let connection = Connection::new(id, shared, seed, FIRST_APPLICATION + u64::from(id))?;
        Ok(Self { id, connection, agent, known: Versions::default() })
    }

    fn secret(&self) -> String {
        format!("secret/data/behind-an-agent-{}-{}", self.id, self.connection.era)
    }

    async fn write(&mut self) {
        let node = self.connection.node();
        let body = json!({ "data": { "n": self.connection.shared.fresh_value() } });
        if let Some((200, answer)) = self.connection.ask(node, Method::POST, &self.secret(), Some(body)).await
        {
            self.known.written = answer["data"]["version"].as_u64().unwrap_or(self.known.written);
        }
    }

    async fn read(&mut self) {
        let written = self.known.written;
        let url = format!("{}/v1/{}", self.agent.url, self.secret());
        let (status, is_stale, body) = match self.connection.get(&url).await {
            Some(response) => {
                let (status, is_stale) =
                    (response.status().as_u16(), response.headers().contains_key(HEADER_STALE));
                (Some(status), is_stale, response.json().await.unwrap_or_default())
            }
            None => (None, false, Value::Null),
        };

        if let Some(finding) = self.known.judge(written, status, is_stale, &body) {
            self.connection.shared.accuse(format!("behind an agent: {finding}"));
        }
    }
}

impl Witness for Application {
    const THINK_MAX: Duration = Duration::from_millis(100);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// Forgets the versions, because the application uses another secret in each era.
    fn forget(&mut self) {
        self.known = Versions::default();
    }

    async fn act(&mut self) {
        if self.connection.random.index(5) == 0 { self.write().await } else { self.read().await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_and_an_old_answer_that_is_not_marked_are_violations() {
        let answer = |version: u64| json!({"data": {"metadata": {"version": version}}});
        let mut known = Versions::default();
        assert!(known.judge(0, Some(404), false, &Value::Null).is_none(), "there was none yet");
        assert!(known.judge(3, Some(200), false, &answer(3)).is_none());
        assert!(known.judge(4, Some(200), true, &answer(3)).is_none(), "it is marked");
        assert!(known.judge(4, Some(200), false, &answer(3)).is_some());
        assert!(known.judge(4, Some(503), false, &Value::Null).is_some());
        assert!(known.judge(4, None, false, &Value::Null).is_some());
        assert!(known.judge(5, Some(200), false, &answer(5)).is_none());
        assert!(known.judge(5, Some(200), true, &answer(4)).is_some(), "it goes back");
    }
}
