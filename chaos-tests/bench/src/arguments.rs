//! What to measure, and for how long.

use std::path::PathBuf;

use clap::{Args, Parser, ValueEnum};

#[derive(Parser)]
#[command(about = "Benchmark Conclave against OpenBao and against the limits of this machine")]
pub struct Arguments {
    /// The `conclave` program to measure.
    #[arg(long)]
    pub conclave: PathBuf,
    /// The virtual environment in which `make setup` installed OpenBao.
    #[arg(long)]
    pub venv: PathBuf,
    /// The `vault` program for the part `dev` [default: the one on the PATH, if there is one].
    #[arg(long)]
    pub vault: Option<PathBuf>,
    /// Measure only these parts.
    #[arg(long, value_enum)]
    pub only: Vec<Part>,
    /// Measuring time for each rate of each system, in seconds. The systems take turns of one second.
    #[arg(long, default_value_t = 11, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// The same for the parts `summary` and `keys`, which have many rates. It is never more than --seconds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub short_seconds: u64,
    /// Of the part `keys`, measure only the rows that have one of these texts, such as "rsa-2048 sign".
    #[arg(long, value_name = "TEXT")]
    pub rows: Vec<String>,
    /// Numbers of concurrent connections; each gets figures of its own. The parts `summary` and `keys` use the first.
    #[arg(long, value_delimiter = ',', default_values_t = [32, 128], value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub connections: Vec<u32>,
    /// Run the load generator on the servers' cores instead of reserving cores for it.
    #[arg(long)]
    pub share_cores: bool,
    /// Number of times that Conclave's leader is killed.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub kills: u32,
    /// Number of times that OpenBao's leader is killed; each time takes ten seconds or more.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub peer_kills: u32,
    /// Number of logins whose memory and disk use is measured.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub logins: u32,
    /// Number of secrets in the large cluster.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1_000..=100_000_000))]
    pub secrets: u64,
    /// Keep the large cluster in this directory. A later run goes on with the secrets that it has.
    #[arg(long, value_name = "DIR")]
    pub keep_cluster: Option<PathBuf>,
    /// Round trip to the far node, in the parts `far-node` and `million`.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(10..=1_000))]
    pub far_ms: u64,
    /// The link to the node that joins the large cluster breaks whenever it has worked for so many seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(2..=86_400))]
    pub link_seconds: u64,
    /// Number of stored certificates in the cluster that has many. A tenth of them are revoked.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    pub certificates: u64,
    /// Number of token leases in the cluster that has many.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1_000..=100_000_000))]
    pub leases: u64,
    /// Number of database users with a lease. A tenth as many are revoked at once.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(100..=1_000_000))]
    pub users: u64,
    /// Number of static roles of a database.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..=1_000_000))]
    pub static_roles: u64,
    /// Numbers of projects in the part `company`; each gets a column. People and tokens grow with them.
    #[arg(long, value_delimiter = ',', default_values_t = [20, 200], value_parser = clap::value_parser!(u64).range(2..=400))]
    pub projects: Vec<u64>,
    /// Number of previews that the part `company` creates in each project, unless a maintainer is locked out before.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=32))]
    pub previews: u64,
    #[command(flatten)]
    pub questions: QuestionSizes,
    #[command(flatten)]
    pub faults: FaultSizes,
}

#[derive(Args)]
#[command(next_help_heading = "The part `availability`")]
pub struct FaultSizes {
    /// Measure only these rows.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub faults: Vec<Fault>,
    /// Duration of each fault, in seconds.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub fault_seconds: u64,
    /// Round trip between nodes in the row `long-links`.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(0..=10_000))]
    pub round_trip_ms: u64,
    /// Each way takes up to so much more or less.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub jitter_percent: u8,
    /// Duration of a sync in the row `leader-disk-slow`.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub leader_sync_ms: u64,
    /// Duration of a sync in the row `all-disks-slow`.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub sync_ms: u64,
    /// Number of connections of a flood.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u16).range(1..=4_096))]
    pub flood_connections: u16,
    /// Flood the leader instead of a follower.
    #[arg(long)]
    pub flood_leader: bool,
    /// Measure Conclave only.
    #[arg(long)]
    pub without_peer: bool,
    /// Copy the servers' logs into this directory.
    #[arg(long, value_name = "DIR")]
    pub keep_logs: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    LongLinks,
    LeaderDiskHangs,
    LeaderDiskSlow,
    AllDisksSlow,
    LoginFlood,
    WriteFlood,
    LeaderKilled,
}

#[derive(Args, Clone, Copy)]
pub struct QuestionSizes {
    /// Number of secrets in the part `questions`, and in the list of the part `clouds`.
    #[arg(id = "question-secrets", long = "question-secrets", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub secrets: u64,
    /// Number of its policies, each with a role.
    #[arg(id = "question-policies", long = "question-policies", default_value_t = 3_000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub policies: u64,
    /// Number of its tokens.
    #[arg(id = "question-tokens", long = "question-tokens", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub tokens: u64,
    /// Least size of each of its three audit logs, in MiB.
    #[arg(id = "question-audit-mib", long = "question-audit-mib", default_value_t = 1_024, value_parser = clap::value_parser!(u64).range(1..=20_480))]
    pub audit_mib: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// The README's table: with TLS, an audit log and a mixed load, on shared cores, as the range of three runs.
    Summary,
    /// Its reads and its mixed load with more turns and connections. Measured only if it is named.
    Mixed,
    /// Processor time of a read and a write; with TLS and the default audit log, on shared cores.
    Cost,
    /// Each type of transit key with each operation, and identity tokens; with TLS and an audit log, on shared cores.
    Keys,
    /// Reads through the clouds' APIs beside the KV read, and ListSecrets beside LIST; with TLS and an audit log, on shared cores.
    Clouds,
    /// Certificates and OCSP answers a second at the leader and a follower; with TLS and an audit log, on shared cores.
    Certificates,
    /// Reads and writes a second, and the ceilings; without an audit log.
    Throughput,
    /// Reads, writes, lookups and logins a second, with an audit log.
    Audited,
    /// Encryptions and signatures a second, with an audit log, beside a server that does nothing else.
    Transit,
    /// Users made in a PostgreSQL a second, with an audit log.
    Database,
    /// Reads through an agent a second, beside a server that does nothing else; and an agent with nothing to do.
    Agent,
    /// `server -dev`: the time until it is ready, and its memory; also beside Vault.
    Dev,
    /// Memory and disk space that very many logins use.
    Logins,
    /// Time without acknowledged writes after the leader is killed.
    Failover,
    /// What a modest client sees during long links, slow and hung disks, floods and the death of the leader.
    Availability,
    /// Reads and writes at a node far from the leader, in round trips.
    FarNode,
    /// A cluster with very many secrets: memory, restart, takeover, and a join over a long link that breaks.
    Million,
    /// A cluster with very many certificates, and with none: restart, takeover, one more revocation.
    ManyCertificates,
    /// Operations that become slower with ten times as much data: lists, pages, policies.
    Growth,
    /// Search, who may read a secret, a service's tokens and an audit query, and how long they hold up other requests.
    Questions,
    /// A company whose people all have a role in every project: memory, processor time and audit log of one node.
    Company,
    /// A cluster with very many leases of tokens, and one with none: memory, takeover.
    Leases,
    /// Very many database users, each with a lease: memory, takeover, and the revocation of many at once.
    DatabaseLeases,
    /// Very many database users whose passwords are replaced each minute.
    StaticRoles,
    /// How soon very many watchers know of a change.
    Watchers,
    /// Very many agents that come back after an outage.
    ReturningAgents,
}

impl Arguments {
    pub fn measures(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    pub fn short_turns(&self) -> u64 {
        self.short_seconds.min(self.seconds)
    }

    pub fn first_connections(&self) -> u32 {
        self.connections[0]
    }

    pub fn bao(&self) -> PathBuf {
        self.venv.join("bin/bao")
    }
}
