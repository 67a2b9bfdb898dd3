//! Sends one request to both servers, and distinguishes an item that does not exist from a request that was
//! refused.

use std::collections::BTreeSet;

use conclave_client::{Client, ErrorCode, ErrorKind, Request};
use conclave_schema::Response;
use futures::future::join;
use serde_json::Value;

use super::findings::{Finding, Verdict, expect};
use super::members;
use crate::ids::Ids;
use crate::json::{lenient, text, unix_ms};
use crate::responses::{Listing, TransitKey};
use crate::server;

/// The members in which responses show when their item was created or changed.
const CHANGE_TIMES: [&str; 6] = [
    "issue_time",
    "last_update_time",
    "last_updated_time",
    "last_vault_rotation",
    "revocation_time_rfc3339",
    "updated_time",
];

/// A version of a transit key that has a public key.
#[derive(Response)]
struct KeyVersion {
    creation_time: String,
}

pub struct Servers {
    pub from: Client,
    pub to: Client,
    pub ids: Ids,
    /// When the snapshot was taken, in Unix milliseconds. It is set only in a rehearsal.
    pub snapshot_ms: Option<i64>,
}

impl Servers {
    /// In a rehearsal, turns a difference into a note if the source's response shows that the item has
    /// changed since the snapshot.
    pub fn unless_changed(&self, source: &Value, verdict: Verdict) -> Verdict {
        match verdict {
            Err(Finding::Different(_)) if self.is_after_snapshot(last_change_ms(source)) => {
                Err(Finding::changed_since())
            }
            other => other,
        }
    }

    pub fn is_after_snapshot(&self, time_ms: Option<i64>) -> bool {
        self.snapshot_ms.is_some() && time_ms >= self.snapshot_ms
    }

    /// Returns the data of the source's response, or null if it is not found.
    pub async fn source(&self, request: Request) -> Result<Value, Finding> {
        send(&self.from, "the other server", request).await
    }

    /// Like [`Self::source`], but parses the response. If it is not found, all members are empty.
    pub async fn source_as<T: Response>(&self, request: Request) -> Result<T, Finding> {
        Ok(lenient(&self.source(request).await?))
    }

    /// Whether the source refuses the request for this reason.
    pub async fn source_refuses(&self, request: Request, code: ErrorCode) -> bool {
        server::send(&self.from, request.unwrapped()).await.is_err_and(|error| error.code() == Some(code))
    }

    pub async fn target(&self, request: Request) -> Result<Value, Finding> {
        send(&self.to, "this cluster", request).await
    }

    /// Like [`Self::source_as`], for the target.
    pub async fn target_as<T: Response>(&self, request: Request) -> Result<T, Finding> {
        Ok(lenient(&self.target(request).await?))
    }

    /// Returns the responses of source and target, each of which may be null.
    pub async fn each(&self, request: Request) -> Result<(Value, Value), Finding> {
        let (source, target) = join(self.source(request.clone()), self.target(request)).await;
        Ok((source?, target?))
    }

    /// Returns the responses of source and target, or a finding if either lacks the item.
    pub async fn both(&self, request: Request) -> Result<(Value, Value), Finding> {
        let (source, target) = self.each(request).await?;
        self.unless_changed(&source, expect_both(&source, &target))?;
        Ok((source, target))
    }

    /// Like [`Self::both`], but parses the responses.
    pub async fn both_as<T: Response>(&self, request: Request) -> Result<[T; 2], Finding> {
        let (source, target) = self.both(request).await?;
        Ok([lenient(&source), lenient(&target)])
    }

    /// Returns both responses if the members in `names` are the same in them, and otherwise a finding.
    pub async fn same(&self, request: Request, names: &str) -> Result<(Value, Value), Finding> {
        let (source, target) = if request.path().starts_with("identity/") {
            let here = Request::get(self.ids.replace(request.path()));
            (self.source(request).await?, self.target(here).await?)
        } else {
            self.each(request).await?
        };

        self.unless_changed(&source, expect_both(&source, &target))?;
        self.unless_changed(
            &source,
            members::compare(&self.translate_ids(&source), &self.translate_ids(&target), names),
        )?;
        Ok((source, target))
    }

    /// Compares settings, unless the source has none. For settings that nobody has written, one server
    /// returns 404 where another returns its defaults.
    pub async fn settings(&self, path: &str, names: &str) -> Verdict {
        match self.each(Request::get(path)).await? {
            (Value::Null, _) => Err(Finding::Absent),
            (source, target) => members::compare(&source, &target, names),
        }
    }

    /// Returns the names that either server lists.
    pub async fn names(&self, path: &str) -> Result<BTreeSet<String>, Finding> {
        let (source, target) = self.each(Request::list(path).long_running()).await?;
        Ok([source, target].iter().flat_map(|list| lenient::<Listing>(list).keys.0).collect())
    }

    /// Replaces the source's IDs in `value` with the target's, where an import could not keep them.
    pub fn translate_ids(&self, value: &Value) -> Value {
        serde_json::from_str(&self.ids.replace(&value.to_string())).unwrap_or_else(|_| value.clone())
    }
}

/// Returns the latest time at which a response shows that its item has changed, in Unix milliseconds.
fn last_change_ms(item: &Value) -> Option<i64> {
    let changed_ms = CHANGE_TIMES.iter().filter_map(|name| unix_ms(text(&item[name]))).max();
    changed_ms.max(last_rotation_ms(&lenient(item)))
}

/// Returns when the newest version of a transit key was created, in Unix milliseconds.
fn last_rotation_ms(key: &TransitKey) -> Option<i64> {
    let latest = &key.keys[key.latest_version?.to_string()];
    match latest.as_i64() {
        Some(seconds) => Some(seconds.saturating_mul(1_000)),
        None => unix_ms(&lenient::<KeyVersion>(latest).creation_time),
    }
}

/// Returns a finding unless both servers have the item.
pub fn expect_both(source: &Value, target: &Value) -> Verdict {
    match (source.is_null(), target.is_null()) {
        (true, true) => Err(Finding::Absent),
        (true, false) => Err(Finding::OnlyHere),
        (false, is_missing) => expect(!is_missing, "it is missing here"),
    }
}

/// Returns the data of a response, or null if the item does not exist. `name` stands for the server in
/// findings.
async fn send(client: &Client, name: &str, request: Request) -> Result<Value, Finding> {
    let error = match server::send(client, request.unwrapped()).await {
        // Key sets come without an envelope.
        Ok(response) => return Ok(response.body().get("data").unwrap_or(response.body()).clone()),
        Err(error) if error.is_outage() && error.kind() != Some(ErrorKind::Internal) => {
            return Err(Finding::Fatal(error.into()));
        }
        Err(error) => error,
    };

    let Some(refusal) = error.refusal() else { return Err(Finding::Unknown(format!("{name}: {error}"))) };
    if refusal.code().is_absent() {
        return Ok(Value::Null);
    }
    let reason = refusal.errors().join(": ").split_whitespace().collect::<Vec<_>>().join(" ");
    Err(Finding::Unknown(format!("{name} answers {}: {reason}", refusal.status())))
}
