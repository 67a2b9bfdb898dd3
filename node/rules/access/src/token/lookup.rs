//! Formats responses about tokens as Vault does.
//!
//! Logins and lookups are frequent, so these writers borrow from the token's record. They must write what
//! [`TokenLookup`] and [`conclave_api::token::Auth`] declare.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::token::TokenLookup;
use conclave_kernel::time::time_text;
use conclave_kernel::{Reply, fields};
use conclave_schema::Choice as _;
use serde::Serialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::entry::TokenEntry;
use super::root::ROOT_PATH;

const MS_PER_S: u64 = 1_000;
/// Room for a typical [`AuthBlock`] as JSON, so that its buffer need not grow.
const AUTH_BYTES_EXPECTED: usize = 640;

/// The data of `auth/token/lookup`; all times are in seconds. `id` may be the token itself: never
/// log it.
#[derive(Serialize)]
pub struct LookupData<'a> {
    accessor: &'a str,
    creation_time: u64,
    creation_ttl: u64,
    display_name: &'a str,
    entity_id: &'a str,
    expire_time: Option<String>,
    explicit_max_ttl: u64,
    id: &'a str,
    meta: Option<&'a BTreeMap<String, String>>,
    num_uses: i64,
    orphan: bool,
    path: &'a str,
    policies: &'a [String],
    ttl: u64,
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    issue_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renewable: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_renewal: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_renewal_time: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    period: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bound_cidrs: Vec<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    role: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    identity_policies: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    external_namespace_policies: Option<Map<String, Value>>,
    /// Whether the token was imported. Shown only in lookups by accessor, so that the token's holder sees the
    /// same fields as at the old server.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    imported: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) outdated: bool,
}

impl<'a> LookupData<'a> {
    /// Builds the lookup data of a token. `now_ms` is the cluster's time in Unix milliseconds, and
    /// `identity_policies` are the policies of the token's entity.
    pub fn of(
        entry: &'a TokenEntry,
        id: &'a str,
        is_orphan: bool,
        expires_at_ms: u64,
        now_ms: u64,
        identity_policies: &'a [String],
    ) -> Self {
        // As in Vault, root tokens of `init` and of key shares have fewer fields.
        let has_no_creator = entry.path == ROOT_PATH;
        let nonzero = |time_ms: u64| (time_ms > 0).then_some(time_ms);
        Self {
            accessor: &entry.accessor,
            creation_time: entry.created_ms / MS_PER_S,
            creation_ttl: entry.ttl_ms / MS_PER_S,
            display_name: &entry.display_name,
            entity_id: &entry.entity_id,
            expire_time: nonzero(expires_at_ms).map(time_text),
            explicit_max_ttl: entry.explicit_max_ttl_ms / MS_PER_S,
            id,
            meta: (!entry.meta.is_empty()).then_some(&entry.meta),
            num_uses: i64::try_from(entry.uses_left).unwrap_or(i64::MAX),
            orphan: is_orphan,
            path: &entry.path,
            policies: &entry.policies,
            ttl: expires_at_ms.saturating_sub(now_ms) / MS_PER_S,
            kind: entry.kind.name(),
            issue_time: (!has_no_creator).then(|| time_text(entry.created_ms)),
            renewable: (!has_no_creator).then_some(entry.renewable),
            last_renewal: nonzero(entry.renewed_ms).map(time_text),
            last_renewal_time: nonzero(entry.renewed_ms).map(|time_ms| time_ms / MS_PER_S),
            period: nonzero(entry.period_ms).map(|period_ms| period_ms / MS_PER_S),
            bound_cidrs: entry.bound_cidrs.iter().map(fields::network_text).collect(),
            role: &entry.role,
            identity_policies,
            // There is one namespace.
            external_namespace_policies: (!identity_policies.is_empty()).then(Map::new),
            imported: entry.imported.is_some() && id.is_empty(),
            outdated: false,
        }
    }

    /// Adjusts `num_uses` for a lookup by the token itself, which counts as a use. -1 means that no uses are
    /// left, since 0 means that there is no limit.
    pub fn after_this_use(self) -> Self {
        let num_uses = match self.num_uses {
            0 => 0,
            1 => -1,
            left => left - 1,
        };
        Self { num_uses, ..self }
    }

    /// Returns the response, whose declared type has the same fields as this borrowed form.
    pub fn to_reply(&self) -> Reply<TokenLookup> {
        Reply { data: Reply::json(self).data, ..Reply::empty(200) }
    }
}

/// The `auth` of a response that issues or renews a token. It contains the token: never log it.
#[derive(Serialize)]
pub struct AuthBlock<'a> {
    client_token: &'a str,
    accessor: &'a str,
    policies: BTreeSet<&'a String>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    token_policies: &'a [String],
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    identity_policies: BTreeSet<&'a String>,
    metadata: Option<&'a BTreeMap<String, String>>,
    lease_duration: u64,
    renewable: bool,
    entity_id: &'a str,
    token_type: &'static str,
    orphan: bool,
    /// Null: a token is issued only when no factor is missing.
    mfa_requirement: (),
    num_uses: u64,
    #[serde(skip)]
    display_name: &'a str,
}

/// Details of an issued or renewed token that appear only in audit records.
#[derive(Default, Serialize)]
pub struct AuditDetails {
    pub entity_created: bool,
    pub no_default_policy: bool,
    /// When the token was first issued. Set only for renewals.
    pub token_issue_time: String,
}

/// What audit records say about an issued or renewed token.
#[derive(Serialize)]
struct AuditedAuth<'a> {
    #[serde(flatten)]
    auth: &'a AuthBlock<'a>,
    display_name: &'a str,
    #[serde(flatten)]
    details: &'a AuditDetails,
}

impl<'a> AuthBlock<'a> {
    pub fn new(
        entry: &'a TokenEntry,
        token: &'a str,
        is_orphan: bool,
        lasts_ms: u64,
        identity_policies: &'a [String],
    ) -> Self {
        Self {
            client_token: token,
            accessor: &entry.accessor,
            policies: entry.policies.iter().chain(identity_policies).collect(),
            token_policies: &entry.policies,
            identity_policies: identity_policies.iter().collect(),
            metadata: (!entry.meta.is_empty()).then_some(&entry.meta),
            lease_duration: lasts_ms / MS_PER_S,
            renewable: entry.renewable,
            entity_id: &entry.entity_id,
            token_type: entry.kind.name(),
            orphan: is_orphan,
            mfa_requirement: (),
            num_uses: entry.uses_left,
            display_name: &entry.display_name,
        }
    }

    /// Puts the token into a response: `auth` for the client, and `granted` for audit records.
    pub fn hand_over(&self, reply: &mut Reply, details: &AuditDetails) {
        reply.auth = Some(to_json(self));
        reply.granted = Some(to_json(&AuditedAuth { auth: self, display_name: self.display_name, details }));
    }
}

fn to_json(value: &impl Serialize) -> Zeroizing<Vec<u8>> {
    let mut text = Zeroizing::new(Vec::with_capacity(AUTH_BYTES_EXPECTED));
    serde_json::to_writer(&mut *text, value).expect("text and numbers always become JSON");
    text
}
