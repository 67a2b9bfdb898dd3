//! The result of a decision: what to commit, and what to answer once that is applied.

use std::marker::PhantomData;

use conclave_proto::harm::Harm;
use conclave_proto::log::Txn;
use conclave_proto::path_names::PathNames;
use conclave_schema::Encode;
use conclave_schema::response::{ReplyData, Schema, Undeclared};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::effect::Effect;
use crate::error::Error;
use crate::external_call::Halt;
use crate::external_change::ExternalChange;
use crate::maker::Maker;

/// The facts about the caller that engines may see. The default is a caller without a token.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requester<'a> {
    /// Keyed hash of the token whose end also ends the caller's leases. Empty if there is no such stored
    /// token.
    pub owner: &'a str,
    pub display_name: &'a str,
    /// When the token expires, in Unix milliseconds of the cluster's time, or 0 if it never does.
    pub expires_at_ms: u64,
    pub is_batch: bool,
    /// The ID of the token's entity, or empty if it has none.
    pub entity_id: &'a str,
    /// The login that issued the token: the uuid of its mount, and its user or role.
    pub login: Option<(&'a str, &'a str)>,
    /// The token's accessor, or for a batch token the ID that is used in place of one.
    pub accessor: &'a str,
    /// The maker of the token.
    pub made_by: Option<&'a Maker>,
    /// Whether the token comes from a login method that has users instead of roles, such as userpass.
    pub is_user: bool,
}

impl Requester<'_> {
    /// Maximum length of a name, in characters. The limit is needed because a token's creator chooses its
    /// display name.
    const NAME_CHARS_MAX: usize = 128;

    /// Returns a human-readable name for the caller. The role is appended for an AppRole login, whose display
    /// name only names the mount.
    pub fn name(&self) -> String {
        let name = match self.login {
            Some((_, role)) if !self.display_name.contains('-') => format!("{}-{role}", self.display_name),
            _ => self.display_name.to_owned(),
        };
        name.chars().take(Self::NAME_CHARS_MAX).collect()
    }

    /// Returns the maker to store in a credential that this caller creates.
    pub fn maker(&self) -> Maker {
        let mut maker = self.made_by.unwrap_or(&Maker::default()).through(self.accessor);
        if self.is_user {
            // Drop the earlier entities. Otherwise everything that users create would count as made by the
            // administrator who created their accounts.
            maker = Maker { chain: maker.chain, ..Maker::default() };
        }
        if !self.entity_id.is_empty() {
            maker.pass_to(self.entity_id);
        }
        Maker { name: self.name(), ..maker }
    }
}

/// The transaction to commit, and the answer once it is applied. An empty transaction is a read.
///
/// `T` is the type of the reply's `data`, as in [`Reply`].
pub struct Plan<T = Undeclared> {
    pub txn: Txn,
    pub reply: Reply<T>,
}

impl<T> Plan<T> {
    /// For a dry run, takes the transaction out of the plan, so that nothing is committed. The server's guard still judges
    /// it, and adds the harms to the reply instead of refusing.
    #[must_use]
    pub fn with_dry_run(mut self, is_dry_run: bool) -> Self {
        if is_dry_run {
            self.reply.trial = Some(Box::new(std::mem::take(&mut self.txn)));
            self.reply.has_more_steps = false;
        }
        self
    }

    /// See [`Reply::erase_type`].
    pub fn erase_type(self) -> Plan {
        Plan { txn: self.txn, reply: self.reply.erase_type() }
    }
}

/// The result of a decision of an engine or of a login method.
pub enum PlanOutcome<T = Undeclared> {
    Ready(Plan<T>),
    /// The request is denied, and the transaction records the attempt.
    Denied(Txn, Error),
    /// The decision needs the result of an effect. The transaction, which may be empty, records the intent: it is committed first.
    /// Then the server runs the effect, and the request is decided again with the result.
    Blocked(Txn, Effect),
}

impl<T> PlanOutcome<T> {
    /// See [`Reply::erase_type`].
    pub fn erase_type(self) -> PlanOutcome {
        match self {
            Self::Ready(plan) => PlanOutcome::Ready(plan.erase_type()),
            Self::Denied(txn, error) => PlanOutcome::Denied(txn, error),
            Self::Blocked(intent, effect) => PlanOutcome::Blocked(intent, effect),
        }
    }

    /// Takes the harms that the handler has reported, for the server's guard.
    pub fn take_harms(&mut self) -> Vec<Harm> {
        match self {
            Self::Ready(plan) => std::mem::take(&mut plan.reply.harms),
            Self::Blocked(_, Effect::Change(change)) => std::mem::take(&mut change.harms),
            Self::Blocked(..) | Self::Denied(..) => Vec::new(),
        }
    }

    /// Requests an effect for which no intent has to be committed first.
    pub fn needs(effect: impl Into<Effect>) -> Self {
        Self::Blocked(Txn::default(), effect.into())
    }

    /// Asks for a change in another system, once `intent` is committed.
    pub fn change(intent: Txn, change: Box<ExternalChange>) -> Self {
        Self::Blocked(intent, Effect::Change(change))
    }

    /// Converts the result of a decision that may have halted to ask another server first.
    ///
    /// # Errors
    /// [`Error`]: the request is denied, and nothing is recorded.
    pub fn of(planned: Result<Plan<T>, Halt>) -> Result<Self, Error> {
        match planned {
            Ok(plan) => Ok(Self::Ready(plan)),
            Err(Halt::Refused(error)) => Err(error),
            Err(Halt::Blocked(request)) => Ok(Self::needs(request)),
        }
    }
}

impl<T> From<Plan<T>> for PlanOutcome<T> {
    fn from(plan: Plan<T>) -> Self {
        Self::Ready(plan)
    }
}

/// What a handler can return: a [`Reply`], a [`Plan`] or a [`PlanOutcome`]. An endpoint's row takes the
/// description of its response from this type.
pub trait Planned {
    /// The description of the reply's `data`.
    const RESPONSE: Option<&'static Schema>;

    fn into_outcome(self) -> PlanOutcome;
}

impl<T: ReplyData> Planned for Reply<T> {
    const RESPONSE: Option<&'static Schema> = T::DECLARED;

    fn into_outcome(self) -> PlanOutcome {
        PlanOutcome::Ready(self.erase_type().into())
    }
}

impl<T: ReplyData> Planned for Plan<T> {
    const RESPONSE: Option<&'static Schema> = T::DECLARED;

    fn into_outcome(self) -> PlanOutcome {
        PlanOutcome::Ready(self.erase_type())
    }
}

impl<T: ReplyData> Planned for PlanOutcome<T> {
    const RESPONSE: Option<&'static Schema> = T::DECLARED;

    fn into_outcome(self) -> PlanOutcome {
        self.erase_type()
    }
}

/// The loss that a request asks for in so many words. The server's guard does not count that loss as a harm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consent {
    #[default]
    None,
    /// The request names each key that it removes, or its author has seen those keys.
    ToRemovedKeys,
    /// The request revokes or destroys something, which must work even if a service still needs it.
    ToLockouts,
}

/// The lease fields of a response envelope.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyLease {
    /// The lease ID. Empty if there is nothing to renew or revoke.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(default)]
    pub duration_s: u64,
    #[serde(default)]
    pub renewable: bool,
}

impl ReplyLease {
    /// Returns lease fields without an ID, which only tell the client how long it may cache the response.
    pub fn lasting_s(duration_s: u64) -> Self {
        Self { duration_s, ..Self::default() }
    }
}

/// A body that is sent as it is, such as a certificate in DER.
#[derive(Clone, Serialize, Deserialize)]
pub struct RawBody {
    pub content_type: String,
    #[serde(with = "hex")]
    pub bytes: Vec<u8>,
}

/// A reply that is independent of the wire API: each API encodes it for its clients.
///
/// `T` is the type that `data` was made from, so that a handler's signature declares its response. A type that
/// borrows is named with the lifetime `'static`.
pub struct Reply<T = Undeclared> {
    pub status: u16,
    /// A body that is sent instead of all JSON fields. It is neither wiped from memory nor hashed in audit
    /// records, so it must contain only public data.
    pub raw: Option<Box<RawBody>>,
    /// Headers for the client, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// The `data` field as JSON text. `None` is sent as `null`, or with status 204 as no body at all.
    pub data: Option<Zeroizing<Vec<u8>>>,
    /// The `auth` field as JSON text, if the response issues a token.
    pub auth: Option<Zeroizing<Vec<u8>>>,
    /// The `auth` field for audit records. It has members that the token's holder does not get, and it is set
    /// even if the response is wrapped.
    pub granted: Option<Zeroizing<Vec<u8>>>,
    /// The `wrap_info` field as JSON text, if the answer is wrapped: then `data`, `auth` and `lease` are empty.
    pub wrap_info: Option<Zeroizing<Vec<u8>>>,
    pub warnings: Vec<String>,
    /// The harms of the plan that this reply belongs to. The server refuses the plan unless the request accepts them.
    pub harms: Vec<Harm>,
    /// In a dry run, the transaction that a real run would commit. See [`Plan::with_dry_run`].
    pub trial: Option<Box<Txn>>,
    /// The loss that the request has asked for.
    pub consent: Consent,
    /// Whether the plan writes a version with references, which the guard must expand even if nothing else needs the secret.
    pub writes_references: bool,
    /// Whether a node of the previous release would misread what the plan issues. The server then refuses the plan until
    /// all members are upgraded.
    pub needs_newest_format: bool,
    /// The lease that the envelope reports.
    pub lease: ReplyLease,
    /// Remaining time of the timed access that allowed this read, if the read depended on one.
    pub access_ttl_ms: Option<u64>,
    /// The names of each renamed secret that this reply was read from, for the rules of caches.
    pub renamed_paths: Vec<PathNames>,
    /// Harms that Vault's clients rely on, and that are refused only for a strict request. See [`Reply::warn_of`].
    pub strict_harms: Vec<Harm>,
    /// The fields that the request's body may have, if these are fewer than its endpoint declares.
    pub known_fields: Option<Box<[&'static str]>>,
    /// Whether this plan does only a part of the request. Once the part is committed, the request is decided
    /// again. If no time remains for that, this reply is sent.
    pub has_more_steps: bool,
    /// Makes the reply contravariant in `T`, so that a reply that was made from borrowed data can be returned
    /// as a reply of the `'static` type.
    pub data_type: PhantomData<fn(T)>,
}

impl Reply {
    /// Returns a 200 reply whose data has no declared type, such as users' own data or the formats of other
    /// APIs.
    pub fn json(data: &impl serde::Serialize) -> Self {
        let text = serde_json::to_vec(data).expect("replies are built from maps with string keys");
        Self { data: Some(Zeroizing::new(text)), ..Self::empty(200) }
    }
}

impl<T> Reply<T> {
    pub fn no_content() -> Self {
        Self::empty(204)
    }

    /// Returns a reply that has only a status.
    pub fn empty(status: u16) -> Self {
        Self {
            status,
            raw: None,
            headers: Vec::new(),
            data: None,
            auth: None,
            granted: None,
            wrap_info: None,
            warnings: Vec::new(),
            harms: Vec::new(),
            trial: None,
            consent: Consent::None,
            writes_references: false,
            needs_newest_format: false,
            lease: ReplyLease::default(),
            access_ttl_ms: None,
            renamed_paths: Vec::new(),
            strict_harms: Vec::new(),
            known_fields: None,
            has_more_steps: false,
            data_type: PhantomData,
        }
    }

    /// Returns a 200 reply with `data`.
    pub fn of(data: &T) -> Self
    where
        T: Encode,
    {
        Self { data: Some(Zeroizing::new(data.view().to_bytes())), ..Self::empty(200) }
    }

    /// Forgets the type of `data`, for the pipeline, which handles the replies of all endpoints alike.
    pub fn erase_type(self) -> Reply {
        Reply {
            status: self.status,
            raw: self.raw,
            headers: self.headers,
            data: self.data,
            auth: self.auth,
            granted: self.granted,
            wrap_info: self.wrap_info,
            warnings: self.warnings,
            harms: self.harms,
            trial: self.trial,
            consent: self.consent,
            writes_references: self.writes_references,
            needs_newest_format: self.needs_newest_format,
            lease: self.lease,
            access_ttl_ms: self.access_ttl_ms,
            renamed_paths: self.renamed_paths,
            strict_harms: self.strict_harms,
            known_fields: self.known_fields,
            has_more_steps: self.has_more_steps,
            data_type: PhantomData,
        }
    }

    pub fn raw(content_type: &str, bytes: Vec<u8>) -> Self {
        let raw = RawBody { content_type: content_type.to_owned(), bytes };
        Self { raw: Some(Box::new(raw)), ..Self::empty(200) }
    }

    #[must_use]
    pub fn with_header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Reports a harm that Vault accepts, and that its clients must therefore be able to do. They get a
    /// warning, whereas a [strict](conclave_proto::wire::HEADER_STRICT) request is refused.
    pub fn warn_of(&mut self, harm: Harm) {
        self.warnings.push(harm.text.clone());
        self.strict_harms.push(harm);
    }

    /// Turns a 204 into a 200 if there are warnings, which need a body.
    pub fn show_warnings(&mut self) {
        if self.status == 204 && !self.warnings.is_empty() {
            self.status = 200;
        }
    }

    /// Wipes and drops the reply, faster than `drop` does. `zeroize` wipes a vector's content byte by byte
    /// but its spare capacity all at once, so the vectors are cleared first.
    pub fn wipe(mut self) {
        for text in [&mut self.data, &mut self.auth, &mut self.granted].into_iter().flatten() {
            text.clear();
        }
    }
}

impl<T> From<Reply<T>> for Plan<T> {
    fn from(reply: Reply<T>) -> Self {
        Self { txn: Txn::default(), reply }
    }
}
