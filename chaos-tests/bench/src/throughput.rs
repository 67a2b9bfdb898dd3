//! Requests a second, at the leader and at followers, of both systems; then the ceilings.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::json;
use tempfile::TempDir;

use crate::arguments::Arguments;
use crate::bare_crypto::BareCrypto;
use crate::cluster::{Audit, Cluster};
use crate::cores::Cores;
use crate::database::PostgreSql;
use crate::load::{KEYS, Load, Prepared, Rate, VALUE_BYTES, Work};
use crate::report::Report;
use crate::{ceiling, say};

/// A kind of request, and the node that receives it.
pub struct Figure {
    pub work: Work,
    pub at: At,
}

#[derive(Clone, Copy)]
pub enum At {
    Leader,
    Follower(usize),
}

pub const fn figure(work: Work, at: At) -> Figure {
    Figure { work, at }
}

/// Measured without an audit log.
pub const SECRETS: [Figure; 5] = [
    figure(Work::Read, At::Leader),
    figure(Work::Read, At::Follower(0)),
    figure(Work::Read, At::Follower(1)),
    figure(Work::Write, At::Leader),
    figure(Work::Write, At::Follower(0)),
];

/// Measured with an audit log.
pub const AUDITED: [Figure; 8] = [
    figure(Work::Read, At::Leader),
    figure(Work::Read, At::Follower(0)),
    figure(Work::Write, At::Leader),
    figure(Work::Write, At::Follower(0)),
    figure(Work::Lookup, At::Leader),
    figure(Work::Lookup, At::Follower(0)),
    figure(Work::Login, At::Leader),
    figure(Work::Login, At::Follower(0)),
];

/// Measured with an audit log, too.
pub const TRANSIT: [Figure; 8] = [
    figure(Work::Encrypt, At::Leader),
    figure(Work::Encrypt, At::Follower(0)),
    figure(Work::Decrypt, At::Leader),
    figure(Work::Decrypt, At::Follower(0)),
    figure(Work::Sign("ed25519"), At::Leader),
    figure(Work::Sign("ed25519"), At::Follower(0)),
    figure(Work::EncryptBatch, At::Leader),
    figure(Work::EncryptBatch, At::Follower(0)),
];

/// Measured with an audit log, too.
pub const DATABASE: [Figure; 4] = [
    figure(Work::DatabaseUser, At::Leader),
    figure(Work::DatabaseUser, At::Follower(0)),
    figure(Work::HashedDatabaseUser, At::Leader),
    figure(Work::HashedDatabaseUser, At::Follower(0)),
];

/// How long a system's turn is, in seconds: as short as wrk can do. A machine that is shared may be
/// half as fast a moment later, so no system has all its time at once, and rates are compared turn
/// by turn.
pub const TURN_SECONDS: u64 = 1;
/// The same for users of a database: the requests that are left at the end of a turn take a good part of a second.
const DATABASE_TURN_SECONDS: u64 = 3;

/// One figure: the rates of several systems, each measured in turns with the others.
pub struct Measured {
    /// For each system, the rates of its turns.
    pub rates: Vec<Vec<Rate>>,
}

impl Measured {
    /// Loads so many systems in turns. `load` gives one turn of a system.
    pub async fn in_turns(
        systems: usize,
        turns: u64,
        load: impl Fn(usize) -> anyhow::Result<Load>,
    ) -> anyhow::Result<Self> {
        let mut rates = vec![Vec::new(); systems];
        for turn in 0..turns {
            for number in order(systems, turn) {
                let load = load(number)?;
                let in_flight = f64::from(load.connections);
                let rate = load.run().await?;
                // The system still works on the requests that wrk has left: not in the next one's turn.
                tokio::time::sleep(Duration::from_secs_f64((in_flight / rate.per_second).min(1.0))).await;
                rates[number].push(rate);
            }
        }
        Ok(Self { rates })
    }

    /// The system's median turn, with the failures of all turns.
    pub fn rate(&self, system: usize) -> Rate {
        let mut turns = self.rates[system].clone();
        turns.sort_by(|one, other| one.per_second.total_cmp(&other.per_second));
        let failed = turns.iter().map(|turn| turn.failed).sum();
        Rate { failed, ..turns.swap_remove(turns.len() / 2) }
    }

    /// The ratio of this system's rate to another's: the median of the turns.
    pub fn ratio(&self, system: usize, other: usize) -> f64 {
        let turns = self.rates[system].iter().zip(&self.rates[other]);
        let mut ratios: Vec<f64> = turns.map(|(one, other)| one.per_second / other.per_second).collect();
        ratios.sort_by(f64::total_cmp);
        ratios[ratios.len() / 2]
    }
}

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
        report.throughput(connections, figures, &reads, writes);
    }
    Ok(())
}

/// The same with an audit log that records every request: one file a node, in both systems; and the
/// cost of the audit log in Conclave.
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
        report.audited(connections, figures);
    }
    Ok(())
}

/// Encryption as a service, with an audit log in both systems; beside a server that does nothing else.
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
        report.transit(connections, figures);
    }
    Ok(())
}

/// Users of one PostgreSQL, with an audit log in both systems.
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
        report.database(connections, figures);
    }
    Ok(())
}

/// The figures with each number of connections.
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

/// The order of the systems in this turn. The first, which the others are compared with, runs right
/// beside each of them; and no system always follows the same one, which may have left work behind.
fn order(systems: usize, turn: u64) -> Vec<usize> {
    let mut order: Vec<_> = (1..systems).collect();
    order.insert(order.len().min(1), 0);
    if turn % 2 == 1 {
        order.reverse();
    }
    order
}

/// A cluster or a bare server, with the data that the load asks for.
pub struct System<'c> {
    name: &'static str,
    /// With the node that leads it.
    cluster: Option<(&'c Cluster, usize)>,
    /// The leader's first. If it is the only one, it gets the load for followers too.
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

    /// Each of Conclave's nodes is compared with OpenBao's leader, which forwards nothing.
    pub fn always_at_leader(mut self) -> Self {
        self.addresses.truncate(1);
        self
    }

    /// One turn.
    fn load(&self, figure: &Figure, connections: u32, cores: Cores) -> anyhow::Result<Load> {
        let follower = match figure.at {
            At::Leader => None,
            At::Follower(number) => self.addresses.get(1 + number),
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

impl std::fmt::Display for At {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Leader => f.write_str("at the leader"),
            Self::Follower(number) => write!(f, "at follower {}", number + 1),
        }
    }
}

/// Every secret that the load reads exists before it starts.
pub async fn fill(cluster: &Cluster) -> anyhow::Result<()> {
    const AT_ONCE: u64 = 16;
    say(format_args!("{}: writing {KEYS} secrets to read", cluster.name));
    let leader = cluster.leader().await?;
    let body = json!({"data": {"value": "x".repeat(VALUE_BYTES)}});
    let secret = move |key| (format!("secret/data/bench/{key}"), body.clone());
    let filled = cluster.put_many(leader, AT_ONCE, KEYS.into(), secret).await;
    filled.context("cannot write the secrets to read")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(all: &[(f64, u64)]) -> Vec<Rate> {
        let rate =
            |&(per_second, failed)| Rate { per_second, median: "1ms".into(), p99: "1ms".into(), failed };
        all.iter().map(rate).collect()
    }

    #[test]
    fn the_first_system_has_its_turn_beside_each_other_one() {
        assert_eq!([order(2, 0), order(2, 1)], [[1, 0], [0, 1]]);
        assert_eq!([order(3, 0), order(3, 1), order(3, 2)], [[1, 0, 2], [2, 0, 1], [1, 0, 2]]);
    }

    #[test]
    fn the_turn_in_the_middle_counts_and_failures_of_all() {
        // The machine was half as fast in the second turn.
        let rates =
            vec![rates(&[(90.0, 0), (40.0, 2), (100.0, 0)]), rates(&[(10.0, 0), (5.0, 0), (10.0, 0)])];
        let measured = Measured { rates };
        assert_eq!((measured.rate(0).per_second, measured.rate(0).failed), (90.0, 2));
        assert_eq!(measured.ratio(0, 1), 9.0);
    }
}
