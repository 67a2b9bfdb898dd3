//! The clouds' APIs beside Vault's, at one follower of one cluster, with TLS and an audit log.
//!
//! The load reads 10,000 secrets. Each request to AWS's API has a signature of its own, made before its turn.
//! One folder is then filled, to time all pages of `ListSecrets` against one LIST of the same names.
//!
//! The first page costs one LIST. AWS allows 100 secrets in a page, so the other pages follow one another.
//! They read each secret's metadata again, check the permissions and describe it, which a LIST does not.

use std::time::{Duration, Instant};

use anyhow::ensure;
use http::Method;
use serde_json::json;

use crate::arguments::Arguments;
use crate::aws::AwsClient;
use crate::bearer_reads::BearerReads;
use crate::cluster::Cluster;
use crate::cores::Cores;
use crate::load::{KEYS, Load, Prepared, Work, write_script_after};
use crate::measured::Measured;
use crate::report::{AS_DEPLOYED, NONE, Report, rate_cell, thousands};
use crate::say;
use crate::throughput::{TURN_SECONDS, fill};

const WRITES_AT_ONCE: u64 = 64;
const LIST_TIMEOUT: Duration = Duration::from_secs(120);
/// What the policy `bench` allows for reads, in IAM's language.
const IAM_POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
    "Action": "secretsmanager:GetSecretValue", "Resource": "arn:aws:secretsmanager:*:*:secret:bench/*"}]}"#;

/// A title, and a function that returns the Lua of a turn: the script's preamble, and the expression for
/// request number `n`.
type Reads<'a> = (&'static str, Box<dyn Fn() -> anyhow::Result<(String, String)> + 'a>);

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Cluster::as_deployed(&arguments.conclave).await?;
    fill(&cluster).await?;
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % cluster.nodes.len();
    measure_reads(arguments, &cluster, follower, report).await?;
    measure_lists(arguments, &cluster, follower, report).await?;
    cluster.expect_leader(leader).await?;
    cluster.stop();
    Ok(())
}

async fn measure_reads(
    arguments: &Arguments,
    cluster: &Cluster,
    follower: usize,
    report: &mut Report,
) -> anyhow::Result<()> {
    let token = cluster.application_token().await?;
    cluster.api(follower).put("sys/policies/acl/bench-iam", &json!({ "policy": IAM_POLICY })).await?;
    let aws = AwsClient::new(cluster, follower, "bench").await?;
    let aws_by_iam = AwsClient::new(cluster, follower, "bench-iam").await?;
    let others = BearerReads::prepare(cluster).await?;

    let all: Vec<Reads<'_>> = vec![
        ("AWS GetSecretValue, signature checked", Box::new(|| aws.reads())),
        ("AWS GetSecretValue, signature checked, policy in IAM's language", Box::new(|| aws_by_iam.reads())),
        ("Google AccessSecretVersion over REST, with a token", Box::new(|| Ok(others.google(false)))),
        (
            "Google AccessSecretVersion over REST, with a service account's JWT",
            Box::new(|| Ok(others.google(true))),
        ),
        ("Azure GetSecret", Box::new(|| Ok(others.azure()))),
    ];

    let (cores, connections, scripts) =
        (Cores::divide(true)?, arguments.first_connections(), tempfile::tempdir()?);
    for (title, lua) in all {
        let load = |number: usize| {
            let script = match number {
                0 => lua().and_then(|(before, request)| {
                    write_script_after(scripts.path(), &before, KEYS, &request)
                })?,
                _ => Work::Read.script(scripts.path(), &Prepared::default())?,
            };
            let (address, token) = (cluster.nodes[follower].address.clone(), token.clone());
            Ok(Load { address, token, script, connections, seconds: TURN_SECONDS, cores })
        };

        let measured = Measured::in_turns(2, arguments.seconds, load).await?;
        let [ours, plain] = [0, 1].map(|system| rate_cell(&measured.rate(system)));
        let share = format!("{:.0} % of the KV v2 read there ({plain})", 100.0 * measured.ratio(0, 1));
        say(format_args!("{title}: {ours} /s, {share}"));
        let figure = format!("{connections} connections, {AS_DEPLOYED}: {title}, at a follower, /s");
        report.row([&figure, &ours, NONE, NONE, &share]);
    }
    Ok(())
}

/// Compares `ListSecrets` with LIST. All secrets are in one folder, so that one LIST names them. Each listing
/// follows a write, so that it finds no cached names.
async fn measure_lists(
    arguments: &Arguments,
    cluster: &Cluster,
    follower: usize,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (api, first) = (cluster.api(follower), u64::from(KEYS));
    let secret = |number: u64| (format!("secret/data/bench/{number}"), json!({ "data": { "value": "x" } }));
    let total = arguments.questions.secrets.max(first + 1);
    say(format_args!("Conclave: writing up to {total} secrets to list"));
    let more = move |number| secret(first + number);
    cluster.put_many(cluster.leader().await?, WRITES_AT_ONCE, total - first - 1, more).await?;
    let policy = r#"path "secret/metadata/*" { capabilities = ["list", "read"] }"#;
    api.put("sys/policies/acl/bench-list", &json!({ "policy": policy })).await?;
    let aws = AwsClient::new(cluster, follower, "bench-list").await?;

    let began = Instant::now();
    let names =
        api.call_within(LIST_TIMEOUT, Method::from_bytes(b"LIST")?, "secret/metadata/bench/", None).await?;
    let one_list = began.elapsed();
    let listed = names.json()?["data"]["keys"].as_array().map_or(0, Vec::len) as u64;
    ensure!(listed == total - 1, "LIST names {listed} secrets");

    let (path, body) = secret(total - 1);
    api.put(&path, &body).await?;
    let began = Instant::now();
    let listed = aws.count_secrets(&api).await?;
    let all_pages = began.elapsed();
    ensure!(listed == total, "ListSecrets names {listed} secrets");

    let figure = format!(
        "{} secrets, {AS_DEPLOYED}: ListSecrets in pages of 100, at a follower",
        thousands(total as f64)
    );
    let times = all_pages.as_secs_f64() / one_list.as_secs_f64();
    let note = format!("{times:.1} times one LIST of their names ({} ms)", one_list.as_millis());
    say(format_args!("{figure}: {} ms, {note}", all_pages.as_millis()));
    report.row([&figure, &format!("{} ms", all_pages.as_millis()), NONE, NONE, &note]);
    Ok(())
}
