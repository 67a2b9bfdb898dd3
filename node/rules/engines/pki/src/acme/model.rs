//! Bindings, accounts, orders and authorizations, as they are stored. Times are Unix milliseconds of the cluster's time.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::credential::Maker;
use conclave_kernel::external_call::challenge::ChallengeType;
use conclave_kernel::time::agreed_time_text;
use conclave_kernel::{Context, Error, stored};
use conclave_schema::Choice;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zeroize::Zeroizing;

use super::budget::Payer;
use super::identifier::Identifier;
use super::jwk::Jwk;
use super::record_types::{ACCOUNTS, AUTHORIZATIONS, KEYS, ORDERS};
use super::store::Store;
use crate::x509::serial::Serial;

/// Maximum number of an account's orders in one response.
const LISTED_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Choice)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Pending,
    Ready,
    Processing,
    Valid,
    Invalid,
    Deactivated,
    Revoked,
}

/// Returns 32 random bytes in base64url.
pub fn random_text(ctx: &mut Context<'_>) -> Zeroizing<String> {
    let mut bytes = Zeroizing::new([0; 32]);
    ctx.rng.fill_bytes(&mut *bytes);
    URL_SAFE_NO_PAD.encode(&bytes[..]).into()
}

/// A key for external account binding. It is deleted when an account uses it.
#[derive(Serialize, Deserialize)]
pub struct Binding {
    pub directory: String,
    pub created_ms: u64,
    /// The MAC key in base64url, as clients receive it.
    pub key: Zeroizing<String>,
    #[serde(default, skip_serializing_if = "Maker::is_unknown")]
    pub maker: Maker,
}

#[derive(Serialize, Deserialize)]
pub struct Account {
    pub id: String,
    pub directory: String,
    pub key: Jwk,
    pub status: Status,
    pub contact: Vec<String>,
    pub created_ms: u64,
    /// When the account was revoked or deactivated, or 0 if it was not.
    pub revoked_ms: u64,
    /// When the account expires, or 0 if it never does.
    pub expires_ms: u64,
    /// The ID and the creation time of the binding with which the account was created.
    pub binding: Option<(String, u64)>,
    pub has_certificate: bool,
    #[serde(default, skip_serializing_if = "Maker::is_unknown")]
    pub maker: Maker,
}

impl Account {
    /// Whether the account has neither a binding nor a certificate, so that anybody could have created it.
    pub fn is_stranger(&self) -> bool {
        self.binding.is_none() && !self.has_certificate
    }

    /// Stores the account, and the record by which its key finds it.
    pub fn put(&self, ctx: &mut Context<'_>, store: &mut Store<'_>) -> Result<(), Error> {
        store.put(ctx, &KEYS, &[&self.directory, &self.key.thumbprint], &self.id, self.expires_ms)?;
        store.put(ctx, &ACCOUNTS, &[&self.id], self, self.expires_ms)
    }

    /// Returns up to [`LISTED_MAX`] of the account's orders, each with its status.
    pub fn orders(&self, ctx: &Context<'_>, store: &mut Store<'_>) -> Result<Vec<(Order, Status)>, Error> {
        let folder = store.key(ctx, &ORDERS, &[&self.id]);
        let mut orders = Vec::new();

        // Listing changes nothing, so the transaction need not require the many records that are read here.
        let required = store.txn.preconditions.len();
        for id in stored::first_names_below(ctx.view, ctx.barrier, &folder, ctx.now_ms, LISTED_MAX)? {
            let order: Order = store.get(ctx, &ORDERS, &[&self.id, &id])?.ok_or_else(stored::unknown)?;
            let status = order.status(ctx, store)?;
            store.txn.preconditions.truncate(required);
            orders.push((order, status));
        }
        Ok(orders)
    }
}

#[derive(Serialize, Deserialize)]
pub struct Order {
    pub id: String,
    pub account: String,
    pub identifiers: Vec<Identifier>,
    pub expires_ms: u64,
    pub payer: Payer,
    /// The RFC 9773 identifier of the certificate that this order renews.
    pub replaces: Option<String>,
    pub outcome: Option<Outcome>,
}

/// The certificate that was issued for an order.
#[derive(Serialize, Deserialize)]
pub struct Outcome {
    pub serial: Serial,
    /// Unix seconds.
    pub not_after_s: i64,
    /// The hash of the CSR, by which a repeated request to finalize the order is recognized.
    pub csr_hash: String,
}

impl Order {
    /// Returns the IDs of the order's authorizations, one for each identifier.
    pub fn authorization_ids(&self) -> impl Iterator<Item = String> {
        (0..self.identifiers.len()).map(|index| format!("{}.{index}", self.id))
    }

    /// Derives the order's status from its authorizations. The status is not stored, so that concurrent
    /// validations write no common record.
    pub fn status(&self, ctx: &Context<'_>, store: &mut Store<'_>) -> Result<Status, Error> {
        if self.outcome.is_some() {
            return Ok(Status::Valid);
        }

        let mut status = Status::Ready;
        for id in self.authorization_ids() {
            let authorization = store.get::<Authorization>(ctx, &AUTHORIZATIONS, &[&self.account, &id])?;
            match authorization.map(|authorization| authorization.status) {
                Some(Status::Valid) => {}
                Some(Status::Pending) => status = Status::Pending,
                _ => return Ok(Status::Invalid),
            }
        }
        Ok(status)
    }
}

#[derive(Serialize, Deserialize)]
pub struct Authorization {
    pub id: String,
    pub account: String,
    pub identifier: Identifier,
    pub status: Status,
    pub expires_ms: u64,
    pub token: String,
    /// The challenge that the client has chosen, if any.
    pub challenge: Option<Challenge>,
}

#[derive(Serialize, Deserialize)]
pub struct Challenge {
    pub challenge_type: ChallengeType,
    pub status: Status,
    /// The token, joined with the thumbprint of the key that the account had when the client responded.
    pub key_authorization: String,
    /// Whether the account was a stranger when the client responded.
    pub is_of_stranger: bool,
    pub attempts: usize,
    /// When the next attempt is due, or when the validation finished.
    pub at_ms: u64,
    /// The problem document of the last attempt.
    pub error: Option<Value>,
}

impl Authorization {
    pub fn put(&self, ctx: &mut Context<'_>, store: &mut Store<'_>) -> Result<(), Error> {
        store.put(ctx, &AUTHORIZATIONS, &[&self.account, &self.id], self, self.expires_ms)
    }
}

/// Records which account has ordered a certificate.
#[derive(Serialize, Deserialize)]
pub struct Holder {
    pub account: String,
    /// Whether an order that names this certificate in `replaces` has got its own certificate.
    pub is_replaced: bool,
    pub expires_ms: u64,
}

/// Formats a time for a response, or returns an empty string for 0.
pub fn time_or_empty(ctx: &Context<'_>, at_ms: u64) -> String {
    if at_ms == 0 { String::new() } else { agreed_time_text(ctx, at_ms) }
}
