//! Lists what the old site has changed after the *cut*, which is the last log entry that the promoted site got from
//! it. "Here" and "present" mean the promoted site.
//!
//! Neither site has the state at the cut any more. But a record's revision says whether it was written since,
//! and the old site's log says which records it deleted. Once a change was fetched or repeated here, the
//! states no longer differ in it, and it leaves the list.
//!
//! Limits:
//!
//! - If the old site's log no longer reaches back to the cut, deletions and revocations can be missing. The command
//!   warns of that. The last changes in the list may never have been acknowledged.
//! - If the old site has replaced its root key since, only an automatic seal opens its data. If it has rotated its
//!   keyring, its later backups count as another cluster's.
//! - A restore brings no user's password, and a mount comes without its users and secret IDs. An existing key of
//!   identity tokens takes no newer pairs.
//! - Both sites may have used a secret's version number, so clients that use check-and-set must read again. An
//!   idempotency key is lost with its write, so a repeat makes the write here.
//! - An object that was deleted here is listed as `written` if the old site has changed it.
//! - Audit files stay at their nodes, so a query finds the lost requests once those have rejoined.

mod credentials;
mod people;
mod records;
mod replay;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};

use conclave_access::method::LoginMethods;
use conclave_api::cluster::site::LostChange;
use conclave_kernel::backend::{RecordIndex, RecordTypes};
use conclave_kernel::mount::record::MountRecord;
use conclave_kernel::restore::{DivergedSecret, SecretPair};
use conclave_kernel::shell::quoted;
use conclave_kernel::time::time_text;
use conclave_kernel::view::Record;
use conclave_kernel::{Context, Error, Mount, MountTable};

pub use self::replay::Replay;

/// The point at which the histories of the two sites part, and what the old site's log has after it.
#[derive(Default)]
pub struct Cut {
    /// Both sites have the same entries up to this one.
    pub index: u64,
    /// The time of the cut. Like all times here, it is in Unix milliseconds of the cluster's time.
    pub time_ms: u64,
    /// The keys that the old site's log deletes after the cut, each with the index of its entry.
    pub deleted: HashMap<Vec<u8>, u64>,
    /// The times of the entries after the cut that the old site's log still has, by index.
    pub times_ms: BTreeMap<u64, u64>,
}

impl Cut {
    /// For a record that is here and is missing at the old site: whether the old site has deleted it. If not, the
    /// record is new here.
    fn was_deleted(&self, key: &[u8], present: &Record) -> bool {
        present.revision <= self.index || self.deleted.contains_key(key)
    }

    /// When the old site wrote or deleted a record.
    fn change_time(&self, key: &[u8], old: Option<&Record>) -> Option<u64> {
        let index = old.map(|old| &old.revision).or_else(|| self.deleted.get(key))?;
        self.times_ms.get(index).copied()
    }
}

/// The kinds of lost changes, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Category {
    Revocation,
    Key,
    Mount,
    Secret,
    Object,
    Lease,
    Credential,
}

impl Category {
    pub fn name(self) -> &'static str {
        match self {
            Self::Revocation => "revocation",
            Self::Key => "key",
            Self::Mount => "mount",
            Self::Secret => "secret",
            Self::Object => "object",
            Self::Lease => "lease",
            Self::Credential => "credential",
        }
    }
}

/// Who may see a change.
pub enum Guard {
    /// Callers who may know of all these API paths. A mount may have another path at each site.
    Paths(Vec<String>),
    /// Callers who may list and examine credentials: an ID is enough to look one up, renew or revoke it.
    Credentials,
}

impl Guard {
    fn of(path: &str) -> Self {
        Self::Paths(vec![path.to_owned()])
    }
}

/// One lost change. It contains no value, and nothing that grants access.
pub struct Loss {
    pub category: Category,
    /// What has changed, in the operators' words: "policy", "token".
    pub noun: &'static str,
    /// The path as commands take it, or the ID of a credential.
    pub path: String,
    pub guard: Guard,
    pub change: String,
    pub time_ms: Option<u64>,
    pub by: Option<String>,
    /// Whether the promoted site has written the same record since the cut.
    pub is_changed_here: bool,
    pub advice: String,
    /// How to repeat the change, if it is a revocation that the cluster can repeat by itself.
    pub replay: Option<Replay>,
}

impl Loss {
    fn new(
        category: Category,
        noun: &'static str,
        path: String,
        change: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        let change = change.into();
        let advice = advice.into();
        Self {
            category,
            noun,
            guard: Guard::of(&path),
            path,
            change,
            time_ms: None,
            by: None,
            is_changed_here: false,
            advice,
            replay: None,
        }
    }

    /// Returns the digest of the credential's ID, if the change is the end of a credential.
    fn ended_id(&self) -> Option<[u8; 8]> {
        let is_ended = self.category == Category::Revocation && matches!(self.guard, Guard::Credentials);
        if !is_ended {
            return None;
        }
        self.path.rsplit('/').next().map(|id| digest(&[id]))
    }

    pub fn described(self) -> LostChange {
        LostChange {
            class: self.category.name().to_owned(),
            kind: self.noun.to_owned(),
            path: self.path,
            change: self.change,
            time: self.time_ms.map(time_text),
            by: self.by,
            changed_here: self.is_changed_here,
            advice: self.advice,
        }
    }
}

/// Two states of one cluster. Their barriers turn a path into the same record key, but their keyrings may have
/// different terms.
#[derive(Clone, Copy)]
pub struct Comparison<'a, 'o, 'p> {
    /// The old site's state, at the time of its last entry.
    pub old: &'a Context<'o>,
    pub present: &'a Context<'p>,
    pub cut: &'a Cut,
    pub types: RecordTypes,
    pub methods: LoginMethods,
    pub describe_secret: fn(&SecretPair<'_>) -> Result<Option<DivergedSecret>, Error>,
}

type Visit<'v> = &'v mut dyn FnMut(Loss);

struct Mounts<'a> {
    old: &'a MountTable,
    present: &'a MountTable,
    /// The key ranges of the cluster and of the old site's mounts.
    index: RecordIndex<'a>,
}

impl Comparison<'_, '_, '_> {
    /// Visits every lost change. This reads both states from end to end.
    pub fn each(self, rng: &mut dyn rand::CryptoRng, visit: &mut dyn FnMut(Loss)) -> Result<(), Error> {
        let old = MountTable::load(self.old.view, self.old.barrier)?;
        let present = MountTable::load(self.present.view, self.present.barrier)?;
        let mounts =
            Mounts { old: &old, present: &present, index: self.types.index(self.old.barrier, old.iter()) };

        self.each_mount(&mounts, visit);
        self.each_setting(visit)?;

        // A credential that is listed as ended needs no second row for the record of its revocation.
        let mut ended = HashSet::new();
        self.each_credential(&mounts, rng, &mut |loss| {
            ended.extend(loss.ended_id());
            visit(loss);
        })?;
        self.each_record(&mounts, &mut |loss| {
            if loss.ended_id().is_none_or(|id| !ended.contains(&id)) {
                visit(loss);
            }
        })
    }

    /// Visits the lost changes of mounts. The mount table is one record, so if both sites have written it, it
    /// may not tell which site caused a difference.
    fn each_mount(self, &Mounts { old, present, .. }: &Mounts<'_>, visit: Visit<'_>) {
        if old.revision() <= self.cut.index {
            return;
        }

        let is_changed_here = present.revision() > self.cut.index;
        let loss = |path: &str, change: &str, advice: &str| Loss {
            is_changed_here,
            guard: Guard::of(if path.starts_with("auth/") { "sys/auth" } else { "sys/mounts" }),
            ..Loss::new(Category::Mount, "mount", path.to_owned(), change, advice)
        };

        // Find the mounts that the old site has enabled, moved or tuned.
        for mount in old.iter() {
            match same_mount(present, mount) {
                None => match present
                    .trashed
                    .iter()
                    .find(|trashed| trashed.record.uuid == mount.uuid() && !trashed.is_incomplete)
                {
                    Some(trashed) if trashed.deleted_ms > self.cut.time_ms => {}
                    Some(_) => visit(loss(mount.path(), "taken out of the trash", REPEAT)),
                    None => visit(loss(mount.path(), "enabled", &self.mount_advice(mount))),
                },
                Some(here) if here.path() != mount.path() => {
                    visit(loss(mount.path(), &format!("is at {} here", here.path()), REPEAT));
                }
                Some(here) if settings(here) != settings(mount) => {
                    visit(loss(mount.path(), "other settings", REPEAT))
                }
                Some(_) => {}
            }
        }

        // Find the mounts that the old site has disabled.
        for mount in present.iter().filter(|mount| same_mount(old, mount).is_none()) {
            let trashed = old.trashed.iter().find(|trashed| trashed.record.uuid == mount.uuid());
            let (time_ms, by) =
                trashed.map(|trashed| (trashed.deleted_ms, trashed.deleted_by.clone())).unzip();
            let change = match trashed {
                None if is_changed_here && mount.record.created_ms > self.cut.time_ms => continue,
                None if is_changed_here => "disabled, unless it was restored here",
                _ => "disabled",
            };
            visit(Loss { time_ms, by, ..loss(mount.path(), change, REPEAT) });
        }

        if (&old.protected, old.trash_retention_s) != (&present.protected, present.trash_retention_s) {
            visit(loss("sys/", "other protected objects, or another retention of the trash", REPEAT));
        }
    }

    /// Returns the advice for a mount that only the old site has, and for everything in it.
    fn mount_advice(self, mount: &Mount) -> String {
        if mount.record.created_ms >= self.cut.time_ms {
            fetch_command(mount.path())
        } else {
            format!("{} is disabled here: if you need it, restore it and list again", mount.path())
        }
    }
}

const REPEAT: &str = "repeat it here";

/// Returns a short hash that stands for a credential in memory.
fn digest(parts: &[&str]) -> [u8; 8] {
    *blake3::hash(parts.join("\0").as_bytes()).as_bytes().first_chunk().expect("a hash is longer")
}

fn settings(mount: &Mount) -> MountRecord {
    // A restored or moved login mount gets a new root for its tokens.
    MountRecord { token_root_id: String::new(), ..mount.record.clone() }
}

fn same_mount<'t>(table: &'t MountTable, mount: &Mount) -> Option<&'t Mount> {
    table.iter().chain([table.token_mount()]).find(|other| other.uuid() == mount.uuid())
}

fn fetch_command(path: &str) -> String {
    format!("conclave operator snapshot restore -only={} FILE", quoted(path))
}
