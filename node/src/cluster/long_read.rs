//! Runs decisions that read very many records, such as listing a large folder, so that they do not block
//! other requests on the same thread.
//!
//! Each decision starts on the request's own thread. One that reads too many records is aborted there and run
//! again separately, on a limited share of the processors. So is one that computes for long, such as an RSA signature.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::view::{Cursor, Folder, OpenValue, ReadFolder, Record, Stamp, Value, ViewError};
use conclave_kernel::{Error, View};
use conclave_runtime::blocking::{processors, run_blocking, spare_processors};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::failure::Failure;

/// Steps of a decision that hold up no request noticeably: about a millisecond.
pub const STEPS_MAX: usize = 500;

/// How long a decision waits for its turn.
const PATIENCE: Duration = Duration::from_secs(30);

/// The turns of one node.
pub struct LongReads {
    reads: Semaphore,
    /// One permit for each processor: signing may be a node's whole job. Computations need little memory, and
    /// the scheduler prefers the request threads, because those have slept.
    computations: Semaphore,
}

/// The kind of work that exceeded a decision's limit of steps.
#[derive(Clone, Copy)]
pub enum Workload {
    Records,
    Computation,
}

impl Default for LongReads {
    fn default() -> Self {
        Self { reads: Semaphore::new(spare_processors()), computations: Semaphore::new(processors()) }
    }
}

impl LongReads {
    /// Runs `read` when it is its turn, while others take over the other work of its thread.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: too many others came first.
    pub async fn run<T>(
        &self,
        excess: Workload,
        read: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (turns, what) = match excess {
            Workload::Records => (&self.reads, "large lists are being read"),
            Workload::Computation => (&self.computations, "slow operations with keys are asked for"),
        };
        let busy = |_| Failure::Overloaded(format!("too many {what} at once: try again in a moment"));
        let _turn = timeout(PATIENCE, turns.acquire()).await.map_err(busy)?;
        run_blocking(read)
    }
}

/// A view for so many steps.
pub struct StepLimitedView<'a> {
    view: &'a dyn View,
    steps_left: Cell<usize>,
    excess: Cell<Option<Workload>>,
}

impl<'a> StepLimitedView<'a> {
    pub fn new(view: &'a dyn View, steps_max: usize) -> Self {
        Self { view, steps_left: Cell::new(steps_max), excess: Cell::new(None) }
    }

    /// Set if the limit was exceeded; the decision must then be discarded.
    pub fn excess(&self) -> Option<Workload> {
        self.excess.get()
    }

    fn take(&self, steps: usize, of: Workload) -> Result<(), ViewError> {
        let Some(left) = self.steps_left.get().checked_sub(steps) else {
            self.excess.set(Some(of));
            return Err(ViewError("this read has too many steps to run here".to_owned()));
        };
        self.steps_left.set(left);
        Ok(())
    }
}

impl View for StepLimitedView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        self.view.get(key)
    }

    fn stamp(&self, key: &[u8]) -> Result<Option<Stamp>, ViewError> {
        self.view.stamp(key)
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        Box::new(StepLimitedCursor { cursor: self.view.cursor(), limited_view: self })
    }

    fn opened(&self, key: &[u8], open: &mut OpenValue<'_>) -> Result<Option<Value>, Error> {
        self.view.opened(key, open)
    }

    fn spend(&self, steps: usize) -> Result<(), ViewError> {
        self.take(steps, Workload::Computation)
    }

    fn folder(&self, parent: &[u8], read: &mut ReadFolder<'_>) -> Result<Arc<Folder>, Error> {
        self.view.folder(parent, read)
    }
}

struct StepLimitedCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    limited_view: &'a StepLimitedView<'a>,
}

impl Cursor for StepLimitedCursor<'_> {
    fn seek(&mut self, from: &[u8]) -> Result<Option<(Vec<u8>, Record)>, ViewError> {
        self.limited_view.take(1, Workload::Records)?;
        self.cursor.seek(from)
    }
}
