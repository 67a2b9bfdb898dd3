//! Formats responses about tokens as Vault does.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::entry::{TokenEntry, TokenKind};
use super::root::ROOT_PATH;
use crate::engine::time_text;
use crate::fields;
use crate::plan::Reply;

const MS_PER_S: u64 = 1_000;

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
}

impl<'a> LookupData<'a> {
    /// `now_ms`: the cluster's time, Unix milliseconds. `identity_policies`: the policies of its
    /// entity.
    pub fn of(
        entry: &'a TokenEntry,
        id: &'a str,
        is_orphan: bool,
        expires_at_ms: u64,
        now_ms: u64,
        identity_policies: &'a [String],
    ) -> Self {
        // As in Vault, root tokens of `init` and of key shares have fewer fields.
        let is_first = entry.path == ROOT_PATH;
        let unless_0 = |time_ms: u64| (time_ms > 0).then_some(time_ms);
        Self {
            accessor: &entry.accessor,
            creation_time: entry.created_ms / MS_PER_S,
            creation_ttl: entry.ttl_ms / MS_PER_S,
            display_name: &entry.display_name,
            entity_id: &entry.entity_id,
            expire_time: unless_0(expires_at_ms).map(time_text),
            explicit_max_ttl: entry.explicit_max_ttl_ms / MS_PER_S,
            id,
            meta: (!entry.meta.is_empty()).then_some(&entry.meta),
            num_uses: i64::try_from(entry.uses_left).unwrap_or(i64::MAX),
            orphan: is_orphan,
            path: &entry.path,
            policies: &entry.policies,
            ttl: expires_at_ms.saturating_sub(now_ms) / MS_PER_S,
            kind: kind_name(entry.kind),
            issue_time: (!is_first).then(|| time_text(entry.created_ms)),
            renewable: (!is_first).then_some(entry.renewable),
            last_renewal: unless_0(entry.renewed_ms).map(time_text),
            last_renewal_time: unless_0(entry.renewed_ms).map(|time_ms| time_ms / MS_PER_S),
            period: unless_0(entry.period_ms).map(|period_ms| period_ms / MS_PER_S),
            bound_cidrs: entry.bound_cidrs.iter().map(fields::network_text).collect(),
            role: &entry.role,
            identity_policies,
            // There is one namespace.
            external_namespace_policies: (!identity_policies.is_empty()).then(Map::new),
        }
    }

    /// The data for a lookup by the token itself, which counts as a use. -1 means that no uses are
    /// left, since 0 means that there is no limit.
    pub fn after_this_use(self) -> Self {
        let num_uses = match self.num_uses {
            0 => 0,
            1 => -1,
            left => left - 1,
        };
        Self { num_uses, ..self }
    }
}

/// The `auth` of a response that issues or renews a token. It contains the token: never log it.
pub fn auth_block(
    entry: &TokenEntry,
    token: &str,
    is_orphan: bool,
    lasts_ms: u64,
    identity_policies: &[String],
) -> Value {
    let all: BTreeSet<&String> = entry.policies.iter().chain(identity_policies).collect();
    let mut auth = json!({
        "client_token": token,
        "accessor": entry.accessor,
        "policies": all,
        "metadata": meta(entry),
        "lease_duration": lasts_ms / MS_PER_S,
        "renewable": entry.renewable,
        "entity_id": entry.entity_id,
        "token_type": kind_name(entry.kind),
        "orphan": is_orphan,
        "mfa_requirement": null,
        "num_uses": entry.uses_left,
    });
    let brought: BTreeSet<&String> = identity_policies.iter().collect();
    if !entry.policies.is_empty() {
        auth["token_policies"] = json!(entry.policies);
    }
    if !brought.is_empty() {
        auth["identity_policies"] = json!(brought);
    }
    auth
}

/// Puts a token into a response: `auth` for the client, and `granted` for audit records, which also
/// has the display name and the `further` members.
pub fn hand_over(reply: &mut Reply, entry: &TokenEntry, mut auth: Value, further: &[(&str, Value)]) {
    let text = |auth: &Value| {
        Some(Zeroizing::new(serde_json::to_vec(auth).expect("text and numbers always become JSON")))
    };
    reply.auth = text(&auth);
    auth["display_name"] = entry.display_name.as_str().into();
    for (name, value) in further {
        auth[*name] = value.clone();
    }
    reply.granted = text(&auth);
}

fn meta(entry: &TokenEntry) -> Value {
    if entry.meta.is_empty() {
        return Value::Null;
    }
    let pairs = entry.meta.iter().map(|(name, value)| (name.clone(), Value::from(value.as_str())));
    Value::Object(pairs.collect::<Map<_, _>>())
}

fn kind_name(kind: TokenKind) -> &'static str {
    match kind {
        TokenKind::Service => "service",
        TokenKind::Batch => "batch",
    }
}
