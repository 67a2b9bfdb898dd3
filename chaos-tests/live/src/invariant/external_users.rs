//! After all faults, the users in the database are exactly the users with a lease, and the database accepts the
//! password that each node returns for the static role, which was rotated throughout the run.

use std::time::{Duration, Instant};

use conclave_faults::Checker;
use reqwest::Method;

use crate::agents::PROFILES;
use crate::cluster::Cluster;
use crate::database::{Database, Login, STATIC_ROLE};
use crate::node::name;

/// How long users and leases may differ. An unfinished creation is undone after a minute, and a failed
/// revocation is retried within ten minutes.
const SETTLED_MAX: Duration = Duration::from_secs(700);
const POLL: Duration = Duration::from_secs(1);
const ROLES: [&str; 3] = ["app", "brief", "crowd"];

/// Compares the database's users with the leases, and then revokes all leases. Returns the number of users
/// that were compared, and the violations. All nodes and the database must serve, and no client may send
/// requests meanwhile.
pub async fn check(cluster: &Cluster, database: &Database) -> anyhow::Result<(u64, Vec<String>)> {
    let mut violations = Vec::new();
    let began = Instant::now();
    let compared = loop {
        let users = database.users().await?.len();
        let leases = count_leases(cluster).await?;
        if users == leases {
            break users as u64;
        }
        if began.elapsed() > SETTLED_MAX {
            violations.push(format!("{}: {users} users for {leases} leases", Checker::ExternalUsers.name()));
            break 0;
        }
        tokio::time::sleep(POLL).await;
    };

    // Every node must return the static role's current password.
    for node in 0..cluster.nodes() {
        let path = format!("database/static-creds/{STATIC_ROLE}");
        let answer = cluster.api(node).call(Method::GET, &path, None).await?;
        let text = |field: &str| answer["data"][field].as_str().unwrap_or_default();
        let login = database.login(text("username"), text("password")).await;
        if login != Login::Accepted {
            let checker = Checker::ExternalUsers.name();
            violations.push(format!("{checker}: the static role's password at {}: {login:?}", name(node)));
        }
    }

    // Each user must belong to a lease, so revoking all leases must drop all users.
    cluster.api(0).call_within(SETTLED_MAX, Method::PUT, "sys/leases/revoke-prefix/database", None).await?;
    let began = Instant::now();
    loop {
        let users = database.users().await?;
        if users.is_empty() {
            return Ok((compared, violations));
        }
        if began.elapsed() > SETTLED_MAX {
            let checker = Checker::ExternalUsers.name();
            let some = &users[..users.len().min(5)];
            violations.push(format!("{checker}: {} users outlast all leases, such as {some:?}", users.len()));
            return Ok((compared, violations));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Counts the leases of database users, over all roles.
async fn count_leases(cluster: &Cluster) -> anyhow::Result<usize> {
    let mut count = 0;
    for role in ROLES.into_iter().chain(PROFILES.iter().map(|profile| profile.name)) {
        let path = format!("sys/leases/lookup/database/creds/{role}?list=true");
        let (status, answer) = cluster.api(0).ask(Method::GET, &path, None).await?;
        anyhow::ensure!(status == 200 || status == 404, "{path}: {status}: {}", answer["errors"]);
        count += answer["data"]["keys"].as_array().map_or(0, Vec::len);
    }
    Ok(count)
}
