//! Requests a second, at the leader and at followers, of both systems; then the ceilings.

use anyhow::Context as _;
use serde_json::json;
use tempfile::TempDir;

use crate::arguments::Arguments;
use crate::bare_crypto::BareCrypto;
use crate::cluster::{Audit, Cluster};
use crate::cores::Cores;
use crate::database::PostgreSql;
use crate::load::{KEYS, Load, Prepared, Rate, VALUE_BYTES, Work};
use crate::measured::Measured;
use crate::report::{NONE, Report, rate_cell, thousands};
use crate::{ceiling, say};

/// A kind of request, and the node that receives it.
pub struct Figure {
    pub work: Work,
    pub at: Target,
}

#[derive(Clone, Copy)]
pub enum Target {
    Leader,
    Follower(usize),
}

pub const fn figure(work: Work, at: Target) -> Figure {
    Figure { work, at }
}

/// Measured without an audit log.
const SECRETS: [Figure; 5] = [
    figure(Work::Read, Target::Leader),
    figure(Work::Read, Target::Follower(0)),
    figure(Work::Read, Target::Follower(1)),
    figure(Work::Write, Target::Leader),
    figure(Work::Write, Target::Follower(0)),
];

/// Measured with an audit log.
const AUDITED: [Figure; 8] = [
    figure(Work::Read, Target::Leader),
    figure(Work::Read, Target::Follower(0)),
    figure(Work::Write, Target::Leader),
    figure(Work::Write, Target::Follower(0)),
    figure(Work::Lookup, Target::Leader),
    figure(Work::Lookup, Target::Follower(0)),
    figure(Work::Login, Target::Leader),
    figure(Work::Login, Target::Follower(0)),
];

/// Measured with an audit log, too.
const TRANSIT: [Figure; 8] = [
    figure(Work::Encrypt, Target::Leader),
    figure(Work::Encrypt, Target::Follower(0)),
    figure(Work::Decrypt, Target::Leader),
    figure(Work::Decrypt, Target::Follower(0)),
    figure(Work::Sign("ed25519"), Target::Leader),
    figure(Work::Sign("ed25519"), Target::Follower(0)),
    figure(Work::EncryptBatch, Target::Leader),
    figure(Work::EncryptBatch, Target::Follower(0)),
];

/// Measured with an audit log, too.
const DATABASE: [Figure; 4] = [
    figure(Work::DatabaseUser, Target::Leader),
    figure(Work::DatabaseUser, Target::Follower(0)),
    figure(Work::HashedDatabaseUser, Target::Leader),
    figure(Work::HashedDatabaseUser, Target::Follower(0)),
];

/// How long a system's turn is, in seconds: as short as wrk can do. A machine that is shared may be
/// half as fast a moment later, so no system has all its time at once, and rates are compared turn
/// by turn.
pub const TURN_SECONDS: u64 = 1;
/// The length of a turn for database users. It is longer, because the requests that are left at the end of a
/// turn take a good part of a second.
const DATABASE_TURN_SECONDS: u64 = 3;

pub async fn measure(arguments: &Arguments, cores: Cores, report: &mut Report) -> anyhow::Result<()> {
    let conclave = Cluster::conclave(&arguments.conclave, Audit::Off).await?;
    let openbao = Cluster::openbao(&arguments.bao(), Audit::Off).await?;
    let systems = [System::of(&conclave, &SECRETS).await?, System::of(&openbao, &SECRETS).await?];
    let measured = measure_all(&systems, &SECRETS, arguments, cores).await?;
    // The ceiling answers with the very bytes of this cluster.
    let sample = conclave.api(0).get("secret/data/bench/0").await?;
    conclave.stop();
    openbao.stop();

    for (&connections, figures) in arguments.connections.iter().zip(&measured) {
        say(format_args!("ceiling: a bare hyper server with the same bytes, {connections} connections"));
        let reads = ceiling::bare_http(sample.clone(), connections, arguments.seconds, cores).await?;
        say(format_args!("ceiling: bare openraft on RocksDB with fsync, three nodes, {connections} writers"));
        let writes = ceiling::bare_raft(connections, arguments.seconds).await?;
        add_rows(report, connections, figures, &reads, writes);
    }
    Ok(())
}

/// Measures requests with an audit log in both systems, one file per node. A further Conclave cluster without
/// an audit log shows what the log costs.
pub async fn measure_audited(arguments: &Arguments, cores: Cores, report: &mut Report) -> anyhow::Result<()> {
    let conclave = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let openbao = Cluster::openbao(&arguments.bao(), Audit::File).await?;
    let without = Cluster::conclave(&arguments.conclave, Audit::Off).await?;
    let systems = [
        System::of(&conclave, &AUDITED).await?,
        System::of(&openbao, &AUDITED).await?.always_at_leader(),
        System::of(&without, &AUDITED).await?,
    ];
    let measured = measure_all(&systems, &AUDITED, arguments, cores).await?;
    [conclave, openbao, without].into_iter().for_each(Cluster::stop);
    for (&connections, figures) in arguments.connections.iter().zip(&measured) {
        add_audited_rows(report, connections, figures);
    }
    Ok(())
}

/// Measures transit with an audit log in both systems, beside a server that does nothing else.
pub async fn measure_transit(arguments: &Arguments, cores: Cores, report: &mut Report) -> anyhow::Result<()> {
    let conclave = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let openbao = Cluster::openbao(&arguments.bao(), Audit::File).await?;
    let bare = BareCrypto::start().await?;
    let systems = [
        System::of(&conclave, &TRANSIT).await?,
        System::of(&openbao, &TRANSIT).await?.always_at_leader(),
        System::bare(&bare)?,
    ];
    let measured = measure_all(&systems, &TRANSIT, arguments, cores).await?;
    [conclave, openbao].into_iter().for_each(Cluster::stop);
    for (&connections, figures) in arguments.connections.iter().zip(&measured) {
        add_transit_rows(report, connections, figures);
    }
    Ok(())
}

/// Measures the creation of users in one PostgreSQL, with an audit log in both systems.
pub async fn measure_database(
    arguments: &Arguments,
    cores: Cores,
    report: &mut Report,
) -> anyhow::Result<()> {
    let database = PostgreSql::start(arguments)?;
    let conclave = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let openbao = Cluster::openbao(&arguments.bao(), Audit::File).await?;
    database.configure(&conclave).await?;
    database.configure(&openbao).await?;
    let systems = [System::of(&conclave, &DATABASE).await?, System::of(&openbao, &DATABASE).await?];
    let measured = measure_all(&systems, &DATABASE, arguments, cores).await?;
    [conclave, openbao].into_iter().for_each(Cluster::stop);
    for (&connections, figures) in arguments.connections.iter().zip(&measured) {
        add_database_rows(report, connections, figures);
    }
    Ok(())
}

/// Measures the figures with each number of connections.
async fn measure_all(
    systems: &[System<'_>],
    figures: &[Figure],
    arguments: &Arguments,
    cores: Cores,
) -> anyhow::Result<Vec<Vec<Measured>>> {
    let mut all = Vec::new();
    for &connections in &arguments.connections {
        all.push(measure_figures(systems, figures, connections, arguments.seconds, cores).await?);
    }
    Ok(all)
}

pub async fn measure_figures(
    systems: &[System<'_>],
    figures: &[Figure],
    connections: u32,
    turns: u64,
    cores: Cores,
) -> anyhow::Result<Vec<Measured>> {
    let mut all = Vec::new();
    for figure in figures {
        let load = |number: usize| systems[number].load(figure, connections, cores);
        let measured = Measured::in_turns(systems.len(), turns, load).await?;
        let figure = format!("{}, {}, {connections} connections", figure.work, figure.at);
        for (number, system) in systems.iter().enumerate() {
            let Rate { per_second, .. } = measured.rate(number);
            say(format_args!("{}: {figure}: {per_second:.0} /s", system.name));
        }
        all.push(measured);
    }

    for (cluster, leader) in systems.iter().filter_map(|system| system.cluster) {
        cluster.expect_leader(leader).await?;
    }
    Ok(all)
}

/// A cluster or a bare server, with the data that the load asks for.
pub struct System<'c> {
    name: &'static str,
    /// The cluster and the index of its leader, or `None` for a bare server.
    cluster: Option<(&'c Cluster, usize)>,
    /// The nodes' addresses, the leader's first. If there is only one, it gets the load for followers too.
    addresses: Vec<String>,
    /// An application's token, which allows the measured requests only.
    token: String,
    prepared: Prepared,
    scripts: TempDir,
}

impl<'c> System<'c> {
    pub async fn of(cluster: &'c Cluster, figures: &[Figure]) -> anyhow::Result<Self> {
        let has = |work| figures.iter().any(|figure| figure.work == work);
        if has(Work::Read) {
            fill(cluster).await?;
        }
        let mut prepared = Prepared::default();
        if has(Work::Login) {
            prepared.app = Some(cluster.app_role().await?);
        }
        if has(Work::Encrypt) {
            prepared.ciphertext = cluster.transit().await?;
        }

        let (leader, token) = (cluster.leader().await?, cluster.application_token().await?);
        let mut addresses: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        addresses.swap(0, leader);
        Ok(Self {
            name: cluster.name,
            cluster: Some((cluster, leader)),
            addresses,
            token,
            prepared,
            scripts: tempfile::tempdir()?,
        })
    }

    fn bare(server: &BareCrypto) -> anyhow::Result<Self> {
        Ok(Self {
            name: "a bare server",
            cluster: None,
            addresses: vec![server.address.clone()],
            token: "none".to_owned(),
            prepared: Prepared { ciphertext: server.ciphertext.clone(), ..Prepared::default() },
            scripts: tempfile::tempdir()?,
        })
    }

    /// Sends all load to the leader, so that each of Conclave's nodes is compared with OpenBao's leader,
    /// which forwards nothing.
    pub fn always_at_leader(mut self) -> Self {
        self.addresses.truncate(1);
        self
    }

    /// Returns the load of one turn.
    pub fn load(&self, figure: &Figure, connections: u32, cores: Cores) -> anyhow::Result<Load> {
        let follower = match figure.at {
            Target::Leader => None,
            Target::Follower(number) => self.addresses.get(1 + number),
        };
        Ok(Load {
            address: follower.unwrap_or(&self.addresses[0]).clone(),
            token: self.token.clone(),
            script: figure.work.script(self.scripts.path(), &self.prepared)?,
            connections,
            seconds: match figure.work {
                Work::DatabaseUser | Work::HashedDatabaseUser => DATABASE_TURN_SECONDS,
                _ => TURN_SECONDS,
            },
            cores,
        })
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Leader => f.write_str("at the leader"),
            Self::Follower(number) => write!(f, "at follower {}", number + 1),
        }
    }
}

/// Writes every secret that the load reads.
pub async fn fill(cluster: &Cluster) -> anyhow::Result<()> {
    const AT_ONCE: u64 = 16;
    say(format_args!("{}: writing {KEYS} secrets to read", cluster.name));
    let leader = cluster.leader().await?;
    let body = json!({"data": {"value": "x".repeat(VALUE_BYTES)}});
    let secret = move |key| (format!("secret/data/bench/{key}"), body.clone());
    let filled = cluster.put_many(leader, AT_ONCE, KEYS.into(), secret).await;
    filled.context("cannot write the secrets to read")
}

/// Adds the rows without an audit log, beside the ceilings.
fn add_rows(report: &mut Report, connections: u32, figures: &[Measured], reads: &Rate, writes: f64) {
    for (Figure { work, at }, measured) in SECRETS.iter().zip(figures) {
        let ceiling = if *work == Work::Write { writes } else { reads.per_second };
        let share = 100.0 * measured.rate(0).per_second / ceiling;
        let figure = format!("{connections} connections: {work} {at}{}, /s", consistency(*work, *at));
        report.rate(&figure, measured, &format!("{share:.0} % of {}", thousands(ceiling)));
    }
    let figure = format!("{connections} connections: ceiling: bare hyper with the same bytes, /s");
    report.row([&figure, &rate_cell(reads), NONE, NONE, NONE]);
    let figure = format!("{connections} connections: ceiling: bare openraft on RocksDB with fsync, /s");
    report.row([&figure, &thousands(writes), NONE, NONE, NONE]);
}

/// Adds the rows with an audit log. The third system is Conclave without one.
fn add_audited_rows(report: &mut Report, connections: u32, figures: &[Measured]) {
    for (Figure { work, at }, measured) in AUDITED.iter().zip(figures) {
        let without = thousands(measured.rate(2).per_second);
        let share = format!("{:.0} % of {without} without audit", 100.0 * measured.ratio(0, 2));
        let note = against(*at);
        let figure = format!("{connections} connections, file audit: {work} {at}{note}, /s");
        report.rate(&figure, measured, &share);
    }
}

/// Adds the rows for transit, each beside the rate of a server that does nothing else.
fn add_transit_rows(report: &mut Report, connections: u32, figures: &[Measured]) {
    for (Figure { work, at }, measured) in TRANSIT.iter().zip(figures) {
        let (most, share) = (measured.rate(2).per_second, 100.0 * measured.ratio(0, 2));
        let figure = format!("{connections} connections, file audit: {work} {at}{}, /s", against(*at));
        report.rate(&figure, measured, &format!("{share:.0} % of {}", thousands(most)));
    }
}

fn add_database_rows(report: &mut Report, connections: u32, figures: &[Measured]) {
    for (Figure { work, at }, measured) in DATABASE.iter().zip(figures) {
        report.rate(&format!("{connections} connections, file audit: {work} {at}, /s"), measured, NONE);
    }
}

/// A note for figures in which the two systems give different consistency.
fn consistency(work: Work, at: Target) -> &'static str {
    match (work, at) {
        (Work::Read, Target::Follower(_)) => " (Conclave linearizable, OpenBao stale)",
        _ => NONE,
    }
}

/// A note for figures of a follower that are compared with OpenBao's leader.
pub fn against(at: Target) -> &'static str {
    if matches!(at, Target::Leader) { NONE } else { " (OpenBao: its leader)" }
}
