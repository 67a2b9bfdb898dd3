//! Generates the load with `wrk`, which costs the shared machine little, and belongs to neither system.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use crate::cores::Cores;

/// Distinct secrets that the load reads and writes, so that neither side answers from one hot record
/// and no two requests in flight meet at one secret.
pub const KEYS: u32 = 10_000;
/// Bytes of each secret's value.
pub const VALUE_BYTES: usize = 256;

#[derive(Clone, Debug, PartialEq)]
pub struct Rate {
    pub per_second: f64,
    pub median: String,
    pub p99: String,
    /// Requests that got no answer or one that is neither 2xx nor 3xx.
    pub failed: u64,
}

/// One run of wrk. It gets a thread of its own, because it waits for a process.
pub struct Load {
    pub address: String,
    pub token: String,
    pub script: PathBuf,
    pub connections: u32,
    pub seconds: u64,
    pub cores: Cores,
}

impl Load {
    pub async fn run(self) -> anyhow::Result<Rate> {
        let output = tokio::task::spawn_blocking(move || self.cores.as_load(|| self.wrk())).await??;
        let text = String::from_utf8_lossy(&output.stdout);
        parse(&text).with_context(|| format!("wrk: {}{text}", String::from_utf8_lossy(&output.stderr)))
    }

    fn wrk(&self) -> anyhow::Result<Output> {
        Command::new("wrk")
            .args(["--threads", &self.cores.load_threads().to_string(), "--latency", "--timeout", "10s"])
            .args(["--connections", &self.connections.to_string()])
            .args(["--duration", &format!("{}s", self.seconds)])
            .args(["--header", &format!("X-Vault-Token: {}", self.token)])
            .arg("--script")
            .arg(&self.script)
            .arg(&self.address)
            .output()
            .context("cannot run wrk: run `make setup`")
    }
}

/// The kind of request that a load repeats.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Reads a KV v2 secret.
    Read,
    /// Writes a KV v2 secret.
    Write,
    /// Reads KV v2 secrets, and writes one in every [`WRITE_EVERY`] requests.
    Mixed,
    /// Looks up the token that the request carries.
    Lookup,
    /// Logs in by AppRole.
    Login,
    /// Encrypts a text of 64 bytes. The three variants below use the same text.
    Encrypt,
    /// Encrypts a hundred such texts at once.
    EncryptBatch,
    Decrypt,
    /// Signs with a key of this type.
    Sign(&'static str),
    /// Creates a PostgreSQL user with a lease.
    DatabaseUser,
    /// Creates such a user, and sends the database a hash of the password, which the system computes.
    HashedDatabaseUser,
}

const WRITE_EVERY: u32 = 20;
/// Texts of one batch.
const BATCH_ITEMS: usize = 100;

/// AppRole credentials.
#[derive(Clone)]
pub struct AppRole {
    pub role_id: String,
    pub secret_id: String,
}

/// Values that the requests of some loads need, and that each system has made for itself.
#[derive(Clone, Default)]
pub struct Prepared {
    pub app: Option<AppRole>,
    pub ciphertext: String,
}

impl Work {
    /// Returns the body of one request, if it has one.
    pub fn body(self, prepared: &Prepared) -> anyhow::Result<Option<Value>> {
        let text = BASE64.encode([b'x'; 64]);
        Ok(Some(match self {
            Self::Read | Self::Lookup | Self::DatabaseUser | Self::HashedDatabaseUser => return Ok(None),
            Self::Write | Self::Mixed => json!({"data": {"value": "x".repeat(VALUE_BYTES)}}),
            Self::Login => {
                let AppRole { role_id, secret_id } = prepared.app.as_ref().context("a login needs a role")?;
                json!({"role_id": role_id, "secret_id": secret_id})
            }
            Self::Encrypt => json!({"plaintext": text}),
            Self::EncryptBatch => json!({"batch_input": vec![json!({"plaintext": text}); BATCH_ITEMS]}),
            Self::Decrypt => json!({"ciphertext": prepared.ciphertext}),
            Self::Sign(_) => json!({"input": text}),
        }))
    }

    /// Writes the script that makes wrk do this.
    pub fn script(self, folder: &Path, prepared: &Prepared) -> anyhow::Result<PathBuf> {
        let body = self.body(prepared)?;
        let path = match self {
            Self::Read | Self::Write | Self::Mixed => {
                let secret = |method: &str, number: &str, body: Option<&Value>| {
                    format!(
                        "wrk.format(\"{method}\", \"/v1/secret/data/bench/\" .. {number}, nil, {})",
                        lua(body)
                    )
                };
                let request = match self {
                    Self::Read => secret("GET", "n", None),
                    Self::Write => secret("PUT", "n", body.as_ref()),
                    // What is written is read a moment later, so that no system answers from a cache alone.
                    _ => format!(
                        "n % {WRITE_EVERY} == 0 and {} or {}",
                        secret("PUT", &format!("(n + {})", WRITE_EVERY / 2), body.as_ref()),
                        secret("GET", "n", None)
                    ),
                };
                return write_script(folder, KEYS, &request);
            }
            Self::Lookup => "auth/token/lookup-self",
            Self::Login => "auth/approle/login",
            Self::Encrypt | Self::EncryptBatch => "transit/encrypt/bench",
            Self::Decrypt => "transit/decrypt/bench",
            Self::Sign(key_type) => &format!("transit/sign/bench-{key_type}"),
            Self::DatabaseUser => "database/creds/bench",
            Self::HashedDatabaseUser => "database/creds/hashed",
        };
        script_of_one(folder, path, body.as_ref())
    }
}

/// Writes the script that repeats one request: a POST if it has a body, else a GET.
pub fn script_of_one(folder: &Path, path: &str, body: Option<&Value>) -> anyhow::Result<PathBuf> {
    let method = if body.is_some() { "POST" } else { "GET" };
    write_script(folder, 1, &format!("wrk.format(\"{method}\", \"/v1/{path}\", nil, {})", lua(body)))
}

fn lua(body: Option<&Value>) -> String {
    body.map_or_else(|| "nil".to_owned(), |body| format!("'{body}'"))
}

/// Writes a script that cycles through `distinct` requests. `request` is the Lua expression for request
/// number `n`. All requests are built once, so that the load spends its time on sending them.
pub fn write_script(folder: &Path, distinct: u32, request: &str) -> anyhow::Result<PathBuf> {
    write_script_after(folder, "", distinct, request)
}

/// Like `write_script`, with the Lua in `before` as a preamble that defines what `request` uses.
pub fn write_script_after(
    folder: &Path,
    before: &str,
    distinct: u32,
    request: &str,
) -> anyhow::Result<PathBuf> {
    let script = format!(
        "{before}local requests, next_request = {{}}, 0\n\
         function init()\n  wrk.headers[\"Content-Type\"] = \"application/json\"\n  \
           for n = 0, {distinct} - 1 do\n    requests[n] = {request}\n  end\nend\n\
         function request()\n  next_request = (next_request + 1) % {distinct}\n  return requests[next_request]\nend\n"
    );
    let path = folder.join("load.lua");
    std::fs::write(&path, script)?;
    Ok(path)
}

impl std::fmt::Display for Work {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Read => "KV v2 read",
            Self::Write => "KV v2 write",
            Self::Mixed => "KV v2, 95 % reads and 5 % writes",
            Self::Lookup => "token lookup",
            Self::Login => "AppRole login",
            Self::Encrypt => "transit encryption",
            Self::EncryptBatch => "transit encryption of 100 texts",
            Self::Decrypt => "transit decryption",
            Self::Sign(key_type) => return write!(f, "transit signature ({key_type})"),
            Self::DatabaseUser => "PostgreSQL user on demand",
            Self::HashedDatabaseUser => "PostgreSQL user with a hashed password",
        })
    }
}

/// Parses the output of wrk.
fn parse(text: &str) -> anyhow::Result<Rate> {
    let after = |mark: &str| {
        let line = text.lines().find_map(|line| line.trim_start().strip_prefix(mark));
        line.and_then(|rest| rest.split_whitespace().next()).map(str::to_owned)
    };

    let per_second = after("Requests/sec:").context("no rate in the output")?.parse()?;
    let mut failed = after("Non-2xx or 3xx responses:").map_or(Ok(0), |count| count.parse())?;
    if let Some(line) = text.lines().find_map(|line| line.trim_start().strip_prefix("Socket errors:")) {
        let counts = line.split(',').filter_map(|part| part.split_whitespace().last());
        failed += counts.filter_map(|count| count.parse::<u64>().ok()).sum::<u64>();
    }

    let latency = |mark: &str| after(mark).context("no latency in the output");
    Ok(Rate { per_second, median: latency("50%")?, p99: latency("99%")?, failed })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "Running 1s test @ http://127.0.0.1:1\n  1 threads and 32 connections\n  Thread Stats   Avg\n\
        Latency Distribution\n     50%    1.50ms\n     75%    2.00ms\n     90%    3.00ms\n     99%    9.10ms\n  \
        2070 requests in 1.00s, 1.00MB read\nRequests/sec:   2070.50\nTransfer/sec:      1.00MB\n";

    #[test]
    fn the_rate_and_the_latencies_are_read() {
        let expected = Rate { per_second: 2070.5, median: "1.50ms".into(), p99: "9.10ms".into(), failed: 0 };
        assert_eq!(parse(GOOD).unwrap(), expected);
    }

    #[test]
    fn failures_of_both_kinds_are_counted() {
        let text = format!(
            "{GOOD}  Non-2xx or 3xx responses: 7\n  Socket errors: connect 1, read 2, write 0, timeout 3\n"
        );
        assert_eq!(parse(&text).unwrap().failed, 13);
    }

    #[test]
    fn an_output_without_a_rate_is_an_error() {
        assert!(parse("unable to connect").is_err());
    }
}
