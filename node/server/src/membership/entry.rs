//! A node's addresses and certificate names: those of its settings, or else those of its entry in `retry_join`.
//!
//! The entry is the listed address at which the node finds itself. It is kept in a file, because a member
//! needs it before it can answer requests. Only an empty node creates that file, so a member that joined
//! under its host name keeps that address.
//!
//! The entry gives `api_addr` and a name in the certificate. Its host also gives `cluster_addr`, unless the cluster
//! port is bound to one address. A list of one entry counts only with `initialize` or `founding`, because it may name a
//! load balancer. A loopback address counts only if the list has several entries, and all are loopback addresses.

use std::io;

use conclave_faults::{Bug, planted};
use conclave_runtime::blocking::run_blocking;
use conclave_storage::durable;
use conclave_storage::types::Node as Address;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::config::Config;
use crate::membership::config::Target;

/// The file with the entry's URL. It is empty until the node has found its entry.
const ENTRY_FILE: &str = "listed-as";

pub struct OwnEntry {
    /// Whether this node takes its addresses from its `retry_join` entry. It does so if `ENTRY_FILE` exists.
    follows_list: bool,
    entry: Mutex<Option<Target>>,
    pub changed: Notify,
}

impl OwnEntry {
    pub(crate) fn open(config: &Config, is_member: bool) -> io::Result<Self> {
        let path = config.data_dir.join(ENTRY_FILE);
        if !is_member && config.formation.entries().next().is_some() {
            durable::write(&path, b"")?;
        } else if !is_member && path.exists() {
            durable::remove(&path)?;
        }

        let kept = durable::read(&path)?;
        let entry = kept.as_ref().and_then(|url| Target::at(str::from_utf8(url).ok()?).ok());
        let follows_list = kept.is_some() && !planted::is(Bug::OwnEntryIgnored);
        Ok(Self { follows_list, entry: Mutex::new(entry), changed: Notify::new() })
    }

    /// Updates the entry from the URLs at which this node has just found itself. The current entry stays if
    /// it is among them, or if none of them is a usable entry.
    pub fn note(&self, config: &Config, own_urls: &[&str]) -> io::Result<()> {
        let is_own = |entry: &Target| own_urls.contains(&entry.url());
        if !self.follows_list || self.entry.lock().as_ref().is_some_and(is_own) {
            return Ok(());
        }

        let Some(found) = config.formation.entries().find(|entry| is_own(entry)) else { return Ok(()) };
        run_blocking(|| durable::write(&config.data_dir.join(ENTRY_FILE), found.url().as_bytes()))?;
        *self.entry.lock() = Some(found.clone());
        self.changed.notify_one();
        tracing::info!(entry = found.url(), "this node has found its own entry in retry_join");
        Ok(())
    }

    pub fn is_missing(&self) -> bool {
        self.follows_list && self.entry.lock().is_none()
    }

    pub(crate) fn address(&self, config: &Config) -> Address {
        let entry = self.entry.lock();
        let formation = &config.formation;
        Address {
            name: config.node_name.clone(),
            zone: config.zone.clone(),
            suffrage: config.suffrage,
            key_pin: String::new(),
            api_addr: match &*entry {
                Some(entry) if formation.gives_api_addr => entry.url().to_owned(),
                _ => config.api_addr.clone(),
            },
            cluster_addr: match &*entry {
                Some(entry) if formation.gives_cluster_addr => entry.at_port(config.cluster_listen.port()),
                _ => config.cluster_addr.clone(),
            },
        }
    }

    pub(crate) fn certificate_names(&self, config: &Config) -> Vec<String> {
        certificate_names(config, self.entry.lock().iter())
    }
}

/// The names under which API clients may reach a node that is listed as one of `entries`.
pub(crate) fn certificate_names<'a>(
    config: &Config,
    entries: impl Iterator<Item = &'a Target>,
) -> Vec<String> {
    let mut names = vec![config.api_host().to_owned(), "localhost".to_owned(), "127.0.0.1".to_owned()];
    if config.formation.gives_api_addr {
        names.extend(entries.map(|entry| entry.host().to_owned()));
    }
    let bound = config.listeners.iter().map(|listener| listener.address.ip());
    names.extend(bound.filter(|address| !address.is_unspecified()).map(|address| address.to_string()));
    names.extend(config.tls_names.iter().cloned());
    names.push(config.node_name.clone());

    names.sort();
    names.dedup();
    names.retain(|name| name.parse::<std::net::IpAddr>().is_ok() || is_dns_name(name));
    names
}

fn is_dns_name(name: &str) -> bool {
    name.split('.').all(|label| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}
