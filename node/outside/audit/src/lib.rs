//! The audit log: every request to an audited route leaves a record before its effect and one before its answer
//! (I9).
//!
//! ```text
//! the request pipeline -> Devices::offer -> each device's queue -> its writer: chain, write, sync once for many
//! ```
//!
//! Each device has its own thread and a bounded queue. So even if a device hangs, no request waits for it
//! longer than the device's time limit. A request continues as soon as one required device has accepted its
//! record, and fails if none does.
//!
//! Once a device has been busy for longer than its limit, no request waits for it until it makes progress.
//!
//! While no file device records all requests, the *built-in* device does. Requests wait for it, but go on if it fails.
//! It never stands in for a required device.
//!
//! The API restricts file devices because of CVE-2025-6000, in which an audit device wrote an executable
//! file. A device on `stdout` shares it with the program's log, so a reader that stops reading blocks every
//! thread that logs.

mod activity;
mod device;
mod file;
mod heads;
mod http;
mod lines;
mod queue;
mod records;
mod room;
mod rotation;
pub mod search;
pub mod settings;
mod sink;
mod socket;
mod strangers;
mod syslog;
mod timers;
pub mod verify;
mod wire;
mod writer;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

pub use activity::{Activities, ClientActivity, Observed, Reads, RequestKind, Sender};
use arc_swap::ArcSwapOption;
use conclave_kernel::{Barrier, Operation, ResolvedPath};
use conclave_runtime::clock::wall_clock_ns;
use conclave_system::audit::{
    AuditedHeader, AuditedHeaders, AuditedRequest, DeviceTable, Enabled, LogHead, Salt, operation_name,
};
use device::Device;
pub use device::LimitedLog;
pub use file::writable_folder;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper::HeaderMap;
use parking_lot::Mutex;
pub use queue::idle::before_sleep;
pub use records::Records;
pub use room::reserve_bytes;
pub use rotation::{bytes_of_log, cut_at};
pub use strangers::{STRANGER_RECORD_BYTES_MAX, Strangers};
use tokio::sync::oneshot;

use crate::settings::{DeviceSettings, Rotation, Settings, SettingsError, check_device, options};

/// Why the audit log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("the audit device \"{device}\" cannot be used: {reason}")]
pub struct OpenError {
    device: String,
    reason: String,
}

/// The error that no required device accepted a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotTaken;

/// The audit log of one node.
pub struct AuditLog {
    settings: Settings,
    node: String,
    /// The devices of the node's configuration.
    configured: Vec<Arc<Device>>,
    /// The built-in device, once it could be opened. It stays open while another file records in its place.
    built_in: OnceLock<Arc<Device>>,
    /// The size that a log may have on the disk of the audit folder.
    log_bytes_max: u64,
    pub strangers: Strangers,
    /// The devices that were enabled through the API, by accessor. Locked while devices are opened or
    /// dropped.
    enabled: Mutex<Vec<(String, Arc<Device>)>>,
    /// The revision of the device table from which the `enabled` devices were opened.
    revision: AtomicU64,
    /// The Raft log index at which the state was last checked for a newer device table, and had none.
    checked_at: AtomicU64,
    /// The last argument of [`AuditLog::give_way`]. It is kept for the devices that are opened later.
    data_reserve: AtomicU64,
    /// All devices in use, or `None` if there are none.
    devices: ArcSwapOption<Devices>,
}

/// All devices of one node at one moment. A request writes all its records to the same devices.
pub struct Devices {
    list: Vec<Arc<Device>>,
    /// The request headers that are written into the audit records.
    headers: AuditedHeaders,
    /// Whether a required device is enabled but cannot be opened on this node.
    lacking: bool,
    /// The size of the smallest log, of which [`Strangers`] get a share.
    log_bytes: u64,
}

/// Records that devices may not have written yet.
#[must_use]
pub struct Offered<'d> {
    /// The required devices. Each comes with the receiver of its result, or with `None` if there is no result
    /// to wait for.
    waits: Vec<(&'d Device, Option<oneshot::Receiver<bool>>)>,
    /// Whether the request needs at least one required device to accept its records.
    is_required: bool,
    /// The built-in device, if it is in use, with the receiver of its result.
    built_in: Option<(&'d Device, Option<oneshot::Receiver<bool>>)>,
}

/// The salts of a set of devices, in the order of the devices.
pub struct Salts {
    /// The devices that the salts belong to. Weak, so that a disabled device releases its audit log.
    devices: Weak<Devices>,
    list: Vec<Salt>,
}

impl AuditLog {
    /// Opens the devices of the node's configuration.
    ///
    /// # Errors
    /// [`OpenError`]: a device of the settings cannot be opened.
    pub fn open(settings: &Settings, node: &str) -> Result<Arc<Self>, OpenError> {
        let open = |device| Device::open(device, settings, node).map(Arc::new);
        let configured = settings.devices.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let audit_log = Self {
            settings: settings.clone(),
            node: node.to_owned(),
            configured,
            built_in: OnceLock::new(),
            log_bytes_max: Rotation::by_disk(&settings.folder).bytes_of_all().unwrap_or(u64::MAX),
            strangers: Strangers::default(),
            enabled: Mutex::default(),
            revision: AtomicU64::new(0),
            checked_at: AtomicU64::new(0),
            data_reserve: AtomicU64::new(0),
            devices: ArcSwapOption::empty(),
        };
        if let Err(error) = audit_log.open_built_in() {
            tracing::error!(%error, "requests are not recorded until this is mended");
        }
        audit_log.publish_devices(&[], false, AuditedHeaders::new());
        Ok(Arc::new(audit_log))
    }

    /// Whether the built-in device should be open, and is not. A configured file cannot be disabled, so it makes the
    /// built-in device needless.
    fn lacks_built_in(&self) -> bool {
        self.settings.has_built_in
            && self.built_in.get().is_none()
            && !self.configured.iter().any(|device| device.files_all())
    }

    fn open_built_in(&self) -> Result<(), OpenError> {
        if self.lacks_built_in() {
            let device = self.open_device(&DeviceSettings::built_in(&self.settings.folder))?;
            // The first record shows a search since when this device has stood in for disabled ones.
            if device.standing().head.number == 0 {
                let _nobody_waits = device.offer(probe(&new_request_id()));
            }
            self.built_in.get_or_init(|| device);
        }
        Ok(())
    }

    /// Whether the node's configuration file has a device of this name.
    pub fn is_configured(&self, name: &str) -> bool {
        self.settings.devices.iter().any(|device| device.name == name)
    }

    /// Whether the state at this log index is known to have no newer device table than the one in use.
    pub fn is_checked_at(&self, index: u64) -> bool {
        self.checked_at.load(Ordering::Acquire) == index
    }

    pub fn set_checked_at(&self, index: u64) {
        self.checked_at.store(index, Ordering::Release);
    }

    /// The revision of the device table that is in use.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Opens a device that is about to be enabled in addition to those of `table`, so that it is ready once
    /// the change is committed.
    ///
    /// A required device must accept the test record `probe` first. Otherwise no request could be answered
    /// any more, not even the request that disables the device.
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
            before.extend(table.devices.iter().filter_map(|other| audit_log.parse_settings(other).ok()));
            let settings = audit_log.parse_settings(&enabled).map_err(|error| error.to_string())?;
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

    /// Switches to the devices of the settings and of `table`. If a required device cannot be opened,
    /// `is_lacking` becomes true, so that the caller tries again.
    pub async fn adopt(self: &Arc<Self>, table: DeviceTable) {
        let audit_log = Arc::clone(self);
        // Opening a device blocks on files.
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

        // Keep the devices that are open already, and open the others. A configured device hides an enabled
        // device of the same name.
        let mut lacking = false;
        let mut used: Vec<(String, Arc<Device>)> = Vec::new();
        for enabled in table.devices.iter().filter(|enabled| !self.is_configured(&enabled.name)) {
            if let Some(known) = opened.iter().find(|(accessor, _)| *accessor == enabled.accessor) {
                used.push(known.clone());
                continue;
            }

            let settings = self.parse_settings(enabled);
            let required = settings.as_ref().map_or(true, |settings| settings.required);
            let device = settings.map_err(|error| error.to_string()).and_then(|settings| {
                // Check again on this node, because each node's configuration may differ.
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

        let _logged_at_the_start = self.open_built_in();

        // Dropping the devices that are no longer in the table closes them.
        *opened = used;
        self.publish_devices(&opened, lacking, table.headers.clone());
        self.revision.store(table.revision, Ordering::Release);
    }

    /// Returns the options of an enabled device, without secrets.
    pub fn shown_options(enabled: &Enabled) -> BTreeMap<String, String> {
        options::shown(enabled)
    }

    /// Converts the options of an enabled device into its settings on this node.
    fn parse_settings(&self, enabled: &Enabled) -> Result<DeviceSettings, SettingsError> {
        options::settings(enabled, &self.settings.folder, &self.settings.extra_folders)
    }

    fn open_device(&self, settings: &DeviceSettings) -> Result<Arc<Device>, OpenError> {
        let device = Device::open(settings, &self.settings, &self.node)?;
        device.give_way(self.data_reserve.load(Ordering::Relaxed));
        Ok(Arc::new(device))
    }

    /// Publishes the configured devices and `enabled` as the set that new requests use.
    fn publish_devices(&self, enabled: &[(String, Arc<Device>)], lacking: bool, headers: AuditedHeaders) {
        let mut list = self.configured.clone();
        list.extend(enabled.iter().map(|(_, device)| Arc::clone(device)));
        if !list.iter().any(|device| device.files_all()) {
            list.extend(self.built_in.get().cloned());
        }
        let limits = list.iter().filter_map(|device| device.limited_log()?.rotation.bytes_of_all());
        let log_bytes = limits.fold(self.log_bytes_max, u64::min);

        // Without any device, `None` turns auditing off. That must not happen if a required device could not be
        // opened, because requests must then be blocked.
        if list.is_empty() && !lacking {
            self.devices.store(None);
        } else {
            self.devices.store(Some(Arc::new(Devices { list, headers, lacking, log_bytes })));
        }
    }

    /// Whether the built-in device or an enabled, required one could not be opened on this node, and should be tried
    /// again.
    pub fn is_lacking(&self) -> bool {
        self.lacks_built_in() || self.devices.load().as_ref().is_some_and(|devices| devices.lacking)
    }

    /// Whether there are required devices and none of them accepts records. This node then cannot answer any
    /// request that must be recorded.
    pub fn is_blocked(&self) -> bool {
        self.devices.load().as_ref().is_some_and(|devices| devices.are_blocked())
    }

    /// Offers a test record to each failing required device. Load balancers may have stopped sending clients to
    /// this node, and then no other record would show that a device works again.
    pub fn probe_failing(&self) {
        self.for_each_device(|device| {
            if device.is_required() && device.is_failing() {
                let _nobody_waits = device.offer(probe(&new_request_id()));
            }
        });
    }

    /// The devices, if there are any.
    pub fn devices(&self) -> Option<Arc<Devices>> {
        self.devices.load_full()
    }

    /// Describes where this node's audit files are, for a search.
    pub fn folder(&self) -> search::Folder {
        let mut folder = search::Folder { path: self.settings.folder.clone(), ..Default::default() };
        self.for_each_device(|device| {
            let Some(name) = device.file_name() else { return };
            folder.current.push(name.to_owned());
            if device.has_filter() {
                folder.filtered.push(device.name().to_owned());
            }
        });
        let dropped_at = self.built_in.get().and_then(|device| device.dropped_at());
        folder.dropped_ns = dropped_at
            .and_then(|at| i64::try_from((jiff::Timestamp::now() - at.elapsed()).as_nanosecond()).ok());
        folder
    }

    /// Returns the logs that keep only a limited number of files. Does not use the disk.
    pub fn limited_logs(&self) -> Vec<LimitedLog> {
        let mut logs = Vec::new();
        self.for_each_device(|device| logs.extend(device.limited_log()));
        logs
    }

    /// Returns the devices that have lost records, each with the last time.
    pub fn drops(&self) -> Vec<(String, Instant)> {
        let mut drops = Vec::new();
        self.for_each_device(|device| {
            drops.extend(device.dropped_at().map(|at| (device.name().to_owned(), at)))
        });
        drops
    }

    /// Takes the room for one request's records from the share of [`Strangers`]. Returns whether there was any.
    pub fn admits_stranger(&self, devices: &Devices) -> bool {
        self.strangers.take(devices.log_bytes, Instant::now())
    }

    /// Tells the limited logs to delete their oldest files if their disks are short of space, and does not wait
    /// for that. On the disk of the node's data, they leave `data_reserve` bytes free.
    pub fn give_way(&self, data_reserve: u64) {
        self.data_reserve.store(data_reserve, Ordering::Relaxed);
        self.for_each_device(|device| device.give_way(data_reserve));
        // Its files take space even while it is not in use.
        if let Some(device) = self.built_in.get() {
            device.give_way(data_reserve);
        }
    }

    /// Tells every device to reopen its target, as is needed after an external rotation.
    pub fn reopen(&self) {
        self.for_each_device(Device::reopen);
    }

    /// Returns the head of each device's log. Heads that are saved elsewhere reveal a log that was rewritten
    /// or truncated.
    pub fn standings(&self) -> Vec<LogHead> {
        let mut standings = Vec::new();
        self.for_each_device(|device| standings.push(device.standing()));
        standings
    }

    /// Updates the devices' gauges. Called just before the metrics are rendered.
    pub fn observe(&self) {
        self.for_each_device(Device::observe);
    }

    fn for_each_device(&self, visit: impl FnMut(&Device)) {
        if let Some(devices) = &*self.devices.load() {
            devices.list.iter().map(Arc::as_ref).for_each(visit);
        }
    }
}

impl Devices {
    /// Returns each device's name, type, and whether it is required. Targets are left out.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &'static str, bool)> {
        self.list.iter().map(|device| (device.name(), device.type_name(), device.is_required()))
    }

    fn are_blocked(&self) -> bool {
        let mut required = self.list.iter().filter(|device| device.is_required()).peekable();
        (self.lacking || required.peek().is_some()) && !required.any(|device| device.works())
    }

    pub fn count(&self) -> usize {
        self.list.len()
    }

    /// Returns the headers of a request that operators have configured to be recorded. Costs nothing if none
    /// are configured.
    pub fn recorded_headers<'a>(&'a self, request_headers: &HeaderMap) -> Vec<AuditedHeader<'a>> {
        let mut recorded = Vec::new();
        for (name, settings) in &self.headers {
            let values = request_headers.get_all(name).iter();
            let values: Vec<_> =
                values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect();
            if !values.is_empty() {
                recorded.push(AuditedHeader { name, hmac: settings.hmac, values });
            }
        }
        recorded
    }

    /// Returns the salts of these devices. Takes them from `cache` if it is for the same devices, and
    /// otherwise derives and caches them.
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

    /// Offers records to every device whose filter selects them. `records` is called with each device's
    /// position, and builds the records for that device.
    pub fn offer(&self, records: impl FnMut(usize) -> Records) -> Offered<'_> {
        self.offer_about(&[], records)
    }

    /// Whether any device has a filter. If none has, nobody needs to resolve paths for [`Devices::offer_about`].
    pub fn have_filter(&self) -> bool {
        self.list.iter().any(|device| device.has_filter())
    }

    /// Like [`Devices::offer`], for a request that has reached `paths`. Filters are also tried with every name
    /// of these paths.
    pub fn offer_about(
        &self,
        paths: &[ResolvedPath<'_>],
        mut records: impl FnMut(usize) -> Records,
    ) -> Offered<'_> {
        let required = self.list.iter().filter(|device| device.is_required()).count();
        let mut waits = Vec::new();
        let mut built_in = None;
        for (position, device) in self.list.iter().enumerate() {
            let records = records(position);
            let taken = if !device.wants(&records, paths) {
                None
            } else if required == 1 && device.is_required() {
                device.offer_as_only(records)
            } else {
                device.offer(records)
            };

            if device.is_required() {
                waits.push((&**device, taken));
            } else if device.is_awaited() {
                built_in = Some((&**device, taken));
            }
        }
        Offered { is_required: self.lacking || !waits.is_empty(), waits, built_in }
    }
}

impl Offered<'_> {
    /// Waits for the built-in device, and until one required device has accepted its records.
    ///
    /// # Errors
    /// [`NotTaken`]: there are required devices, and none has taken them within its limit.
    pub async fn taken(self) -> Result<(), NotTaken> {
        if let Some((device, taken)) = self.built_in {
            let _reported_as_dropped = device.await_taken(taken).await;
        }
        if !self.is_required {
            return Ok(());
        }

        // The usual case of one required device needs no set of futures, which would allocate.
        let is_taken = match <[_; 1]>::try_from(self.waits) {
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

fn new_request_id() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

/// Returns a test record, like the one that Vault writes when a device is enabled.
pub fn probe(request_id: &str) -> Records {
    let request = AuditedRequest {
        id: request_id,
        operation: operation_name(Operation::Write),
        path: "sys/audit/test",
        ..AuditedRequest::default()
    };
    Records::of(|out| request.write(None).request(wall_clock_ns(), None, out))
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
