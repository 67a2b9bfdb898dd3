//! Records which of the clusters that project files name the user has agreed to. Nothing is sent to such a
//! cluster before the user agrees.
//!
//! Each trusted cluster has a folder below `~/.config/conclave/clusters`, with its settings and the token of its login. The
//! folder's name is a hash of all settings that decide which server answers. So a project file with another
//! address or CA names another cluster, which has no token.
//!
//! The user's *home* is the cluster whose invitation they have accepted on a machine that knew no cluster. Commands use
//! it where nothing names another.

use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use conclave_proto::text_file;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::{self, HOME_VARIABLE};
use conclave_toolkit::project_file::{Cluster, ProjectFile};
use serde_json::json;

use crate::question::Person;
use crate::terminal;

const CLUSTERS: &str = "conclave/clusters";
const TOKEN: &str = "token";
/// A file with the name of the home's folder.
const HOME: &str = "conclave/home-cluster";
/// A project file that has only the cluster.
const SETTINGS: &str = "cluster.toml";

/// Returns the cluster's folder, which exists only if the user has agreed to the cluster.
fn folder(cluster: &Cluster) -> Result<PathBuf, Failure> {
    let base = platform::config_folder()
        .ok_or_else(|| Failure::local(format!("{HOME_VARIABLE} is not set: set it, or CONCLAVE_ADDR")))?;

    let mut addresses = cluster.addresses.clone();
    addresses.sort();
    let identity = json!([addresses, cluster.tls_server_name, cluster.ca_cert]).to_string();
    Ok(base.join(CLUSTERS).join(hex::encode(digest(&SHA256, identity.as_bytes()))))
}

pub fn token_path(cluster: &Cluster) -> Result<PathBuf, Failure> {
    Ok(folder(cluster)?.join(TOKEN))
}

/// Records that the user has agreed to `cluster`.
pub fn grant(cluster: &Cluster) -> Result<(), Failure> {
    let folder = folder(cluster)?;
    let settings = ProjectFile { project: None, cluster: Some(cluster.clone()) }.print();
    platform::create_private_folders(&folder)
        .and_then(|()| platform::write_private(&folder.join(SETTINGS), SETTINGS, settings.as_bytes()))
        .map_err(|error| Failure::local(format!("cannot create {}: {error}", folder.display())))
}

/// Returns the cluster that the user is logged in to, if there is exactly one.
pub fn only_login() -> Option<Cluster> {
    let entries = std::fs::read_dir(platform::config_folder()?.join(CLUSTERS)).ok()?;
    let with_token = entries.flatten().map(|entry| entry.path()).filter(|path| path.join(TOKEN).exists());
    let [only] = &Vec::from_iter(with_token)[..] else { return None };
    load(only)
}

fn load(path: &Path) -> Option<Cluster> {
    let cluster = ProjectFile::parse(&text_file::read(path.join(SETTINGS)).ok()?).ok()?.cluster?;
    (folder(&cluster).ok()? == path).then_some(cluster)
}

pub fn home() -> Option<Cluster> {
    let base = platform::config_folder()?;
    load(&base.join(CLUSTERS).join(text_file::read(base.join(HOME)).ok()?.trim()))
}

/// Makes `cluster` the user's home. They must have agreed to it.
pub fn set_home(cluster: &Cluster) -> Result<(), Failure> {
    let folder = folder(cluster)?;
    let path = platform::config_folder().unwrap_or_default().join(HOME);
    platform::write_private(&path, "home-cluster", folder.file_name().unwrap_or_default().as_encoded_bytes())
        .map_err(|error| Failure::local(format!("cannot write {}: {error}", path.display())))
}

/// Returns the fingerprint of a CA certificate, as a link has it.
pub fn fingerprint(ca_pem: &str) -> String {
    hex::encode(digest(&SHA256, ca_pem.as_bytes()))
}

/// Fails unless the user has agreed to `cluster`. `file` is the project file that names the cluster.
pub fn require(file: &Path, cluster: &Cluster) -> Result<(), Failure> {
    if folder(cluster)?.is_dir() {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{}\nNothing was sent to it. If it is yours, run 'conclave login' (without a terminal: with -trust), or set CONCLAVE_ADDR",
        description(file, cluster)
    )))
}

/// Asks a person at a terminal whether they trust `cluster`, if it is new, and records their agreement.
/// `agreed` is the flag `-trust`, which agrees without a question.
pub fn ask(file: &Path, cluster: &Cluster, agreed: bool) -> Result<(), Failure> {
    if !agreed {
        if folder(cluster)?.is_dir() {
            return grant(cluster);
        }
        let Some(person) = Person::at_standard_input() else {
            return Err(Failure::usage(format!(
                "{}\nNothing was sent to it. If it is yours, repeat the command with -trust, or set CONCLAVE_ADDR",
                description(file, cluster)
            )));
        };
        let question =
            format!("{}\nIt will get your password or token. Is it yours?", description(file, cluster));
        person.ask(&question)?;
    }
    grant(cluster)
}

fn description(file: &Path, cluster: &Cluster) -> String {
    let file = terminal::printable(&file.to_string_lossy());
    let mut lines = vec![format!("{file} names a cluster that is new on this machine, or has changed:")];
    for address in &cluster.addresses {
        lines
            .push(format!("{address}{}", if address.starts_with("http:") { " (not encrypted)" } else { "" }));
    }
    lines.extend(cluster.tls_server_name.iter().map(|name| format!("with a certificate for {name}")));
    if let Some(pem) = &cluster.ca_cert {
        lines.push(format!("with a CA of its own, SHA-256 {}", fingerprint(pem)));
    }
    lines.join("\n  ")
}
