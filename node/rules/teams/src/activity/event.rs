//! Events, and their order in time.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use conclave_access::policy::Caller;
use conclave_api::teams::{ActivityAction, ActivityEntry, ActivityKind, Role};
use conclave_kernel::backend::RecordTypes;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::activity::{SecretEvent, SecretHistory};
use conclave_system::undo::{PastVersions, Realm, Version};

use super::author::Author;
use crate::project::{Environment, Project};

/// Reads the activity of one project, with the rights of one caller.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub project: &'a Project,
    pub mounts: &'a MountTable,
    pub types: RecordTypes,
    pub caller: &'a Caller,
}

impl<'a> Reader<'a> {
    /// Returns the changes in the history of an object that belongs to no mount, such as a group. Versions without
    /// a recorded time are left out.
    pub fn versions(&self, ctx: &Context<'_>, path: &str) -> Result<Vec<ObjectChange<'a>>, Error> {
        let realm = Realm { types: self.types, table: self.mounts, mount: None };
        let history = Rc::new(PastVersions::load(ctx, realm, path)?);
        let all = (0..history.list().len()).map(|index| ObjectChange { history: Rc::clone(&history), index });
        Ok(all.filter(|change| change.at_ms() > 0).collect())
    }
}

/// One version in the history of an object.
pub(super) struct ObjectChange<'a> {
    pub history: Rc<PastVersions<'a>>,
    index: usize,
}

impl ObjectChange<'_> {
    pub fn version(&self) -> &Version {
        &self.history.list()[self.index]
    }

    /// Returns the previous version, unless there was none or it is no longer kept.
    pub fn previous(&self) -> Option<&Version> {
        self.history.list()[..self.index].last()
    }

    pub fn is_creation(&self) -> bool {
        self.version().number == 1
    }

    pub fn at_ms(&self) -> u64 {
        self.version().authorship.at_ms
    }

    pub fn author(&self) -> Author {
        let authorship = &self.version().authorship;
        Author { name: authorship.by.clone(), entity_id: authorship.entity_id.clone() }
    }
}

pub(super) enum Event<'a> {
    Secret {
        environment: &'a Environment,
        history: Rc<SecretHistory<'a>>,
        event: SecretEvent,
    },
    Settings(ObjectChange<'a>),
    /// A change of another project's environments, which may have got or lost a share of this project's secrets.
    Receiver {
        project: Rc<Project>,
        change: ObjectChange<'a>,
    },
    /// The changes to the groups of the project's roles in one millisecond. They are one event, because a change
    /// of a member's role writes two groups.
    Roles(Vec<(Role, ObjectChange<'a>)>),
    /// A change of a team or an internal group that has a role.
    Team {
        name: String,
        change: ObjectChange<'a>,
    },
    /// An event that is one entry, with nothing to look up.
    Simple {
        kind: ActivityKind,
        environment: Option<String>,
        name: String,
        action: ActivityAction,
        author: Author,
    },
}

/// The place of an event in the order of time. No rename of the project or an environment changes it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub at_ms: u64,
    /// Distinguishes the events of one millisecond.
    pub id: String,
}

impl Position {
    pub fn parse(text: &str) -> Result<Self, Error> {
        let parsed = text.split_once(':').and_then(|(at_ms, id)| Some((at_ms.parse().ok()?, id.to_owned())));
        let (at_ms, id) =
            parsed.ok_or_else(|| Error::invalid("after must be the value of next from the previous page"))?;
        Ok(Self { at_ms, id })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.at_ms, self.id)
    }
}

/// Collects the events of a span of time.
pub(super) struct Events<'a> {
    since_ms: u64,
    /// Only events before this position are collected.
    end: Option<Position>,
    by_position: BTreeMap<Position, Event<'a>>,
}

impl<'a> Events<'a> {
    pub fn new(since_ms: u64, end: Option<Position>) -> Self {
        Self { since_ms, end, by_position: BTreeMap::new() }
    }

    pub fn add(&mut self, at_ms: u64, id: String, event: Event<'a>) {
        let position = Position { at_ms, id };
        if at_ms >= self.since_ms && self.end.as_ref().is_none_or(|end| position < *end) {
            self.by_position.insert(position, event);
        }
    }

    /// Adds the events of a secret, and keeps only the newest `count_max` of all events.
    pub fn add_secret(
        &mut self,
        ctx: &Context<'_>,
        environment: &'a Environment,
        history: SecretHistory<'a>,
        count_max: usize,
    ) {
        let history = Rc::new(history);
        history.each_event(ctx.now_ms, |at_ms, event| {
            // Most events of a long history are left out here, before an ID is made for them.
            if at_ms < self.since_ms || self.end.as_ref().is_some_and(|end| at_ms > end.at_ms) {
                return;
            }

            let suffix = match event {
                SecretEvent::Written(number) => format!("{number:020}"),
                SecretEvent::Deleted(number) => format!("{number:020}-deleted"),
                SecretEvent::Trashed => "trashed".to_owned(),
            };
            let id = format!("secret:{}/{}:{suffix}", environment.fixed_name(), history.name);
            self.add(at_ms, id, Event::Secret { environment, history: Rc::clone(&history), event });

            if self.by_position.len() > count_max
                && let Some((dropped, _)) = self.by_position.pop_first()
            {
                self.since_ms = dropped.at_ms;
            }
        });
    }

    pub fn newest_first(&self) -> impl Iterator<Item = (&Position, &Event<'a>)> {
        self.by_position.iter().rev()
    }
}

/// Returns an entry without an author, an environment or details.
pub(super) fn entry(at_ms: u64, kind: ActivityKind, action: ActivityAction, name: &str) -> ActivityEntry {
    ActivityEntry {
        time: time_text(at_ms),
        by: None,
        kind: kind.into(),
        action: action.into(),
        environment: None,
        name: name.to_owned(),
        path: None,
        version: None,
        keys: None,
        renamed: None,
        shared_with: None,
        role: None,
        via: None,
        settings: Vec::new(),
    }
}
