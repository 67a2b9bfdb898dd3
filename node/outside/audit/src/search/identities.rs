//! Resolves a name to the entities and tokens that it stands for. It uses only the logs, because the person
//! may have been deleted since.
//!
//! A child token has its parent's entity. An orphan token has no entity, nor has an access key with its own
//! policies. These two are traced through the records of their creation.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::token::live::ACCESS_KEY_PATH;
use conclave_api::token::NARROW_TOKENS_PATH;
use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::hashes::HASH_PREFIX;
use super::query::Query;
use super::record::{Record, is_created_token, quick_path};

const CREATE: &str = "auth/token/create";
/// Maximum number of entities, and of token creations, that one search keeps.
const KEPT_MAX: usize = 50_000;

/// The entities that a name stands for, and the token creations from which its other tokens follow.
#[derive(Default, Serialize, Deserialize)]
pub struct Identities {
    entity_ids: BTreeSet<String>,
    /// Tokens that did not inherit an entity, each with its creator.
    creators: BTreeMap<String, Creator>,
    /// Whether any caller in the logs has the name.
    #[serde(default)]
    pub is_known: bool,
    /// Whether entities or tokens were dropped because there were too many.
    pub truncated: bool,
}

/// The token that has created another token. `token` and `accessor` are keyed hashes.
#[derive(Serialize, Deserialize)]
struct Creator {
    /// Whether the creator has the name that is searched for.
    has_the_name: bool,
    entity_id: Option<String>,
    token: String,
    #[serde(default)]
    accessor: String,
}

/// Whether a request to `path` creates a token or an access key.
fn creates_token(path: &str) -> bool {
    path.starts_with(CREATE) || path == ACCESS_KEY_PATH || path == NARROW_TOKENS_PATH
}

impl Identities {
    /// Returns a function that learns about `name` from each line that it is given.
    pub fn learner<'s>(&'s mut self, name: &'s str) -> impl FnMut(&[u8]) + 's {
        let quoted = json!(name).to_string();
        // Search for the name with its closing quote only, because a display name has the mount's name in
        // front.
        let finder = Finder::new(&quoted.as_bytes()[1..]).into_owned();
        move |line| {
            let may_be_relevant = finder.find(line).is_some() || quick_path(line).is_none_or(creates_token);
            if may_be_relevant && let Some(record) = Record::parse(line) {
                self.learn(name, &record);
            }
        }
    }

    fn learn(&mut self, name: &str, record: &Record<'_>) {
        let auth = &record.auth;
        let has_the_name = auth.is_named(name);
        self.is_known |= has_the_name;

        // A search for one token or access key must not select all requests of its entity.
        let is_credential = name.starts_with(HASH_PREFIX) || name.starts_with("AKIA");
        // Anybody can give any name to a token that they create, so only a login's name identifies an entity.
        if has_the_name
            && !is_credential
            && !is_created_token(&auth.display_name)
            && let Some(id) = &auth.entity_id
        {
            if self.entity_ids.len() < KEPT_MAX {
                self.entity_ids.insert(id.clone());
            } else {
                self.truncated = true;
            }
        }

        // The root token is no person's descendant, and may have created very many tokens. So its creations are
        // kept only if it is the token that is searched for.
        if !creates_token(&record.request.path) || (auth.display_name == "root" && !has_the_name) {
            return;
        }

        // Remember who created a token or an access key. That is needless for a token that has its creator's
        // entity, because the search finds it by that entity.
        let text = |names: &[&str]| serde_json::from_slice::<String>(record.member(names)?).ok();
        let child = match record.granted_token() {
            Some(child)
                if child.entity_id.is_some() && child.entity_id == auth.entity_id && !is_credential =>
            {
                None
            }
            Some(child) => Some(child.client_token.into_owned()),
            None => text(&["response", "data", "token_accessor"])
                .or_else(|| text(&["response", "wrap_info", "wrapped_accessor"])),
        };
        let Some(child) = child else { return };
        if self.creators.len() < KEPT_MAX {
            let entity_id = auth.entity_id.clone();
            let token = auth.client_token.to_string();
            let accessor = auth.accessor.to_string();
            self.creators.insert(child, Creator { has_the_name, entity_id, token, accessor });
        } else {
            self.truncated = true;
        }
    }

    /// Adds the identities that were found in other logs.
    pub fn merge(&mut self, other: Self) {
        self.entity_ids.extend(other.entity_ids);
        self.creators.extend(other.creators);
        self.is_known |= other.is_known;
        self.truncated |= other.truncated;
    }

    /// Extends `query` to select these entities, and all tokens that descend from their tokens.
    pub fn widen(self, query: &mut Query) {
        query.entity_ids.extend(self.entity_ids);

        // Start with the tokens that the named caller created, and index all other tokens by their creators.
        let mut children = BTreeMap::<&str, Vec<&str>>::new();
        let mut pending = Vec::new();
        for (token, creator) in &self.creators {
            if creator.has_the_name
                || creator.entity_id.as_ref().is_some_and(|id| query.entity_ids.contains(id))
            {
                pending.push(token.as_str());
            } else {
                children.entry(&creator.token).or_default().push(token);
                children.entry(&creator.accessor).or_default().push(token);
            }
        }

        while let Some(token) = pending.pop() {
            pending.extend(children.remove(token).unwrap_or_default());
            query.tokens.insert(token.to_owned());
        }
    }
}
