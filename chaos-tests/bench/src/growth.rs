//! Operations that become slower with ten times as much data: lists of a folder, other requests
//! meanwhile, pages, one more policy, and background tasks that rewrite a whole mount.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use http::Method;
use serde_json::json;

use crate::arguments::Arguments;
use crate::cluster::{Audit, Cluster};
use crate::http::{Answer, Api};
use crate::report::{NONE, Report, thousands};
use crate::say;

const SIZES: [u64; 2] = [10_000, 100_000];
/// Secrets for each policy.
const SECRETS_PER_POLICY: u64 = 30;
/// Requests in flight while the data is written.
const AT_ONCE: u64 = 64;
/// Lists that are asked for at once.
const LISTS: usize = 16;
const PAGE_NAMES: usize = 1_000;
/// Pause between the reads that are measured meanwhile.
const PAUSE: Duration = Duration::from_millis(5);
/// A background task counts as done when nothing was written for this long.
const STILL: Duration = Duration::from_secs(1);
/// Log entries that may still be written in that time.
const STILL_ENTRIES: u64 = 3;
/// Longest wait for a list.
const LIST_MAX: Duration = Duration::from_secs(120);

/// Figures of one size.
struct Growth {
    secrets: u64,
    list: Duration,
    /// The longest that a read of another secret took at the same node while [`LISTS`] lists were made.
    longest_wait: Duration,
    pages: Duration,
    policies: u64,
    /// Writing one more policy.
    policy: Duration,
    /// Giving versions to all secrets of a KV v1 mount, and the longest read of one of them meanwhile.
    upgrade: Duration,
    upgrade_wait: Duration,
    /// Deleting the data of a disabled mount.
    clearing: Duration,
}

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Cluster::conclave(&arguments.conclave, Audit::Off).await?;
    let mut figures = Vec::new();
    for secrets in SIZES {
        say(format_args!("Conclave: a folder of {secrets} secrets"));
        figures.push(of_size(&cluster, secrets).await?);
    }
    cluster.stop();
    add_rows(report, &figures);
    Ok(())
}

async fn of_size(cluster: &Cluster, secrets: u64) -> anyhow::Result<Growth> {
    let leader = cluster.leader().await?;
    let api = cluster.api(leader);
    let folder = format!("folder-{secrets}");
    let secret = {
        let folder = folder.clone();
        move |number| (format!("secret/data/{folder}/name-{number}"), json!({"data": {"value": number}}))
    };
    cluster.put_many(leader, AT_ONCE, secrets, secret).await.context("cannot write the secrets")?;
    let policies = secrets / SECRETS_PER_POLICY;
    let policy = move |number| {
        let text = format!("path \"secret/data/team-{number}/*\" {{ capabilities = [\"read\"] }}");
        (format!("sys/policies/acl/of-{secrets}-{number}"), json!({ "policy": text }))
    };
    cluster.put_many(leader, AT_ONCE, policies, policy).await.context("cannot write the policies")?;

    let began = Instant::now();
    let (path, body) = policy(policies);
    api.put(&path, &body).await?;
    let policy = began.elapsed();

    let began = Instant::now();
    let listed = names(&list(&api, &folder, "").await?)?.len();
    let once = began.elapsed();
    anyhow::ensure!(listed as u64 == secrets, "{listed} of {secrets} names are listed");
    let longest_wait = wait_beside_lists(&api, &folder).await?;

    let began = Instant::now();
    page_through(&api, &folder, secrets).await?;
    let pages = began.elapsed();

    let mount = format!("plain-{secrets}");
    api.put(&format!("sys/mounts/{mount}"), &json!({ "type": "kv" })).await?;
    let plain = {
        let mount = mount.clone();
        move |number| (format!("{mount}/name-{number}"), json!({ "value": number }))
    };
    cluster
        .put_many(leader, AT_ONCE, secrets, plain)
        .await
        .context("cannot write secrets without versions")?;

    api.put(&format!("sys/mounts/{mount}/tune"), &json!({ "options": { "version": "2" } })).await?;
    let (upgrade, upgrade_wait) = background_work(&api, Some(&format!("{mount}/data/name-0"))).await?;

    api.call(Method::DELETE, &format!("sys/mounts/{mount}"), None).await?;
    let (clearing, _) = background_work(&api, None).await?;
    Ok(Growth { secrets, list: once, longest_wait, pages, policies, policy, upgrade, upgrade_wait, clearing })
}

/// Returns how long background tasks keep writing, and the longest time that reading `path` took meanwhile.
async fn background_work(api: &Api, path: Option<&str>) -> anyhow::Result<(Duration, Duration)> {
    let applied = async || {
        let leader = api.get("sys/leader").await?.json()?;
        leader["raft_applied_index"].as_u64().context("the node does not say what it has applied")
    };

    let began = Instant::now();
    let (mut last, mut changed) = (applied().await?, Instant::now());
    let mut longest = Duration::ZERO;
    while changed.elapsed() < STILL {
        if let Some(path) = path {
            let asked = Instant::now();
            let read = api.get(path).await?;
            anyhow::ensure!(read.status.is_success(), "a read is answered with {}", read.status);
            longest = longest.max(asked.elapsed());
        }
        tokio::time::sleep(PAUSE).await;
        let now = applied().await?;
        if now > last + STILL_ENTRIES {
            (last, changed) = (now, Instant::now());
        }
    }
    Ok((changed.duration_since(began), longest))
}

async fn list(api: &Api, folder: &str, page: &str) -> anyhow::Result<Answer> {
    let path = format!("secret/metadata/{folder}?list=true{page}");
    let answer = api.call_within(LIST_MAX, Method::GET, &path, None).await?;
    anyhow::ensure!(answer.status.is_success(), "a list is answered with {}", answer.status);
    Ok(answer)
}

fn names(answer: &Answer) -> anyhow::Result<Vec<String>> {
    let keys = answer.json()?["data"]["keys"].as_array().cloned().context("there is no list")?;
    Ok(keys.iter().filter_map(|name| name.as_str().map(str::to_owned)).collect())
}

async fn wait_beside_lists(api: &Api, folder: &str) -> anyhow::Result<Duration> {
    let lists = futures::future::try_join_all((0..LISTS).map(|_| list(api, folder, "")));
    let (_, longest) = api.longest_read(&format!("secret/data/{folder}/name-0"), lists).await?;
    Ok(longest)
}

async fn page_through(api: &Api, folder: &str, secrets: u64) -> anyhow::Result<()> {
    let (mut seen, mut after) = (0, String::new());
    while seen < secrets {
        let page = names(&list(api, folder, &format!("&limit={PAGE_NAMES}&after={after}")).await?)?;
        after = page.last().cloned().context("a page is empty")?;
        seen += page.len() as u64;
    }
    Ok(())
}

fn add_rows(report: &mut Report, figures: &[Growth]) {
    let ms = |time: Duration| format!("{} ms", thousands(time.as_secs_f64() * 1000.0));
    for figure in figures {
        let with = |what: &str| format!("a folder of {}: {what}", thousands(figure.secrets as f64));
        let mut own = |figure: &str, value: Duration| report.row([figure, &ms(value), NONE, NONE, NONE]);
        own(&with("a LIST"), figure.list);
        own(&with("longest read of a secret while 16 LISTs are made"), figure.longest_wait);
        own(&with("all of it in pages of 1,000"), figure.pages);
        let policies = thousands(figure.policies as f64);
        own(&format!("writing one policy beside {policies}"), figure.policy);
        let of = |what: &str| format!("{what} a mount of {}", thousands(figure.secrets as f64));
        own(&of("giving versions to"), figure.upgrade);
        own(&of("longest read meanwhile in"), figure.upgrade_wait);
        own(&of("clearing"), figure.clearing);
    }
}
