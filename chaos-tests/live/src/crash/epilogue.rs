//! Crashes that cannot happen while clients work: while a backup is restored, and while a cluster
//! is initialised.
//!
//! They run after everything has been read and judged, and check their own results.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use conclave_faults::Checker;
use conclave_faults::failpoint::Point;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Plan, Stage, Trigger};
use crate::cluster::{Cluster, Health, SNAPSHOT};
use crate::invariant::states;

const KEPT: &str = "secret/data/restore/kept";
const LATER: &str = "secret/data/restore/later";
const SHARES: u64 = 3;
const THRESHOLD: u64 = 2;
const POLL: Duration = Duration::from_millis(20);
/// How often a new node is asked for its health.
const POLLS_MAX: u32 = 1500;

/// The configuration of a node that founds a cluster by itself. A mount cannot be made twice, so a node whose
/// request took effect twice would never serve.
const FOUNDING: &str = r#"
seal "static" {
  current_key_id = "chaos"
  current_key = "0707070707070707070707070707070707070707070707070707070707070707"
}
initialize "first" {
  request "mount" {
    operation = "update"
    path = "sys/mounts/founded"
    data = { type = "kv" }
  }
}
"#;

/// Each kind of crash here may go on for the duration of the crashes under load, divided by this number.
const DURATION_DIVISOR: u32 = 8;

/// Crashes nodes at the fail points of restores and initialisation, at least once at each, and then as often
/// as at the other points. Returns the violations found afterwards. The cluster is unusable after this.
pub async fn play(cluster: &Cluster, plan: &mut Plan, lasts: Duration) -> Vec<String> {
    for wanted in [Trigger::Restore, Trigger::Init, Trigger::Found] {
        let began = Instant::now();
        for count in 0.. {
            let level = plan.lowest(|trigger| !trigger.needs_quiet());
            let behind = plan.lowest(|trigger| trigger == wanted) < level;
            let goes_on =
                count < plan.count(wanted) || (behind && began.elapsed() < lasts / DURATION_DIVISOR);
            if !goes_on {
                break;
            }

            let Some((row, way)) = plan.next(|trigger| trigger == wanted) else { break };
            let stage = plan.stage(cluster, row, way);
            let began = Instant::now();
            let played = match wanted {
                Trigger::Restore => stage.restore(count).await,
                Trigger::Found => stage.found().await,
                _ => stage.init().await,
            };
            match played {
                Ok(hit) => plan.note(&stage, hit, began.elapsed(), began.elapsed()),
                Err(error) => return vec![format!("{}: {error:#}", stage.after())],
            }
        }

        if wanted == Trigger::Restore {
            let states = states::compare(cluster).await;
            if !states.violations.is_empty() {
                return states.violations;
            }
        }
    }
    Vec::new()
}

impl Stage<'_> {
    /// Crashes the node during a restore, checks the state, and restores again. Returns whether the point was
    /// hit.
    async fn restore(&self, number: u64) -> anyhow::Result<bool> {
        let write = async |path: &str| {
            let body = json!({"data": {"value": number}});
            self.cluster.api(self.node).call(Method::POST, path, Some(&body)).await
        };

        // The backup has a secret, a token and a key.
        drop(
            self.cluster
                .api(self.node)
                .call(Method::DELETE, &LATER.replace("/data/", "/metadata/"), None)
                .await,
        );
        write(KEPT).await?;
        let api = self.cluster.api(self.node);
        let post = async |path: &str, body: &Value| api.call(Method::POST, path, Some(body)).await;
        let made = post("auth/token/create", &json!({})).await?;
        let token = json!({"token": made["auth"]["client_token"]});
        post("transit/keys/restore", &json!({})).await?;
        let backup = self.cluster.api(self.node).download(SNAPSHOT).await?;

        // A restore must undo this write, but neither the revocation nor the rotation.
        write(LATER).await?;
        post("auth/token/revoke", &token).await?;
        post("transit/keys/restore/rotate", &json!({})).await?;
        let made = post("transit/encrypt/restore", &json!({"plaintext": "YQ=="})).await?;
        let ciphertext = json!({"ciphertext": made["data"]["ciphertext"]});

        self.arm().await?;
        // There is no answer if the node ends.
        let (_lost, hit) = tokio::join!(api.restore_once(backup.clone()), self.ends());
        let hit = hit?;

        self.cluster.start(self.node, None)?;
        anyhow::ensure!(self.waits_for(self.node, Health::serves).await, "the node does not come back");
        for node in 0..self.cluster.nodes() {
            let kept = self.value_at(node, KEPT).await?;
            let right = kept == (200, json!(number));
            anyhow::ensure!(right, "node {node} answers {kept:?} for what is in both states");
            self.keeps_promises(node, &token, &ciphertext).await?;
        }

        let again = (self.node + 1) % self.cluster.nodes();
        let status = self.cluster.api(again).restore(&backup).await?;
        anyhow::ensure!(matches!(status, 200 | 204), "restoring again is answered with {status}");
        for node in 0..self.cluster.nodes() {
            let kept = self.value_at(node, KEPT).await?;
            let later = self.value_at(node, LATER).await?;
            anyhow::ensure!(
                kept == (200, json!(number)),
                "node {node} answers {kept:?} for what was restored"
            );
            anyhow::ensure!(
                later.0 == 404,
                "node {node} answers {later:?} for what the backup does not have"
            );
            self.keeps_promises(node, &token, &ciphertext).await?;
        }

        self.cluster.heal().await?;
        Ok(hit)
    }

    /// Checks that the token that was revoked after the backup stays revoked, and that the ciphertext still
    /// decrypts, although its key version was made after the backup.
    async fn keeps_promises(&self, node: usize, token: &Value, ciphertext: &Value) -> anyhow::Result<()> {
        let api = self.cluster.api(node);
        for (checker, path, body, wanted) in [
            (Checker::NeverRevived, "auth/token/lookup", token, 403),
            (Checker::NeverLost, "transit/decrypt/restore", ciphertext, 200),
        ] {
            let began = Instant::now();
            let status = loop {
                match api.ask(Method::POST, path, Some(body)).await {
                    Ok((status @ ..500, _)) => break status,
                    _ => anyhow::ensure!(
                        began.elapsed() < self.cluster.heal_max(),
                        "node {node} does not serve"
                    ),
                }
                tokio::time::sleep(POLL).await;
            };
            anyhow::ensure!(status == wanted, "{}: node {node} answers {path} with {status}", checker.name());
        }
        Ok(())
    }

    /// Crashes an empty node during `sys/init`, and checks that it can be initialised afterwards. Returns
    /// whether the point was hit.
    async fn init(&self) -> anyhow::Result<bool> {
        for node in 0..self.cluster.nodes() {
            self.cluster.kill(node).await?;
        }
        self.cluster.wipe(self.node).await?;
        self.arm().await?;
        self.cluster.start(self.node, None)?;
        self.await_health(|health| health == Health::NotInitialized).await?;

        let (lost, hit) = tokio::join!(self.ask_init(), self.ends());
        let hit = hit?;
        anyhow::ensure!(lost.is_err() || !hit, "a node that ended has answered");

        self.cluster.start(self.node, None)?;
        self.await_health(|health| matches!(health, Health::NotInitialized | Health::Sealed)).await?;
        let (status, answer) = self.ask_init().await?;
        if status == 400 {
            // The keys were lost with the answer. That is allowed only if the records were committed before
            // the crash.
            anyhow::ensure!(self.point == Point::InitCommitted, "it says that it is initialised");
            return Ok(hit);
        }

        anyhow::ensure!(status == 200, "init again is answered with {status}");
        let shares = answer["keys_base64"].as_array().context("init gave no shares")?;
        for share in shares.iter().filter_map(Value::as_str).take(THRESHOLD as usize) {
            let body = json!({ "key": share });
            self.cluster.api(self.node).call(Method::PUT, "sys/unseal", Some(&body)).await?;
        }
        self.await_health(|health| health == Health::Leads).await?;
        Ok(hit)
    }

    /// Crashes an empty node while it founds a cluster from its configuration, and checks that it leads after
    /// a restart. Returns whether the point was hit.
    async fn found(&self) -> anyhow::Result<bool> {
        for node in 0..self.cluster.nodes() {
            self.cluster.kill(node).await?;
        }
        self.cluster.wipe(self.node).await?;
        self.arm().await?;
        let file = self.cluster.config_file(self.node);
        std::fs::write(&file, FOUNDING)?;

        self.cluster.start(self.node, None)?;
        let hit = self.ends().await?;
        self.cluster.start(self.node, None)?;
        let founded = self.await_health(|health| health == Health::Leads).await;
        std::fs::remove_file(file)?;
        founded.map(|()| hit)
    }

    async fn ask_init(&self) -> anyhow::Result<(u16, Value)> {
        let body = json!({"secret_shares": SHARES, "secret_threshold": THRESHOLD});
        self.cluster.founder(self.node).ask(Method::PUT, "sys/init", Some(&body)).await
    }

    async fn await_health(&self, good: impl Fn(Health) -> bool) -> anyhow::Result<()> {
        let mut health = Health::Away;
        for _ in 0..POLLS_MAX {
            health = self.cluster.api(self.node).health().await;
            if good(health) {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        anyhow::bail!("the node stays {health:?}")
    }
}
