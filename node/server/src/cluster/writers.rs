//! Estimates from samples how much each caller has lately written to each mount at this node. Refused writes
//! count too, so that a client that keeps trying stays a heavy writer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::fair::Caller;

/// One write is sampled for every so many written bytes, because finding a write's caller takes time.
const SAMPLE_BYTES: u64 = 32 * 1024;
const HALF_LIFE: Duration = Duration::from_secs(10 * 60);
const WRITERS_MAX: usize = 32;

#[derive(Clone)]
pub struct Writer {
    pub caller: Arc<Caller>,
    pub mount: String,
    pub is_login: bool,
}

/// How much one writer has written lately. The amounts halve with every `HALF_LIFE`.
#[derive(Clone)]
pub struct Volume {
    pub writer: Writer,
    pub bytes: f64,
    pub writes: f64,
    as_of: Instant,
}

impl Volume {
    fn belongs_to(&self, writer: &Writer) -> bool {
        self.writer.caller.label == writer.caller.label && self.writer.mount == writer.mount
    }

    fn decay(&mut self, now: Instant) {
        let kept = 0.5_f64.powf(now.duration_since(self.as_of).div_duration_f64(HALF_LIFE));
        self.bytes *= kept;
        self.writes *= kept;
        self.as_of = now;
    }
}

#[derive(Default)]
pub struct Writers {
    /// The bytes of all writes, from which the samples are picked.
    written: AtomicU64,
    volumes: Mutex<Vec<Volume>>,
}

impl Writers {
    /// Counts a write of `bytes`. `writer` is called only if the write is sampled.
    pub fn note(&self, bytes: u64, writer: impl FnOnce() -> Writer) {
        let since_last_sample = self.written.fetch_add(bytes, Ordering::Relaxed) % SAMPLE_BYTES;
        let samples = (since_last_sample + bytes) / SAMPLE_BYTES;
        if samples == 0 {
            return;
        }

        let writer = writer();
        let sampled = (samples * SAMPLE_BYTES) as f64;
        let writes = sampled / bytes as f64;

        let mut volumes = self.lock_decayed();
        if let Some(known) = volumes.iter_mut().find(|known| known.belongs_to(&writer)) {
            known.bytes += sampled;
            known.writes += writes;
        } else {
            // If the list is full, the lightest writer makes room.
            volumes.truncate(WRITERS_MAX - 1);
            volumes.push(Volume { writer, bytes: sampled, writes, as_of: Instant::now() });
        }
    }

    pub fn bytes_of(&self, writer: &Writer) -> u64 {
        self.lock_decayed()
            .iter()
            .find(|known| known.belongs_to(writer))
            .map_or(0, |known| known.bytes as u64)
    }

    /// Returns the writers' volumes, the heaviest first.
    pub fn list(&self) -> Vec<Volume> {
        self.lock_decayed().clone()
    }

    /// Locks the volumes, decays them to the present, and sorts the heaviest first.
    fn lock_decayed(&self) -> parking_lot::MutexGuard<'_, Vec<Volume>> {
        let mut volumes = self.volumes.lock();
        let now = Instant::now();
        for volume in volumes.iter_mut() {
            volume.decay(now);
        }
        volumes.sort_by(|one, other| other.bytes.total_cmp(&one.bytes));
        volumes
    }
}
