//! Measures agents: reads that the proxy answers from its cache, and the cost of an idle agent.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::arguments::Arguments;
use crate::ceiling;
use crate::cluster::{Audit, Cluster, eventually, free_port};
use crate::cores::Cores;
use crate::http::Api;
use crate::load::{KEYS, Load, Prepared, Rate, VALUE_BYTES, Work};
use crate::measured::Measured;
use crate::process::Process;
use crate::report::{AGENT, NONE, Report, thousands};
use crate::say;
use crate::throughput::{TURN_SECONDS, fill};

const TEMPLATES: u32 = 100;
const SETTLE: Duration = Duration::from_secs(5);
const IDLE: Duration = Duration::from_secs(20);

/// An agent that only keeps files.
struct Idle {
    templates: u32,
    resident_bytes: u64,
    /// The processor time that the agent used while nothing changed.
    processor_time: Duration,
    during: Duration,
}

struct Agent {
    /// The agent's process, which ends when this value is dropped.
    _process: Process,
    address: String,
    token: String,
}

/// Conclave's agent, which caches KV secrets, and OpenBao's, which cannot.
pub struct Proxies {
    both: [Agent; 2],
    folder: TempDir,
}

impl Proxies {
    /// Starts an agent for each cluster. Both clusters must already have the secrets of the load.
    pub async fn start(arguments: &Arguments, ours: &Cluster, theirs: &Cluster) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let both = [
            proxy(ours, &arguments.conclave, "cache_static_secrets = true", folder.path()).await?,
            proxy(theirs, &arguments.bao(), "", folder.path()).await?,
        ];

        let first = &both[0];
        let read = |key| (format!("secret/data/bench/{key}"), None);
        // Reading each secret once fills the cache of Conclave's agent.
        Api::new(&first.address, &first.token).many(16, KEYS.into(), read).await?;
        Ok(Self { both, folder })
    }

    pub async fn measure(&self, connections: u32, turns: u64, cores: Cores) -> anyhow::Result<Measured> {
        let load = |number: usize| {
            Ok(Load {
                address: self.both[number].address.clone(),
                token: self.both[number].token.clone(),
                script: Work::Read.script(self.folder.path(), &Prepared::default())?,
                connections,
                seconds: TURN_SECONDS,
                cores,
            })
        };
        Measured::in_turns(self.both.len(), turns, load).await
    }
}

pub async fn measure(arguments: &Arguments, cores: Cores, report: &mut Report) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let ours = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let theirs = Cluster::openbao(&arguments.bao(), Audit::File).await?;
    fill(&ours).await?;
    fill(&theirs).await?;

    let agents = Proxies::start(arguments, &ours, &theirs).await?;
    let sample = Api::new(&agents.both[0].address, &agents.both[0].token).get("secret/data/bench/1").await?;
    for &connections in &arguments.connections {
        let measured = agents.measure(connections, arguments.seconds, cores).await?;
        let ceiling = ceiling::bare_http(sample.clone(), connections, arguments.seconds, cores).await?;
        add_proxy_row(report, connections, &measured, &ceiling);
    }

    drop(agents);
    theirs.stop();
    add_idle_rows(report, &idle(&ours, &arguments.conclave, folder.path()).await?);
    ours.stop();
    Ok(())
}

async fn proxy(cluster: &Cluster, program: &Path, cache: &str, folder: &Path) -> anyhow::Result<Agent> {
    say(format_args!("{}: an agent as a proxy", cluster.name));
    let port = free_port()?;
    let config = format!(
        "listener \"tcp\" {{\n  address = \"127.0.0.1:{port}\"\n  tls_disable = true\n}}\ncache {{\n  {cache}\n}}\n"
    );
    let process = start(cluster, program, &folder.join(format!("{}.hcl", cluster.name)), &config)?;

    let address = format!("http://127.0.0.1:{port}");
    let token = watching_token(cluster).await?;
    let api = Api::new(&address, &token);
    eventually("the agent answers", async || Ok(api.get("secret/data/bench/1").await?.status.is_success()))
        .await?;
    Ok(Agent { _process: process, address, token })
}

/// Creates a token that may read the secrets of the load, and subscribe to the events about them.
async fn watching_token(cluster: &Cluster) -> anyhow::Result<String> {
    let rules = "path \"secret/data/bench/*\" { capabilities = [\"read\"] }\n\
                 path \"sys/events/subscribe/*\" { capabilities = [\"read\"] }";
    let api = cluster.api(cluster.leader().await?);
    api.put("sys/policies/acl/agent", &json!({ "policy": rules })).await?;
    let made = api.put("auth/token/create", &json!({"policies": ["agent"], "ttl": "24h"})).await?.json()?;
    anyhow::Context::context(
        made["auth"]["client_token"].as_str().map(str::to_owned),
        "no token in the answer",
    )
}

/// Starts an agent of the first node, with its configuration in the file at `path`.
pub fn start(cluster: &Cluster, program: &Path, path: &Path, config: &str) -> anyhow::Result<Process> {
    let trusted =
        cluster.authority.as_ref().map(|authority| format!("  ca_cert = \"{}\"\n", authority.file.display()));
    let (address, trusted) = (&cluster.nodes[0].address, trusted.unwrap_or_default());
    std::fs::write(path, format!("vault {{\n  address = \"{address}\"\n{trusted}}}\n{config}"))?;
    let arguments: Vec<OsString> =
        vec![program.into(), "agent".into(), format!("-config={}", path.display()).into()];
    Process::start(arguments, &path.with_extension("log"))
}

/// Returns the part of an agent's configuration by which it logs in.
pub async fn login(cluster: &Cluster, folder: &Path) -> anyhow::Result<String> {
    let token_file = folder.join("token");
    std::fs::write(&token_file, watching_token(cluster).await?)?;
    Ok(format!(
        "auto_auth {{\n  method \"token_file\" {{ config = {{ token_file_path = \"{}\" }} }}\n}}\n",
        token_file.display()
    ))
}

/// Returns the part of an agent's configuration by which it keeps a secret's value in a file.
pub fn template(secret: &str, file: &Path) -> String {
    format!(
        "template {{\n  contents = \"{{{{ with secret \\\"{secret}\\\" }}}}{{{{ .Data.data.value }}}}{{{{ end }}}}\"\n  \
         destination = \"{}\"\n}}\n",
        file.display()
    )
}

async fn idle(cluster: &Cluster, program: &Path, folder: &Path) -> anyhow::Result<Idle> {
    say(format_args!("{}: an agent with {TEMPLATES} templates", cluster.name));
    let mut config = login(cluster, folder).await?;
    for number in 0..TEMPLATES.min(KEYS) {
        config += &template(&format!("secret/data/bench/{number}"), &folder.join(format!("files/{number}")));
    }

    let mut process = start(cluster, program, &folder.join("idle.hcl"), &config)?;
    let last = folder.join(format!("files/{}", TEMPLATES - 1));
    eventually("the agent writes its files", async || {
        Ok(last.metadata().is_ok_and(|file| file.len() >= VALUE_BYTES as u64))
    })
    .await?;

    tokio::time::sleep(SETTLE).await;
    let before = process.processor_time()?;
    tokio::time::sleep(IDLE).await;
    let processor_time = process.processor_time()?.saturating_sub(before);
    let resident_bytes = process.resident_bytes()?;
    process.stop();
    Ok(Idle { templates: TEMPLATES, resident_bytes, processor_time, during: IDLE })
}

/// Adds the row for reads through the proxies, beside the rate of a bare server that answers with the same
/// bytes.
fn add_proxy_row(report: &mut Report, connections: u32, measured: &Measured, ceiling: &Rate) {
    let most = ceiling.per_second;
    let share = 100.0 * measured.rate(0).per_second / most;
    let figure = format!("{connections} connections: {AGENT}, /s");
    report.rate(&figure, measured, &format!("{share:.0} % of {}", thousands(most)));
}

fn add_idle_rows(report: &mut Report, idle: &Idle) {
    let of = format!("an agent with {} templates", idle.templates);
    let resident = format!("{} MiB", idle.resident_bytes / (1024 * 1024));
    report.row([&format!("{of}: resident memory"), &resident, NONE, NONE, NONE]);
    let figure = format!("{of}: processor time in {} s without changes", idle.during.as_secs());
    report.row([&figure, &format!("{:.1} ms", idle.processor_time.as_secs_f64() * 1000.0), NONE, NONE, NONE]);
}
