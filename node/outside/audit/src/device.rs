//! An audit device as requests see it: a request offers records to the device, and waits until the device has
//! accepted them.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_faults::plant;
use conclave_kernel::ResolvedPath;
use conclave_system::audit::{Chain, Head, LogHead, members};
use metrics::gauge;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::OpenError;
use super::file::{FileSink, make_folder, set_vaults_log_aside, writable_folder};
use super::heads::HeadFile;
use super::http::HttpSink;
use super::queue::Queue;
use super::records::Records;
use super::room::Room;
use super::sink::Sink;
use super::socket::SocketSink;
use super::syslog::SyslogSink;
use super::timers::Timers;
use super::writer::{State, Writer};
use crate::settings::{BUILT_IN, DeviceSettings, Filter, Rotation, Settings, Target};

/// An audit log that keeps only a limited number of rotated files (`rotate_max_files`).
#[derive(Clone)]
pub struct LimitedLog {
    pub device: String,
    /// The current file.
    pub path: PathBuf,
    pub rotation: Rotation,
    /// When files were last deleted early, for lack of disk space.
    pub gave_way_at: Option<Instant>,
}

impl LimitedLog {
    /// Returns `None` unless the device writes to a file and limits the number of its rotated files.
    fn from_settings(settings: &DeviceSettings, folder: &Path) -> Option<Self> {
        let Target::File { name, rotation, .. } = &settings.target else { return None };
        rotation.files_max.map(|_| Self {
            device: settings.name.clone(),
            path: folder.join(name),
            rotation: *rotation,
            gave_way_at: None,
        })
    }
}

pub struct Device {
    name: Arc<str>,
    type_name: &'static str,
    file_name: Option<String>,
    limited_log: Option<LimitedLog>,
    is_on_data_disk: bool,
    required: bool,
    filter: Option<Filter>,
    /// The longest time that a request waits for this device.
    limit: Duration,
    timers: Timers,
    record_bytes_max: usize,
    /// See [`Device::offer_as_only`].
    may_write_in_place: bool,
    queue: Arc<Queue>,
    state: Arc<State>,
    /// A random number that is drawn each time that the device is opened.
    opening: u64,
}

impl Device {
    /// Opens a device: locks its head file, opens its sink, and starts its writer. The *head* is the newest
    /// link of the log's hash chain.
    pub fn open(settings: &DeviceSettings, all: &Settings, node: &str) -> Result<Self, OpenError> {
        let folder = settings.target.extra_folder().unwrap_or(&all.folder);
        let fault = |error: io::Error| OpenError { device: settings.name.clone(), reason: error.to_string() };

        let heads = make_folder(folder).and_then(|()| HeadFile::open(folder, &settings.name));
        // If the folder is not writable, report that instead of the original error, because its message says
        // how to fix the problem.
        let heads = heads.map_err(|error| match writable_folder(folder) {
            Ok(()) => fault(error),
            Err(message) => fault(io::Error::other(message)),
        })?;

        let opened = open_sink(settings, folder, node, &heads).map_err(fault)?;
        let mut device = Self::start(settings, folder, node, heads, opened).map_err(fault)?;
        device.is_on_data_disk = is_on_one_file_system(folder, &all.data_dir);

        // `offer_as_only` explains these conditions.
        device.may_write_in_place = matches!(settings.target, Target::File { sync: false, .. })
            && device.is_on_data_disk
            && Handle::current().metrics().num_workers() > 1;
        Ok(device)
    }

    /// Resumes the device's hash chain at the head of its log, and starts its writer.
    fn start(
        settings: &DeviceSettings,
        folder: &Path,
        node: &str,
        heads: HeadFile,
        opened: OpenedSink,
    ) -> io::Result<Self> {
        let OpenedSink { sink, mut head, is_file } = opened;
        plant!(TrailBegunAnew => head = None);
        let chain = Chain::resume(node, &settings.name, head.as_ref());

        // A rotation saves the head, and must be possible on a full disk. So the head file gets its space now.
        let limited_log = LimitedLog::from_settings(settings, folder);
        if limited_log.is_some() {
            let _repeated_at_rotation = heads.write(&chain.head());
        }

        let name = settings.name.clone();
        let state = Arc::new(State::new(&name, chain.head()));
        let queue = Queue::new();
        let writer = Writer {
            name,
            sink,
            chain,
            lines: Vec::new(),
            heads,
            is_file,
            room: limited_log.as_ref().map(|log| Room::new(log.path.clone())),
            queue: Arc::clone(&queue),
            state: Arc::clone(&state),
        };
        writer.start()?;

        Ok(Self {
            name: settings.name.as_str().into(),
            type_name: settings.target.type_name(),
            file_name: match &settings.target {
                Target::File { name, .. } => Some(name.clone()),
                _ => None,
            },
            limited_log,
            is_on_data_disk: false,
            required: settings.required,
            filter: settings.filter.clone(),
            limit: settings.limit,
            timers: Timers::default(),
            record_bytes_max: settings.target.record_bytes_max(),
            may_write_in_place: false,
            queue,
            state,
            opening: rand::random(),
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn type_name(&self) -> &'static str {
        self.type_name
    }

    /// The name of the device's file as in [`Target::File`], or `None` if the device does not write to a
    /// file.
    pub fn file_name(&self) -> Option<&str> {
        self.file_name.as_deref()
    }

    pub fn limited_log(&self) -> Option<LimitedLog> {
        Some(LimitedLog { gave_way_at: *self.state.gave_way_at.lock(), ..self.limited_log.clone()? })
    }

    /// See [`super::AuditLog::give_way`].
    pub fn give_way(&self, data_reserve: u64) {
        if self.is_on_data_disk {
            self.state.data_reserve.store(data_reserve, Ordering::Relaxed);
        }
        if self.limited_log.is_some() {
            self.queue.measure();
        }
    }

    pub fn is_required(&self) -> bool {
        self.required
    }

    /// Whether requests wait for the device. They fail without it only if it is also required.
    pub fn is_awaited(&self) -> bool {
        self.required || &*self.name == BUILT_IN
    }

    /// Whether the device writes the records of all requests to a file, where they can be searched.
    pub fn files_all(&self) -> bool {
        self.file_name.is_some() && self.filter.is_none()
    }

    /// Returns when the device last lost a record of a request that may have been answered.
    pub fn dropped_at(&self) -> Option<Instant> {
        // A required file that fails stops its requests instead.
        self.state.dropped_at.lock().filter(|_| !self.required || self.file_name.is_none())
    }

    pub fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// Whether the device's filter selects the request that these records are about. The filter is tried with
    /// the request's own path, and with each of `paths`. An alert's record is not about a request, and is
    /// always selected.
    pub fn wants(&self, records: &Records, paths: &[ResolvedPath<'_>]) -> bool {
        let Some(filter) = &self.filter else { return true };
        let Some(request) = records.iter().next().and_then(|record| members(record, ["request"])[0]) else {
            return true;
        };

        let text =
            |json: Option<&[u8]>| json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
        let properties = members(request, Filter::PROPERTIES).map(text);
        filter.selects(&properties) || paths.iter().any(|path| filter.selects_at(&properties, path))
    }

    /// Whether the device accepts records: its last write did not fail, and its current write does not hang.
    pub fn works(&self) -> bool {
        self.state.fault.lock().is_none() && !self.queue.is_stuck_for(self.limit)
    }

    /// Whether the last write failed and the device's thread is not retrying it. Only another record can then
    /// show that the device works again.
    pub fn is_failing(&self) -> bool {
        self.state.fault.lock().is_some() && !self.queue.is_stuck_for(Duration::ZERO)
    }

    /// Returns the current head of the device's log.
    pub fn standing(&self) -> LogHead {
        LogHead { head: self.state.head.lock().clone(), opening: self.opening }
    }

    /// Queues records for writing, and returns a receiver that reports whether the device accepted them.
    /// Records are shortened to the device's size limit first, because a record that is too long would be
    /// refused together with its whole batch.
    ///
    /// Returns `None` if the device is not awaited, its queue is full, or it hangs. Records that are offered
    /// to a hanging device are written when it recovers.
    pub fn offer(&self, records: Records) -> Option<oneshot::Receiver<bool>> {
        self.enqueue(records, false)
    }

    /// Like [`Device::offer`], for the only required device. If this device hangs, no request can be answered
    /// anyway. So a request thread may write the records itself ("in place"), provided that the write only
    /// fills the page cache of the data disk, and that another thread is left to time requests out.
    pub fn offer_as_only(&self, records: Records) -> Option<oneshot::Receiver<bool>> {
        self.enqueue(records, self.may_write_in_place)
    }

    fn enqueue(&self, records: Records, in_place: bool) -> Option<oneshot::Receiver<bool>> {
        let size = records.size();
        let records = records.shorten(self.record_bytes_max);
        if records.size() < size && !self.state.has_shortened.swap(true, Ordering::Relaxed) {
            self.warn_of_shortening();
        }

        let count = records.iter().count() as u64;
        let is_awaited = self.is_awaited() && !self.queue.is_stuck_for(self.limit);
        let (sender, receiver) = is_awaited.then(oneshot::channel).unzip();
        let has_room = if in_place {
            self.queue.put_in_place(&records, sender)
        } else {
            self.queue.put(&records, sender)
        };

        if !has_room {
            *self.state.dropped_at.lock() = Some(Instant::now());
        }
        // The records count as failed if they were dropped, or if an awaited device hangs.
        if !has_room || (self.is_awaited() && !is_awaited) {
            self.state.failures.increment(count);
            return None;
        }
        receiver
    }

    fn warn_of_shortening(&self) {
        let device = &*self.name;
        let record_bytes_max = self.record_bytes_max;
        tracing::warn!(
            device,
            record_bytes_max,
            "an audit record was too long for its device: its long values are cut or omitted; if the syslog \
             daemon accepts longer messages, set message_max_bytes to its limit"
        );
    }

    /// Returns the error of the last write, or `None` if that write succeeded.
    pub fn fault(&self) -> Option<String> {
        self.state.fault.lock().clone()
    }

    /// Waits for the offered records up to the device's time limit, and returns whether the device accepted
    /// them.
    pub async fn await_taken(&self, taken: Option<oneshot::Receiver<bool>>) -> bool {
        let Some(taken) = taken else { return false };
        match self.timers.timeout(self.limit, taken).await {
            Some(taken) => taken.unwrap_or(false),
            None => {
                self.state.failures.increment(1);
                false
            }
        }
    }

    pub fn reopen(&self) {
        self.queue.reopen();
    }

    /// Updates the gauge of the device's queue length.
    pub fn observe(&self) {
        let waiting = self.queue.len();
        gauge!("conclave_audit_queue_length", "device" => self.name.to_string()).set(waiting as f64);
    }
}

impl Drop for Device {
    /// Closes the queue. The device's thread ends once it has written the queued records.
    fn drop(&mut self) {
        self.queue.close();
    }
}

fn is_on_one_file_system(one: &Path, other: &Path) -> bool {
    matches!((one.metadata(), other.metadata()), (Ok(one), Ok(other)) if one.dev() == other.dev())
}

struct OpenedSink {
    sink: Box<dyn Sink>,
    /// The head at which the hash chain continues, or `None` if a new chain begins.
    head: Option<Head>,
    /// Whether the sink is a file, whose head can be read from the log itself.
    is_file: bool,
}

/// Opens a device's sink, and finds the head of its audit log.
fn open_sink(
    settings: &DeviceSettings,
    folder: &Path,
    node: &str,
    heads: &HeadFile,
) -> io::Result<OpenedSink> {
    let sink: Box<dyn Sink> = match &settings.target {
        Target::File { name, mode, sync, rotation } => {
            set_vaults_log_aside(&folder.join(name))?;
            let mut sink = FileSink::open(folder.join(name), *mode, *sync, *rotation)?;
            let head = find_file_head(&mut sink, heads, &settings.name);
            return Ok(OpenedSink { sink: Box::new(sink), head, is_file: true });
        }
        Target::Stream(stream) => Box::new(*stream),
        Target::Syslog { endpoint, sender, .. } => {
            Box::new(SyslogSink::new(endpoint.clone(), sender.clone(), settings.limit, node))
        }
        Target::Socket { endpoint } => Box::new(SocketSink::new(endpoint.clone(), settings.limit)),
        Target::Http { url, authorities, headers } => {
            Box::new(HttpSink::new(url, authorities.as_ref(), headers, settings.limit)?)
        }
    };

    Ok(OpenedSink { sink, head: heads.read(), is_file: false })
}

/// Returns the head of a file's newest lines, or the saved head if the file is empty.
fn find_file_head(sink: &mut FileSink, heads: &HeadFile, device: &str) -> Option<Head> {
    match sink.head() {
        Ok(head) => head.or_else(|| heads.read()),
        Err(error) => {
            tracing::error!(
                %error,
                device,
                "cannot continue an audit log, which starts a new hash chain: check the file with \
                 `conclave audit verify`"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use tokio::runtime::{Builder, Runtime};

    use super::*;
    use crate::queue::QUEUE_JOBS;
    use crate::settings::Endpoint;
    use crate::tests::{PATIENCE, unsynced_file_device};

    /// Takes nothing until it is let go.
    struct Hanging(Receiver<()>);

    impl Sink for Hanging {
        fn write(&mut self, _lines: &[u8]) -> io::Result<()> {
            self.0.recv().map_err(io::Error::other)
        }
    }

    /// The same, but only on the threads of a runtime.
    struct HangingInPlace(Hanging);

    impl Sink for HangingInPlace {
        fn write(&mut self, lines: &[u8]) -> io::Result<()> {
            if Handle::try_current().is_ok() { self.0.write(lines) } else { Ok(()) }
        }
    }

    fn hanging(limit: Duration) -> (tempfile::TempDir, SyncSender<()>, Device) {
        let (release, released) = sync_channel(1);
        let (folder, device) = device_of(Hanging(released), limit);
        (folder, release, device)
    }

    fn device_of(sink: impl Sink + 'static, limit: Duration) -> (tempfile::TempDir, Device) {
        let folder = tempfile::tempdir().unwrap();
        let settings = DeviceSettings {
            name: "a".to_owned(),
            required: true,
            filter: None,
            limit,
            target: Target::Socket { endpoint: Endpoint::Tcp("nowhere:1".to_owned()) },
        };
        let heads = HeadFile::open(folder.path(), "a").unwrap();
        let device = Device::start(
            &settings,
            folder.path(),
            "n1",
            heads,
            OpenedSink { sink: Box::new(sink), head: None, is_file: false },
        )
        .unwrap();
        (folder, device)
    }

    fn runtime(threads: usize) -> Runtime {
        Builder::new_multi_thread().worker_threads(threads).enable_all().build().unwrap()
    }

    fn record() -> Records {
        b"{\"a\":1}".to_vec().into()
    }

    #[tokio::test]
    async fn once_a_device_hangs_nobody_waits_for_it_until_it_moves_again() {
        let (_folder, release, device) = hanging(Duration::from_millis(50));
        let first = device.offer(record()).unwrap();
        assert!(!device.await_taken(Some(first)).await);
        while let Some(taken) = device.offer(record()) {
            assert!(!device.await_taken(Some(taken)).await);
        }
        for _ in 0..1000 {
            assert!(device.offer(record()).is_none(), "it was waited for again");
        }
        drop(release);
        while device.offer(record()).is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn what_waits_for_a_device_is_bounded_in_number_and_in_bytes() {
        let (_folder, _release, device) = hanging(Duration::from_secs(3600));
        let fits = (0..2 * QUEUE_JOBS).take_while(|_| device.offer(record()).is_some()).count();
        // The thread may have taken some of them before it began to hang.
        assert!((QUEUE_JOBS..2 * QUEUE_JOBS).contains(&fits), "{fits}");
        let (_folder, _release, device) = hanging(Duration::from_secs(3600));
        let large = || [b"{\"a\":1", vec![b' '; 8 * 1024 * 1024].as_slice(), b"}"].concat().into();
        assert!((7..=16).contains(&(0..100).take_while(|_| device.offer(large()).is_some()).count()));
    }

    #[test]
    fn only_an_unsynced_file_beside_the_data_is_written_in_place_and_not_by_the_only_thread() {
        let folder = tempfile::tempdir().unwrap();
        let here = folder.path();
        for (number, (sync, data_dir, threads, expected)) in [
            (false, here, 2, true),
            (true, here, 2, false),
            (false, Path::new("/proc"), 2, false),
            (false, here, 1, false),
        ]
        .into_iter()
        .enumerate()
        {
            let runtime = runtime(threads);
            let _inside = runtime.enter();
            let mut settings = unsynced_file_device(&format!("a{number}"));
            let Target::File { sync: is_synced, .. } = &mut settings.target else { panic!("it is a file") };
            *is_synced = sync;
            let all =
                Settings { folder: here.to_owned(), data_dir: data_dir.to_owned(), ..Settings::default() };
            assert_eq!(Device::open(&settings, &all, "n1").unwrap().may_write_in_place, expected, "{number}");
        }
    }

    #[test]
    fn a_write_in_place_that_hangs_does_not_stop_the_runtime() {
        let runtime = runtime(2);
        let _inside = runtime.enter();
        let (release, released) = sync_channel(1);
        let (_folder, mut device) = device_of(HangingInPlace(Hanging(released)), Duration::from_millis(200));
        device.may_write_in_place = true;
        let (tell, told) = sync_channel(1);
        runtime.spawn(async move {
            loop {
                // Then the thread that has waited for the timer is the only one that is awake.
                tokio::time::sleep(Duration::from_millis(3)).await;
                if !device.await_taken(device.offer_as_only(record())).await {
                    return tell.send(()).unwrap();
                }
            }
        });
        let refused = told.recv_timeout(PATIENCE);
        drop(release);
        assert!(refused.is_ok(), "the request was not told that its record was not taken");
    }
}
