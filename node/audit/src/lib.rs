//! The audit log: every request leaves a record before its effect and one before its answer (I9).
//!
//! ```text
//! service/audited.rs -> Devices::offer -> each device's queue -> its writer: chain, write, sync once for many
//! ```
//!
//! A device is a thread of its own with a bounded queue, so whatever it waits for, no request waits for it longer than
//! its limit. A request goes on as soon as one required device has taken its record, and fails if none has.

mod activity;
mod device;
mod file;
mod headers;
mod heads;
mod http;
mod lines;
mod queue;
mod records;
mod rotation;
pub mod search;
pub mod settings;
mod sink;
mod socket;
mod stream;
mod syslog;
mod timers;
pub mod verify;
mod wire;
mod writer;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use crate::settings::options;
pub use activity::{Activities, ClientActivity, Observed, Reads, RequestKind, Sender};
use arc_swap::ArcSwapOption;
use conclave_core::audit::{
    AuditedHeaders, AuditedRequest, DeviceTable, Enabled, LogHead, Salt, operation_name,
};
use conclave_kernel::{Barrier, Operation};
use conclave_runtime::clock::wall_clock_ns;
use device::Device;
pub use file::writable_folder;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
pub use queue::idle::before_sleep;
pub use records::Records;
use tokio::sync::oneshot;

use crate::settings::{DeviceSettings, Settings, SettingsError, check_device};

/// Why the audit log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("the audit device \"{device}\" cannot be used: {reason}")]
pub struct OpenError {
    device: String,
    reason: String,
}

/// No required device took a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotTaken;

/// The audit log of one node.
pub struct AuditLog {
    settings: Settings,
    node: String,
    /// The devices of the node's configuration.
    configured: Vec<Arc<Device>>,
    /// The devices that were enabled through the API, by accessor. Locked while devices are opened or
    /// dropped.
    enabled: Mutex<Vec<(String, Arc<Device>)>>,
    /// Revision of the device table that they were opened from.
    revision: AtomicU64,
    /// The index of the Raft log up to which the state has no newer table.
    checked_at: AtomicU64,
    /// `None`: there is no device.
    devices: ArcSwapOption<Devices>,
}

/// All devices of one node at one moment. A request writes all its records to the same ones.
pub struct Devices {
    list: Vec<Arc<Device>>,
    /// The request headers that records contain.
    headers: AuditedHeaders,
    /// A required device that is enabled cannot be opened here.
    lacking: bool,
}

/// Records that devices may not have written yet.
#[must_use]
pub struct Offered<'d> {
    /// The required devices, each with its answer if one is to come.
    waits: Vec<(&'d Device, Option<oneshot::Receiver<bool>>)>,
    /// At least one of them must write its records.
    is_required: bool,
}

/// The salts of some devices, in their order.
pub struct Salts {
    /// The devices that the salts belong to. Weak, so that a disabled device releases its audit log.
    devices: Weak<Devices>,
    list: Vec<Salt>,
}

impl AuditLog {
    /// # Errors
    /// [`OpenError`]: a device of the settings cannot be opened.
    pub fn open(settings: &Settings, node: &str) -> Result<Arc<Self>, OpenError> {
        let open = |device| Device::open(device, settings, node).map(Arc::new);
        let configured = settings.devices.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let audit_log = Self {
            settings: settings.clone(),
            node: node.to_owned(),
            configured,
            enabled: Mutex::default(),
            revision: AtomicU64::new(0),
            checked_at: AtomicU64::new(0),
            devices: ArcSwapOption::empty(),
        };
        audit_log.assemble(&[], false, AuditedHeaders::new());
        Ok(Arc::new(audit_log))
    }

    /// Whether the operator's file has a device of this name.
    pub fn is_configured(&self, name: &str) -> bool {
        self.settings.devices.iter().any(|device| device.name == name)
    }

    /// Whether the state at this index of the log has no newer table than the one that was adopted.
    pub fn is_checked_at(&self, index: u64) -> bool {
        self.checked_at.load(Ordering::Acquire) == index
    }

    pub fn set_checked_at(&self, index: u64) {
        self.checked_at.store(index, Ordering::Release);
    }

    /// The revision of the table that was adopted.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Opens a device that is to be enabled beside those of `table`, so that it is there when the state has it. One that is
    /// required must take a record first: else no request could be answered any more, not even the one that disables it.
    ///
    /// # Errors
    /// The reason, as a message for the client.
    pub async fn prepare(
        self: &Arc<Self>,
        enabled: Enabled,
        table: DeviceTable,
        probe: Records,
    ) -> Result<(), String> {
        let audit_log = Arc::clone(self);
        let accessor = enabled.accessor.clone();
        let open = move || {
            let mut before = audit_log.settings.devices.clone();
            before.extend(table.devices.iter().filter_map(|other| audit_log.settings_of(other).ok()));
            let settings = audit_log.settings_of(&enabled).map_err(|error| error.to_string())?;
            check_device(&settings, &before).map_err(|error| error.to_string())?;
            audit_log.open_device(&settings).map_err(|error| error.to_string())
        };
        let opened = tokio::task::spawn_blocking(open).await.unwrap_or_else(|error| Err(error.to_string()));
        let device = opened?;
        let taken = device.offer(probe);
        if device.is_required() && !device.await_taken(taken).await {
            let fault = device.fault().unwrap_or_else(|| "it did not answer in time".to_owned());
            return Err(format!("the audit device does not accept records: {fault}"));
        }
        self.enabled.lock().push((accessor, device));
        Ok(())
    }

    /// Uses the devices of the settings and of `table` from now on. One that cannot be opened is lacking, and tried again.
    pub async fn adopt(self: &Arc<Self>, table: DeviceTable) {
        let audit_log = Arc::clone(self);
        // Opening waits for files.
        let adopted = tokio::task::spawn_blocking(move || audit_log.adopt_now(&table)).await;
        if let Err(error) = adopted {
            tracing::error!(%error, "the enabled audit devices could not be opened");
        }
    }

    fn adopt_now(&self, table: &DeviceTable) {
        let mut opened = self.enabled.lock();
        if table.revision < self.revision() {
            return;
        }
        let mut lacking = false;
        let mut used: Vec<(String, Arc<Device>)> = Vec::new();
        for enabled in table.devices.iter().filter(|enabled| !self.is_configured(&enabled.name)) {
            if let Some(known) = opened.iter().find(|(accessor, _)| *accessor == enabled.accessor) {
                used.push(known.clone());
                continue;
            }
            let settings = self.settings_of(enabled);
            let required = settings.as_ref().map_or(true, |settings| settings.required);
            let device = settings.map_err(|error| error.to_string()).and_then(|settings| {
                // Each node's configuration may differ.
                check_device(&settings, &self.settings.devices).map_err(|error| error.to_string())?;
                self.open_device(&settings).map_err(|error| error.to_string())
            });
            match device {
                Ok(device) => used.push((enabled.accessor.clone(), device)),
                Err(error) => {
                    // Logged once, not at each retry.
                    if table.revision > self.revision() {
                        let device = enabled.name.as_str();
                        tracing::error!(device, error, "an enabled audit device cannot be used on this node");
                    }
                    lacking |= required;
                }
            }
        }
        *opened = used;
        self.assemble(&opened, lacking, table.headers.clone());
        self.revision.store(table.revision, Ordering::Release);
    }

    /// The options of a device that is enabled, without secrets.
    pub fn shown_options(enabled: &Enabled) -> BTreeMap<String, String> {
        options::shown(enabled)
    }

    /// The storage format since which all releases can open this device, unless all can or none.
    pub fn since_format(&self, enabled: &Enabled) -> Option<u32> {
        options::since_format(enabled, &self.settings_of(enabled).ok()?.target)
    }

    fn settings_of(&self, enabled: &Enabled) -> Result<DeviceSettings, SettingsError> {
        options::settings(enabled, &self.settings.folder, &self.settings.extra_folders)
    }

    fn open_device(&self, settings: &DeviceSettings) -> Result<Arc<Device>, OpenError> {
        Device::open(settings, &self.settings, &self.node).map(Arc::new)
    }

    fn assemble(&self, enabled: &[(String, Arc<Device>)], lacking: bool, headers: AuditedHeaders) {
        let mut list = self.configured.clone();
        list.extend(enabled.iter().map(|(_, device)| Arc::clone(device)));
        let some = !list.is_empty() || lacking;
        self.devices.store(some.then(|| Arc::new(Devices { list, headers, lacking })));
    }

    /// Whether an enabled device should be tried again.
    pub fn is_lacking(&self) -> bool {
        self.devices.load().as_ref().is_some_and(|devices| devices.lacking)
    }

    /// Whether this node can answer nothing that must be recorded: there are required devices, and none takes records.
    pub fn is_blocked(&self) -> bool {
        self.devices.load().as_ref().is_some_and(|devices| devices.are_blocked())
    }

    /// Offers a test record to required devices that fail: load balancers send this node no clients
    /// meanwhile, so no other record would show that a device works again.
    pub fn probe_failing(&self) {
        self.each(|device| {
            if device.is_required() && device.is_failing() {
                let request_id = uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
                let _nobody_waits = device.offer(probe(&request_id));
            }
        });
    }

    /// The devices, if there are any.
    pub fn devices(&self) -> Option<Arc<Devices>> {
        self.devices.load_full()
    }

    /// Where this node's audit files are.
    pub fn folder(&self) -> search::Folder {
        let mut folder = search::Folder { path: self.settings.folder.clone(), ..Default::default() };
        self.each(|device| {
            let Some(name) = device.file_name() else { return };
            folder.current.push(name.to_owned());
            folder.filtered.extend(device.has_filter().then(|| device.name().to_owned()));
        });
        folder
    }

    /// Has every device reopen its target: after a rotation.
    pub fn reopen(&self) {
        self.each(Device::reopen);
    }

    /// The head of each device's log. Saved elsewhere, they reveal a log that was rewritten or truncated.
    pub fn standings(&self) -> Vec<LogHead> {
        let mut standings = Vec::new();
        self.each(|device| standings.push(device.standing()));
        standings
    }

    /// Reads the gauges, just before they are written out.
    pub fn observe(&self) {
        self.each(Device::observe);
    }

    fn each(&self, visit: impl FnMut(&Device)) {
        if let Some(devices) = &*self.devices.load() {
            devices.list.iter().map(Arc::as_ref).for_each(visit);
        }
    }
}

impl Devices {
    /// Name and type of each device, and whether it is required, but not its target.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &'static str, bool)> {
        self.list.iter().map(|device| (device.name(), device.type_name(), device.is_required()))
    }

    fn are_blocked(&self) -> bool {
        let mut required = self.list.iter().filter(|device| device.is_required()).peekable();
        (self.lacking || required.peek().is_some()) && !required.any(|device| device.works())
    }

    /// How many devices there are.
    pub fn count(&self) -> usize {
        self.list.len()
    }

    /// The salts of these devices: from the cache, if it has them.
    pub fn salts(self: &Arc<Self>, barrier: &Barrier, cache: &ArcSwapOption<Salts>) -> Arc<Salts> {
        if let Some(salts) =
            cache.load_full().filter(|salts| Weak::as_ptr(&salts.devices) == Arc::as_ptr(self))
        {
            return salts;
        }
        let list = self.list.iter().map(|device| Salt::of_device(barrier, device.name())).collect();
        let salts = Arc::new(Salts { devices: Arc::downgrade(self), list });
        cache.store(Some(Arc::clone(&salts)));
        salts
    }

    /// Offers every device the records that `records` makes for it, given its position.
    pub fn offer(&self, mut records: impl FnMut(usize) -> Records) -> Offered<'_> {
        let required = self.list.iter().filter(|device| device.is_required()).count();
        let offered = self.list.iter().enumerate().map(|(position, device)| {
            let is_only = required == 1 && device.is_required();
            let offer = if is_only { Device::offer_as_only } else { Device::offer };
            let records = records(position);
            let taken = if device.wants(&records) { offer(device, records) } else { None };
            (&**device, taken)
        });
        let waits: Vec<_> = offered.filter(|(device, _)| device.is_required()).collect();
        Offered { is_required: self.lacking || !waits.is_empty(), waits }
    }
}

impl Offered<'_> {
    /// Waits until one device has taken its records.
    ///
    /// # Errors
    /// [`NotTaken`]: there are required devices, and none has taken them within its limit.
    pub async fn taken(self) -> Result<(), NotTaken> {
        let is_taken = !self.is_required
            || match <[_; 1]>::try_from(self.waits) {
                Ok([(device, taken)]) => device.await_taken(taken).await,
                Err(waits) => {
                    let waits = waits.into_iter().map(|(device, taken)| device.await_taken(taken));
                    waits.collect::<FuturesUnordered<_>>().any(|is_taken| async move { is_taken }).await
                }
            };
        if is_taken { Ok(()) } else { Err(NotTaken) }
    }
}

impl Salts {
    pub fn list(&self) -> &[Salt] {
        &self.list
    }
}

/// A test record, as Vault writes it when a device is enabled.
pub fn probe(request_id: &str) -> Records {
    let asked = AuditedRequest {
        id: request_id,
        operation: operation_name(Operation::Write),
        path: "sys/audit/test",
        ..AuditedRequest::default()
    };
    Records::of(|out| asked.write(None).request(wall_clock_ns(), None, out))
}

#[cfg(test)]
mod enabled_tests;
#[cfg(test)]
mod idle_tests;
#[cfg(test)]
mod restart_tests;
#[cfg(test)]
mod rotation_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
