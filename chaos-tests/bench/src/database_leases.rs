//! Measures very many PostgreSQL users with leases. For both systems it reports their memory, and how fast
//! many leases are revoked that end at once. For Conclave it also reports whether a takeover takes longer.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::future::try_join_all;
use http::Method;
use serde_json::json;

use crate::arguments::Arguments;
use crate::cluster::{Audit, Cluster};
use crate::database::PostgreSql;
use crate::failover::{self, Failover};
use crate::http::Api;
use crate::report::{NONE, Report, mebibytes, thousands, times};
use crate::say;

/// Requests in flight.
const AT_ONCE: u64 = 32;
/// Kills of the leader in each cluster.
const KILLS: u32 = 5;
/// Connections that both systems have to a database, unless they are told otherwise.
const CONNECTIONS: u64 = 4;
/// How long all revocations may take.
const REVOKED_MAX: Duration = Duration::from_secs(600);
/// Pause between looks at the users that are left.
const PAUSE: Duration = Duration::from_millis(100);
/// Creates a user with a password hash that costs the database little, so that the figures are the systems'
/// own.
const CREATE: &str = r#"SET LOCAL password_encryption = 'md5'; CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"#;
const REVOKE: &str = r#"DROP OWNED BY "{{name}}"; DROP ROLE "{{name}}";"#;

struct DatabaseLeases {
    users: u64,
    /// Conclave, and OpenBao.
    systems: [System; 2],
    /// The number of leases that end at once.
    ended: u64,
    /// How long PostgreSQL alone takes for the statements that revoke as many users.
    bare: Duration,
    /// Conclave's takeovers without leases, and with all of them.
    takeover: [Failover; 2],
}

pub struct System {
    /// How long it took to make the users.
    pub made: Duration,
    /// The resident memory that the users added at the leader.
    pub memory_bytes: u64,
    pub revoked: Duration,
    pub longest_read: Duration,
}

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let (users, ended) = (arguments.users, arguments.users / 10);
    let empty = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let before = failover::measure(empty, KILLS).await?;

    let database = PostgreSql::start(arguments)?;
    let mut conclave = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let ours = measure_system(&conclave, &database, users, ended).await?;
    let bare = revoke_alone(&database, ended).await?;
    let after = failover::kill_repeatedly(&mut conclave, KILLS).await?;
    conclave.stop();
    drop(database);

    let database = PostgreSql::start(arguments)?;
    let openbao = Cluster::openbao(&arguments.bao(), Audit::File).await?;
    let theirs = measure_system(&openbao, &database, users, ended).await?;
    openbao.stop();

    let takeover = [before, after];
    add_rows(report, &DatabaseLeases { users, systems: [ours, theirs], ended, bare, takeover });
    Ok(())
}

async fn measure_system(
    cluster: &Cluster,
    database: &PostgreSql,
    users: u64,
    ended: u64,
) -> anyhow::Result<System> {
    let api = database.mount(cluster).await?;
    for role in ["kept", "ended"] {
        let role_of = json!({
            "db_name": "bench", "creation_statements": CREATE, "revocation_statements": REVOKE, "default_ttl": "24h",
        });
        api.put(&format!("database/roles/{role}"), &role_of).await?;
    }
    api.put("secret/data/bench/0", &json!({"data": {"value": "a"}})).await?;

    // The first users open the connections, and that cost is not counted.
    make_users(&api, "kept", AT_ONCE).await?;
    let leader = &cluster.nodes[cluster.leader().await?].process;
    let memory_before = leader.resident_bytes()?;
    say(format_args!("{}: {users} database users", cluster.name));
    let began = Instant::now();
    make_users(&api, "kept", users).await?;
    let made = began.elapsed();
    let memory_bytes = leader.resident_bytes()?.saturating_sub(memory_before);
    say(format_args!("{}: made within {made:.0?}; {ended} leases end at once", cluster.name));

    let client = database.connect().await?;
    let token = cluster.application_token().await?;
    make_users(&api.with_token(&token), "ended", ended).await?;
    let revoke = async {
        let began = Instant::now();
        // The leases end with the token that requested them. OpenBao answers when the last lease has ended.
        let body = json!({ "token": token });
        let answer = api.call_within(REVOKED_MAX, Method::PUT, "auth/token/revoke", Some(&body)).await?;
        anyhow::ensure!(answer.status.is_success(), "the token is not revoked: {}", answer.status);
        while count(&client, "%-ended-%").await? > 0 {
            anyhow::ensure!(began.elapsed() < REVOKED_MAX, "users are left after {REVOKED_MAX:?}");
            tokio::time::sleep(PAUSE).await;
        }
        Ok(began.elapsed())
    };
    let (revoked, longest_read) = api.longest_read("secret/data/bench/0", revoke).await?;
    say(format_args!("{}: revoked within {revoked:.1?}", cluster.name));
    Ok(System { made, memory_bytes, revoked, longest_read })
}

async fn make_users(api: &Api, role: &'static str, count: u64) -> anyhow::Result<()> {
    let request = move |_| (format!("database/creds/{role}"), None);
    api.many(AT_ONCE, count, request).await.context("cannot make the users")
}

async fn count(client: &tokio_postgres::Client, names: &str) -> anyhow::Result<i64> {
    let question = "SELECT count(*) FROM pg_roles WHERE rolname LIKE $1";
    Ok(client.query_one(question, &[&names]).await?.get(0))
}

/// Returns how long PostgreSQL alone takes to drop this many users with the role's statements.
async fn revoke_alone(database: &PostgreSql, users: u64) -> anyhow::Result<Duration> {
    say(format_args!("PostgreSQL alone: {users} users are dropped"));
    database.make_plain_users("bare", users).await?;
    let clients = try_join_all((0..CONNECTIONS).map(|_| database.connect())).await?;

    let began = Instant::now();
    let mut tasks = tokio::task::JoinSet::new();
    for (first, client) in (0..).zip(clients) {
        tasks.spawn(async move {
            for user in (first..users).step_by(CONNECTIONS as usize) {
                client.batch_execute(&REVOKE.replace("{{name}}", &format!("bare-{user}"))).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(began.elapsed())
}

/// Adds the rows for leases of database users in both systems.
fn add_rows(report: &mut Report, leases: &DatabaseLeases) {
    let [ours, theirs] = &leases.systems;
    let of = format!("{} leases of database users", thousands(leases.users as f64));
    let rate = |made: Duration| thousands(leases.users as f64 / made.as_secs_f64());
    let ratio = theirs.made.as_secs_f64() / ours.made.as_secs_f64();
    report.row([&format!("{of}: made, /s"), &rate(ours.made), &rate(theirs.made), &times(ratio), NONE]);

    #[expect(clippy::cast_precision_loss, reason = "far below 2^52 bytes")]
    let share = 100.0 * ours.memory_bytes as f64 / theirs.memory_bytes as f64;
    let [mine, other] = [ours, theirs].map(|system| mebibytes(system.memory_bytes));
    let share = format!("{share:.0} % of OpenBao's");
    report.row([&format!("{of}: resident memory they added, leader"), &mine, &other, &share, NONE]);

    let ended = thousands(leases.ended as f64);
    let rate = |time: Duration| leases.ended as f64 / time.as_secs_f64();
    let most = rate(leases.bare);
    let mut compare = |what: &str, mine: f64, other: f64, share: &str| {
        let ratio = times(mine / other);
        report.row([
            &format!("{ended} of them end at once: {what}"),
            &thousands(mine),
            &thousands(other),
            &ratio,
            share,
        ]);
    };
    let [mine, other] = [ours, theirs].map(|system| rate(system.revoked));
    compare("revoked, /s", mine, other, &format!("{:.0} % of {}", 100.0 * mine / most, thousands(most)));
    let [mine, other] = [ours, theirs].map(|system| format!("{} ms", system.longest_read.as_millis()));
    let figure = format!("{ended} of them end at once: longest KV read meanwhile");
    report.row([&figure, &mine, &other, NONE, NONE]);

    for (of, takeover) in ["0 leases of database users", &of].into_iter().zip(&leases.takeover) {
        report.takeover(of, takeover);
    }
}
