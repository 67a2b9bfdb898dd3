//! Describes in an audit record the tokens that a response hands out. The record says for whom and for what they
//! were made, but never has the tokens in clear.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;

use super::hash::Salt;
use super::write::{member, member_if_any, object, raw, raw_hash};

/// A token that was created or renewed: the members that its holder gets, and those that
/// `AuthBlock::hand_over` adds for audit records.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Granted<'a> {
    #[serde(borrow)]
    client_token: Cow<'a, str>,
    #[serde(borrow)]
    accessor: Cow<'a, str>,
    #[serde(borrow)]
    display_name: Cow<'a, str>,
    policies: Option<Vec<String>>,
    token_policies: Option<Vec<String>>,
    identity_policies: Option<Vec<String>>,
    no_default_policy: bool,
    metadata: Option<BTreeMap<String, String>>,
    num_uses: u64,
    #[serde(borrow)]
    entity_id: Cow<'a, str>,
    entity_created: bool,
    #[serde(borrow)]
    token_type: Cow<'a, str>,
    lease_duration: u64,
    #[serde(borrow)]
    token_issue_time: Cow<'a, str>,
}

/// The place of the token in a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenPosition {
    /// In the answer's `auth`.
    Answer,
    /// In place of the caller: the request was a login.
    Caller,
}

impl<'a> Granted<'a> {
    /// Parses the `auth` member of a response. Returns `None` if it has another form.
    pub fn read(auth: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(auth).ok()
    }

    /// Appends the token as an object with the members that are set, in OpenBao's order.
    pub fn write(&self, salt: &Salt, place: TokenPosition, out: &mut Vec<u8>) {
        object(out, |out| {
            raw_hash("client_token", salt, &self.client_token, out);
            raw_hash("accessor", salt, &self.accessor, out);
            member_if_any("display_name", &self.display_name, out);

            let lists = [
                ("policies", &self.policies),
                ("token_policies", &self.token_policies),
                ("identity_policies", &self.identity_policies),
            ];
            for (name, policies) in lists {
                if let Some(policies) = policies.as_ref().filter(|policies| !policies.is_empty()) {
                    member(name, policies, out);
                }
            }
            if self.no_default_policy {
                member("no_default_policy", &true, out);
            }

            if let Some(metadata) = self.metadata.as_ref().filter(|metadata| !metadata.is_empty()) {
                member("metadata", metadata, out);
            }
            if place == TokenPosition::Answer && self.num_uses > 0 {
                member("num_uses", &self.num_uses, out);
            }
            member_if_any("entity_id", &self.entity_id, out);
            if place == TokenPosition::Caller && self.entity_created {
                member("entity_created", &true, out);
            }

            member_if_any("token_type", &self.token_type, out);
            if self.lease_duration > 0 {
                member("token_ttl", &self.lease_duration, out);
            }
            member_if_any("token_issue_time", &self.token_issue_time, out);
        });
    }
}

/// A wrapping token.
#[derive(Deserialize)]
pub(super) struct Wrapped<'a> {
    token: Cow<'a, str>,
    accessor: Cow<'a, str>,
    ttl: u64,
    creation_time: Cow<'a, str>,
    creation_path: Cow<'a, str>,
    #[serde(default)]
    wrapped_accessor: Cow<'a, str>,
}

impl<'a> Wrapped<'a> {
    /// Parses the `wrap_info` member of a response. Returns `None` if it has another form.
    pub fn read(wrap_info: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(wrap_info).ok()
    }

    pub fn write(&self, salt: &Salt, out: &mut Vec<u8>) {
        object(out, |out| {
            raw("ttl", self.ttl.to_string().as_bytes(), out);
            raw_hash("token", salt, &self.token, out);
            raw_hash("accessor", salt, &self.accessor, out);
            member("creation_time", &self.creation_time, out);
            member("creation_path", &self.creation_path, out);
            raw_hash("wrapped_accessor", salt, &self.wrapped_accessor, out);
        });
    }
}
