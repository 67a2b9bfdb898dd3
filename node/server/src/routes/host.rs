//! `sys/host-info`: figures about the machine that this node runs on.

use std::fs;
use std::path::Path;

use conclave_runtime::clock::wall_clock_ms;
use conclave_schema::Response;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Service};

#[derive(Response)]
pub struct HostInfo {
    timestamp: String,
    host: HostSystem,
    cpu: Vec<HostCpu>,
    /// In bytes.
    memory: HostMemory,
    /// The disk of the data directory, in bytes.
    disk: Option<Vec<HostDisk>>,
    state: Option<AppliedState>,
}

#[derive(Response)]
struct HostSystem {
    hostname: String,
    os: String,
    #[api(rename = "kernelVersion")]
    kernel_version: String,
    #[api(rename = "kernelArch")]
    kernel_arch: String,
    /// In seconds.
    uptime: Option<u64>,
}

#[derive(Response)]
struct HostCpu {
    cpu: usize,
    #[api(rename = "modelName")]
    model_name: String,
}

#[derive(Response)]
struct HostMemory {
    total: Option<u64>,
    available: Option<u64>,
    free: Option<u64>,
}

#[derive(Response)]
struct HostDisk {
    path: String,
    total: u64,
    free: u64,
}

#[derive(Response)]
struct AppliedState {
    applied_index: u64,
    hashes: Vec<StateHash>,
}

#[derive(Response)]
struct StateHash {
    index: u64,
    hash: String,
}

/// Handles `sys/host-info`: reports Linux's figures from `/proc`, and how far this node has applied the log.
pub async fn host_info(service: &Service) -> Result<Answer<HostInfo>, Failure> {
    let data_dir = service.node().config.data_dir.clone();
    let cluster = service.node().cluster();
    let measure = move || measure_host(&data_dir, cluster.as_deref());
    let data = tokio::task::spawn_blocking(measure).await.map_err(Failure::internal)?;
    Ok(Answer::data(&data, Shape::Envelope))
}

/// Collects the figures. This reads files, so it may block.
fn measure_host(data_dir: &Path, cluster: Option<&Cluster>) -> HostInfo {
    let uname = rustix::system::uname();
    let disk = rustix::fs::statvfs(data_dir).ok();

    HostInfo {
        timestamp: conclave_kernel::time::time_text(wall_clock_ms()),
        host: HostSystem {
            hostname: uname.nodename().to_string_lossy().into_owned(),
            os: "linux".to_owned(),
            kernel_version: uname.release().to_string_lossy().into_owned(),
            kernel_arch: uname.machine().to_string_lossy().into_owned(),
            uptime: first_number("/proc/uptime"),
        },
        cpu: cpus(),
        memory: memory(),
        disk: disk.map(|disk| {
            vec![HostDisk {
                path: data_dir.display().to_string(),
                total: disk.f_blocks * disk.f_frsize,
                free: disk.f_bavail * disk.f_frsize,
            }]
        }),
        state: cluster.map(state),
    }
}

/// Returns hashes of the state at indexes that all nodes pass, to be compared with those of other nodes at
/// the same index (I2).
fn state(cluster: &Cluster) -> AppliedState {
    let hashes = cluster.reader.state_hashes().unwrap_or_else(|error| {
        tracing::error!(%error, "the state's hashes cannot be read");
        Vec::new()
    });
    let hashes: Vec<_> =
        hashes.iter().map(|at| StateHash { index: at.index, hash: hex::encode(at.hash) }).collect();
    AppliedState { applied_index: cluster.reader.applied_index(), hashes }
}

fn first_number(path: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    text.split(|c: char| !c.is_ascii_digit()).find(|part| !part.is_empty())?.parse().ok()
}

fn cpus() -> Vec<HostCpu> {
    let text = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    text.lines()
        .filter_map(|line| line.strip_prefix("model name"))
        .enumerate()
        .map(|(cpu, rest)| HostCpu { cpu, model_name: rest.trim_start_matches([' ', '\t', ':']).to_owned() })
        .collect()
}

/// Reads `/proc/meminfo`, in bytes and under the names that Vault's clients know.
fn memory() -> HostMemory {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let bytes = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name))?;
        let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kib * 1024)
    };
    HostMemory { total: bytes("MemTotal:"), available: bytes("MemAvailable:"), free: bytes("MemFree:") }
}
