//! Database users made on demand: a real PostgreSQL that both systems make users in.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio_postgres::{Client, Config, NoTls};

use crate::arguments::Arguments;
use crate::cluster::Cluster;
use crate::http::Api;

const SERVER: &str = "node/tests/wire/databases.py";
const CREATE: &str = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT pg_read_all_data TO "{{name}}";"#;

/// A running PostgreSQL, which ends when this value is dropped.
pub struct PostgreSql {
    process: Child,
    /// The connection's settings, as the database engine is configured with them.
    settings: Value,
}

impl PostgreSql {
    pub fn start(arguments: &Arguments) -> anyhow::Result<Self> {
        let mut process = Command::new(arguments.venv.join("bin/python"))
            .args([SERVER, "postgresql"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start PostgreSQL: run `make setup`")?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().context("no output")?).read_line(&mut line)?;
        let settings = serde_json::from_str(&line).context("PostgreSQL does not start")?;
        Ok(Self { process, settings })
    }

    /// Mounts the database engine and connects it to this database. Returns a client for the leader.
    pub async fn mount(&self, cluster: &Cluster) -> anyhow::Result<Api> {
        let api = cluster.api(cluster.leader().await?);
        api.put("sys/mounts/database", &json!({"type": "database"})).await?;
        api.put("database/config/bench", &self.settings).await?;
        Ok(api)
    }

    /// Lets a cluster create users in this database. With the role `hashed`, the cluster hashes the passwords
    /// itself.
    pub async fn configure(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let api = self.mount(cluster).await?;
        let mut hashed = self.settings.clone();
        hashed["password_authentication"] = json!("scram-sha-256");
        api.put("database/config/hashed", &hashed).await?;
        for name in ["bench", "hashed"] {
            let role = json!({"db_name": name, "creation_statements": CREATE, "default_ttl": "24h"});
            api.put(&format!("database/roles/{name}"), &role).await?;
        }
        Ok(())
    }

    /// Opens a connection for the benchmark itself, as the user that the clusters log in as.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        let setting = |name: &str| self.settings[name].as_str().with_context(|| format!("no {name}"));
        let url = setting("connection_url")?.replace("{{username}}", "u").replace("{{password}}", "p");
        let mut config: Config = url.parse()?;
        config.user(setting("username")?).password(setting("password")?);
        let (client, connection) = config.connect(NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    /// Creates users that no cluster knows of, named `KIND-0` and so on.
    pub async fn make_plain_users(&self, kind: &str, count: u64) -> anyhow::Result<()> {
        let make = format!(
            "DO $$BEGIN FOR number IN 0..{count} - 1 LOOP EXECUTE format('CREATE ROLE %I LOGIN', '{kind}-' || number); END LOOP; END$$"
        );
        Ok(self.connect().await?.batch_execute(&make).await?)
    }
}

impl Drop for PostgreSql {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        // The script ends when its input is closed.
        let _ended = self.process.wait();
    }
}
