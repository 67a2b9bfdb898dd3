//! Restarts all nodes of a cluster that are not running, with their old settings.

use std::path::Path;

use conclave_toolkit::failure::Failure;

use super::Dev;
use super::api::{self, Health};
use super::bootstrap::{await_members, copy_authority};
use super::cluster_file::ClusterFile;
use super::process::{FirstStart, Servers};

pub async fn run(
    dev: &Dev,
    folder: &Path,
    mut file: ClusterFile,
    servers: &mut Servers,
) -> Result<ClusterFile, Failure> {
    check_same(dev, &file)?;

    for node in &mut file.nodes {
        if node.running_pid().is_none() {
            servers.start(node, &FirstStart::default())?;
        }
    }
    // The file is saved now, so that `--stop` finds the processes even if the rest fails.
    file.save(folder)?;

    unseal(&mut file, &dev.unseal_keys, servers).await?;
    let first = file.nodes.first().ok_or_else(|| Failure::local("cluster.json lists no nodes"))?;
    // Use the node's own CA certificate instead of the copy, because the CA may have been renewed before or during this start.
    let ca_cert = api::authority_of(first);
    api::wait_until(&format!("{} serves", first.id), &file.nodes, servers, async || {
        api::health(first, &ca_cert).await == Health::Serving
    })
    .await
    .map_err(with_rekey_hint)?;
    copy_authority(&ca_cert, folder, file.ca_cert.is_none())?;

    let client = api::client(first, &ca_cert, Some(&file.root_token))?;
    await_members(&file.nodes, &ca_cert, &client, servers).await?;
    Ok(file)
}

/// Refuses flags that contradict the settings that the cluster was created with.
fn check_same(dev: &Dev, file: &ClusterFile) -> Result<(), Failure> {
    let fault = |what: &str| {
        Err(Failure::usage(format!(
            "the folder contains a cluster with another {what}: omit the flag, or use another folder"
        )))
    };

    if dev.nodes.is_some_and(|nodes| usize::from(nodes) != file.nodes.len()) {
        return fault("number of nodes");
    }
    if !dev.zones.is_empty() && !file.nodes.iter().filter_map(|node| node.zone.as_ref()).eq(&dev.zones) {
        return fault("list of zones");
    }
    if dev.root_token.as_ref().is_some_and(|token| *token != file.root_token) {
        return fault("root token");
    }
    Ok(())
}

/// Unseals the nodes, unless a peer has done so. If a node refuses the stored keys and accepts `new_keys`,
/// those replace the stored keys in `file`.
async fn unseal(file: &mut ClusterFile, new_keys: &[String], servers: &mut Servers) -> Result<(), Failure> {
    // A node that has missed the rekey still needs the old keys.
    let stored_keys = file.unseal_keys.clone();
    let mut refusals = Vec::new();
    for node in &file.nodes {
        let ca_cert = api::authority_of(node);
        let mut health = Health::Unreachable;
        api::wait_until(&format!("{} answers", node.id), &file.nodes, servers, async || {
            health = api::health(node, &ca_cert).await;
            matches!(health, Health::Serving | Health::Sealed)
        })
        .await?;

        if health == Health::Sealed {
            let client = api::client(node, &ca_cert, None)?;
            let mut unsealed = api::unseal(&client, &stored_keys).await;
            if unsealed.is_err() && !new_keys.is_empty() {
                unsealed = api::unseal(&client, new_keys).await;
                if unsealed.is_ok() {
                    file.unseal_keys = new_keys.to_vec();
                }
            }
            refusals.extend(unsealed.err());
        }
    }

    // A node that waits to be readmitted accepts no keys, and its peers unseal it afterwards. So only a
    // refusal by all nodes is an error.
    let have_all_refused = refusals.len() == file.nodes.len();
    if have_all_refused && let Some(refusal) = refusals.pop() {
        return Err(with_rekey_hint(refusal));
    }
    Ok(())
}

fn with_rekey_hint(failure: Failure) -> Failure {
    failure.with_hint("After a rekey, give the new keys once: --unseal-keys=KEY,KEY,...")
}
