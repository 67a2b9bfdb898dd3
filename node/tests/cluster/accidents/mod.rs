//! Accidents that hit all nodes at once, or the only one. Where service stops, the tests type what the product has printed.

mod clients;
mod clocks;
mod copies;
mod copying_tools;
mod files;
mod jobs;
mod node_keys;
mod restores;

use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_server::certificates::{KeyOrigin, KeyPin};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::doctor::Shell;
use super::harness::{Cluster, eventually};

const SERVING: &[u16] = &[200, 429];

/// Runs a line of the shell in `folder`.
fn sh(folder: &Path, line: &str) {
    assert!(Command::new("sh").args(["-ec", line]).current_dir(folder).status().unwrap().success(), "{line}");
}

/// Replaces `to`.
fn copy(from: &Path, to: &Path) {
    sh(Path::new("/"), &format!("rm -rf '{1}'; cp -a '{0}' '{1}'", from.display(), to.display()));
}

/// Copies the directory of a running node, as a snapshot of its disk would.
pub fn snapshot(cluster: &Cluster, node: usize, name: &str) -> PathBuf {
    let path = cluster.dir.path().join(name);
    cluster.signal(node, Signal::STOP);
    copy(&cluster.nodes[node].data_dir, &path);
    cluster.signal(node, Signal::CONT);
    path
}

/// The key by which `node` knows `member`, once that is the one on the member's disk.
async fn pinned_key(cluster: &Cluster, node: usize, member: usize) -> KeyOrigin {
    let mut origin = KeyOrigin::default();
    eventually("the key is pinned", async || {
        let saved =
            std::fs::read_to_string(cluster.nodes[member].data_dir.join("tls/node.pem")).unwrap_or_default();
        origin = KeyPin::of_pem(&saved).map(|key| key.origin).unwrap_or_default();
        std::fs::read_to_string(cluster.nodes[node].data_dir.join("peers.json"))
            .unwrap()
            .contains(&origin.to_string())
    })
    .await;
    origin
}

/// A cluster whose nodes have replaced the keys with which they joined.
async fn settled(cluster: Cluster) -> Cluster {
    for node in 0..cluster.nodes.len() {
        pinned_key(&cluster, 0, node).await;
    }
    cluster
}

fn shell(cluster: &Cluster, node: usize) -> Shell {
    Shell::at(cluster, node, &cluster.root_token)
}

async fn health(cluster: &Cluster, node: usize) -> String {
    let answer = cluster.try_call(node, "GET", "sys/health", Value::Null, &[]).await;
    answer.map(|answer| answer.text).unwrap_or_default()
}

async fn wait_for_reason(cluster: &Cluster, node: usize, text: &str) {
    eventually(text, async || health(cluster, node).await.contains(text)).await;
}

/// Gives the key shares to a node that has been started, and waits until it serves.
pub async fn unseal(cluster: &Cluster, node: usize) {
    eventually("the node serves", async || {
        for key in &cluster.unseal_keys {
            let _not_up_yet = cluster.try_call(node, "PUT", "sys/unseal", json!({ "key": key }), &[]).await;
        }
        cluster.health(node).await.is_some_and(|status| SERVING.contains(&status))
    })
    .await;
}

/// Types the command that `doctor` prints for these stopped nodes. Returns the node that it recovers.
fn recover_as_advised(cluster: &Cluster, nodes: &[usize]) -> usize {
    let shell = shell(cluster, 0);
    let flag = |node: &usize| format!("-data-dir={}", cluster.nodes[*node].data_dir.display());
    let flags: Vec<_> = nodes.iter().map(flag).collect();
    let report = shell.run(&format!("conclave doctor {}", flags.join(" ")), 2);
    let command = report.lines().find(|line| line.contains("operator recover")).expect(&report);
    shell.run(command, 0);
    *nodes.iter().find(|node| command.contains(&flag(node))).expect(command)
}

fn folders_aside(cluster: &Cluster, node: usize) -> Vec<String> {
    conclave_server::recovery::aside::folders(&cluster.nodes[node].data_dir).unwrap()
}

async fn token(cluster: &Cluster) -> String {
    let created = cluster.call(0, "POST", "auth/token/create", json!({})).await.expect(200).json();
    created["auth"]["client_token"].as_str().unwrap().to_owned()
}

/// A secret that was written and a token that was revoked.
struct Acknowledged {
    name: String,
    revoked: String,
}

impl Acknowledged {
    async fn write(cluster: &Cluster, name: &str) -> Self {
        Self::revoking(cluster, name, token(cluster).await).await
    }

    async fn revoking(cluster: &Cluster, name: &str, revoked: String) -> Self {
        cluster.put(0, name, name).await.expect(200);
        cluster.call(0, "POST", "auth/token/revoke", json!({ "token": revoked })).await.expect(204);
        Self { name: name.to_owned(), revoked }
    }

    async fn check(&self, cluster: &Cluster, node: usize) {
        assert_eq!(cluster.get(node, &self.name).await.as_ref(), Some(&self.name));
        cluster.call_as(node, &self.revoked, "GET", "auth/token/lookup-self", Value::Null).await.expect(403);
    }
}
