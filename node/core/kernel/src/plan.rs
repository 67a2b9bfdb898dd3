//! A request to an engine, and the plan it makes: what to commit and what to answer when that has
//! been applied.

use std::borrow::Cow;

use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::crypto::Barrier;
use crate::error::Error;
use crate::effect::{Effect, Halt};
use crate::external_change::{Changed, ExternalChange};
use crate::view::View;

/// The parameter that limits a page of a list.
pub const LIMIT: &str = "limit";

/// The operation that the caller wants, in Vault's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operation {
    Read,
    /// POST and PUT.
    Write,
    Patch,
    Delete,
    List,
    /// Recursive list.
    Scan,
}

impl Operation {
    /// Whether the operation may write. Any node plans it; the leader commits it.
    pub fn changes(self) -> bool {
        matches!(self, Self::Write | Self::Patch | Self::Delete)
    }
}

/// A request as an engine sees it, below its mount.
pub struct Request<'a> {
    pub operation: Operation,
    /// Below the mount, decoded, without a leading slash; lists may end in one slash.
    pub path: &'a str,
    pub query: &'a Query,
    /// Empty when there is none.
    pub body: &'a Map<String, Value>,
    pub requester: Requester<'a>,
    /// The result of the change that the last decision about this request asked for ([`PlanOutcome::Intended`]).
    pub changed: Option<&'a Changed>,
}

impl<'a> Request<'a> {
    /// A request of a caller of whom nothing is known, such as one that the server makes by itself.
    pub fn new(operation: Operation, path: &'a str, query: &'a Query, body: &'a Map<String, Value>) -> Self {
        Self { operation, path, query, body, requester: Requester::default(), changed: None }
    }
}

/// The caller, as far as engines may know them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requester<'a> {
    /// The keyed hash of the token with which leases end; empty: nothing is stored that could end them.
    pub owner: &'a str,
    pub display_name: &'a str,
    /// Unix milliseconds of the cluster's time at which the token ends; 0: never.
    pub expires_at_ms: u64,
    pub is_batch: bool,
}

/// The decoded query parameters, in order.
#[derive(Debug, Clone, Default)]
pub struct Query(pub Vec<(String, String)>);

impl Query {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(key, _)| key.as_str())
    }

    pub fn first(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The query as a body, for requests that have none, such as GET. A repeated parameter becomes a list.
    pub fn fields(&self) -> Map<String, Value> {
        let mut fields = Map::new();
        for (name, value) in &self.0 {
            match fields.get_mut(name) {
                None => drop(fields.insert(name.clone(), value.as_str().into())),
                Some(Value::Array(values)) => values.push(value.as_str().into()),
                Some(single) => *single = Value::Array(vec![single.take(), value.as_str().into()]),
            }
        }
        fields
    }

    /// Replaces the requested page size of a list with the one that policies allow.
    pub fn paged(&self, page: Option<u64>) -> Cow<'_, Self> {
        let Some(page) = page else { return Cow::Borrowed(self) };
        let others = self.0.iter().filter(|(key, _)| key != LIMIT).cloned();
        Cow::Owned(Self(others.chain([(LIMIT.to_owned(), page.to_string())]).collect()))
    }
}

/// Everything that a decision may depend on besides the request.
pub struct Context<'a> {
    pub view: &'a dyn View,
    pub barrier: &'a Barrier,
    /// The cluster's time, Unix milliseconds.
    pub now_ms: u64,
    /// The time by most members' wall clocks, Unix milliseconds: for things that others have dated,
    /// such as codes, tokens and certificates of theirs. The cluster's own time may be ahead of it,
    /// since it never runs backwards.
    pub agreed_ms: u64,
    pub rng: &'a mut dyn rand::CryptoRng,
}

/// The transaction to commit, and the answer once it is applied. An empty transaction is a read.
pub struct Plan {
    pub txn: Txn,
    pub reply: Reply,
}

/// The result of a decision of an engine or of a login method.
pub enum PlanOutcome {
    Ready(Plan),
    /// The request is denied, and the transaction records the attempt.
    Denied(Txn, Error),
    /// The decision needs the result of this call first.
    Blocked(ExternalCall),
    /// Another system must be changed first. The transaction records the intent: once it is committed, the leader makes the
    /// change, and the request is decided again with the result.
    Intended(Txn, Box<ExternalChange>),
}

impl PlanOutcome {
    /// The outcome of a decision that may have to ask another server first.
    ///
    /// # Errors
    /// [`Error`]: the request is denied, and nothing is recorded.
    pub fn of(planned: Result<Plan, Halt>) -> Result<Self, Error> {
        match planned {
            Ok(plan) => Ok(Self::Ready(plan)),
            Err(Halt::Refused(error)) => Err(error),
            Err(Halt::Blocked(request)) => Ok(Self::Blocked(request.into())),
        }
    }
}

impl From<Plan> for PlanOutcome {
    fn from(plan: Plan) -> Self {
        Self::Ready(plan)
    }
}

/// The lease of an answer, as the envelope tells it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyLease {
    /// Empty: there is nothing to renew or revoke.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(default)]
    pub duration_s: u64,
    #[serde(default)]
    pub renewable: bool,
}

impl ReplyLease {
    /// Says only how long a client may keep the answer.
    pub fn lasting_s(duration_s: u64) -> Self {
        Self { duration_s, ..Self::default() }
    }
}

/// An engine's answer; the server puts it into Vault's envelope.
pub struct Reply {
    pub status: u16,
    /// The `data` field as JSON text; absent: `null`, or no body at all with status 204.
    pub data: Option<Zeroizing<Vec<u8>>>,
    /// The `auth` field as JSON text, of an answer that hands out a token.
    pub auth: Option<Zeroizing<Vec<u8>>>,
    /// The same for audit records: with members that the token's holder does not get, and also if the answer
    /// is wrapped.
    pub granted: Option<Zeroizing<Vec<u8>>>,
    /// The `wrap_info` field as JSON text, if the answer is wrapped: then the other fields are empty.
    pub wrap_info: Option<Zeroizing<Vec<u8>>>,
    pub warnings: Vec<String>,
    /// The lease that the envelope tells of.
    pub lease: ReplyLease,
    /// The request is done in part: once this part is committed, it is decided again if there is time; else
    /// this is the answer.
    pub has_more_steps: bool,
}

impl Reply {
    pub fn no_content() -> Self {
        Self::empty(204)
    }

    /// Without anything but a status.
    pub fn empty(status: u16) -> Self {
        Self {
            status,
            data: None,
            auth: None,
            granted: None,
            wrap_info: None,
            warnings: Vec::new(),
            lease: ReplyLease::default(),
            has_more_steps: false,
        }
    }

    pub fn json(data: &impl serde::Serialize) -> Self {
        let text = serde_json::to_vec(data).expect("replies are built from maps with string keys");
        Self { data: Some(Zeroizing::new(text)), ..Self::empty(200) }
    }

    /// Drops it faster than `drop` does: `zeroize` wipes the content of a vector byte by byte, and its spare room all at once.
    pub fn wipe(mut self) {
        [&mut self.data, &mut self.auth, &mut self.granted]
            .into_iter()
            .flatten()
            .for_each(|text| text.clear());
    }
}

impl From<Reply> for Plan {
    fn from(reply: Reply) -> Self {
        Self { txn: Txn::default(), reply }
    }
}
