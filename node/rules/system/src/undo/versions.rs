//! `sys/history`: lists, compares and rolls back the versions of an object.

use conclave_api::kv::{
    HistoryDiff, HistoryDiffRequest, HistoryPurge, HistoryRequest, HistoryRollback, HistoryRollbackRequest,
    ObjectAuthorship, ObjectHistory, ObjectVersion,
};
use conclave_kernel::shell::quoted;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, ErrorCode, MountTable, Operation, Plan, Reply, Stored, stored};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_schema::{Either, Encode};
use serde_json::{Map, Value};

use super::Undo;
use super::entry::{self, Entry};
use super::history::{Authorship, History, Version, changes};
use super::put_back::{Batch, Candidate};
use super::realm::Found;
use super::track::VersionCause;

/// The object that a request is about.
struct Subject<'a> {
    /// The full path, as the request has it.
    path: String,
    history: History<'a>,
    state: State,
}

enum State {
    Live(Box<Found>),
    Trashed(Box<Stored<Entry>>),
}

impl Subject<'_> {
    fn version(&self, number: u64) -> Result<&Version, Error> {
        self.history.find(number).ok_or_else(|| {
            let path = &self.path;
            let word = quoted(&self.path);
            Error::invalid(format!(
                "{path} has no version {number}, or it is no longer kept. To list the versions: conclave \
                 history list {word}"
            ))
        })
    }

    fn noun(&self) -> &str {
        match &self.state {
            State::Live(found) => found.object.noun,
            State::Trashed(entry) => &entry.value.noun,
        }
    }

    fn live(&self) -> Result<&Found, Error> {
        let State::Live(found) = &self.state else {
            let path = &self.path;
            let word = quoted(&self.path);
            return Err(Error::invalid(format!(
                "{path} is in the trash, with its history. To bring both back: conclave trash restore {word}"
            )));
        };
        Ok(found)
    }
}

impl<'a> Undo<'a> {
    /// Finds the object at `path` and its history, in the trash if it was deleted. This checks no rights: the
    /// caller must be allowed to read `path`.
    fn subject(&self, ctx: &Context<'_>, path: &str) -> Result<Subject<'a>, Error> {
        let realm = self.realm;
        let canonical = self.canonical(ctx, path);
        let path = self.realm.full_path(path);
        if realm.mount.is_some_and(|mount| mount.is_kv()) && !realm.is_object_path(&canonical) {
            return Err(Error::invalid(
                "secrets have versions of their own: see 'conclave kv metadata get', 'kv diff' and 'kv rollback'",
            ));
        }
        if !realm.is_object_path(&canonical) {
            return Err(Error::invalid(format!(
                "{path} has no history: give the API path of a policy, role, group, connection or other configuration, such as \
                 sys/policies/acl/NAME"
            )));
        }

        let found = match History::of_object(ctx, realm, &canonical)?.home {
            Some(home) => realm.read_one(ctx, &home, &canonical)?,
            None => realm.find(ctx, &canonical)?,
        };
        let no_history = || {
            Error::invalid(format!(
                "{path} is a key, and has no history: 'conclave trash list' shows keys that were deleted or overwritten"
            ))
        };
        let (history, state) = match found {
            Some(found) if found.has_keys() => return Err(no_history()),
            Some(found) => {
                let mut history = History::of_object(ctx, realm, &found.object.path)?;
                history.catch_up(ctx, &found.object)?;
                (history, State::Live(Box::new(found)))
            }
            None => match entry::newest(ctx, realm, &|entry| entry.paths().any(|own| own == canonical))? {
                Some(entry) if entry.value.has_keys => return Err(no_history()),
                Some(entry) => {
                    (History::of_entry(ctx, realm, &entry.value.id)?, State::Trashed(Box::new(entry)))
                }
                None => return Err(Error::NotFound),
            },
        };
        Ok(Subject { path, history, state })
    }

    fn readable(&self, ctx: &Context<'_>, path: &str) -> Result<Subject<'a>, Error> {
        self.require(ctx, Operation::Read, path)?;
        self.subject(ctx, path)
    }

    /// Returns one version with its fields in `data`. This serves a request to the object's own path, which
    /// policies have allowed already.
    pub fn read_version(&self, ctx: &Context<'_>, path: &str, number: u64) -> Result<Value, Error> {
        let subject = self.subject(ctx, path)?;
        let version = subject.live().ok().and(subject.history.find(number)).ok_or(Error::NotFound)?;
        Ok(with_data(ctx, &subject, version)?.to_json())
    }

    /// Lists all versions of an object, or returns the one that the request names.
    pub fn versions(
        &self,
        ctx: &Context<'_>,
        path: &str,
        request: &Map<String, Value>,
    ) -> Result<Reply<Either<ObjectHistory, ObjectVersion>>, Error> {
        let subject = self.readable(ctx, path)?;
        if let Some(number) = HistoryRequest::parse(request)?.version {
            return Ok(Reply::of(&Either::Right(with_data(ctx, &subject, subject.version(number)?)?)));
        }

        let (current, deleted) = match &subject.state {
            State::Live(_) => (Some(subject.history.newest_number()), None),
            State::Trashed(entry) => (None, Some(describe_authorship(&entry.value.deletion))),
        };
        Ok(Reply::of(&Either::Left(ObjectHistory {
            kind: subject.noun().to_owned(),
            path: subject.path,
            current_version: current,
            deleted,
            versions: subject.history.versions.iter().map(describe).collect(),
        })))
    }

    pub fn diff(
        &self,
        ctx: &Context<'_>,
        path: &str,
        request: &Map<String, Value>,
    ) -> Result<Reply<HistoryDiff>, Error> {
        let subject = self.readable(ctx, path)?;
        let request = HistoryDiffRequest::parse(request)?;

        let history = &subject.history;
        let to = subject.version(request.to.unwrap_or(history.newest_number()))?;
        let from = match request.from {
            Some(number) => subject.version(number)?,
            None => history.versions.iter().rfind(|version| version.number < to.number).ok_or_else(|| {
                Error::invalid(format!(
                    "{} has no version before {} to compare it with",
                    subject.path, to.number
                ))
            })?,
        };

        Ok(Reply::of(&HistoryDiff {
            path: subject.path.clone(),
            from: from.number,
            to: to.number,
            changes: changes(&history.shown(ctx, from)?, &history.shown(ctx, to)?),
        }))
    }

    /// Writes an earlier version again, as the newest. A dry run also returns the transaction, because the gate
    /// needs it. The caller must not commit that transaction.
    pub fn rollback(
        &self,
        ctx: &mut Context<'_>,
        path: &str,
        payload: Payload<'_, HistoryRollbackRequest>,
    ) -> Result<Plan<HistoryRollback>, Error> {
        let subject = self.readable(ctx, path)?;
        self.require(ctx, Operation::Write, path)?;
        let request = payload.parse()?;
        let wanted = request.version.ok_or_else(|| Error::invalid("version must be supplied"))?;
        let found = subject.live()?;

        let current = subject.history.newest_number();
        match request.cas {
            Some(cas) if cas != current => {
                return Err(Error::coded(
                    ErrorCode::CasMismatch,
                    format!("check-and-set parameter {cas} did not match the current version {current}"),
                ));
            }
            None if !request.dry_run && found.object.shown["cas_required"] == true => {
                return Err(Error::coded(
                    ErrorCode::CasRequired,
                    "check-and-set parameter required for this call",
                ));
            }
            _ => {}
        }

        let candidate = Candidate {
            path: &found.object.path,
            named: &self.canonical(ctx, path),
            home: &found.home,
            stored: &subject.history.stored(ctx, subject.version(wanted)?)?,
            cause: VersionCause::Rollback,
            entry: None,
        };
        let mut batch = Batch::default();
        let mut step = self.put_back(ctx, &batch, &candidate)?;

        let is_change = !step.changes.is_empty();
        let reply = Reply::of(&HistoryRollback {
            path: subject.path.clone(),
            kind: subject.noun().to_owned(),
            replaces: current,
            version: current + u64::from(is_change),
            changes: std::mem::take(&mut step.changes),
            dry_run: request.dry_run,
        });
        batch.add(step);
        let txn = if is_change { batch.txn } else { Txn::default() };
        Ok(Plan { txn, reply: Reply { warnings: batch.warnings, ..reply } })
    }

    /// Deletes all versions but the present one, for example after a secret was pasted into a setting.
    pub fn purge_versions(&self, ctx: &mut Context<'_>, path: &str) -> Result<Plan<HistoryPurge>, Error> {
        self.require(ctx, Operation::Delete, path)?;
        let mut subject = self.subject(ctx, path)?;
        self.realm.check_deletable(subject.live()?)?;

        let (home, expires_at_ms) = subject.live().map(|found| (found.home.clone(), found.expires_at_ms))?;
        let newest = subject.history.versions.pop().ok_or_else(stored::unknown)?;
        let purged = std::mem::replace(&mut subject.history.versions, vec![newest]).len();
        let mut txn = Txn::default();
        if purged > 0 {
            txn.require(MountTable::record_key(ctx.barrier), self.realm.table.revision());
            subject.history.save(ctx, &mut txn, &home, expires_at_ms)?;
        }

        let reply = Reply::of(&HistoryPurge { path: subject.path, purged: purged as u64 });
        Ok(Plan { txn, reply })
    }
}

fn with_data(ctx: &Context<'_>, subject: &Subject<'_>, version: &Version) -> Result<ObjectVersion, Error> {
    Ok(ObjectVersion { data: Some(subject.history.shown(ctx, version)?), ..describe(version) })
}

fn describe(version: &Version) -> ObjectVersion {
    ObjectVersion {
        version: version.number,
        last_version: version.last_number,
        changed: version.changed.clone(),
        authorship: describe_authorship(&version.authorship),
        data: None,
    }
}

fn describe_authorship(authorship: &Authorship) -> ObjectAuthorship {
    let is_known = authorship.cause != VersionCause::Unknown;
    ObjectAuthorship {
        operation: authorship.cause.into(),
        time: is_known.then(|| time_text(authorship.at_ms)),
        by: is_known.then(|| authorship.by.clone()),
        entity_id: is_known.then(|| authorship.entity_id.clone()),
    }
}
