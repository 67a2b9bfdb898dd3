//! The result of a decision: what to commit, and what to answer once that is applied.

use conclave_proto::log::Txn;
use conclave_schema::Encode;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::effect::Effect;
use crate::error::Error;
use crate::external_call::Halt;
use crate::external_change::ExternalChange;
use crate::maker::Maker;

/// The caller, as far as engines may know them. The default is a caller without a token.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requester<'a> {
    /// The keyed hash of the token with which leases end; empty: nothing is stored that could end them.
    pub owner: &'a str,
    pub display_name: &'a str,
    /// Unix milliseconds of the cluster's time at which the token ends; 0: never.
    pub expires_at_ms: u64,
    pub is_batch: bool,
    /// Empty: the token has no entity.
    pub entity_id: &'a str,
    /// The uuid of the mount, and the user or role, of the login that made the token.
    pub login: Option<(&'a str, &'a str)>,
    /// The token's accessor, or what stands for that of a batch token.
    pub accessor: &'a str,
    /// The maker of the token.
    pub made_by: Option<&'a Maker>,
    /// The token is that of a login with a password.
    pub is_user: bool,
}

impl Requester<'_> {
    /// Longest name, in characters: the creator of a token chooses it.
    const NAME_CHARS_MAX: usize = 128;

    /// A name for people. That of an AppRole login gets the role, since its display name is that of the mount alone.
    pub fn name(&self) -> String {
        let name = match self.login {
            Some((_, role)) if !self.display_name.contains('-') => format!("{}-{role}", self.display_name),
            _ => self.display_name.to_owned(),
        };
        name.chars().take(Self::NAME_CHARS_MAX).collect()
    }

    /// The caller as the maker of a credential.
    pub fn maker(&self) -> Maker {
        let mut maker = self.made_by.unwrap_or(&Maker::default()).through(self.accessor);
        if self.is_user {
            // Else all work of all colleagues would count as made by the administrator who has created their users.
            maker = Maker { chain: maker.chain, ..Maker::default() };
        }
        if !self.entity_id.is_empty() {
            maker.pass_to(self.entity_id);
        }
        Maker { name: self.name(), ..maker }
    }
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
    /// The decision needs the result of an effect. The transaction, which may be empty, records the intent: it is committed first.
    /// Then the server runs the effect, and the request is decided again with the result.
    Blocked(Txn, Effect),
}

impl PlanOutcome {
    /// Asks for an effect that needs no record of its intent.
    pub fn needs(effect: impl Into<Effect>) -> Self {
        Self::Blocked(Txn::default(), effect.into())
    }

    /// Asks for a change in another system, once `intent` is committed.
    pub fn change(intent: Txn, change: Box<ExternalChange>) -> Self {
        Self::Blocked(intent, Effect::Change(change))
    }

    /// The outcome of a decision that may have to ask another server first.
    ///
    /// # Errors
    /// [`Error`]: the request is denied, and nothing is recorded.
    pub fn of(planned: Result<Plan, Halt>) -> Result<Self, Error> {
        match planned {
            Ok(plan) => Ok(Self::Ready(plan)),
            Err(Halt::Refused(error)) => Err(error),
            Err(Halt::Blocked(request)) => Ok(Self::needs(request)),
        }
    }
}

impl From<Plan> for PlanOutcome {
    fn from(plan: Plan) -> Self {
        Self::Ready(plan)
    }
}

/// The lease fields of a response envelope.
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

/// A body that is sent as it is, such as a certificate in DER.
#[derive(Clone, Serialize, Deserialize)]
pub struct RawBody {
    pub content_type: String,
    #[serde(with = "hex")]
    pub bytes: Vec<u8>,
}

/// A reply that is independent of the wire API: each API encodes it for its clients.
pub struct Reply {
    pub status: u16,
    /// Takes the place of all JSON fields. It is not wiped and not hashed for audit records, so it must be public.
    pub raw: Option<Box<RawBody>>,
    /// Headers for the client, with names in lower case.
    pub headers: Vec<(String, String)>,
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
    /// The lease that the envelope reports.
    pub lease: ReplyLease,
    /// What is left of the timed access with which it was read.
    pub access_ttl_ms: Option<u64>,
    /// The request is done in part: once this part is committed, it is decided again if there is time; else
    /// this is the answer.
    pub has_more_steps: bool,
}

impl Reply {
    pub fn no_content() -> Self {
        Self::empty(204)
    }

    /// A reply that has only a status.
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
            lease: ReplyLease::default(),
            access_ttl_ms: None,
            has_more_steps: false,
        }
    }

    /// The row names the type of `data`, by `returns`.
    pub fn of(data: &dyn Encode) -> Self {
        Self { data: Some(Zeroizing::new(data.view().to_bytes())), ..Self::empty(200) }
    }

    /// For users' data, and the formats of other APIs.
    pub fn json(data: &impl serde::Serialize) -> Self {
        let text = serde_json::to_vec(data).expect("replies are built from maps with string keys");
        Self { data: Some(Zeroizing::new(text)), ..Self::empty(200) }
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

    /// Turns a 204 into a 200 if there are warnings, which need a body.
    pub fn show_warnings(&mut self) {
        if self.status == 204 && !self.warnings.is_empty() {
            self.status = 200;
        }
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
