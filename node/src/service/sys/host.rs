//! The node's machine.

use std::fs;

use crate::envelope::Shape;
use conclave_runtime::clock::wall_clock_ms;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::service::Service;
use crate::service::answer::Answer;

/// `sys/host-info`: Linux's figures under `/proc`, and how far this node's state is.
pub async fn host_info(service: &Service) -> Result<Answer, Failure> {
    let data_dir = service.node().config.data_dir.clone();
    let cluster = service.node().cluster();
    let data = tokio::task::spawn_blocking(move || {
        let uname = rustix::system::uname();
        let disk = rustix::fs::statvfs(&data_dir).ok();
        json!({
            "timestamp": conclave_kernel::time::time_text(wall_clock_ms()),
            "host": {
                "hostname": uname.nodename().to_string_lossy(),
                "os": "linux",
                "kernelVersion": uname.release().to_string_lossy(),
                "kernelArch": uname.machine().to_string_lossy(),
                "uptime": first_number("/proc/uptime"),
            },
            "cpu": cpus(),
            "memory": memory(),
            "disk": disk.map(|disk| json!([{
                "path": data_dir.display().to_string(),
                "total": disk.f_blocks * disk.f_frsize,
                "free": disk.f_bavail * disk.f_frsize,
            }])),
            "state": cluster.map(|cluster| state(&cluster)),
        })
    })
    .await
    .map_err(Failure::internal)?;
    Ok(Answer::data(&data, Shape::Envelope))
}

/// Hashes of the state at indexes that all nodes pass, to be compared with other nodes' at the same index (I2).
fn state(cluster: &Cluster) -> Value {
    let hashes = cluster.reader.state_hashes().unwrap_or_else(|error| {
        tracing::error!(%error, "the state's hashes cannot be read");
        Vec::new()
    });
    let hashes: Vec<_> =
        hashes.iter().map(|at| json!({ "index": at.index, "hash": hex::encode(at.hash) })).collect();
    json!({ "applied_index": cluster.reader.applied_index(), "hashes": hashes })
}

fn first_number(path: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    text.split(|c: char| !c.is_ascii_digit()).find(|part| !part.is_empty())?.parse().ok()
}

fn cpus() -> Vec<Value> {
    let text = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    text.lines()
        .filter_map(|line| line.strip_prefix("model name"))
        .enumerate()
        .map(|(cpu, rest)| json!({ "cpu": cpu, "modelName": rest.trim_start_matches([' ', '\t', ':']) }))
        .collect()
}

/// `/proc/meminfo` in bytes, under the names that Vault's clients know.
fn memory() -> Value {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let bytes = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name))?;
        let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kib * 1024)
    };
    json!({ "total": bytes("MemTotal:"), "available": bytes("MemAvailable:"), "free": bytes("MemFree:") })
}
