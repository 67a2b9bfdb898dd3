//! `sys/audit`: audit devices.

use std::collections::BTreeMap;

use conclave_schema::{Object, Request, Response};

#[derive(Request)]
#[api(client)]
pub struct AuditDeviceRequest<'a> {
    /// Where the records go.
    #[api(required, choice = "file syslog socket http")]
    pub r#type: String,
    /// The settings of that type, such as `file_path`.
    #[api(kind = Pairs)]
    pub options: Option<&'a Object>,
    /// What the device is for.
    pub description: String,
    // It has no effect: in Vault it keeps a device from other clusters, not from other nodes.
    #[api(hidden)]
    pub local: bool,
}

/// By path.
pub type AuditDevices = BTreeMap<String, AuditDevice>;

#[derive(Response)]
pub struct AuditDevice {
    pub r#type: String,
    pub path: String,
    pub description: String,
    pub local: bool,
    pub options: BTreeMap<String, String>,
}
