//! Very many users of a PostgreSQL whose passwords are replaced each minute: is each on time, and do other requests wait?

use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use serde_json::json;

use crate::arguments::Arguments;
use crate::cluster::{Audit, Cluster};
use crate::database::PostgreSql;
use crate::report::{NONE, Report, thousands};
use crate::say;

const PERIOD: Duration = Duration::from_secs(60);
/// How long the roles are watched, long enough that each is rotated twice or more.
const WATCHED: Duration = Duration::from_secs(150);
/// Requests in flight.
const AT_ONCE: u64 = 32;
/// Rotates a password with a hash that costs the database little.
const ROTATE: &str =
    r#"SET LOCAL password_encryption = 'md5'; ALTER ROLE "{{name}}" PASSWORD '{{password}}';"#;

struct StaticRoles {
    roles: u64,
    period: Duration,
    rotations: usize,
    /// How long after its time a password was replaced: the median, and the longest.
    delay: [Duration; 2],
    longest_read: Duration,
}

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let roles = arguments.static_roles;
    let database = PostgreSql::start(arguments)?;
    database.make_plain_users("static", roles).await?;
    let cluster = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let api = database.mount(&cluster).await?;
    api.put("secret/data/bench/0", &json!({"data": {"value": "a"}})).await?;

    say(format_args!("Conclave: {roles} static roles"));
    let role = |number| {
        let body = json!({
            "db_name": "bench", "username": format!("static-{number}"), "rotation_statements": ROTATE,
            "rotation_period": PERIOD.as_secs(),
        });
        (format!("database/static-roles/role-{number}"), Some(body))
    };
    api.many(AT_ONCE, roles, role).await.context("cannot make the roles")?;

    say(format_args!("Conclave: rotates them for {} s", WATCHED.as_secs()));
    let wait = async {
        tokio::time::sleep(WATCHED).await;
        Ok(())
    };
    let ((), longest_read) = api.longest_read("secret/data/bench/0", wait).await?;

    let mut delays = Vec::new();
    for number in 0..roles {
        let told = api.get(&format!("database/static-roles/role-{number}")).await?.json()?;
        let times = told["data"]["rotations"].as_array().context("the role tells no rotations")?;
        let times = times.iter().map(|time| time.as_str().unwrap_or_default().parse::<Timestamp>());
        let times: Vec<Timestamp> = times.collect::<Result<_, _>>()?;
        anyhow::ensure!(times.len() > 2, "role {number} was rotated {} times", times.len());
        let between = times.windows(2).map(|pair| Duration::try_from(pair[1].duration_since(pair[0])));
        for between in between {
            delays.push(between?.saturating_sub(PERIOD));
        }
    }

    cluster.stop();
    delays.sort();
    let delay = [delays[delays.len() / 2], delays[delays.len() - 1]];
    let rotations = delays.len();
    add_rows(report, &StaticRoles { roles, period: PERIOD, rotations, delay, longest_read });
    Ok(())
}

fn add_rows(report: &mut Report, roles: &StaticRoles) {
    let of = format!(
        "{} static roles, each rotated every {} s",
        thousands(roles.roles as f64),
        roles.period.as_secs()
    );
    let mut own = |what: &str, value: String| {
        report.row([&format!("{of}: {what}"), &value, NONE, NONE, NONE]);
    };
    let ms = |time: Duration| format!("{} ms", thousands(time.as_secs_f64() * 1000.0));
    own("rotations that were watched", thousands(roles.rotations as f64));
    own("delay past due, median", ms(roles.delay[0]));
    own("delay past due, longest", ms(roles.delay[1]));
    own("longest KV read meanwhile", ms(roles.longest_read));
}
