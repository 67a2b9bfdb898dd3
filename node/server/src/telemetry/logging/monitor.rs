//! Copies of the log's lines for the clients of `sys/monitor`, each at a level of its own.
//!
//! Logging never waits for a client. Lines that do not fit into the client's queue are dropped and counted.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

use super::LogFormat;

/// The most monitors that one node serves at once.
pub const MONITORS_MAX: usize = 16;
/// The most lines that may wait for one client.
const QUEUED_LINES_MAX: usize = 512;
/// Longer lines are dropped: Vault's clients end the stream at one of 64 KiB.
const LINE_BYTES_MAX: usize = 16 * 1024;

static QUEUES: LazyLock<ArcSwap<Vec<Arc<Queue>>>> = LazyLock::new(ArcSwap::default);
/// Held while the queues change, and with them the events that are enabled.
static CHANGING: Mutex<()> = Mutex::new(());

struct Queue {
    level: LevelFilter,
    format: LogFormat,
    lines: mpsc::Sender<Bytes>,
    dropped: Arc<AtomicU64>,
}

impl Queue {
    /// Whether this monitor gets an event. Libraries' events below warnings are left out, because they show
    /// what is sent and received, and a client must not be able to turn that on.
    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= self.level && (is_own(metadata) || *metadata.level() <= Level::WARN)
    }
}

/// Receives the log's lines from when it is opened until it is dropped.
pub struct Monitor {
    format: LogFormat,
    lines: mpsc::Receiver<Bytes>,
    dropped: Arc<AtomicU64>,
}

impl Monitor {
    /// Opens a monitor. Returns `None` if there are already [`MONITORS_MAX`].
    pub fn open(level: LevelFilter, format: LogFormat) -> Option<Self> {
        let (sender, lines) = mpsc::channel(QUEUED_LINES_MAX);
        let dropped = Arc::<AtomicU64>::default();
        let queue = Arc::new(Queue { level, format, lines: sender, dropped: Arc::clone(&dropped) });
        let is_added = change(|queues| {
            let has_room = queues.len() < MONITORS_MAX;
            if has_room {
                queues.push(queue);
            }
            has_room
        });
        if !is_added {
            return None;
        }
        Some(Self { format, lines, dropped })
    }

    /// Waits for the next line, which includes its newline. Returns `None` if the node is stopping.
    pub async fn next(&mut self) -> Option<Bytes> {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped == 0 {
            return self.lines.recv().await;
        }

        let message = format!("the monitor dropped {dropped} lines, which were not read in time");
        let line = match self.format {
            LogFormat::Text => message,
            LogFormat::Json => {
                serde_json::json!({ "level": "WARN", "fields": { "message": message } }).to_string()
            }
        };
        Some(Bytes::from(line + "\n"))
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.lines.close();
        change(|queues| queues.retain(|queue| !queue.lines.is_closed()));
    }
}

/// Ends all monitors, whose streams would keep the connections of a stopping node open.
pub fn close_all() {
    change(Vec::clear);
}

fn change<T>(edit: impl FnOnce(&mut Vec<Arc<Queue>>) -> T) -> T {
    change_enabled(|| {
        let mut queues = Vec::clone(&QUEUES.load());
        let result = edit(&mut queues);
        QUEUES.store(Arc::new(queues));
        result
    })
}

/// Runs an edit that changes which events are enabled, and has `tracing` evaluate its call sites again.
pub(super) fn change_enabled<T>(edit: impl FnOnce() -> T) -> T {
    let _one_at_a_time = CHANGING.lock();
    let result = edit();
    tracing::callsite::rebuild_interest_cache();
    result
}

/// The most verbose level that a monitor has asked for.
pub(super) fn level() -> LevelFilter {
    QUEUES.load().iter().map(|queue| queue.level).max().unwrap_or(LevelFilter::OFF)
}

/// Whether an event is one of Conclave's own: only those are enabled for a monitor's sake.
pub(super) fn is_own(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("conclave")
}

/// The layers that hand lines to the monitors.
pub(super) fn layers<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    let text = fmt::layer().with_ansi(false).with_writer(Queues(LogFormat::Text));
    let json = fmt::layer().json().with_current_span(false).with_span_list(false);
    let json = json.with_writer(Queues(LogFormat::Json));
    OnDemand(LogFormat::Text, text).and_then(OnDemand(LogFormat::Json, json))
}

/// Formats only the events that a monitor wants in this format.
struct OnDemand<L>(LogFormat, L);

impl<S: Subscriber, L: Layer<S>> Layer<S> for OnDemand<L> {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if QUEUES.load().iter().any(|queue| queue.format == self.0 && queue.wants(event.metadata())) {
            self.1.on_event(event, context);
        }
    }
}

struct Queues(LogFormat);

impl MakeWriter<'_> for Queues {
    type Writer = Recipients;

    fn make_writer(&self) -> Recipients {
        Recipients(Vec::new())
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> Recipients {
        let queues = QUEUES.load();
        Recipients(
            queues.iter().filter(|queue| queue.format == self.0 && queue.wants(metadata)).cloned().collect(),
        )
    }
}

/// The queues that get one line. The line is written in a single call.
struct Recipients(Vec<Arc<Queue>>);

impl io::Write for Recipients {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let copy = (line.len() <= LINE_BYTES_MAX).then(|| Bytes::copy_from_slice(line));
        for queue in &self.0 {
            let is_sent = copy.as_ref().is_some_and(|copy| queue.lines.try_send(copy.clone()).is_ok());
            if !is_sent {
                queue.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[tokio::test]
    async fn monitors_are_bounded_and_get_their_level_without_the_details_of_libraries() {
        let mut verbose = Monitor::open(LevelFilter::TRACE, LogFormat::Text).unwrap();
        let mut brief = Monitor::open(LevelFilter::WARN, LogFormat::Json).unwrap();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layers()), || {
            tracing::info!(target: "h2::codec", "a frame");
            tracing::warn!(target: "openraft::engine", "of a library");
            (0..QUEUED_LINES_MAX + 9).for_each(|_| tracing::debug!("of our own"));
        });
        let more: Vec<_> = std::iter::from_fn(|| Monitor::open(LevelFilter::INFO, LogFormat::Text)).collect();
        assert_eq!(more.len(), MONITORS_MAX - 2);
        drop(more);
        assert!(Monitor::open(LevelFilter::INFO, LogFormat::Text).is_some());
        close_all();
        assert_eq!(level(), LevelFilter::OFF);

        let mut lines = Vec::new();
        while let Some(line) = verbose.next().await {
            lines.push(String::from_utf8(line.to_vec()).unwrap());
        }
        assert_eq!(lines.len(), 1 + QUEUED_LINES_MAX);
        assert!(lines[0].contains("dropped 10 lines"), "{}", lines[0]);
        assert!(lines[1].ends_with("of a library\n") && lines[2].ends_with("of our own\n"));
        let line: serde_json::Value = serde_json::from_slice(&brief.next().await.unwrap()).unwrap();
        assert_eq!(line["fields"]["message"], "of a library");
        assert_eq!(brief.next().await, None);
    }
}
