//! A flood: one user who sends requests as fast as possible on many connections, and ignores `Retry-After`.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use reqwest::Method;
use serde_json::json;
use tokio::sync::oneshot;

use crate::client::{Client, MOUNT, User};

const VALUE_BYTES: usize = 400_000;
/// The pause after a failed request. Without it, the flood would spin where nothing listens.
const PAUSE: Duration = Duration::from_millis(20);
/// The number of connections that [`Flood::shrink`] uses. It is small because the node may still hold the flood's
/// connections, and at its limit the node would also close those of the modest user, who has the same address.
const SHRINK_CONNECTIONS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Logins,
    /// Each connection overwrites a secret of its own.
    LargeWrites,
}

#[derive(Debug, Clone, Copy)]
pub struct Flood {
    pub load: Load,
    pub connections: usize,
    pub lasts: Duration,
    /// The flood ends early once this many requests were served, so that it does not fill a disk.
    pub served_max: u64,
}

#[derive(Debug, Default, Clone, Copy)]
pub struct Answers {
    pub served: u64,
    pub failed: u64,
}

impl Flood {
    /// Runs the flood on its own thread, so that other clients of this program do not queue behind it.
    pub async fn run(self, url: &str, user: &User) -> anyhow::Result<Answers> {
        let client = Client::new(url, user)?;
        let (sender, answers) = oneshot::channel();
        std::thread::Builder::new().name("flood".to_owned()).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            drop(sender.send(runtime.map(|runtime| runtime.block_on(self.send(&client)))));
        })?;
        Ok(answers.await.context("the flood panicked")??)
    }

    async fn send(self, client: &Client) -> Answers {
        let body = Bytes::from(json!({"value": "x".repeat(VALUE_BYTES)}).to_string());
        let (served, failed) = (Cell::new(0), Cell::new(0));

        let connection = async |number: usize| {
            while served.get() < self.served_max {
                let answer = match self.load {
                    Load::Logins => client.log_in().await,
                    Load::LargeWrites => client.call(Method::PUT, &path(number), body.clone()).await,
                };
                if answer.is_ok() {
                    served.set(served.get() + 1);
                } else {
                    failed.set(failed.get() + 1);
                    tokio::time::sleep(PAUSE).await;
                }
            }
        };

        drop(tokio::time::timeout(self.lasts, join_all((0..self.connections).map(&connection))).await);
        Answers { served: served.get(), failed: failed.get() }
    }

    /// Replaces the large values by small ones. Writes that fail are ignored.
    pub async fn shrink(self, url: &str, user: &User) -> anyhow::Result<()> {
        if self.load == Load::LargeWrites {
            let (client, body) = (Client::new(url, user)?, json!({"value": ""}));
            let replace = async |number: usize| drop(client.put(&path(number), &body).await);
            stream::iter(0..self.connections).for_each_concurrent(SHRINK_CONNECTIONS, replace).await;
        }
        Ok(())
    }
}

fn path(connection: usize) -> String {
    format!("{MOUNT}/{connection}")
}
