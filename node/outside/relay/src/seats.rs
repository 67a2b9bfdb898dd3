//! Limits the streams of a node, and of each caller at that node.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

const STREAMS_MAX: usize = 256;
const STREAMS_OF_CALLER_MAX: usize = 64;

/// The number of open streams, by caller.
#[derive(Default)]
pub(crate) struct Seats(Mutex<BTreeMap<String, usize>>);

/// The right to one stream, until this is dropped.
pub struct Seat {
    seats: Arc<Seats>,
    caller: String,
}

impl Seats {
    pub fn take(self: &Arc<Self>, caller: &str) -> Result<Seat, String> {
        let mut open = self.0.lock();
        if open.get(caller).is_some_and(|count| *count >= STREAMS_OF_CALLER_MAX) {
            return Err(format!(
                "this caller has {STREAMS_OF_CALLER_MAX} requests with guarded keys open at this node: send fewer at once"
            ));
        }
        if open.values().sum::<usize>() >= STREAMS_MAX {
            return Err(format!(
                "this node has {STREAMS_MAX} requests with guarded keys open: try again in a moment, or use another node"
            ));
        }

        *open.entry(caller.to_owned()).or_default() += 1;
        Ok(Seat { seats: Arc::clone(self), caller: caller.to_owned() })
    }

    pub fn count(&self) -> usize {
        self.0.lock().values().sum()
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut open = self.seats.0.lock();
        match open.get_mut(&self.caller) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.caller)),
        }
    }
}
