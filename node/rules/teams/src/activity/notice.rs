//! A message about a project's changes. It contains no secret's value, and its size is bounded.

use std::collections::BTreeSet;

use conclave_api::teams::ActivityEntry;
use conclave_kernel::context::new_uuid;
use conclave_kernel::{Context, Error, stored};
use conclave_schema::{Encode as _, Response};
use conclave_system::alert::outbox::{CHANGES_TYPE, Message, quoted};

/// Maximum number of entries in a message's data.
const ENTRIES_MAX: usize = 50;
/// Maximum size of a message's entries as JSON.
const ENTRIES_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of entries that a message's text describes.
const LINES_MAX: usize = 10;
/// Maximum number of added, of changed and of removed keys that an entry of a message names.
const KEYS_MAX: usize = 50;

#[derive(Default, Response)]
struct Data {
    project: String,
    /// All environments that have changed.
    environments: BTreeSet<String>,
    /// The changes that have events, newest first, followed by the changes that left no event.
    entries: Vec<ActivityEntry>,
    /// Whether entries or keys are left out.
    truncated: bool,
}

pub(super) struct Notice {
    data: Data,
    /// The size of all entries that were offered, including those that had no room.
    entries_bytes: usize,
}

impl Notice {
    pub fn new(project: &str) -> Self {
        Self { data: Data { project: project.to_owned(), ..Data::default() }, entries_bytes: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.data.entries.is_empty() && self.data.environments.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.data.entries.len() >= ENTRIES_MAX || self.entries_bytes > ENTRIES_BYTES_MAX
    }

    pub fn has_environment(&self, name: &str) -> bool {
        self.data.environments.contains(name)
    }

    pub fn add_environment(&mut self, name: &str) {
        self.data.environments.insert(name.to_owned());
    }

    /// Notes a change of an environment for whose entry there is no room.
    pub fn leave_out(&mut self, environment: &str) {
        self.add_environment(environment);
        self.data.truncated = true;
    }

    /// Adds an entry, unless it is about a version with the same keys and values as the one before.
    pub fn add(&mut self, mut entry: ActivityEntry) {
        if let Some(keys) = &mut entry.keys {
            let lists = [&mut keys.added, &mut keys.changed, &mut keys.removed];
            if lists.iter().all(|names| names.is_empty()) {
                return;
            }
            for names in lists {
                self.data.truncated |= names.len() > KEYS_MAX;
                names.truncate(KEYS_MAX);
            }
        }

        self.data.environments.extend(entry.environment.clone());
        self.entries_bytes += entry.to_json().to_string().len();
        if self.is_full() {
            self.data.truncated = true;
        } else {
            self.data.entries.push(entry);
        }
    }

    pub fn to_message(&self, ctx: &mut Context<'_>) -> Message {
        let id = format!("changes-{}", new_uuid(ctx));
        Message::new(id, CHANGES_TYPE, ctx.now_ms, &self.text(), &self.data.to_json())
    }

    /// Returns the text that a chat shows.
    fn text(&self) -> String {
        let Data { project, entries, truncated, .. } = &self.data;
        let mut lines = vec![format!("Changes in {}", quoted(project))];
        for entry in entries.iter().take(LINES_MAX) {
            let place =
                entry.environment.as_ref().map(|name| format!("{}: ", quoted(name))).unwrap_or_default();
            let author = entry.by.as_deref().map_or_else(|| "somebody".to_owned(), quoted);
            lines.push(format!("{place}{author} {}", entry.describe(quoted)));
        }
        if *truncated || entries.len() > LINES_MAX {
            lines.push(format!("For the rest: `conclave project activity {project}`"));
        }
        lines.join("\n")
    }
}

/// Joins messages about one project, which come oldest first.
pub(super) fn merge(ctx: &mut Context<'_>, messages: &[Message]) -> Result<Message, Error> {
    let mut merged = Notice::new("");
    for message in messages.iter().rev() {
        let data = Data::from_json(message.data()).map_err(|_| stored::unknown())?;
        merged.data.project = data.project;
        merged.data.environments.extend(data.environments);
        merged.data.truncated |= data.truncated;
        for entry in data.entries {
            merged.add(entry);
        }
    }
    Ok(merged.to_message(ctx))
}
