//! One client uses up a node's connections, or all disks. The others must not notice.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{Effect, Fault, Scene, exercised_if};
use crate::cluster::{Api, OPEN_FILES_MAX};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MOUNT: &str = "filler";
const VALUE_BYTES: usize = 400_000;
/// The most writes that are tried, far more than fit on the disks.
const WRITES_MAX: usize = 3_000;
const NO_SPACE: u16 = 507;
/// The time after a purge within which the manual promises that writes succeed again.
const RECLAIMED: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct LeakConnections {
    met: bool,
    open: Vec<TcpStream>,
    opened: usize,
}

impl Fault for LeakConnections {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            self.met = scene.meets_its_aim().await;
            let url = scene.cluster.url(scene.node);
            for _ in 0..OPEN_FILES_MAX {
                let connecting = TcpStream::connect(url.trim_start_matches("http://"));
                let Ok(Ok(mut stream)) = timeout(CONNECT_TIMEOUT, connecting).await else { break };
                if stream.write_all(b"GET /v1/sys/health HTTP/1.1\r\nHost: node\r\n\r\n").await.is_ok() {
                    self.open.push(stream);
                }
                sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, _scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        self.opened = self.open.drain(..).count();
        async { Ok(()) }.boxed()
    }

    fn effects(&self, _scene: &Scene<'_>) -> Vec<Effect> {
        Vec::new()
    }

    fn exercised(&self) -> Result<(), String> {
        exercised_if(self.met, self.opened > OPEN_FILES_MAX * 7 / 8, "too few connections were opened")
    }
}

/// A writer goes on until it is refused. Then its secrets are purged, and it must be able to write again.
#[derive(Default)]
pub struct FillDisks {
    writer: Option<Api>,
}

fn large_value() -> Value {
    json!({ "value": "x".repeat(VALUE_BYTES) })
}

async fn mount(root: &Api) -> anyhow::Result<()> {
    root.call(Method::POST, &format!("sys/mounts/{MOUNT}"), Some(&json!({ "type": "kv" }))).await.map(drop)
}

async fn purge(root: &Api) -> anyhow::Result<()> {
    root.call(Method::DELETE, &format!("sys/mounts/{MOUNT}"), None).await?;
    root.call(Method::POST, &format!("sys/trash/purge/{MOUNT}"), Some(&json!({}))).await.map(drop)
}

impl Fault for FillDisks {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let (cluster, root) = (scene.cluster, scene.cluster.api(scene.node));
            scene.all().try_for_each(|node| cluster.disks.shrink(node))?;
            mount(&root).await?;

            let made = root.call(Method::POST, "auth/token/create", Some(&json!({ "ttl": "1h" }))).await?;
            let token = made["auth"]["client_token"].as_str().context("no token")?;
            let writer = self.writer.insert(root.with_token(token));

            for number in 0..WRITES_MAX {
                let answer =
                    writer.ask(Method::POST, &format!("{MOUNT}/{number}"), Some(&large_value())).await;
                if matches!(answer, Ok((NO_SPACE, _))) {
                    return Ok(());
                }
            }
            anyhow::bail!("no write was refused for lack of space")
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let root = scene.cluster.api(scene.node);
            let writer = self.writer.as_ref().context("the fault has not begun")?;
            purge(&root).await?;
            mount(&root).await?;

            let purged = Instant::now();
            while let Err(error) =
                writer.call(Method::POST, &format!("{MOUNT}/again"), Some(&large_value())).await
            {
                anyhow::ensure!(purged.elapsed() < RECLAIMED, "{RECLAIMED:?} after a purge: {error:#}");
                sleep(Duration::from_secs(1)).await;
            }

            purge(&root).await?;
            scene.all().try_for_each(|node| scene.cluster.disks.drain(node))
        }
        .boxed()
    }

    fn effects(&self, _scene: &Scene<'_>) -> Vec<Effect> {
        Vec::new()
    }

    /// Always counts the fault, because it has already failed the run if it did not happen as meant.
    fn exercised(&self) -> Result<(), String> {
        Ok(())
    }
}
