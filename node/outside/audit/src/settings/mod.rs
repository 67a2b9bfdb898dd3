//! The settings of audit devices, and their form in the configuration file. `settings/options.rs` parses the
//! settings of devices that were enabled through the API.

mod filter;
mod headers;
pub mod options;
mod rotation;
mod syslog;

use std::io;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use conclave_api::system::{AuditDeviceType as Type, AuditStream as Stream};
use conclave_tls::Roots;
use serde::Deserialize;

pub use self::filter::Filter;
pub use self::headers::DeviceHeaders;
pub use self::rotation::{BYTES_MIN as ROTATE_BYTES_MIN, Rotation};
pub use self::syslog::SyslogSender;

/// How long a request waits for a device by default, in milliseconds.
const LIMIT_MS: u64 = 2_000;
/// The default time limit of a file device, in milliseconds. It is longer, because a record may have to wait
/// for a slow sync that is under way, and then for its own sync.
const FILE_LIMIT_MS: u64 = 5_000;
const LIMIT_MS_MAX: u64 = 60_000;
/// Longest name of a device, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of configured devices. Each device has its own thread.
const DEVICES_MAX: usize = 16;
/// The name of the device that `audit_file` sets up.
const FILE_DEVICE: &str = "file";
/// The name of the device that records while no other file does, and the name of its file.
pub const BUILT_IN: &str = "built-in";
const BUILT_IN_FILE: &str = "built-in.jsonl";
/// How long a request waits for the built-in device before it goes on without its record.
const BUILT_IN_LIMIT: Duration = Duration::from_secs(1);
/// The default folder of the audit logs, inside the data directory.
const FOLDER: &str = "audit";
/// The default permissions of an audit file, for its owner alone. `GROUP_MODE` lets its group read it too.
pub const FILE_MODE: u32 = 0o600;
pub const GROUP_MODE: u32 = 0o640;

/// Where this system's syslog daemon listens.
pub const LOCAL_SYSLOG: &str = "/dev/log";
/// Default for the longest message to a syslog daemon, in bytes: rsyslog's default limit (`maxMessageSize`).
/// syslog-ng accepts 64 KiB (`log-msg-size`). Daemons truncate longer messages.
const MESSAGE_MAX_BYTES: usize = 8 * 1024;
const MESSAGE_MAX_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The bytes that a syslog message needs in addition to its record: the link of the hash chain, and the
/// syslog header.
const MESSAGE_HEAD_BYTES: usize = 1_024;
const SCHEMES: [&str; 4] = ["unix", "udp", "tcp", "tls"];

#[derive(Debug, thiserror::Error)]
#[error("audit: {0}")]
pub struct SettingsError(pub String);

/// The folders of the audit logs, and the devices.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    pub folder: PathBuf,
    /// Further folders in which a device that is enabled through the API may have its file.
    pub extra_folders: Vec<PathBuf>,
    /// The node's data directory, which may be on the same disk as the audit logs.
    pub data_dir: PathBuf,
    pub devices: Vec<DeviceSettings>,
    /// Whether the node has a [`BUILT_IN`] device.
    pub has_built_in: bool,
}

#[derive(Debug, Clone)]
pub struct DeviceSettings {
    pub name: String,
    pub required: bool,
    /// How long a request waits for the device at most.
    pub limit: Duration,
    pub target: Target,
    /// Selects the requests that the device records. With `None` it records all requests.
    pub filter: Option<Filter>,
}

impl DeviceSettings {
    /// Returns the settings of the built-in device. No operator has asked for it, so it must never stop a request:
    /// it is not required, and no request waits for a sync.
    pub(crate) fn built_in(folder: &Path) -> Self {
        let rotation = Rotation::by_disk(folder);
        Self {
            name: BUILT_IN.to_owned(),
            required: false,
            limit: BUILT_IN_LIMIT,
            target: Target::File { name: BUILT_IN_FILE.to_owned(), mode: FILE_MODE, sync: false, rotation },
            filter: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A file. With `sync`, records are synced to disk before their request continues.
    File {
        /// The name of a file in the audit folder, or the full path of a file in another folder.
        name: String,
        /// The file's permissions, as for `chmod`.
        mode: u32,
        sync: bool,
        rotation: Rotation,
    },
    Stream(Stream),
    Syslog {
        endpoint: Endpoint,
        sender: SyslogSender,
        message_max_bytes: usize,
    },
    Socket {
        endpoint: Endpoint,
    },
    /// An HTTP server. `authorities` is set if the URL uses TLS.
    Http {
        url: String,
        authorities: Option<Authorities>,
        headers: DeviceHeaders,
    },
}

impl Target {
    /// Returns Vault's name for this type of device.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::File { .. } | Self::Stream(_) => "file",
            Self::Syslog { .. } => "syslog",
            Self::Socket { .. } => "socket",
            Self::Http { .. } => "http",
        }
    }

    /// Returns the folder of the device's file, unless it is the audit folder. The device's head file is in
    /// the same folder.
    pub fn extra_folder(&self) -> Option<&Path> {
        let Self::File { name, .. } = self else { return None };
        Path::new(name).parent().filter(|folder| folder.is_absolute())
    }

    /// Returns the size of the longest record that the target accepts, in bytes. See
    /// [`Endpoint::record_bytes_max`].
    pub fn record_bytes_max(&self) -> usize {
        match self {
            Self::Syslog { endpoint, message_max_bytes, .. } => {
                endpoint.record_bytes_max().min(message_max_bytes - MESSAGE_HEAD_BYTES)
            }
            Self::Socket { endpoint } => endpoint.record_bytes_max(),
            Self::File { .. } | Self::Stream(_) | Self::Http { .. } => usize::MAX,
        }
    }
}

/// Where lines are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    Unix(PathBuf),
    Udp(String),
    Tcp(String),
    Tls { authority: String, authorities: Authorities },
}

impl Endpoint {
    /// The longest record that fits, in bytes, with room for the sender's header.
    pub fn record_bytes_max(&self) -> usize {
        match self {
            // Below Linux's default limit for one send on a socket (`net.core.wmem_default`, 212,992).
            Self::Unix(_) => 200_000,
            // Below the 65,507 bytes that fit into a datagram.
            Self::Udp(_) => 64_000,
            Self::Tcp(_) | Self::Tls { .. } => usize::MAX,
        }
    }
}

/// The certificate authorities that are trusted to sign the certificate of a device's receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorities {
    /// The authorities in this PEM file.
    File(PathBuf),
    /// The authorities in this PEM text.
    Text(String),
    /// The authorities that the node's operating system trusts.
    System,
}

impl Authorities {
    /// Loads the authorities' certificates. A file is read again on each call.
    pub fn roots(&self) -> io::Result<Roots> {
        let roots = match self {
            Self::File(path) => Roots::read(path),
            Self::Text(text) => Roots::from_pem(text.as_bytes()),
            // Read the certificates now, so that a check of the configuration notices a system that has none.
            Self::System => Roots::system().certificates().map(|_| Roots::system()),
        };
        roots.map_err(io::Error::other)
    }
}

/// One `[[audit]]` section of the configuration file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceSection {
    pub r#type: Type,
    /// The device's name. The default is the name of its type.
    pub name: Option<String>,
    /// A file's name in the audit folder, or `/dev/stdout`.
    pub path: Option<String>,
    /// The folder of the file, if it is not the audit folder.
    #[serde(skip)]
    pub extra_folder: Option<PathBuf>,
    /// The file's permissions: `0600`, or `0640` to let the server's group read the file.
    pub mode: Option<String>,
    /// `unix:/path`, `udp:host:port`, `tcp:host:port`, `tls:host:port`, or a URL for `http`. The default for
    /// `syslog` is this system's daemon. For `socket`, `host:port` means TCP.
    pub address: Option<String>,
    /// For TLS: a file on the node with the authorities to trust (PEM); by default those of its operating
    /// system.
    pub ca_file: Option<PathBuf>,
    /// The same authorities as text, which the API accepts instead of a file.
    #[serde(skip)]
    pub ca_pem: Option<String>,
    pub required: Option<bool>,
    /// Selects the requests that the device records. A device with a filter is never required.
    pub filter: Option<String>,
    pub limit_ms: Option<u64>,
    pub sync: Option<bool>,
    /// A file is rotated when it has this size, or when its first record has this age, such as `24h`.
    pub rotate_bytes: Option<u64>,
    pub rotate_duration: Option<String>,
    /// How many rotated files are kept.
    pub rotate_max_files: Option<usize>,
    /// The sender's name in `syslog`, by default `conclave`.
    pub tag: Option<String>,
    pub facility: Option<String>,
    /// The longest message that the syslog daemon takes: a longer record is written without its long parts.
    pub message_max_bytes: Option<usize>,
    /// The headers that an `http` device sends with its records.
    pub headers: Option<DeviceHeaders>,
}

impl Settings {
    /// Builds the settings from the configuration file: fills in defaults, and validates the devices. `file`
    /// is the setting `audit_file`, a shorthand for one required file device. `sections` has the `[[audit]]`
    /// sections.
    ///
    /// # Errors
    /// [`SettingsError`]: a setting is invalid, or two devices conflict.
    pub fn complete(
        folder: Option<PathBuf>,
        file: Option<String>,
        sections: Vec<DeviceSection>,
        data_dir: &Path,
    ) -> Result<Self, SettingsError> {
        let shorthand = file
            .map(|name| DeviceSection { path: Some(name), ..DeviceSection::new(Type::File, FILE_DEVICE) });
        let devices = shorthand.into_iter().chain(sections).map(DeviceSection::complete);
        let devices: Vec<_> = devices.collect::<Result<_, _>>()?;

        if devices.len() > DEVICES_MAX {
            return Err(SettingsError(format!("there can be at most {DEVICES_MAX} devices")));
        }
        for (index, device) in devices.iter().enumerate() {
            check_device(device, &devices[..index])?;
        }

        Ok(Self {
            folder: folder.unwrap_or_else(|| data_dir.join(FOLDER)),
            extra_folders: Vec::new(),
            data_dir: data_dir.to_owned(),
            devices,
            has_built_in: true,
        })
    }
}

impl DeviceSection {
    /// A device with defaults for all other settings.
    pub fn new(r#type: Type, name: &str) -> Self {
        Self {
            r#type,
            name: Some(name.to_owned()),
            path: None,
            extra_folder: None,
            mode: None,
            address: None,
            ca_file: None,
            ca_pem: None,
            required: None,
            filter: None,
            limit_ms: None,
            sync: None,
            rotate_bytes: None,
            rotate_duration: None,
            rotate_max_files: None,
            tag: None,
            facility: None,
            message_max_bytes: None,
            headers: None,
        }
    }

    /// Validates the section, and fills in the defaults.
    pub fn complete(self) -> Result<DeviceSettings, SettingsError> {
        let name = self.name.clone().unwrap_or_else(|| self.r#type.to_string());
        let limit_ms =
            self.limit_ms.unwrap_or(if matches!(self.r#type, Type::File) { FILE_LIMIT_MS } else { LIMIT_MS });
        if !(1..=LIMIT_MS_MAX).contains(&limit_ms) {
            return Err(fault(&name, &format!("limit_ms must be 1 to {LIMIT_MS_MAX}")));
        }

        let filter =
            self.filter.as_deref().map(Filter::parse).transpose().map_err(|error| fault(&name, &error))?;
        if filter.is_some() && self.required == Some(true) {
            return Err(fault(
                &name,
                "a device with a filter cannot be required: add another one without a filter",
            ));
        }

        Ok(DeviceSettings {
            required: self.required.unwrap_or(filter.is_none()),
            filter,
            limit: Duration::from_millis(limit_ms),
            target: self.target(&name)?,
            name,
        })
    }

    /// Returns the name of a setting that is set but does not apply to this type of device.
    fn inapplicable_setting(&self) -> Option<&'static str> {
        let is_file = self.r#type == Type::File;
        let is_syslog = self.r#type == Type::Syslog;
        let is_http = self.r#type == Type::Http;

        // Each row has a setting, whether it is set, and whether it applies to this type.
        let settings = [
            ("path", self.path.is_some(), is_file),
            ("mode", self.mode.is_some(), is_file),
            ("sync", self.sync.is_some(), is_file),
            ("rotate_bytes", self.rotate_bytes.is_some(), is_file),
            ("rotate_duration", self.rotate_duration.is_some(), is_file),
            ("rotate_max_files", self.rotate_max_files.is_some(), is_file),
            ("address", self.address.is_some(), !is_file),
            ("ca_file", self.ca_file.is_some(), !is_file),
            ("ca_pem", self.ca_pem.is_some(), !is_file),
            ("tag", self.tag.is_some(), is_syslog),
            ("facility", self.facility.is_some(), is_syslog),
            ("message_max_bytes", self.message_max_bytes.is_some(), is_syslog),
            ("headers", self.headers.is_some(), is_http),
        ];
        settings.into_iter().find(|(_, is_set, applies)| *is_set && !applies).map(|(name, ..)| name)
    }

    /// Returns the target of a `file` device: a file, or a standard stream. `name` is the device's name, for
    /// error messages.
    fn file_target(self, name: &str) -> Result<Target, SettingsError> {
        let mode = self.mode.as_deref().map_or(Some(FILE_MODE), file_mode);
        let mode =
            mode.ok_or_else(|| fault(name, "mode must be 0600, or 0640 for the server's group to read it"))?;
        let path = self
            .path
            .ok_or_else(|| fault(name, "path is not set: set it to the file's name in audit_dir"))?;
        let rotation =
            Rotation::new(self.rotate_bytes, self.rotate_duration.as_deref(), self.rotate_max_files)
                .map_err(|error| fault(name, &error))?;

        match Stream::named(&path) {
            Some(stream) if rotation == Rotation::default() => return Ok(Target::Stream(stream)),
            Some(_) => return Err(fault(name, "only a file can be rotated: remove rotate_*")),
            None => {}
        }

        // Names that end in `.head` are reserved for the devices' head files.
        if !is_plain_name(&path) || path.ends_with(".head") {
            return Err(fault(
                name,
                "path must be a plain file name, such as audit.log, which is created in audit_dir. For a \
                 file_path in another folder, name that folder in audit_extra_dirs of each node",
            ));
        }
        let name = self.extra_folder.unwrap_or_default().join(path).to_string_lossy().into_owned();
        Ok(Target::File { name, mode, sync: self.sync.unwrap_or(true), rotation })
    }

    /// Returns where the device writes its records. `name` is the device's name, for error messages.
    fn target(self, name: &str) -> Result<Target, SettingsError> {
        if let Some(setting) = self.inapplicable_setting() {
            return Err(fault(
                name,
                &format!("the setting {setting:?} does not apply to its type: remove it"),
            ));
        }
        if self.r#type == Type::File {
            return self.file_target(name);
        }

        let authorities = self.ca_file.map(Authorities::File).or(self.ca_pem.map(Authorities::Text));
        let sender =
            SyslogSender::new(self.facility.as_deref(), self.tag).map_err(|error| fault(name, &error))?;
        let address = match (self.address, self.r#type) {
            (Some(address), Type::Socket) if !has_scheme(&address) => format!("tcp:{address}"),
            (Some(address), _) => address,
            (None, Type::Syslog) => format!("unix:{LOCAL_SYSLOG}"),
            (None, Type::Http) => {
                return Err(fault(name, "address is not set: set it to the URL that receives the records"));
            }
            (None, _) => return Err(fault(name, "address is not set: set it, for example to host:port")),
        };

        if self.r#type == Type::Http {
            let authorities = http_authorities(name, &address, authorities)?;
            return Ok(Target::Http { url: address, authorities, headers: self.headers.unwrap_or_default() });
        }

        let endpoint = parse_endpoint(name, &address, authorities)?;
        let message_max_bytes = self.message_max_bytes.unwrap_or(MESSAGE_MAX_BYTES);
        if !(MESSAGE_MAX_BYTES..=MESSAGE_MAX_BYTES_MAX).contains(&message_max_bytes) {
            let bounds = format!("message_max_bytes must be {MESSAGE_MAX_BYTES} to {MESSAGE_MAX_BYTES_MAX}");
            return Err(fault(name, &bounds));
        }
        Ok(match self.r#type {
            Type::Syslog => Target::Syslog { endpoint, sender, message_max_bytes },
            _ => Target::Socket { endpoint },
        })
    }
}

/// Returns the certificate authorities of an `http` device, or `None` if its URL uses no TLS. `named` has the
/// authorities that the operator has set, if any.
fn http_authorities(
    name: &str,
    url: &str,
    named: Option<Authorities>,
) -> Result<Option<Authorities>, SettingsError> {
    match (url.split_once("://"), named) {
        (Some(("https", _)), named) => Ok(Some(named.unwrap_or(Authorities::System))),
        (Some(("http", _)), None) => Ok(None),
        (Some(("http", _)), Some(_)) => {
            Err(fault(name, "certificate authorities have no effect with http: use https"))
        }
        _ => Err(fault(name, "address must be a URL")),
    }
}

fn file_mode(text: &str) -> Option<u32> {
    match text.trim_start_matches('0') {
        "600" => Some(FILE_MODE),
        "640" => Some(GROUP_MODE),
        _ => None,
    }
}

/// Whether an address begins with a scheme. `tcp:514` does not: that is a host name and a port.
fn has_scheme(address: &str) -> bool {
    let (scheme, rest) = address.split_once(':').unwrap_or_default();
    SCHEMES.contains(&scheme) && rest.contains([':', '/'])
}

/// Parses the address of a `syslog` or `socket` device. `named` has the certificate authorities that the
/// operator has set, if any.
fn parse_endpoint(name: &str, address: &str, named: Option<Authorities>) -> Result<Endpoint, SettingsError> {
    let (scheme, rest) = address.split_once(':').unwrap_or((address, ""));
    let is_host = is_host_and_port(rest);
    match (scheme, named) {
        ("unix", None) if rest.starts_with('/') => Ok(Endpoint::Unix(rest.into())),
        ("udp", None) if is_host => Ok(Endpoint::Udp(rest.to_owned())),
        ("tcp", None) if is_host => Ok(Endpoint::Tcp(rest.to_owned())),
        ("tls", named) if is_host => {
            let authorities = named.unwrap_or(Authorities::System);
            Ok(Endpoint::Tls { authority: rest.to_owned(), authorities })
        }
        (_, Some(_)) => Err(fault(name, "only tls uses certificate authorities")),
        _ => Err(fault(
            name,
            "address must be unix:/path, udp:host:port, tcp:host:port or tls:host:port, with an IPv6 address \
             in brackets",
        )),
    }
}

fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    // An IPv6 address needs brackets, which separate its colons from the port's.
    let is_host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').is_some_and(|address| address.parse::<Ipv6Addr>().is_ok()),
        None => !host.is_empty() && !host.contains(':'),
    };
    is_host && port.parse::<u16>().is_ok()
}

/// Checks that a device has a valid name, and shares neither its name nor its file with a device in `before`.
pub fn check_device(device: &DeviceSettings, before: &[DeviceSettings]) -> Result<(), SettingsError> {
    let name = device.name.as_str();
    // The name is part of every record, of metrics and of a file's name.
    if !is_plain_name(name) {
        return Err(fault(
            name,
            "a name must be 1 to 64 letters, digits, '-', '_' or '.', and begin with a letter or a digit",
        ));
    }

    if name == BUILT_IN || before.iter().any(|other| other.name == name) {
        return Err(fault(name, "another device has this name"));
    }
    if let Target::File { name: path, .. } = &device.target {
        let has_same_file =
            |other: &DeviceSettings| matches!(&other.target, Target::File { name, .. } if name == path);
        if path == BUILT_IN_FILE || before.iter().any(has_same_file) {
            return Err(fault(name, "another device writes to the same file"));
        }
    }
    Ok(())
}

fn is_plain_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        && name.as_bytes()[0].is_ascii_alphanumeric()
}

/// Returns an error about the device `name`.
pub fn fault(name: &str, message: &str) -> SettingsError {
    SettingsError(format!("device \"{name}\": {message}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Deserialize)]
    struct File {
        audit: Vec<DeviceSection>,
    }

    fn settings(text: &str) -> Result<Settings, String> {
        let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
        Settings::complete(None, None, file.audit, Path::new("/d")).map_err(|error| error.to_string())
    }

    #[test]
    fn devices_are_required_unless_it_is_said_otherwise() {
        let text = "[[audit]]\ntype = 'file'\npath = 'a.log'\n[[audit]]\ntype = 'syslog'\naddress = 'unix:/dev/log'\n\
                    required = false\nlimit_ms = 50";
        let settings = settings(text).unwrap();
        assert_eq!(settings.folder, Path::new("/d/audit"));
        let [file, syslog] = &settings.devices[..] else { panic!("two devices") };
        assert!(file.required && !syslog.required);
        assert_eq!(
            file.target,
            Target::File {
                name: "a.log".to_owned(),
                mode: FILE_MODE,
                sync: true,
                rotation: Rotation::default()
            }
        );
        assert_eq!((syslog.name.as_str(), syslog.limit), ("syslog", Duration::from_millis(50)));
    }

    #[test]
    fn a_rotation_needs_a_sensible_size_or_age_and_a_filter_is_never_required() {
        let file = |more: &str| settings(&format!("[[audit]]\ntype = 'file'\npath = 'a.log'\n{more}"));
        let all = file("rotate_bytes = 100000\nrotate_duration = '1d'\nrotate_max_files = 3").unwrap();
        let Target::File { rotation, .. } = all.devices[0].target else { panic!("it is a file") };
        let age = Some(Duration::from_secs(86_400));
        assert_eq!(rotation, Rotation { is_by_disk: false, bytes: Some(100_000), age, files_max: Some(3) });
        assert!(!file("filter = 'operation == read'").unwrap().devices[0].required);
        for (more, words) in [
            ("rotate_bytes = 100", "at least 65536"),
            ("rotate_duration = 'daily'", "such as 24h"),
            ("rotate_duration = '5ms'", "one second"),
            ("rotate_max_files = 3", "no effect alone"),
            ("filter = 'operation == read'\nrequired = true", "cannot be required"),
        ] {
            assert!(file(more).unwrap_err().contains(words), "{more}");
        }
    }

    #[test]
    fn the_systems_own_daemon_needs_no_address_and_no_header_is_shown() {
        let text = "[[audit]]\ntype = 'syslog'\ntag = 'vault'\nfacility = 'LOCAL0'\n[[audit]]\ntype = 'http'\n\
                    address = 'https://h/'\nheaders = { Authorization = 'canary-5d1f' }";
        let all = settings(text).unwrap();
        let sender = SyslogSender::new(Some("local0"), Some("vault".to_owned())).unwrap();
        let endpoint = Endpoint::Unix("/dev/log".into());
        assert_eq!(all.devices[0].target, Target::Syslog { endpoint, sender, message_max_bytes: 8192 });
        let shown = format!("{all:?}");
        assert!(shown.contains("authorization") && !shown.contains("canary"), "{shown}");
        let message =
            settings(&text.replace("{ Authorization = 'canary-5d1f' }", "'canary-5d1f'")).unwrap_err();
        assert!(message.contains("must be a JSON object"), "{message}");
    }

    #[test]
    fn an_address_of_version_6_stands_in_brackets_wherever_one_is_given() {
        let endpoint = |address: &str| {
            let text = format!("[[audit]]\ntype = 'syslog'\naddress = '{address}'");
            match settings(&text).unwrap().devices.remove(0).target {
                Target::Syslog { endpoint, .. } => endpoint,
                other => panic!("{other:?}"),
            }
        };
        let authority = || "[::1]:6514".to_owned();
        assert_eq!(endpoint("udp:[::1]:6514"), Endpoint::Udp(authority()));
        assert_eq!(endpoint("tcp:[::1]:6514"), Endpoint::Tcp(authority()));
        let authorities = Authorities::System;
        assert_eq!(endpoint("tls:[::1]:6514"), Endpoint::Tls { authority: authority(), authorities });
        let url = "[[audit]]\ntype = 'http'\naddress = 'https://[::1]:6514/x'";
        assert!(matches!(&settings(url).unwrap().devices[0].target, Target::Http { .. }));
        for wrong in ["tls:::1:6514", "tls:[::1]", "tls:[::1:6514", "tls:[x]:6514", "udp:[]:1"] {
            let text = format!("[[audit]]\ntype = 'syslog'\naddress = '{wrong}'");
            assert!(settings(&text).unwrap_err().contains("host:port"), "{wrong}");
        }
    }

    #[test]
    fn the_short_way_is_one_required_file() {
        let settings =
            Settings::complete(None, Some("a.log".to_owned()), Vec::new(), Path::new("/d")).unwrap();
        assert!(settings.devices[0].required);
        assert!(Settings::complete(None, Some("../a".to_owned()), Vec::new(), Path::new("/d")).is_err());
    }

    #[test]
    fn a_file_lies_in_the_audit_folder_and_nowhere_else() {
        for path in ["/etc/x", "../x", "a/b", ".", "..", "", ".hidden", "file.head", "a\\u0000b"] {
            let message = settings(&format!("[[audit]]\ntype = 'file'\npath = \"{path}\"")).unwrap_err();
            assert!(message.contains("plain file name"), "{path}: {message}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, words) in [
            ("type = 'file'", "path is not set"),
            ("type = 'pipe'", "unknown variant"),
            ("type = 'file'\npath = 'a'\npaht = 'b'", "unknown field"),
            ("type = 'file'\npath = 'a'\naddress = 'tcp:a:1'", "does not apply"),
            ("type = 'socket'", "address is not set"),
            ("type = 'socket'\naddress = 'tcp:a:1'\ntag = 'a'", "does not apply"),
            ("type = 'syslog'\nheaders = {}", "does not apply"),
            ("type = 'syslog'\nfacility = 'x'", "facility must be"),
            ("type = 'syslog'\nmessage_max_bytes = 1024", "8192 to"),
            ("type = 'socket'\naddress = 'tcp:nowhere'", "host:port"),
            ("type = 'socket'\naddress = 'tpc:a:1'", "host:port"),
            ("type = 'syslog'\naddress = 'tcp:a:1'\nca_file = 'a.pem'", "only tls"),
            ("type = 'syslog'\naddress = 'tls:a:1'\nca_pem = 'a'", "unknown field"),
            ("type = 'http'\naddress = 'http://a'\nca_file = 'a.pem'", "use https"),
            ("type = 'http'\naddress = 'ftp://a'", "URL"),
            ("type = 'file'\npath = 'a'\nlimit_ms = 0", "limit_ms"),
            ("type = 'file'\npath = 'a'\nname = 'a b'", "name must be"),
            ("type = 'file'\npath = 'a'\n[[audit]]\ntype = 'file'\npath = 'b'", "has this name"),
            ("type = 'file'\npath = 'a'\n[[audit]]\ntype = 'file'\nname = 'c'\npath = 'a'", "same file"),
        ] {
            let message = settings(&format!("[[audit]]\n{text}")).unwrap_err();
            assert!(message.contains(words), "{text}: {message}");
        }
    }
}
