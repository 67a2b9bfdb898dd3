//! A real PostgreSQL beside the cluster, which makes users there. It has a disk of its own, and is
//! broken like a node.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, NoTls};

use crate::cluster::Api;

/// The script that starts the database server, and applies the commands that it reads from its input.
const SCRIPT: &str = "node/tests/wire/databases.py";
/// The size of the database's disk: enough for it to start, and for thousands of users.
const DISK_MB: &str = "200";
/// Longest wait for an answer of the database's.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Longest wait until a password can be replaced again.
const ROTATION_MAX: Duration = Duration::from_secs(60);
/// The timeout of a forced revocation. A node waits up to 45 s, because a user whose creation the backup has
/// caught halfway is dropped only a minute after the creation began.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(60);
/// The harness's own user, whose password no cluster replaces.
const JUDGE: (&str, &str) = ("judge", "for-the-harness");
/// The path that creates a database user.
pub const CREDS: &str = "database/creds/app";
/// The path that creates a user who lasts a few seconds.
pub const BRIEF_CREDS: &str = "database/creds/brief";
/// The path that creates a user without a password, which is quick.
pub const CROWD_CREDS: &str = "database/creds/crowd";
/// The role of two users who exist already, and take turns.
pub const STATIC_ROLE: &str = "shop";
pub const CREATE: &str =
    r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"#;

/// What can be done to the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    Kill,
    Start,
    /// The server hangs, with all of its connections.
    Pause,
    Resume,
    /// Its disk is full.
    Fill,
    Free,
}

/// The result of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Login {
    Accepted,
    Refused,
    /// The database does not answer now, or cannot serve.
    Unknown,
}

/// A running PostgreSQL, which ends when this value is dropped. It has no `Debug`, because it holds a
/// password.
pub struct Database {
    server: tokio::sync::Mutex<Server>,
    settings: Value,
    config: Config,
}

struct Server {
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

impl Control {
    const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Start => "start",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Fill => "fill",
            Self::Free => "free",
        }
    }
}

impl Server {
    async fn answer(&mut self) -> anyhow::Result<String> {
        self.output.next_line().await?.context("the database has ended")
    }
}

impl Database {
    /// Starts the database at this address, with the programs that `make setup` installs into `venv`.
    pub async fn start(venv: &Path, address: &str) -> anyhow::Result<Self> {
        // The database's disk is mounted in a private mount namespace, so it disappears with the database.
        let mut process = Command::new("unshare")
            .arg("--mount")
            .arg(venv.join("bin/python"))
            .args([SCRIPT, "postgresql", address, DISK_MB])
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start PostgreSQL: run `make setup`")?;
        let input = process.stdin.take().context("no input")?;
        let output = BufReader::new(process.stdout.take().context("no output")?).lines();
        let mut server = Server { input, output, _process: process };

        let settings: Value = serde_json::from_str(&server.answer().await?)?;
        let url = settings["connection_url"].as_str().context("no URL")?;
        let mut config: Config = url.replace("{{username}}:{{password}}@", "").parse()?;
        config.connect_timeout(ANSWER_MAX);
        let database = Self { server: tokio::sync::Mutex::new(server), settings, config };

        let root = |name: &str| database.settings[name].as_str().unwrap_or_default();
        let (name, password) = JUDGE;
        let create = format!(
            "CREATE ROLE {name} SUPERUSER LOGIN PASSWORD '{password}'; CREATE ROLE shop_a LOGIN; CREATE ROLE shop_b LOGIN"
        );
        database.ask_as((root("username"), root("password")), &create).await?;
        Ok(database)
    }

    /// Lets the cluster make users here, and replace passwords.
    pub async fn configure(&self, api: &Api) -> anyhow::Result<()> {
        let role = json!({"db_name": "main", "creation_statements": CREATE, "default_ttl": "30d"});
        let brief = json!({"db_name": "main", "creation_statements": CREATE, "default_ttl": "4s"});
        let crowd = json!({"db_name": "main", "creation_statements": r#"CREATE ROLE "{{name}}";"#});
        let shop = json!({
            "db_name": "main", "username": "shop_a", "alternate_username": "shop_b", "rotation_period": "20s",
        });
        for (path, body) in [
            ("sys/mounts/database".to_owned(), &json!({"type": "database"})),
            ("database/config/main".to_owned(), &self.settings),
            ("database/roles/app".to_owned(), &role),
            ("database/roles/brief".to_owned(), &brief),
            ("database/roles/crowd".to_owned(), &crowd),
            (format!("database/static-roles/{STATIC_ROLE}"), &shop),
        ] {
            api.call(Method::POST, &path, Some(body)).await?;
        }
        Ok(())
    }

    /// Hands the database over to another cluster into which a backup was restored, as the manual describes.
    /// That cluster knows neither the users that were made since the backup, nor the passwords that were
    /// replaced.
    pub async fn adopt(&self, api: &Api) -> anyhow::Result<()> {
        let root = |name: &str| self.settings[name].as_str().unwrap_or_default().replace('\'', "''");
        // The users are listed first, because agents go on meanwhile, and a user who is made after the leases
        // have gone must stay.
        let drops: Vec<String> =
            self.users().await?.iter().map(|user| format!("DROP ROLE IF EXISTS \"{user}\"")).collect();

        let reset = format!("ALTER ROLE {} PASSWORD '{}'", root("username"), root("password"));
        self.ask_as(JUDGE, &reset).await?;
        api.call(Method::POST, "database/config/main", Some(&self.settings)).await?;
        api.call_within(REVOKE_TIMEOUT, Method::PUT, "sys/leases/revoke-force/database", None).await?;
        self.ask_as(JUDGE, &drops.join(";")).await?;

        // A rotation that the backup knows may not be over, so this request is repeated.
        let (path, began) = (format!("database/rotate-role/{STATIC_ROLE}"), Instant::now());
        while let Err(error) = api.call(Method::POST, &path, None).await {
            anyhow::ensure!(began.elapsed() < ROTATION_MAX, error);
            tokio::time::sleep(ANSWER_MAX).await;
        }
        Ok(())
    }

    pub async fn act(&self, deed: Control) -> anyhow::Result<()> {
        let mut server = self.server.lock().await;
        server.input.write_all(format!("{}\n", deed.name()).as_bytes()).await?;
        server.answer().await.with_context(|| format!("{deed:?}"))?;
        Ok(())
    }

    pub async fn login(&self, username: &str, password: &str) -> Login {
        match self.ask_as((username, password), "SELECT 1").await {
            Ok(_) => Login::Accepted,
            Err(error) => {
                let error = error.downcast_ref::<tokio_postgres::Error>();
                match error.and_then(tokio_postgres::Error::code) {
                    // The second code means that the user may not log in any more.
                    Some(&SqlState::INVALID_PASSWORD | &SqlState::INVALID_AUTHORIZATION_SPECIFICATION) => {
                        Login::Refused
                    }
                    _ => Login::Unknown,
                }
            }
        }
    }

    /// Returns the names of the users that the cluster has made.
    pub async fn users(&self) -> anyhow::Result<Vec<String>> {
        self.ask_as(JUDGE, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'").await
    }

    /// Returns whether the database accepts changes now.
    pub async fn takes_changes(&self) -> bool {
        self.ask_as(JUDGE, "CREATE ROLE tried; DROP ROLE tried").await.is_ok()
    }

    /// Runs the statements as this user, and returns the first column of the result.
    async fn ask_as(
        &self,
        (username, password): (&str, &str),
        statements: &str,
    ) -> anyhow::Result<Vec<String>> {
        let mut config = self.config.clone();
        config.user(username).password(password);
        let asked = async {
            let (client, connection) = config.connect(NoTls).await?;
            let serves = tokio::spawn(connection);
            let answer = client.simple_query(statements).await;
            serves.abort();
            answer
        };

        let answer =
            tokio::time::timeout(ANSWER_MAX, asked).await.context("the database does not answer")??;
        let rows = answer.iter().filter_map(|message| match message {
            tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        Ok(rows.collect())
    }
}
