//! `sys/audit`: audit devices.

use std::collections::BTreeMap;

use conclave_schema::{Choice, Object, OneOf, Request, Response};
use serde::Deserialize;

#[derive(Request)]
#[api(client)]
pub struct AuditDeviceRequest<'a> {
    /// Where the records go.
    #[api(required)]
    pub r#type: OneOf<AuditDeviceType>,
    /// The settings of that type, such as `file_path`.
    #[api(kind = Pairs)]
    pub options: Option<&'a Object>,
    /// What the device is for.
    pub description: String,
    // This field has no effect. In Vault it keeps a device from other clusters, not from other nodes.
    #[api(hidden)]
    pub local: bool,
}

/// Where a device sends its records. The configuration file has the same names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditDeviceType {
    File,
    Syslog,
    Socket,
    Http,
}

/// A standard stream that a file device can write to instead of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditStream {
    Stdout,
    Stderr,
}

impl AuditStream {
    /// Returns the stream that a path stands for. Such a path is never opened, because a container's pipe
    /// belongs to root.
    pub fn named(path: &str) -> Option<Self> {
        match path {
            "/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1" | "/proc/1/fd/1" => Some(Self::Stdout),
            "/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2" | "/proc/1/fd/2" => Some(Self::Stderr),
            _ => None,
        }
    }

    /// Like `named`, for the option `file_path`, which also accepts Vault's word `stdout`.
    pub fn of_file_path(path: &str) -> Option<Self> {
        if path == "stdout" { Some(Self::Stdout) } else { Self::named(path) }
    }
}

/// The audit devices, by path.
pub type AuditDevices = BTreeMap<String, AuditDevice>;

#[derive(Response)]
pub struct AuditDevice {
    pub r#type: OneOf<AuditDeviceType>,
    pub path: String,
    pub description: String,
    pub local: bool,
    pub options: BTreeMap<String, String>,
}
