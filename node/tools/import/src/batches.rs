//! Streams numerous items, such as secrets and tokens, from a stored source to the cluster. Batches are
//! bounded, and several are in flight at once.
//!
//! A batch has up to 256 items or about 512 KiB, and four are in flight. Besides them, the client holds the
//! journal's entries of single items, and one byte for each stored key. A repeated run adds eight bytes for
//! each item. `node/tests/wire/large_store.py` measures an import of any size.

use std::collections::{BTreeMap, VecDeque};

use conclave_api::teams::ChangeHarm;
use conclave_client::{Error, ErrorCode, ErrorKind, Request};
use conclave_schema::{Choice, OneOf, Response};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::error::reason;
use crate::importer::journal::{BATCHED, Entry, Journal, Note};
use crate::importer::{DIFFERS, Importer};
use crate::json::lenient;
use crate::ledger::{NAMED, NOT_SELECTED};
use crate::refusals::Refused;
use crate::removal::Removal;
use crate::report::line;
use crate::server::Writer;
use crate::stored::Fate;

/// A batch is sent when it has `ITEMS_MAX` items, or has reached `BYTES_MAX` bytes.
const ITEMS_MAX: usize = 256;
const BYTES_MAX: usize = 512 * 1024;
const IN_FLIGHT_MAX: usize = 4;
/// Reading the store yields after this many items, because the requests run on the same thread.
const YIELD_ITEMS: usize = 16;

pub struct Item {
    /// The item's path in the API, which the report shows.
    pub path: String,
    /// An ID that is unique within the mount, and the same in every snapshot.
    pub id: String,
    pub body: Value,
    /// The storage keys that the ledger accounts for with this item's result.
    pub keys: Vec<String>,
    pub removal: Removal,
}

/// The parts of an item that are kept until its result is known.
struct Sent {
    path: String,
    id: String,
    keys: Vec<String>,
}

/// What the cluster has done with one item of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum Status {
    Written,
    /// The cluster has this item already.
    Same,
    /// The item has not changed at the source since the last import.
    Unchanged,
    /// The item has expired, or was revoked or deleted.
    Ended,
    /// The cluster has another item in its place.
    Differs,
    Refused,
}

#[derive(Default, Response)]
pub struct ItemResult {
    pub status: OneOf<Status>,
    pub error: Option<String>,
    pub code: Option<String>,
}

impl ItemResult {
    fn new(status: Status) -> Self {
        Self { status: status.into(), error: None, code: None }
    }

    fn refused(cause: String) -> Self {
        Self { status: Status::Refused.into(), error: Some(cause), code: None }
    }

    /// Turns the harms that a dry run has found in one item into its refusal.
    fn harmful(harms: Vec<ChangeHarm>) -> Self {
        let cause = Vec::from_iter(harms.into_iter().map(|harm| harm.text)).join(". ");
        Self { code: Some(ErrorCode::ForceRequired.name().to_owned()), ..Self::refused(cause) }
    }

    /// Whether the item was refused because it is harmful, or the cluster has another one in its place. Other refusals in a
    /// dry run may only mean that the cluster still lacks something.
    fn is_refusal_certain(&self) -> bool {
        [ErrorCode::InUse, ErrorCode::ForceRequired]
            .iter()
            .any(|code| self.code.as_deref() == Some(code.name()))
    }
}

#[derive(Response)]
struct BatchResponse {
    results: Vec<Value>,
    /// Only in a dry run.
    harms: Vec<ChangeHarm>,
}

impl BatchResponse {
    /// Parses the results. Each keeps its position, even if it is malformed.
    fn item_results(&self) -> Vec<ItemResult> {
        self.results.iter().map(lenient).collect()
    }
}

type Results = Result<Vec<ItemResult>, Error>;

/// Sends the items of one kind to one route.
pub struct Batches {
    /// The label under which the report counts the items.
    kind: &'static str,
    route: String,
    in_flight_max: usize,
    is_overwritable: bool,
    /// The items of the batch that is being filled, each with its entry for the request.
    next: Vec<(Sent, Value)>,
    /// The size of the bodies in `next`.
    bytes: usize,
    in_flight: VecDeque<(Vec<Sent>, JoinHandle<Results>)>,
    /// The IDs of the items that were refused or differ.
    failed: Vec<String>,
}

impl Batches {
    pub fn new(kind: &'static str, route: impl Into<String>) -> Self {
        Self {
            kind,
            route: route.into(),
            in_flight_max: IN_FLIGHT_MAX,
            is_overwritable: false,
            next: Vec::new(),
            bytes: 0,
            in_flight: VecDeque::new(),
            failed: Vec::new(),
        }
    }

    /// Makes each batch wait for the one before it.
    pub fn serial(self) -> Self {
        Self { in_flight_max: 1, ..self }
    }

    /// Lets `-overwrite` replace the items, and lets an item that was removed be imported again. Do not call
    /// this for credentials such as tokens, which must stay revoked.
    pub fn overwritable(self) -> Self {
        Self { is_overwritable: true, ..self }
    }

    /// Adds an item to the next batch if it is selected, and sends the batch when it is full.
    pub async fn push(&mut self, importer: &mut Importer, item: Item) -> Result<(), Failure> {
        let Item { path, id, body, keys, removal } = item;
        importer.offer(&path, &id);
        if !importer.selection.selects(&path) {
            return importer.account_all(&keys, Fate::Left(NOT_SELECTED));
        }

        let journal = journal(importer);
        let note = Note { is_final: !self.is_overwritable, ..journal.note(&path, removal) };
        let json = body.to_string();
        let mut entry = journal.entry(BATCHED, journal.id(&path, &id), Some(&note));
        entry["fingerprint"] = journal.fingerprint(&json).into();
        entry["data"] = body;
        self.bytes += json.len();
        self.next.push((Sent { path, id, keys }, entry));

        if self.next.len() >= ITEMS_MAX || self.bytes >= BYTES_MAX {
            self.flush(importer).await?;
        }
        if self.next.len().is_multiple_of(YIELD_ITEMS) {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Waits for all results. Returns the IDs of the items that were refused or differ.
    pub async fn finish(&mut self, importer: &mut Importer) -> Result<Vec<String>, Failure> {
        self.flush(importer).await?;
        self.wait(importer, 0).await?;
        Ok(std::mem::take(&mut self.failed))
    }

    /// Sends the batch that is being filled, once there is room for it among those in flight.
    async fn flush(&mut self, importer: &mut Importer) -> Result<(), Failure> {
        let (sent, entries): (Vec<Sent>, Vec<Value>) = self.next.drain(..).unzip();
        let is_large = std::mem::take(&mut self.bytes) > 4 * BYTES_MAX;
        if sent.is_empty() {
            return Ok(());
        }

        let overwrites = self.is_overwritable && importer.overwrites;
        let revives = self.is_overwritable && importer.revives();
        let body = journal(importer).batch(overwrites, revives);
        if importer.is_dry_run {
            let results = self.dry_run(importer, &sent, body, entries).await?;
            return self.report(importer, sent, &results);
        }

        // A batch with a very large item waits until no other is in flight.
        self.wait(importer, if is_large { 0 } else { self.in_flight_max - 1 }).await?;
        let task = tokio::spawn(deliver(importer.writer.clone(), self.route.clone(), body, entries));
        self.in_flight.push_back((sent, task));
        Ok(())
    }

    /// Predicts the results of a batch. The cluster says how each item compares with its data. But the cluster
    /// lacks what earlier steps would have written, such as a mount or a token's parent. So for items that are
    /// new to it, the results of the dry run's first pass are used, which has imported into a throwaway node.
    async fn dry_run(
        &self,
        importer: &mut Importer,
        sent: &[Sent],
        body: Value,
        entries: Vec<Value>,
    ) -> Result<Vec<ItemResult>, Failure> {
        let journal_entries = Vec::from_iter(entries.iter().map(lenient::<Entry>));
        let known = known_fingerprints(journal(importer), &journal_entries).await?;

        let body = as_dry_run(body);
        let answered = match send(&importer.writer, &self.route, &body, &entries).await {
            Ok(answer) if answer.harms.is_empty() => answer.item_results(),
            // A real run would divide the batch too, until only the harmful items are refused.
            Ok(_) => deliver(importer.writer.clone(), self.route.clone(), body, entries).await?,
            Err(error) if error.kind().is_some_and(ErrorKind::is_refusal) || error.is_too_large() => {
                Vec::new()
            }
            Err(error) => return Err(error.into()),
        };

        let mut answered = answered.into_iter();
        let mut results = Vec::new();
        for (item, entry) in sent.iter().zip(&journal_entries) {
            let here = answered.next().unwrap_or_default();
            let before = known.get(&entry.id);
            results.push(match here.status.known() {
                Some(Status::Same | Status::Unchanged | Status::Differs) => here,
                Some(Status::Ended) if before.is_some() => here,
                Some(Status::Refused) if here.is_refusal_certain() => here,
                None if here.status.is_empty() && before == Some(&entry.fingerprint) => {
                    ItemResult::new(Status::Unchanged)
                }
                _ => throwaway_result(importer, item),
            });
        }
        Ok(results)
    }

    /// Collects results until at most `count_max` batches are in flight.
    async fn wait(&mut self, importer: &mut Importer, count_max: usize) -> Result<(), Failure> {
        while self.in_flight.len() > count_max
            && let Some((sent, task)) = self.in_flight.pop_front()
        {
            let results = task.await.map_err(|_| Failure::local("a batch could not be sent"))??;
            self.report(importer, sent, &results)?;
        }
        Ok(())
    }

    /// Counts or reports the result of each item, and accounts for its storage keys.
    fn report(
        &mut self,
        importer: &mut Importer,
        sent: Vec<Sent>,
        results: &[ItemResult],
    ) -> Result<(), Failure> {
        if sent.len() != results.len() {
            return Err(Failure::refused(format!(
                "{} has not answered for each item of a batch",
                self.route
            )));
        }

        for (Sent { path, id, keys }, result) in sent.into_iter().zip(results) {
            let fate = match result.status.known() {
                Some(Status::Written) => {
                    importer.count_one_of_many(self.kind, &path);
                    Fate::Brought
                }
                Some(Status::Same | Status::Unchanged) => {
                    importer.count(&format!("{} as they were", self.kind));
                    Fate::Brought
                }
                Some(Status::Ended) => {
                    importer.keep_refusal(ended_key(&path, &id), "");
                    Fate::Needless("items that have expired, or were revoked or deleted here")
                }
                Some(Status::Differs | Status::Refused) | None => {
                    let differs = if self.is_overwritable {
                        DIFFERS
                    } else {
                        "another one is in its place here: remove that, and import again"
                    };
                    let cause = result.error.as_deref().unwrap_or(differs);
                    importer.skip_one_of_many(self.kind, line(&path, cause));
                    importer.keep_refusal(Refused::BatchItem(path, id.clone()), cause);
                    self.failed.push(id);
                    Fate::Left(NAMED)
                }
            };
            importer.account_all(&keys, fate)?;
        }
        Ok(())
    }
}

/// Returns the key under which the first pass of a dry run tells the second that an item has ended.
fn ended_key(path: &str, id: &str) -> Refused {
    Refused::Ignored(format!("{path} {id}"))
}

fn journal(importer: &Importer) -> &Journal {
    importer.journal.as_ref().expect("only a stored source has batches")
}

pub fn as_dry_run(mut batch: Value) -> Value {
    batch["dry_run"] = true.into();
    batch
}

/// Returns the result that an item has had at the throwaway node.
fn throwaway_result(importer: &mut Importer, item: &Sent) -> ItemResult {
    if let Some(cause) = importer.take_refusal(&Refused::BatchItem(item.path.clone(), item.id.clone())) {
        return ItemResult::refused(cause.to_string());
    }
    let has_ended = importer.take_refusal(&ended_key(&item.path, &item.id)).is_some();
    ItemResult::new(if has_ended { Status::Ended } else { Status::Written })
}

/// Returns the journal's fingerprint for each of `entries` that the journal has, by ID.
async fn known_fingerprints(
    journal: &Journal,
    entries: &[Entry],
) -> Result<BTreeMap<String, Option<String>>, Failure> {
    if journal.is_first {
        return Ok(BTreeMap::new());
    }

    let ids = Vec::from_iter(entries.iter().map(|entry| &entry.id));
    let (found, _) = journal.lookup(json!({ "ids": ids })).await?;
    Ok(found.into_values().map(|entry| (entry.id, entry.fingerprint)).collect())
}

/// Sends a batch, and returns the result of each item. One item can make the whole request fail, by its size
/// or depth, or because it is protected. The batch is then split in halves until that item is alone.
pub async fn deliver(writer: Writer, route: String, body: Value, entries: Vec<Value>) -> Results {
    let mut parts = vec![&entries[..]];
    let mut results = Vec::new();
    while let Some(part) = parts.pop() {
        match send(&writer, &route, &body, part).await {
            Ok(answer) if answer.harms.is_empty() => results.extend(answer.item_results()),
            Ok(answer) if part.len() == 1 => results.push(ItemResult::harmful(answer.harms)),
            Err(error) if !error.is_invalid() && !error.is_too_large() => return Err(error),
            Err(error) if part.len() == 1 => {
                let cause = error.refusal().map_or_else(|| error.to_string(), reason);
                results.push(ItemResult::refused(cause));
            }
            Ok(_) | Err(_) => {
                // The first half is popped first, so that the results stay in order.
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
        }
    }
    Ok(results)
}

async fn send(writer: &Writer, route: &str, body: &Value, items: &[Value]) -> Result<BatchResponse, Error> {
    let mut body = body.clone();
    body["items"] = items.into();
    Ok(lenient(writer.send(Request::post(route, body)).await?.data()))
}
