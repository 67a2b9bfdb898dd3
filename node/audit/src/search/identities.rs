//! Follows a name to the entities and tokens that it stands for, by what the logs say: the person may have been deleted since.
//!
//! A child token has its parent's entity. An orphan has none, nor has an access key with policies of its own: these are followed by
//! the records of their creation.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::token::live::ACCESS_KEY_PATH;
use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::hashes::HASH_PREFIX;
use super::query::Query;
use super::record::{Record, is_created, quick_path};

const CREATE: &str = "auth/token/create";
/// Entities, and creations of tokens, that one search keeps at most.
const KEPT_MAX: usize = 50_000;

#[derive(Default, Serialize, Deserialize)]
pub struct Identities {
    entity_ids: BTreeSet<String>,
    /// Tokens that did not inherit an entity, each with its creator.
    creators: BTreeMap<String, Creator>,
    /// A caller in the logs has the name.
    #[serde(default)]
    pub is_known: bool,
    /// There were more than are kept.
    pub truncated: bool,
}

#[derive(Serialize, Deserialize)]
struct Creator {
    has_the_name: bool,
    entity_id: Option<String>,
    token: String,
    #[serde(default)]
    accessor: String,
}

fn creates(path: &str) -> bool {
    path.starts_with(CREATE) || path == ACCESS_KEY_PATH
}

impl Identities {
    /// A function that learns about `name` from each line that it is given.
    pub fn learner<'s>(&'s mut self, name: &'s str) -> impl FnMut(&[u8]) + 's {
        let quoted = json!(name).to_string();
        // With its closing quote: a display name has the mount's before it.
        let finder = Finder::new(&quoted.as_bytes()[1..]).into_owned();
        move |line| {
            let may_tell = finder.find(line).is_some() || quick_path(line).is_none_or(creates);
            if may_tell && let Some(record) = Record::parse(line) {
                self.learn(name, &record);
            }
        }
    }

    fn learn(&mut self, name: &str, record: &Record<'_>) {
        let auth = &record.auth;
        let has_the_name = auth.is_named(name);
        self.is_known |= has_the_name;
        // One token or key is not all of its entity.
        let is_credential = name.starts_with(HASH_PREFIX) || name.starts_with("AKIA");
        // Anybody can give any name to a token that they create, so only that of a login says whose entity it is.
        if let Some(id) = auth
            .entity_id
            .as_ref()
            .filter(|_| has_the_name && !is_credential && !is_created(&auth.display_name))
        {
            if self.entity_ids.len() < KEPT_MAX {
                self.entity_ids.insert(id.clone());
            } else {
                self.truncated = true;
            }
        }
        // The root token descends from nobody, and may have made very many.
        if !creates(&record.request.path) || (auth.display_name == "root" && !has_the_name) {
            return;
        }
        let text = |names: &[&str]| serde_json::from_slice::<String>(record.member(names)?).ok();
        let child = match record.granted() {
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
            let (entity_id, token) = (auth.entity_id.clone(), auth.client_token.to_string());
            let accessor = auth.accessor.to_string();
            self.creators.insert(child, Creator { has_the_name, entity_id, token, accessor });
        } else {
            self.truncated = true;
        }
    }

    /// Adds what another log says.
    pub fn merge(&mut self, other: Self) {
        self.entity_ids.extend(other.entity_ids);
        self.creators.extend(other.creators);
        self.is_known |= other.is_known;
        self.truncated |= other.truncated;
    }

    /// Has `query` select these entities, and all tokens that descend from theirs.
    pub fn widen(self, query: &mut Query) {
        query.entity_ids.extend(self.entity_ids);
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
