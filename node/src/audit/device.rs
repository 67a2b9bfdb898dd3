//! One device: the thread that writes its queued records, many at once.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use conclave_core::audit::{Chain, Head, Standing};
use conclave_faults::{Bug, planted};
use metrics::{Counter, Histogram, counter, gauge, histogram};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::OpenError;
use super::file::{FileSink, make_folder};
use super::heads::HeadFile;
use super::http::HttpSink;
use super::queue::{GROUP_BYTES, Group, Queue};
use super::records::Records;
use super::settings::{DeviceSettings, Target};
use super::sink::Sink;
use super::socket::SocketSink;
use super::syslog::SyslogSink;

/// Pauses before lines that a device did not accept are written again.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// When a device is asked whether its last lines arrived, if no others follow.
const SETTLE_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of writes whose requests have not been notified yet: beyond it, the device's thread waits.
const WRITTEN_MAX: usize = 64;

pub struct Device {
    name: Arc<str>,
    type_name: &'static str,
    required: bool,
    limit: Duration,
    record_bytes_max: usize,
    queue: Arc<Queue>,
    state: Arc<State>,
    /// Identifies this opening of the audit log.
    opening: u64,
}

/// The device's state, as its thread reports it.
struct State {
    head: Mutex<Head>,
    records: Counter,
    failures: Counter,
    seconds: Histogram,
    /// Why the last write failed, if it did.
    fault: Mutex<Option<String>>,
    /// A record had to be shortened for it.
    has_shortened: AtomicBool,
}

impl Device {
    pub fn open(settings: &DeviceSettings, folder: &Path, node: &str) -> Result<Self, OpenError> {
        let fault = |error: io::Error| OpenError { device: settings.name.clone(), reason: error.to_string() };
        make_folder(folder).map_err(fault)?;
        let heads = HeadFile::open(folder, &settings.name).map_err(fault)?;
        let opened = open_sink(settings, folder, node, &heads).map_err(fault)?;
        Self::start(settings, node, heads, opened).map_err(fault)
    }

    fn start(settings: &DeviceSettings, node: &str, heads: HeadFile, opened: Opened) -> io::Result<Self> {
        let (sink, head, is_file) = opened;
        let head = head.filter(|_| !planted::is(Bug::TrailBegunAnew));
        let chain = Chain::resume(node, &settings.name, head.as_ref());
        let name = settings.name.clone();
        let state = Arc::new(State {
            head: Mutex::new(chain.head()),
            records: counter!("conclave_audit_records_total", "device" => name.clone()),
            failures: counter!("conclave_audit_failures_total", "device" => name.clone()),
            seconds: histogram!("conclave_audit_seconds", "device" => name.clone()),
            fault: Mutex::default(),
            has_shortened: AtomicBool::new(false),
        });
        let queue = Queue::new();
        let (written, outcomes) = mpsc::channel(WRITTEN_MAX);
        // Runs on the runtime of the waiting requests: if the device's thread woke them itself, the first one
        // would take its processor.
        tokio::spawn(tell_all(outcomes));
        let worker = Worker {
            name,
            sink,
            chain,
            lines: Vec::new(),
            heads,
            is_file,
            queue: Arc::clone(&queue),
            state: Arc::clone(&state),
            written,
        };
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || worker.run())?;
        Ok(Self {
            name: settings.name.as_str().into(),
            type_name: settings.target.type_name(),
            required: settings.required,
            limit: settings.limit,
            record_bytes_max: settings.target.record_bytes_max(),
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

    pub fn is_required(&self) -> bool {
        self.required
    }

    /// Whether it accepts records, judged by the last ones.
    pub fn works(&self) -> bool {
        self.state.fault.lock().is_none() && !self.queue.is_stuck_for(self.limit)
    }

    /// Whether only another record can show that it works again, because its thread does not retry.
    pub fn is_failing(&self) -> bool {
        self.state.fault.lock().is_some() && !self.queue.is_stuck_for(Duration::ZERO)
    }

    pub fn standing(&self) -> Standing {
        Standing { head: self.state.head.lock().clone(), opening: self.opening }
    }

    /// Queues records, shortened to the device's limit: one that is too long would be refused together with
    /// all that are written in the same batch. `None`: the device is not required, or its queue is full, or
    /// it hangs. Records offered to a device that hangs are written when it recovers.
    pub fn offer(&self, records: Records) -> Option<oneshot::Receiver<bool>> {
        let size = records.size();
        let records = records.shortened(self.record_bytes_max);
        if records.size() < size && !self.state.has_shortened.swap(true, Ordering::Relaxed) {
            self.tell_shortened();
        }
        let count = records.iter().count() as u64;
        let is_awaited = self.required && !self.queue.is_stuck_for(self.limit);
        let (taken, waits) = is_awaited.then(oneshot::channel).unzip();
        let has_room = self.queue.put(&records, taken);
        if !has_room || self.required && !is_awaited {
            self.state.failures.increment(count);
        }
        waits.filter(|_| has_room)
    }

    fn tell_shortened(&self) {
        let (device, record_bytes_max) = (&*self.name, self.record_bytes_max);
        tracing::warn!(
            device,
            record_bytes_max,
            "an audit record was too long for its device: its long values are cut or omitted; if the syslog \
             daemon accepts longer messages, set message_max_bytes to its limit"
        );
    }

    /// Why the device does not take records, if it does not.
    pub fn fault(&self) -> Option<String> {
        self.state.fault.lock().clone()
    }

    /// Whether the device took the offered records, within its limit.
    pub async fn await_taken(&self, taken: Option<oneshot::Receiver<bool>>) -> bool {
        let Some(taken) = taken else { return false };
        match tokio::time::timeout(self.limit, taken).await {
            Ok(taken) => taken.unwrap_or(false),
            Err(_) => {
                self.state.failures.increment(1);
                false
            }
        }
    }

    pub fn reopen(&self) {
        self.queue.reopen();
    }

    pub fn observe(&self) {
        let waiting = self.queue.len();
        gauge!("conclave_audit_queue_length", "device" => self.name.to_string()).set(waiting as f64);
    }
}

impl Drop for Device {
    /// Its thread ends once it has written the queued records.
    fn drop(&mut self) {
        self.queue.close();
    }
}

type Opened = (Box<dyn Sink>, Option<Head>, bool);

/// The sink, the head of its audit log, and whether that can be read from the log itself.
fn open_sink(settings: &DeviceSettings, folder: &Path, node: &str, heads: &HeadFile) -> io::Result<Opened> {
    Ok(match &settings.target {
        Target::File { name, mode, sync } => {
            let sink = FileSink::open(folder.join(name), *mode, *sync)?;
            let head = match sink.head() {
                Ok(head) => head.or_else(|| heads.read()),
                Err(error) => {
                    tracing::error!(
                        %error,
                        device = settings.name,
                        "cannot continue an audit log, which starts a new hash chain: check the file with \
                         `conclave audit verify`"
                    );
                    None
                }
            };
            (Box::new(sink), head, true)
        }
        Target::Syslog { endpoint, sender, .. } => {
            let sink = SyslogSink::new(endpoint.clone(), sender.clone(), settings.limit, node);
            (Box::new(sink), heads.read(), false)
        }
        Target::Socket { endpoint } => {
            (Box::new(SocketSink::new(endpoint.clone(), settings.limit)), heads.read(), false)
        }
        Target::Http { url, authorities, headers } => {
            let sink = HttpSink::new(url, authorities.as_ref(), headers, settings.limit)?;
            (Box::new(sink), heads.read(), false)
        }
    })
}

struct Worker {
    name: String,
    sink: Box<dyn Sink>,
    chain: Chain,
    /// Empty: its memory is used again.
    lines: Vec<u8>,
    heads: HeadFile,
    /// The head of the log is read from its own lines.
    is_file: bool,
    queue: Arc<Queue>,
    state: Arc<State>,
    written: mpsc::Sender<Written>,
}

/// The requests that wait for records that were written together, and whether the device took them.
struct Written {
    waits: Vec<oneshot::Sender<bool>>,
    taken: bool,
}

/// Notifies the requests that wait for a device, until the device is dropped.
async fn tell_all(mut outcomes: mpsc::Receiver<Written>) {
    while let Some(Written { waits, taken }) = outcomes.recv().await {
        for wait in waits {
            // A request that gave up waiting has been answered already.
            let _gave_up = wait.send(taken);
        }
    }
}

impl Worker {
    fn run(mut self) {
        while let Some(found) = self.queue.next(self.sink.is_unsettled().then_some(SETTLE_DELAY)) {
            if found.reopen {
                self.reopen();
            }
            let mut group = found.group;
            if group.is_empty() && self.sink.is_unsettled() {
                // Tried again by itself, and by the next lines.
                let _later = self.sink.settle();
            }
            self.write(&mut group);
            self.queue.done(group);
        }
        if self.is_file {
            // The file may be renamed before the next start.
            self.note_head();
        }
    }

    fn write(&mut self, group: &mut Group) {
        if group.is_empty() {
            return;
        }
        let before = self.chain.clone();
        let mut lines = std::mem::take(&mut self.lines);
        self.chain.link(group.requests(), &mut lines);
        let waits = group.clear();
        let count = self.chain.number() - before.number();
        let began = Instant::now();
        let written = self.write_patiently(&lines, count);
        let state = &self.state;
        state.seconds.record(began.elapsed().as_secs_f64());
        match &written {
            Ok(()) => {
                state.records.increment(count);
                *state.head.lock() = self.chain.head();
                if !self.is_file {
                    self.note_head();
                }
                if state.fault.lock().take().is_some() {
                    tracing::warn!(device = self.name, "an audit device works again");
                }
            }
            Err(_) if self.sink.undoes() => self.chain = before,
            Err(_) => {}
        }
        if !waits.is_empty() {
            // Fails only while the node stops.
            let _nobody_waits = self.written.blocking_send(Written { waits, taken: written.is_ok() });
        }
        lines.clear();
        lines.shrink_to(GROUP_BYTES);
        self.lines = lines;
    }

    /// Writes the lines, and retries while the device may accept them later, so that a collector that
    /// restarts misses none. Requests do not wait longer than the device's limit.
    fn write_patiently(&mut self, lines: &[u8], count: u64) -> io::Result<()> {
        // The first retry is immediate: the other side may have closed an idle connection.
        let mut pause = Duration::ZERO;
        loop {
            let Err(error) = self.sink.write(lines) else { return Ok(()) };
            let may_take_later = self.sink.may_take_later(&error);
            if may_take_later && pause.is_zero() {
                pause = RETRY_PAUSE_MIN;
                continue;
            }
            if !may_take_later || pause == RETRY_PAUSE_MIN {
                self.state.failures.increment(count);
            }
            self.note_fault(&error);
            if !may_take_later || !self.queue.pause(pause) {
                return Err(error);
            }
            pause = (2 * pause).min(RETRY_PAUSE_MAX);
        }
    }

    fn note_fault(&self, error: &io::Error) {
        if self.state.fault.lock().replace(error.to_string()).is_none() {
            tracing::error!(device = self.name, %error, "an audit device fails");
        }
    }

    fn note_head(&self) {
        if let Err(error) = self.heads.write(&self.chain.head()) {
            tracing::warn!(device = self.name, %error, "the head of an audit log could not be saved");
        }
    }

    fn reopen(&mut self) {
        // The new file may be empty when the node ends.
        self.note_head();
        match self.sink.reopen() {
            Ok(()) => tracing::info!(device = self.name, "reopened an audit device"),
            Err(error) => {
                tracing::error!(device = self.name, %error, "an audit device cannot be reopened")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;
    use crate::audit::queue::QUEUE_JOBS;
    use crate::audit::settings::Endpoint;

    /// Takes nothing until it is let go.
    struct Hanging(Receiver<()>);

    impl Sink for Hanging {
        fn write(&mut self, _lines: &[u8]) -> io::Result<()> {
            self.0.recv().map_err(io::Error::other)
        }
    }

    fn hanging(limit: Duration) -> (tempfile::TempDir, SyncSender<()>, Device) {
        let folder = tempfile::tempdir().unwrap();
        let settings = DeviceSettings {
            name: "a".to_owned(),
            required: true,
            limit,
            target: Target::Socket { endpoint: Endpoint::Tcp("nowhere:1".to_owned()) },
        };
        let (release, released) = sync_channel(1);
        let heads = HeadFile::open(folder.path(), "a").unwrap();
        let device =
            Device::start(&settings, "n1", heads, (Box::new(Hanging(released)), None, false)).unwrap();
        (folder, release, device)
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
}
