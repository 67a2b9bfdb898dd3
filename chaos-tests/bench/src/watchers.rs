//! Very many watchers of one secret at a follower: how soon each knows of a change, and what it costs to have them.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::StreamExt as _;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::arguments::Arguments;
use crate::cluster::{Audit, Cluster};
use crate::report::{NONE, Report, thousands};
use crate::say;

const WATCHERS: usize = 1_000;
const CHANGES: u64 = 100;
const PAUSE: Duration = Duration::from_millis(50);
const PATH: &str = "secret/data/bench/0";
/// How long it takes until the node's memory and tasks have settled.
const SETTLE: Duration = Duration::from_secs(3);
const LATEST: Duration = Duration::from_secs(10);

struct Watchers {
    watchers: usize,
    /// The time from sending a write until a watcher knows of it: the median, the 99th percentile and the
    /// longest.
    delay: [Duration; 3],
    /// The node's resident memory for each watcher.
    bytes_each: u64,
}

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Cluster::conclave(&arguments.conclave, Audit::File).await?;
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % cluster.nodes.len();
    let api = cluster.api(leader);
    api.put(PATH, &json!({"data": {"value": 0}})).await?;
    let rules = r#"path "secret/data/bench/*" { capabilities = ["read"] }
        path "sys/events/subscribe/*" { capabilities = ["read"] }"#;
    api.put("sys/policies/acl/watching", &json!({ "policy": rules })).await?;
    let token = api.put("auth/token/create", &json!({ "policies": ["watching"] })).await?.json()?;
    let token = token["auth"]["client_token"].as_str().context("no token was made")?.to_owned();

    say(format_args!("Conclave: {WATCHERS} watchers at a follower"));
    let node = &cluster.nodes[follower];
    let before = node.process.resident_bytes()?;
    let (told, mut arrived) = mpsc::channel(WATCHERS);
    let mut streams = Vec::new();
    for _ in 0..WATCHERS {
        streams.push(subscribe(&node.address, &token).await?);
    }
    tokio::time::sleep(SETTLE).await;
    let bytes_each = node.process.resident_bytes()?.saturating_sub(before) / WATCHERS as u64;

    for stream in streams {
        tokio::spawn(follow(stream, told.clone()));
    }
    let mut delays = Vec::new();
    for number in 1..=CHANGES {
        let began = Instant::now();
        api.put(PATH, &json!({"data": {"value": number}})).await?;
        for _ in 0..WATCHERS {
            let at = tokio::time::timeout(LATEST, arrived.recv()).await.context("a watcher was not told")?;
            delays.push(at.context("no watcher is left")?.duration_since(began));
        }
        tokio::time::sleep(PAUSE).await;
    }

    cluster.stop();
    delays.sort();
    let delay = [delays.len() / 2, delays.len() * 99 / 100, delays.len() - 1].map(|at| delays[at]);
    add_rows(report, &Watchers { watchers: WATCHERS, delay, bytes_each });
    Ok(())
}

type Stream = WebSocketStream<TcpStream>;

/// Subscribes to the secret's events by WebSocket, as Vault's clients do.
async fn subscribe(address: &str, token: &str) -> anyhow::Result<Stream> {
    let host = address.trim_start_matches("http://");
    let url = format!("ws://{host}/v1/sys/events/subscribe/*?path={PATH}");
    let mut request = url.into_client_request()?;
    request.headers_mut().insert("X-Vault-Token", token.parse()?);
    let (stream, _) = client_async(request, TcpStream::connect(host).await?).await?;
    Ok(stream)
}

/// Sends the arrival time of each event to `told`.
async fn follow(mut stream: Stream, told: mpsc::Sender<Instant>) {
    while let Some(Ok(message)) = stream.next().await {
        if message.is_text() && told.send(Instant::now()).await.is_err() {
            return;
        }
    }
}

fn add_rows(report: &mut Report, figures: &Watchers) {
    let of = format!("{} watchers of a secret at a follower", thousands(figures.watchers as f64));
    let mut own = |what: &str, value: String| {
        report.row([&format!("{of}: {what}"), &value, NONE, NONE, NONE]);
    };
    for (what, delay) in ["median", "p99", "longest"].into_iter().zip(figures.delay) {
        own(&format!("from a write to its event, {what}"), format!("{:.1} ms", delay.as_secs_f64() * 1000.0));
    }
    own("resident memory each", format!("{} KiB", figures.bytes_each / 1024));
}
