//! Effects: work that a pure decision cannot do itself.
//!
//! ```text
//! decide -> (intent, Effect) -> the intent is committed -> the server runs the effect -> decide again, with EffectResults
//! ```
//!
//! Requests ([`crate::plan::PlanOutcome`]) and due work ([`crate::due::Step`]) ask for effects in the same way. A decision may be
//! repeated after a conflict, but its effects are not: the results stay with the request.

use std::collections::BTreeSet;
use std::sync::Arc;

use zeroize::Zeroizing;

use crate::external_call::{ExternalRequest, ExternalResponses, ExternalResult};
use crate::external_change::{ChangeResult, ExternalChange};
use crate::password_hash::{PasswordDone, PasswordWork};

#[derive(Debug, Clone)]
pub enum Effect {
    /// Sends a request to another server. Any node may run this effect.
    Request(ExternalRequest),
    /// Hashes a password, which takes too long for the threads that answer requests.
    PasswordHash(PasswordWork),
    /// Generates an RSA key, which takes up to seconds. Being an effect, this is done only once, even if the
    /// request is decided several times.
    RsaKey { bits: usize },
    /// Changes another system. Only the leader runs this effect.
    Change(Box<ExternalChange>),
}

impl Effect {
    /// Whether a secret leaves the cluster. Such an effect must be decided on a linearizable view.
    pub fn sends_secrets(&self) -> bool {
        match self {
            Self::Request(request) => request.sends_secrets(),
            Self::PasswordHash(_) | Self::RsaKey { .. } => false,
            Self::Change(_) => true,
        }
    }
}

impl From<PasswordWork> for Effect {
    fn from(work: PasswordWork) -> Self {
        Self::PasswordHash(work)
    }
}

impl From<ExternalRequest> for Effect {
    fn from(request: ExternalRequest) -> Self {
        Self::Request(request)
    }
}

/// A new RSA key, in DER.
pub struct RsaKey {
    pub bits: usize,
    /// The private key, as PKCS#8.
    pub secret: Zeroizing<Vec<u8>>,
    /// The public key, as `SubjectPublicKeyInfo`.
    pub public: Vec<u8>,
}

/// The result of one [`Effect`].
pub enum EffectResult {
    Response(ExternalRequest, Arc<ExternalResult>),
    PasswordHash(PasswordDone),
    RsaKey(RsaKey),
    Change(ChangeResult),
}

/// The results of the effects that have run so far for one request or due item. All external responses are
/// kept, but only the latest result of each other kind.
#[derive(Clone, Default)]
pub struct EffectResults {
    pub responses: ExternalResponses,
    pub password: Option<PasswordDone>,
    pub rsa_key: Option<Arc<RsaKey>>,
    pub change: Option<Arc<ChangeResult>>,
    /// The harms of these effects that the request has accepted, for the warnings of its reply.
    pub accepted_harms: BTreeSet<String>,
}

impl EffectResults {
    pub fn none() -> &'static Self {
        static NONE: EffectResults = EffectResults {
            responses: ExternalResponses::NONE,
            password: None,
            rsa_key: None,
            change: None,
            accepted_harms: BTreeSet::new(),
        };
        &NONE
    }

    pub fn add(&mut self, result: EffectResult) {
        match result {
            EffectResult::Response(request, outcome) => self.responses.add(request, outcome),
            EffectResult::PasswordHash(done) => self.password = Some(done),
            EffectResult::RsaKey(key) => self.rsa_key = Some(Arc::new(key)),
            EffectResult::Change(changed) => self.change = Some(Arc::new(changed)),
        }
    }
}

impl From<EffectResult> for EffectResults {
    fn from(result: EffectResult) -> Self {
        let mut results = Self::default();
        results.add(result);
        results
    }
}
