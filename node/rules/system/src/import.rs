//! The journal of imports: what was brought from which source, so that a later run brings only the difference.
//!
//! ```text
//! ImportJournal  [sources, source]       the number of the newest run, and what its client knows of the source
//! ImportJournal  [source, group, hash]   one item: its fingerprint at the source, and the client's note
//! ImportJournal  [removals, source, id]  an import has removed that item and its entry
//! ```
//!
//! IDs, fingerprints and notes are made by the client with a key of the source, and mean nothing here. The
//! number of a run is a fencing token: a new run stops the one before it. So there is no lock that would have
//! to expire after a client was killed.
//!
//! An item is never here without its entry. So a later run skips what is unchanged, and removes what is gone at
//! the source.
//!
//! A write by an ordinary route that is already on its way can still arrive after a new run has begun.
//!
//! Some items, such as users, stay deleted after a restore while their entries come back. So a restore keeps
//! the records of removals. An item that has such a record comes again when the source has it, unlike one
//! that an operator has deleted.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_kernel::backend::schema::{Field, text};
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::restore::{Difference, Merge};
use conclave_kernel::scan::{delete_below, scan};
use conclave_kernel::view::Record;
use conclave_kernel::{Context, Error, Plan, Reply, Stored, fields, stored};
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::payload::{FieldGroup, Payload};
use conclave_schema::{Deferred, Invalid, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::restore::views::Pending;

/// Key segments that cannot be the name of a source.
const SOURCES: &str = "*";
const REMOVED: &str = "*removed";
/// Maximum number of items in one request or response.
const ITEMS_MAX: usize = 1_024;
const NAME_BYTES_MAX: usize = 128;
const NOTE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of records that one request deletes.
const DELETES_MAX: usize = 8_192;
/// The revision that a record shows if an earlier item of the same batch has written it.
const UNCOMMITTED: u64 = u64::MAX;

/// The records that say which items an import has removed. A restore brings journal entries back, but some of their
/// items stay deleted, such as users. These records outlast the restore, so that the next import does not conclude
/// that an operator has deleted those items.
pub const REMOVALS: RecordType = RecordType {
    area: &[REMOVED],
    ..RecordType::new(Kind::ImportJournal, "removals by imports", Class::Derived(Merge::With(merge_removal)))
};

fn merge_removal(_: &mut Context<'_>, txn: &mut Txn, record: &mut Difference<'_>) -> Result<(), Error> {
    if record.is_present_newer {
        record.take_present(txn);
    }
    Ok(())
}

type Fields = Map<String, Value>;
pub type Handler<'h> = dyn FnMut(&mut Context<'_>, &mut Txn, &Item<'_>) -> Result<Outcome, Error> + 'h;

#[derive(Serialize, Deserialize, Response)]
pub struct JournalHead {
    /// The number of the newest run.
    run: i64,
    /// What the client remembers of the source.
    state: Fields,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    fingerprint: String,
    note: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    mark: String,
}

/// An entry, as requests and responses have it.
#[derive(Request, Response)]
struct JournalItem {
    #[api(bytes_max = NAME_BYTES_MAX)]
    id: String,
    #[api(bytes_max = NAME_BYTES_MAX)]
    fingerprint: String,
    #[api(bytes_max = NOTE_BYTES_MAX)]
    note: String,
    /// Whether an import has removed the item, and a restore has brought its entry back since.
    #[api(read_only, omit_empty)]
    removed: bool,
}

#[derive(Request)]
pub struct AdvanceRequest<'a> {
    /// The number of the newest run; 0 before the first.
    #[api(required)]
    run: Option<i64>,
    /// What the client wants to remember of the source, such as its age.
    state: Option<&'a Fields>,
}

#[derive(Request)]
pub struct EntriesRequest<'a> {
    /// The number of the newest run; 0 before the first.
    #[api(required)]
    run: Option<i64>,
    /// Up to 1024 entries, each with `id`, `fingerprint` and `note`. An entry without a note is deleted.
    #[api(required, with = items, kind = Objects)]
    items: Vec<&'a Fields>,
}

#[derive(Request)]
pub struct IdsRequest {
    /// Up to 1024 IDs, each of the form GROUP/NAME.
    ids: Option<Vec<String>>,
}

#[derive(Request)]
pub struct GroupRequest {
    /// The group whose entries are all returned, in pages, if `ids` is not given.
    #[api(bytes_max = NAME_BYTES_MAX)]
    group: String,
}

/// The field by which a client asks for the next page. [`fields::cursor`] parses it.
pub struct NextBatch;

impl FieldGroup for NextBatch {
    const FIELDS: &'static [Field] =
        &[text("after", "For the next batch: the value of `next` in the previous answer.")];
}

#[derive(Response)]
pub struct JournalPage {
    items: Vec<JournalItem>,
    /// The value of `after` for the next page. Null on the last one.
    next: Option<String>,
}

#[derive(Response)]
pub struct JournalDeletion {
    done: bool,
}

/// The request of all routes that use [`batch`].
#[derive(Request)]
pub struct BatchRequest<'a> {
    /// Up to 1024 items, each with its `data`. With `source`, each also has `id`, `fingerprint` and `note`.
    #[api(required, with = items, kind = Objects)]
    items: Vec<&'a Fields>,
    /// The journal in which the items are looked up and noted. Default: none.
    source: Option<String>,
    /// With `source`: the number of the newest run.
    run: Deferred<Option<i64>>,
    /// Replace items that were changed here.
    overwrite: bool,
    /// With `overwrite`: also bring items again that were deleted here.
    revive: bool,
    /// Report each item's result, and write nothing. It needs no `run`.
    dry_run: bool,
}

#[derive(Request)]
struct BatchItem<'a> {
    #[api(flatten)]
    entry: JournalItem,
    /// The item's fields. They are not read if the item is unchanged, unless `overwrite` is set.
    data: Deferred<Option<&'a Fields>>,
}

#[derive(Response)]
pub struct BatchResponse {
    /// The result of each item, in the order of the request.
    results: Vec<ItemResult>,
}

#[derive(Response)]
struct ItemResult {
    /// `written`, `same`, `unchanged`, `differs`, `ended` or `refused`.
    status: String,
    /// Why the item was refused.
    #[api(omit_empty)]
    error: Option<String>,
    /// The error code of the refusal.
    #[api(omit_empty)]
    code: Option<String>,
}

/// The journal of one source.
#[derive(Clone, Copy)]
pub struct Journal<'a>(&'a str);

impl<'a> Journal<'a> {
    pub fn of(source: &'a str) -> Result<Self, Error> {
        if source.len() > NAME_BYTES_MAX || !fields::is_name(source) {
            return Err(Error::invalid(
                "the name of a source has up to 128 letters, digits, dots and dashes",
            ));
        }
        Ok(Self(source))
    }

    fn head_key(self, ctx: &Context<'_>) -> Vec<u8> {
        ctx.barrier.key(Kind::ImportJournal, [SOURCES, self.0])
    }

    fn head(self, ctx: &Context<'_>) -> Result<Option<Stored<JournalHead>>, Error> {
        stored::load(ctx.view, ctx.barrier, &self.head_key(ctx), 0)
    }

    fn key(self, ctx: &Context<'_>, id: &str) -> Result<Vec<u8>, Error> {
        let (group, name) = match id.split_once('/') {
            Some(parts) if id.len() <= NAME_BYTES_MAX => parts,
            _ => return Err(Error::invalid("an id is GROUP/NAME, of up to 128 bytes")),
        };
        Ok(ctx.barrier.key(Kind::ImportJournal, [self.0, group, name]))
    }

    fn removal_key(self, ctx: &Context<'_>, id: &str) -> Vec<u8> {
        ctx.barrier.key(Kind::ImportJournal, [REMOVED, self.0, id])
    }

    fn was_removed(self, ctx: &Context<'_>, id: &str) -> Result<bool, Error> {
        Ok(ctx.view.stamp(&self.removal_key(ctx, id))?.is_some())
    }

    /// Checks that the request's `run` is the newest, and returns a transaction that requires this, together with
    /// the run's number. The number is 0 before the first run.
    fn fence(self, ctx: &Context<'_>, given_run: Option<i64>) -> Result<(Txn, i64), Error> {
        let (revision, run) = self.head(ctx)?.map_or((0, 0), |head| (head.revision, head.value.run));
        if given_run != Some(run) {
            return Err(Error::refused("another import from the same source has taken over: let it finish"));
        }
        let mut txn = Txn::default();
        txn.require(self.head_key(ctx), revision);
        Ok((txn, run))
    }

    fn fence_begun(self, ctx: &Context<'_>, given_run: Option<i64>) -> Result<Txn, Error> {
        match self.fence(ctx, given_run)? {
            (_, 0) => Err(Error::invalid("no import has begun: write to the journal of this source first")),
            (txn, _) => Ok(txn),
        }
    }

    pub fn read(self, ctx: &Context<'_>) -> Result<Reply<JournalHead>, Error> {
        Ok(Reply::of(&self.head(ctx)?.ok_or(Error::NotFound)?.value))
    }

    /// Ends the newest run, and begins the next.
    pub fn advance(
        self,
        ctx: &mut Context<'_>,
        payload: Payload<'_, AdvanceRequest<'static>>,
    ) -> Result<Plan<JournalHead>, Error> {
        let request = payload.parse()?;
        let (mut txn, run) = self.fence(ctx, request.run)?;
        let head = JournalHead { run: run + 1, state: request.state.cloned().unwrap_or_default() };
        let key = self.head_key(ctx);
        stored::put(ctx, &mut txn, &key, self.0, &head, 0)?;
        Ok(Plan { txn, reply: Reply::of(&head) })
    }

    /// Deletes a part of the journal. The source is listed until the last part is gone.
    pub fn delete(self, ctx: &Context<'_>) -> Result<Plan<JournalDeletion>, Error> {
        let mut txn = Txn::default();
        let prefix = ctx.barrier.key(Kind::ImportJournal, [self.0]);
        let removals = ctx.barrier.key(Kind::ImportJournal, [REMOVED, self.0]);
        let is_done = delete_below(ctx.view, &mut txn, [prefix, removals, self.head_key(ctx)], DELETES_MAX)?;
        Ok(Plan { txn, reply: Reply::of(&JournalDeletion { done: is_done }) })
    }

    /// Writes the entries of `items`, and deletes those that have no note.
    pub fn write(
        self,
        ctx: &mut Context<'_>,
        payload: Payload<'_, EntriesRequest<'static>>,
    ) -> Result<Plan, Error> {
        let request = payload.parse()?;
        let mut txn = self.fence_begun(ctx, request.run)?;
        for item in request.items {
            let JournalItem { id, fingerprint, note, .. } = JournalItem::parse(item)?;
            let entry = Entry { fingerprint, note, mark: String::new() };
            let key = self.key(ctx, &id)?;
            let removal_key = self.removal_key(ctx, &id);
            if entry.note.is_empty() {
                txn.delete(key);
                stored::put(ctx, &mut txn, &removal_key, &id, &(), 0)?;
            } else {
                stored::put(ctx, &mut txn, &key, &id, &entry, 0)?;
                txn.delete(removal_key);
            }
        }
        Ok(Plan { txn, reply: Reply::no_content() })
    }

    /// Returns the entries for `ids`, except those of items that an import has removed. Without `ids`, returns a
    /// page of all entries of a `group`.
    pub fn lookup(
        self,
        ctx: &Context<'_>,
        payload: Payload<'_, (IdsRequest, GroupRequest, NextBatch)>,
    ) -> Result<Reply<JournalPage>, Error> {
        let (by_ids, by_group, _) = payload.split();
        let mut found = Vec::new();
        let mut next = None;
        let shown = |key: &[u8]| {
            let entry = stored::load_named::<Entry>(ctx.view, ctx.barrier, key, 0)?;
            let Some((id, Stored { value, .. })) = entry else { return Ok(None) };
            Ok::<_, Error>(Some(JournalItem {
                removed: self.was_removed(ctx, &id)?,
                id,
                fingerprint: value.fingerprint,
                note: value.note,
            }))
        };

        if let Some(ids) = by_ids.parse()?.ids {
            if ids.len() > ITEMS_MAX {
                return Err(Error::invalid(format!("a request has at most {ITEMS_MAX} ids")));
            }
            for id in ids {
                found.extend(shown(&self.key(ctx, &id)?)?.filter(|item| !item.removed));
            }
        } else {
            let group = by_group.parse()?.group;
            let prefix = ctx.barrier.key(Kind::ImportJournal, [self.0, group.as_str()]);
            next = scan(ctx.view, &prefix, fields::cursor(payload.json())?.as_deref(), |key, _| {
                if found.len() == ITEMS_MAX {
                    return Ok(ControlFlow::Break(()));
                }
                found.extend(shown(key)?);
                Ok(ControlFlow::Continue(()))
            })?;
        }

        Ok(Reply::of(&JournalPage { items: found, next: next.map(hex::encode) }))
    }
}

pub fn sources(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let names =
        stored::names_below(ctx.view, ctx.barrier, &ctx.barrier.key(Kind::ImportJournal, [SOURCES]), 0)?;
    if names.is_empty() {
        return Err(Error::NotFound);
    }
    Ok(Reply::of(&Keys { keys: names }))
}

fn items<'a>(body: &'a Fields, name: &str) -> Result<Vec<&'a Fields>, Invalid> {
    let list = body.get(name).and_then(Value::as_array).filter(|list| list.len() <= ITEMS_MAX);
    list.and_then(|list| list.iter().map(Value::as_object).collect())
        .ok_or_else(|| Invalid::new(format!("{name} must be a list of up to {ITEMS_MAX} objects")))
}

/// Gives the new and the changed items of a request to `handler`. The items and their journal entries are
/// written in one transaction, so the journal knows exactly what is here, whatever happens to the client.
pub fn batch(
    ctx: &mut Context<'_>,
    payload: Payload<'_, BatchRequest<'static>>,
    handler: &mut Handler<'_>,
) -> Result<Plan<BatchResponse>, Error> {
    let request = payload.parse()?;
    let batch = Batch {
        journal: request.source.as_deref().map(Journal::of).transpose()?,
        overwrites: request.overwrite,
        revives: request.revive,
    };
    let mut txn = match batch.journal {
        Some(journal) if !request.dry_run => journal.fence_begun(ctx, request.run.get()?)?,
        _ => Txn::default(),
    };

    // Each item is planned on the writes of the items before it.
    let mut written = Pending::default();
    let mut required = BTreeSet::new();
    let mut results = Vec::new();
    for item in request.items {
        let Context { view, barrier, now_ms, agreed_ms, .. } = *ctx;
        let view = written.over(view);
        let mut ctx = Context { view: &view, barrier, now_ms, agreed_ms, rng: &mut *ctx.rng };

        let (status, own) = match batch.item(&mut ctx, item, handler) {
            Ok(done) => done,
            Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
            Err(error) => {
                results.push(ItemResult {
                    status: "refused".to_owned(),
                    error: Some(error.to_string()),
                    code: Some(error.code().name().to_owned()),
                });
                continue;
            }
        };
        results.push(ItemResult { status: status.to_owned(), error: None, code: None });

        // A record that an earlier item has written has no committed revision that could be required.
        for condition in own.preconditions {
            let is_committed = written.get(&condition.key).is_none();
            if is_committed && required.insert((condition.key.clone(), condition.revision)) {
                txn.preconditions.push(condition);
            }
        }
        txn.limits.extend(own.limits);
        for write in own.writes {
            let expires_at_ms = write.expires_at_ms;
            written.set(
                &write.key,
                write.value.map(|sealed| Record { revision: UNCOMMITTED, expires_at_ms, sealed }),
            );
        }
    }

    txn.append(written.into_txn());
    Ok(Plan { txn, reply: Reply::of(&BatchResponse { results }) }.with_dry_run(request.dry_run))
}

struct Batch<'a> {
    journal: Option<Journal<'a>>,
    overwrites: bool,
    revives: bool,
}

impl Batch<'_> {
    /// Plans one item, and returns its status for the response with its transaction.
    fn item(
        &self,
        ctx: &mut Context<'_>,
        item: &Fields,
        handler: &mut Handler<'_>,
    ) -> Result<(&'static str, Txn), Error> {
        let BatchItem { entry, data } = BatchItem::parse(item)?;
        let JournalItem { id, fingerprint, note, .. } = entry;
        let key = self.journal.map(|journal| journal.key(ctx, &id)).transpose()?;
        let before = match &key {
            Some(key) => stored::load::<Entry>(ctx.view, ctx.barrier, key, 0)?,
            None => None,
        };

        // An item that an import has removed counts as new, even if a restore has brought its entry back.
        let removal_key = match self.journal {
            Some(journal) if journal.was_removed(ctx, &id)? => Some(journal.removal_key(ctx, &id)),
            _ => None,
        };
        let known = if removal_key.is_none() { before.as_ref() } else { None };
        let is_unchanged = known.is_some_and(|before| before.value.fingerprint == fingerprint);
        let mut txn = Txn::default();
        if is_unchanged && !self.overwrites {
            return Ok(("unchanged", txn));
        }

        let item = Item {
            fields: data.get()?.ok_or_else(|| Error::invalid("missing data"))?,
            is_known: known.is_some() && !self.revives,
            mark: before.as_ref().map_or("", |before| &before.value.mark),
            overwrites: self.overwrites,
        };
        let mark = match handler(ctx, &mut txn, &item)? {
            Outcome::Brought(mark) => mark,
            Outcome::Ended => return Ok(("ended", txn)),
            Outcome::Differs => return Ok(("differs", Txn::default())),
        };

        let status = if txn.is_empty() { "same" } else { "written" };
        let entry_differs = !is_unchanged || mark != item.mark;
        if entry_differs && let Some(key) = key {
            stored::put(ctx, &mut txn, &key, &id, &Entry { fingerprint, note, mark }, 0)?;
            txn.require(key, before.map_or(0, |before| before.revision));
        }
        if let Some(key) = removal_key {
            txn.delete(key);
        }
        Ok((status, txn))
    }
}

#[cfg(test)]
mod tests {
    use conclave_kernel::View as _;
    use conclave_kernel::testing::Fixture;
    use serde_json::json;

    use super::*;

    const OLD: Journal<'static> = Journal("old");

    fn commit<T>(state: &mut Fixture, plan: Plan<T>) -> Value {
        assert!(plan.txn.is_empty() || state.view.apply(&plan.txn).is_ok(), "conflict");
        plan.reply.data.map_or(Value::Null, |text| serde_json::from_slice(&text).unwrap())
    }

    fn advance(state: &mut Fixture, run: u64) {
        let plan = OLD
            .advance(&mut state.context(), Payload::new(json!({ "run": run }).as_object().unwrap()))
            .unwrap();
        commit(state, plan);
    }

    /// Each item is a record of its name, and needs that of the name without its last letter.
    fn plan(
        state: &mut Fixture,
        run: u64,
        fingerprint: &str,
        names: &[&str],
    ) -> Result<Plan<BatchResponse>, Error> {
        let item = |name| json!({ "id": format!("g/{name}"), "fingerprint": fingerprint, "note": "n", "data": { "name": name } });
        let request = json!({ "source": "old", "run": run, "items": Vec::from_iter(names.iter().map(item)) });
        batch(&mut state.context(), Payload::new(request.as_object().unwrap()), &mut |ctx, txn, item| {
            let name = item.fields["name"].as_str().unwrap().as_bytes();
            if item.is_known && ctx.view.get(name)?.is_none() {
                return Ok(Outcome::Ended);
            }
            txn.put(name.to_vec(), vec![1]);
            if name.len() > 1 {
                let parent = &name[..name.len() - 1];
                txn.require(parent.to_vec(), ctx.view.get(parent)?.ok_or(Error::NotFound)?.revision);
            }
            Ok(Outcome::Brought(String::new()))
        })
    }

    fn statuses(state: &mut Fixture, fingerprint: &str, names: &[&str]) -> String {
        let plan = plan(state, 1, fingerprint, names).unwrap();
        let answer = commit(state, plan);
        Vec::from_iter(
            answer["results"].as_array().unwrap().iter().map(|one| one["status"].as_str().unwrap()),
        )
        .join(" ")
    }

    #[test]
    fn a_batch_brings_the_difference_and_revives_nothing() {
        let mut state = Fixture::default();
        advance(&mut state, 0);
        assert_eq!(statuses(&mut state, "1", &["a", "ab", "cd"]), "written written refused");
        assert!(state.view.get(b"cd").unwrap().is_none());
        let mut txn = Txn::default();
        txn.delete(b"ab".to_vec());
        assert!(state.view.apply(&txn).is_ok());
        assert_eq!(statuses(&mut state, "1", &["a", "ab", "c", "cd"]), "unchanged unchanged written written");
        assert_eq!(statuses(&mut state, "2", &["a", "ab"]), "written ended");
        let page =
            OLD.lookup(&state.context(), Payload::new(json!({ "group": "g" }).as_object().unwrap())).unwrap();
        assert_eq!(commit(&mut state, page.into())["items"].as_array().unwrap().len(), 4);
        let plan = OLD.delete(&state.context()).unwrap();
        assert_eq!((commit(&mut state, plan)["done"].as_bool(), state.view.len()), (Some(true), 3));
    }

    #[test]
    fn a_later_run_stops_an_earlier_one_also_in_flight() {
        let mut state = Fixture::default();
        assert!(plan(&mut state, 0, "1", &["a"]).is_err());
        advance(&mut state, 0);
        let in_flight = plan(&mut state, 1, "1", &["a"]).unwrap();
        advance(&mut state, 1);
        assert!(state.view.apply(&in_flight.txn).is_err());
        assert!(matches!(plan(&mut state, 1, "1", &["a"]), Err(Error::Refused(_))));
        assert!(plan(&mut state, 2, "1", &["a"]).is_ok());
    }
}
