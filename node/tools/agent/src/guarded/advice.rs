//! What the user is told about guarded keys: where they work, which clients will miss the proxy, and what has failed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use conclave_cloud::Variables as Environment;
use conclave_proto::key_name;
use parking_lot::Mutex;

use super::keys::Key;

/// The programs that are Node.js, or that start it.
const NODE_PROGRAMS: [&str; 9] = ["node", "npm", "npx", "pnpm", "yarn", "tsx", "ts-node", "nodemon", "next"];
const CONTAINER_PROGRAMS: [&str; 4] = ["docker", "docker-compose", "podman", "podman-compose"];
/// The most kinds of failure that are remembered. Further kinds reach only the command.
const NOTICES_MAX: usize = 64;

/// Names the guarded keys, and warns if `program` is known to go around the proxy.
pub fn announce(keys: &[Key], program: &OsStr, earlier: &Environment) {
    for key in keys {
        let hosts = key_name::visible(&key.destination.shown_hosts());
        info!("Guarded: {} works only at {hosts}", key_name::shown(&key.name));
    }

    let name = Path::new(program).file_stem().unwrap_or_default().to_string_lossy().to_lowercase();
    if CONTAINER_PROGRAMS.contains(&name.as_str()) {
        warn!(
            "Warning: a container cannot reach the proxy of this run, so guarded keys do not work in it. Start 'conclave run' \
             inside the container, with a token from: conclave token create -project=PROJECT -env=ENV -access=read"
        );
    }
    if !NODE_PROGRAMS.contains(&name.as_str()) {
        return;
    }

    let node = if name == "node" { program } else { OsStr::new("node") };
    if let Some(version) = node_version(node, earlier).filter(|version| !uses_proxies(*version)) {
        warn!("Warning: {}", old_node_warning(keys, version));
    } else if keys.iter().any(|key| key.destination.preset == "stripe") {
        info!(
            "Stripe's SDK for Node.js needs this option for a guarded key: httpClient: Stripe.createFetchHttpClient()"
        );
    }
}

/// Returns the major and the minor version of Node.js.
fn node_version(node: &OsStr, earlier: &Environment) -> Option<(u32, u32)> {
    let mut command = Command::new(node);
    command.arg("--version").stdin(Stdio::null()).envs(earlier.get("PATH").map(|path| ("PATH", path)));
    let output = String::from_utf8(command.output().ok()?.stdout).ok()?;
    let mut numbers = output.strip_prefix('v')?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Whether both `fetch` and `https` of this version of Node.js obey `NODE_USE_ENV_PROXY`.
fn uses_proxies(version: (u32, u32)) -> bool {
    version >= (24, 5) || (version.0 == 22 && version.1 >= 21)
}

fn old_node_warning(keys: &[Key], (major, minor): (u32, u32)) -> String {
    let base_urls: BTreeSet<_> =
        keys.iter().filter_map(|key| key.destination.preset()?.base_url).map(|(name, _)| name).collect();
    let consequence = if base_urls.is_empty() {
        "it sends only the placeholders of guarded keys".to_owned()
    } else {
        format!("guarded keys work only in SDKs that read {}", key_name::list(base_urls))
    };
    format!(
        "Node.js {major}.{minor} ignores proxies, so {consequence}. For all clients, use Node.js 24.5 or later"
    )
}

/// Prints each kind of failure once, because clients repeat their requests.
#[derive(Default)]
pub struct Notices(Mutex<BTreeSet<String>>);

impl Notices {
    pub fn print_once(&self, kind: &str, message: &str) {
        let mut printed = self.0.lock();
        if printed.len() < NOTICES_MAX && printed.insert(kind.to_owned()) {
            warn!("conclave: {}", key_name::visible(message));
        }
    }

    /// Makes the next failure of this kind be printed again.
    pub fn forget(&self, kind: &str) {
        self.0.lock().remove(kind);
    }
}
