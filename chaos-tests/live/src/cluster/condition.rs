//! The effects of faults on each node: whether it may be started, which log lines are excused, and
//! whether its data is lost.

use std::ops::Range;

use super::{Cluster, name};

/// The server's log message when its cluster has admitted it again.
const TAKEN_BACK: &str = "this node was readmitted";

/// The effects of faults on one node.
#[derive(Debug, Default)]
pub struct Condition {
    /// Whether a fault holds the node's disk or files, so that nothing else may start the node.
    taken: bool,
    /// Whether faults that hold up a process must choose other nodes.
    kept_running: bool,
    /// Set if the node's data is damaged, old or gone, until the cluster has healed.
    spoiled: Option<Spoiled>,
    /// From this offset in its log on, the node may exit by itself and report errors of its data.
    excused_from: Option<u64>,
    excused: Vec<Range<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spoiled {
    /// The node's data cannot be trusted, so the node has to be replaced.
    Untrusted,
    /// The node has started without data and is rejoining.
    Replaced,
}

impl Cluster {
    /// Reserves the node's disk for one fault. Returns whether it was free.
    pub fn take(&self, node: usize) -> bool {
        let mut condition = self.conditions[node].lock();
        !std::mem::replace(&mut condition.taken, true)
    }

    pub fn give_back(&self, node: usize) {
        self.conditions[node].lock().taken = false;
    }

    pub fn is_taken(&self, node: usize) -> bool {
        self.conditions[node].lock().taken
    }

    pub fn keep_running(&self, node: usize) {
        self.conditions[node].lock().kept_running = true;
    }

    pub fn kept_running(&self) -> Vec<usize> {
        (0..self.nodes()).filter(|node| self.conditions[*node].lock().kept_running).collect()
    }

    /// From now on and until the cluster has healed, the node's end and its log messages about its
    /// disk are no violations.
    pub fn excuse(&self, node: usize) {
        let at = self.log_length(node);
        self.conditions[node].lock().excused_from.get_or_insert(at);
    }

    pub fn is_excused(&self, node: usize) -> bool {
        self.conditions[node].lock().excused_from.is_some()
    }

    /// Marks the node's data as lost, and returns true. Refuses if more than a minority would then have lost
    /// its data, because no cluster survives that.
    pub fn spoil(&self, node: usize) -> bool {
        let others = (0..self.nodes()).filter(|other| *other != node);
        let spoiled = others.filter(|other| self.conditions[*other].lock().spoiled.is_some()).count();
        if spoiled + 1 > minority(self.nodes()) {
            return false;
        }
        self.conditions[node].lock().spoiled.get_or_insert(Spoiled::Untrusted);
        true
    }

    pub fn spoiled(&self, node: usize) -> Option<Spoiled> {
        self.conditions[node].lock().spoiled
    }

    /// Returns whether the node has noticed the loss of its data since it was excused, and has rejoined
    /// without the data.
    pub fn was_taken_back(&self, node: usize) -> bool {
        let from = self.conditions[node].lock().excused_from;
        from.is_some_and(|from| self.log_since(node, from).contains(TAKEN_BACK))
    }

    /// Returns whether the node has asked for key shares since it was excused, as an older copy does whose
    /// key was replaced.
    pub fn asks_for_shares(&self, node: usize) -> bool {
        let from = self.conditions[node].lock().excused_from;
        from.is_some_and(|from| self.log_since(node, from).contains("for key shares, to join"))
    }

    pub fn note_replaced(&self, node: usize) {
        self.conditions[node].lock().spoiled = Some(Spoiled::Replaced);
    }

    /// Makes errors count as violations again, once all nodes serve.
    pub fn end_excuses(&self) {
        for (node, condition) in self.conditions.iter().enumerate() {
            let at = self.log_length(node);
            let mut condition = condition.lock();
            condition.spoiled = None;
            if let Some(from) = condition.excused_from.take() {
                condition.excused.push(from..at);
            }
        }
    }

    /// Offsets in the node's log between which it may report errors of its data.
    pub fn excuses(&self, node: usize) -> Vec<Range<u64>> {
        let condition = self.conditions[node].lock();
        let open = condition.excused_from.map(|from| from..u64::MAX);
        condition.excused.iter().cloned().chain(open).collect()
    }

    /// Returns the node's log from the offset `length` on.
    pub fn log_since(&self, node: usize, length: u64) -> String {
        let bytes = std::fs::read(self.log(node)).unwrap_or_default();
        let from = usize::try_from(length).unwrap_or(usize::MAX).min(bytes.len());
        String::from_utf8_lossy(&bytes[from..]).into_owned()
    }

    pub fn log_length(&self, node: usize) -> u64 {
        std::fs::metadata(self.log(node)).map_or(0, |metadata| metadata.len())
    }

    /// Records servers that ended by themselves, so that they are started again and listed in the report.
    pub fn note_deaths(&self) {
        for (node, process) in self.processes.iter().enumerate() {
            let mut process = process.lock();
            if let Some(status) = process.as_mut().and_then(super::Process::ended) {
                *process = None;
                if !self.is_excused(node) {
                    self.deaths.lock().push(format!("{} ended by itself ({status})", name(node)));
                }
            }
        }
    }

    /// Servers that ended although nobody killed them and nothing excused it.
    pub fn deaths(&self) -> Vec<String> {
        self.deaths.lock().clone()
    }
}

/// How many nodes a cluster can lose for good.
pub fn minority(nodes: usize) -> usize {
    (nodes - 1) / 2
}
