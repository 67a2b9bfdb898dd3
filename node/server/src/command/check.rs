//! `conclave server --check`: validates the settings and the files that they name.
//!
//! The check only reads. It takes no lock, binds no port and connects nowhere, so it can run beside the node.

use std::fmt::Display;
use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use conclave_system::backup_schedule::Destination;
use conclave_system::seal::join_token::JoinToken;
use rustix::fs::Access;
use serde_json::json;

use crate::audit::settings::{Authorities, DeviceSettings, Endpoint, Target};
use crate::audit::writable_folder;
use crate::certificates::{FileCertificate, IdentityStore};
use crate::config::listener::ListenerSettings;
use crate::config::{ApiTls, CheckFormat, Config, ConfigError};
use crate::node::upgrade;

/// The result of the check. Messages from `fail` and `warn` begin with their setting. Messages from loading the
/// configuration are kept as they are.
#[derive(Default)]
pub struct Verdict {
    /// Problems with which the node would not start, or a configured part would not work.
    errors: Vec<String>,
    warnings: Vec<String>,
}

impl Verdict {
    /// Checks a configuration. If it could not be loaded, that error is the only finding.
    pub fn check(loaded: Result<Config, ConfigError>) -> Self {
        let config = match loaded {
            Ok(config) => config,
            Err(error) => return Self { errors: vec![error.to_string()], ..Self::default() },
        };

        let mut verdict = Self { warnings: config.warnings.clone(), ..Self::default() };
        let is_member = verdict.check_data_dir(&config.data_dir);
        verdict.require("max_storage_format", upgrade::check_setting(&config));
        verdict.check_addresses(&config);

        // The host of `api_addr` is unknown here if it comes from the node's `retry_join` entry, because only
        // a running node finds that entry.
        let knows_host = !config.formation.gives_api_addr || config.formation.entries().next().is_none();
        for (index, listener) in config.listeners.iter().enumerate() {
            // `api_addr` leads to the first listener.
            let host = if index == 0 && knows_host { Some(config.api_host()) } else { None };
            verdict.check_certificate(listener, host);
        }

        if let Some(file) = &config.pid_file {
            verdict.require("pid_file", writable_file(file));
        }
        verdict.check_join(&config, is_member);
        verdict.require("timeouts", config.raft_options().config(config.node_name.as_str()));

        for seal in &config.seals {
            let setting =
                if seal.is_key_file() { "seal_key_file".to_owned() } else { format!("seal {}", seal.name()) };
            for (file, outcome) in seal.files() {
                verdict.require(&setting, outcome);
                verdict.warn_if_public(&setting, file);
            }
        }

        // Only audit devices need the folder. If no device is configured, a bad folder still gets a warning,
        // because a device can be enabled at any time.
        match writable_folder(&config.audit.folder) {
            Err(reason) if config.audit.devices.is_empty() => verdict.warn("audit_dir", reason),
            outcome => drop(verdict.require("audit_dir", outcome)),
        }
        for device in &config.audit.devices {
            verdict.check_audit_device(device, &config.audit.folder);
        }

        if let Some(backup) = config.backup.filter(|backup| matches!(backup.place, Destination::Local { .. }))
        {
            verdict.require("backup.path_prefix", writable_folder(Path::new(&backup.path_prefix)));
        }

        verdict
    }

    pub fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }

    pub fn render(&self, format: CheckFormat) -> String {
        let Self { errors, warnings } = self;
        let data = json!({ "valid": self.is_valid(), "errors": errors, "warnings": warnings });
        match format {
            CheckFormat::Json => return format!("{data:#}\n"),
            CheckFormat::Yaml => return conclave_toolkit::yaml::write(&data) + "\n",
            CheckFormat::Table => {}
        }

        let errors = errors.iter().map(|error| format!("Error: {error}\n"));
        let warnings = warnings.iter().map(|warning| format!("Warning: {warning}\n"));
        let result =
            format!("The configuration is {}.\n", if self.is_valid() { "valid" } else { "not valid" });
        errors.chain(warnings).chain([result]).collect()
    }

    fn fail(&mut self, setting: &str, reason: impl Display) {
        self.errors.push(format!("{setting}: {reason}"));
    }

    fn warn(&mut self, setting: &str, reason: impl Display) {
        self.warnings.push(format!("{setting}: {reason}"));
    }

    /// Returns the value of `outcome`, or records its error under `setting`.
    fn require<T>(&mut self, setting: &str, outcome: Result<T, impl Display>) -> Option<T> {
        outcome.map_err(|reason| self.fail(setting, reason)).ok()
    }

    /// Warns if every user may read the key in `file`.
    fn warn_if_public(&mut self, setting: &str, file: &Path) {
        if fs::metadata(file).is_ok_and(|status| status.permissions().mode() & 0o004 != 0) {
            self.warn(setting, format!("every user may read this key: chmod o-r {}", file.display()));
        }
    }

    /// Checks the data directory. Returns whether the node is a member of a cluster, or `None` if that is
    /// unknown.
    fn check_data_dir(&mut self, data_dir: &Path) -> Option<bool> {
        if fs::metadata(data_dir).is_ok_and(|status| status.uid() != rustix::process::geteuid().as_raw()) {
            let reason = "belongs to another user: run this check as the server's user, so that permissions are \
                checked correctly";
            self.warn("data_dir", format!("{} {reason}", data_dir.display()));
        }

        self.require("data_dir", writable_folder(data_dir))?;
        let identity = self.require("data_dir", IdentityStore::peek(data_dir))?;
        Some(identity.is_some_and(|identity| identity.peer().is_some()))
    }

    fn check_addresses(&mut self, config: &Config) {
        let collide = |one: SocketAddr, other: SocketAddr| {
            let covers = |all: SocketAddr, one: SocketAddr| {
                all.ip().is_unspecified() && (all.is_ipv6() || one.is_ipv4())
            };
            one.port() == other.port()
                && one.port() != 0
                && (one == other || covers(one, other) || covers(other, one))
        };

        for (index, listener) in config.listeners.iter().enumerate() {
            let api = listener.address;
            if collide(api, config.cluster_listen) {
                self.fail(
                    "cluster_listen",
                    format!("api_listen has the port {} too: choose another", api.port()),
                );
            }
            if config.listeners[..index].iter().any(|other| collide(api, other.address)) {
                self.fail("listener", format!("another listener also listens at {api}: choose another port"));
            }
            if listener.tls == ApiTls::Disabled && !api.ip().is_loopback() {
                self.warn("tls_disable", format!("tokens and secrets reach {api} unencrypted: enable TLS"));
            }
        }

        if config.tls != ApiTls::Disabled && config.api_addr.starts_with("http://") {
            self.warn("api_addr", "it begins with http://, and the API is served with TLS: use https://");
        }
    }

    /// Checks a listener's TLS files. `host` is the host of `api_addr`, if that address leads to this
    /// listener.
    fn check_certificate(&mut self, listener: &ListenerSettings, host: Option<&str>) {
        self.require("tls_client_ca_file", listener.handshake.verifier());
        let ApiTls::Files { certificate, key } = &listener.tls else { return };
        let Some(loaded) = self.require("tls_cert_file", FileCertificate::load(certificate, key)) else {
            return;
        };

        match loaded.warning() {
            Some(warning) if loaded.is_valid_now() => self.warn("tls_cert_file", warning),
            Some(warning) => self.fail("tls_cert_file", warning),
            None => {}
        }

        // This is only a warning, because clients may expect another name than the one that they connect to.
        if let Some(host) = host.filter(|host| !loaded.covers(host)) {
            let reason = format!("the certificate does not name {host}, the host of api_addr");
            self.warn("tls_cert_file", reason);
        }

        self.warn_if_public("tls_key_file", key);
    }

    /// Checks the settings for joining, if the node is new. A member does not need them to start.
    fn check_join(&mut self, config: &Config, is_member: Option<bool>) {
        let Some(join) = &config.join else { return };
        if is_member != Some(false) {
            return;
        }

        match &join.token {
            Some(token) => drop(self.require("join_token", JoinToken::parse(token.expose()))),
            None => self.warn("join_token", "it is not set, so this new node waits for 'conclave join'"),
        }
        if join.addr.starts_with("http://") && !matches!(config.tls, ApiTls::Disabled) {
            self.fail("join_addr", "it must begin with https://");
        }
    }

    fn check_audit_device(&mut self, device: &DeviceSettings, folder: &Path) {
        let setting = format!("audit device \"{}\"", device.name);
        if let Some(extra) = device.target.extra_folder() {
            self.require(&setting, writable_folder(extra));
        }
        let folder = device.target.extra_folder().unwrap_or(folder);
        self.require(&setting, writable_file(&folder.join(format!("{}.head", device.name))));

        let outcome = match &device.target {
            Target::File { name, .. } => writable_file(&folder.join(name)),
            Target::Stream(_) => Ok(()),
            Target::Http { authorities, .. } => authorities.as_ref().map_or(Ok(()), check_authorities),
            Target::Syslog { endpoint, .. } | Target::Socket { endpoint } => match endpoint {
                Endpoint::Tls { authorities, .. } => check_authorities(authorities),
                // The socket's daemon may start later.
                Endpoint::Unix(path) if !path.exists() => {
                    return self.warn(&setting, format!("there is no socket at {}", path.display()));
                }
                Endpoint::Unix(_) | Endpoint::Udp(_) | Endpoint::Tcp(_) => Ok(()),
            },
        };
        self.require(&setting, outcome);
    }
}

fn check_authorities(authorities: &Authorities) -> Result<(), String> {
    authorities.roots().map(drop).map_err(|error| format!("ca_file: {error}"))
}

/// Checks that `file` can be written. A missing file passes and a symbolic link fails, because audit devices
/// create their files and follow no links.
fn writable_file(file: &Path) -> Result<(), String> {
    let outcome = match file.symlink_metadata() {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(()),
        Ok(status) if !status.is_file() => return Err(format!("{} is not a regular file", file.display())),
        _ => rustix::fs::access(file, Access::READ_OK | Access::WRITE_OK),
    };
    outcome.map_err(|error| format!("cannot write to {}: {error}", file.display()))
}
