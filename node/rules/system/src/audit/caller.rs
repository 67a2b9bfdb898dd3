//! Describes the caller in both records of a request. Everything but the verdict of the policies follows from
//! the caller's token, so it is serialized once for each token and cached.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::name;
use conclave_access::token::{TokenEntry, TokenKind};
use conclave_kernel::time::time_text;
use quick_cache::sync::Cache;
use sha2::{Digest as _, Sha256};

use super::hash::{Salt, Texts};
use super::write::{member, member_if_any, object, raw, text};

/// Maximum number of cached callers.
const CALLERS_MAX: usize = 1024;
/// The most policies of projects that a record names. A person in many projects would otherwise fill the log with them.
const GENERATED_MAX: usize = 4;
const MS_PER_S: u64 = 1000;

/// The caller of a request with a valid token.
pub struct Caller<'a> {
    pub entry: &'a Arc<TokenEntry>,
    /// The token's entity, if it is known.
    pub resolved: Option<&'a Arc<ResolvedEntity>>,
    /// The policies that allowed the request, or `None` if it was not allowed.
    pub granted_by: Option<&'a [Arc<str>]>,
}

/// The serialized JSON members that describe a caller in each of their records. Each begins with a comma.
pub(super) struct CallerFields {
    /// The token entry that is described. The cache's key is the entry's address in memory. The entry is kept alive
    /// here, so that no other entry can get that address.
    entry: Arc<TokenEntry>,
    resolved: Option<Arc<ResolvedEntity>>,
    /// The `client_id` member of the record's `request` object. `tokens` has that object's members for the
    /// token and its accessor.
    pub(super) client_id: Vec<u8>,
    pub(super) tokens: Vec<u8>,
    /// The members of `auth` that precede the verdict of the policies. `after_verdict` has those that follow
    /// it.
    before_verdict: Vec<u8>,
    after_verdict: Vec<u8>,
}

/// Descriptions of recent callers, by the memory addresses of their tokens' entries.
pub(super) struct Callers(Cache<usize, Arc<CallerFields>>);

impl Default for Callers {
    fn default() -> Self {
        Self(Cache::new(CALLERS_MAX))
    }
}

impl Callers {
    /// Returns the description of `caller`, whose token is `token`. `salt` must be the salt that owns this
    /// cache.
    pub(super) fn caller_fields(&self, salt: &Salt, token: &str, caller: &Caller<'_>) -> Arc<CallerFields> {
        // Only service tokens without a use limit are cached: others have a new entry at each request.
        let is_cacheable = caller.entry.kind == TokenKind::Service && caller.entry.uses_left == 0;
        if !is_cacheable {
            return Arc::new(CallerFields::new(salt, token, caller));
        }

        let address = Arc::as_ptr(caller.entry).addr();
        let known = self.0.get(&address).filter(|fields| {
            Arc::ptr_eq(&fields.entry, caller.entry)
                && ResolvedEntity::is_same(fields.resolved.as_ref(), caller.resolved)
        });
        known.unwrap_or_else(|| {
            let fields = Arc::new(CallerFields::new(salt, token, caller));
            self.0.insert(address, Arc::clone(&fields));
            fields
        })
    }
}

impl CallerFields {
    fn new(salt: &Salt, token: &str, caller: &Caller<'_>) -> Self {
        let entry = caller.entry;
        let mut client_id = Vec::new();
        member("client_id", &caller.client_id(), &mut client_id);

        // The hashes of the token and its accessor appear both in `request` and in `auth`.
        let mut tokens = Vec::new();
        let mut before = Vec::new();
        let mut hash = |text: &str, names: [&str; 2]| {
            let mut hash = Vec::new();
            salt.write_text(Texts::OfTokens, text, &mut hash);
            raw(names[0], &hash, &mut tokens);
            raw(names[1], &hash, &mut before);
        };
        hash(token, ["client_token", "client_token"]);
        // Batch tokens have no accessor.
        if !entry.accessor.is_empty() {
            hash(&entry.accessor, ["client_token_accessor", "accessor"]);
        }

        member("display_name", &entry.display_name, &mut before);
        let identity_policies = entry.limits.identity_policies(caller.resolved.map(Arc::as_ref));
        member("policies", &listed(entry.policies.iter().chain(identity_policies)), &mut before);
        member("token_policies", &entry.policies, &mut before);
        if !identity_policies.is_empty() {
            member("identity_policies", &listed(identity_policies), &mut before);
        }

        let mut after = Vec::new();
        if !entry.meta.is_empty() {
            member("metadata", &entry.meta, &mut after);
        }
        if entry.uses_left > 0 {
            member("remaining_uses", &entry.uses_left, &mut after);
        }
        member_if_any("entity_id", caller.entity_id(), &mut after);
        member("token_type", &entry.kind, &mut after);
        if entry.ttl_ms > 0 {
            member("token_ttl", &(entry.ttl_ms / MS_PER_S), &mut after);
        }
        member("token_issue_time", &time_text(entry.created_ms / MS_PER_S * MS_PER_S), &mut after);

        Self {
            entry: Arc::clone(entry),
            resolved: caller.resolved.cloned(),
            client_id,
            tokens,
            before_verdict: before,
            after_verdict: after,
        }
    }

    /// Appends the caller, and the verdict of the policies.
    pub(super) fn write_auth(&self, granted_by: Option<&[Arc<str>]>, out: &mut Vec<u8>) {
        object(out, |out| {
            out.extend_from_slice(&self.before_verdict);
            write_verdict(granted_by, out);
            out.extend_from_slice(&self.after_verdict);
        });
    }
}

impl Caller<'_> {
    /// Returns the ID of the caller's entity, or an empty string if none is known.
    fn entity_id(&self) -> &str {
        self.resolved.map_or(self.entry.entity_id.as_str(), |resolved| resolved.entity.id.as_str())
    }

    /// Returns the id by which clients are counted. Callers without an entity count as one client if they
    /// have the same policies. The formula is Vault's, so that a client has the same id everywhere.
    fn client_id(&self) -> String {
        let entity_id = self.entity_id();
        if !entity_id.is_empty() {
            return entity_id.to_owned();
        }

        // Hash the names of the policies in order, followed by the name of the namespace.
        let named = format!("{}\0root", self.entry.policies.join("\x7f"));
        BASE64.encode(Sha256::digest(named))
    }
}

/// Returns the names of `policies` in order, with `project.*` in place of those of projects if they are many.
fn listed<'p>(policies: impl IntoIterator<Item = &'p String>) -> BTreeSet<&'p str> {
    let (generated, mut listed): (BTreeSet<&str>, BTreeSet<&str>) =
        policies.into_iter().map(String::as_str).partition(|policy| name::is_generated(policy));
    if generated.len() > GENERATED_MAX {
        listed.insert("project.*");
    } else {
        listed.extend(generated);
    }
    listed
}

/// Appends the verdict of the policies, with the policies that granted the request.
fn write_verdict(granted_by: Option<&[Arc<str>]>, out: &mut Vec<u8>) {
    let Some(policies) = granted_by else {
        return out.extend_from_slice(b",\"policy_results\":{\"allowed\":false}");
    };

    out.extend_from_slice(b",\"policy_results\":{\"allowed\":true");
    for (index, policy) in policies.iter().enumerate() {
        let before = if index == 0 { ",\"granting_policies\":[" } else { "," };
        out.extend_from_slice(before.as_bytes());
        out.extend_from_slice(b"{\"name\":");
        text(&**policy, out);
        out.extend_from_slice(b",\"namespace_id\":\"root\",\"type\":\"acl\"}");
    }
    out.extend_from_slice(if policies.is_empty() { "}" } else { "]}" }.as_bytes());
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn resolved(policy: &str) -> Arc<ResolvedEntity> {
        let entity = json!({ "version": 1, "id": "e-1", "name": "bob", "created_ms": 0, "updated_ms": 0 });
        Arc::new(ResolvedEntity {
            timed: Vec::new(),
            entity: serde_json::from_value(entity).unwrap(),
            direct_group_ids: Vec::new(),
            inherited_group_ids: Vec::new(),
            policies: vec![policy.to_owned()],
            subject: Default::default(),
            preconditions: Vec::new(),
        })
    }

    #[test]
    fn many_policies_of_projects_are_summarised() {
        let policies = Vec::from_iter(
            ["own".to_owned()].into_iter().chain((0..5).map(|n| format!("project.p{n}.viewer"))),
        );
        assert_eq!(Vec::from_iter(listed(&policies[..2])), ["own", "project.p0.viewer"]);
        assert_eq!(Vec::from_iter(listed(&policies)), ["own", "project.*"]);
    }

    #[test]
    fn what_is_kept_of_a_caller_is_told_until_his_token_or_his_entity_changes() {
        let salt = Salt::new(b"k");
        let mut entry = Arc::new(TokenEntry::new("accessor".to_owned(), vec!["own".to_owned()], "p", 0));
        let fields = |entry: &Arc<TokenEntry>, resolved: Option<&Arc<ResolvedEntity>>| {
            let caller = Caller { entry, resolved, granted_by: None };
            let mut auth = Vec::new();
            let fields = salt.caller_fields("token", &caller);
            fields.write_auth(None, &mut auth);
            (fields, serde_json::from_slice::<Value>(&auth).unwrap()["policies"].clone())
        };
        let (first, second) = (resolved("a"), resolved("b"));
        let (kept, policies) = fields(&entry, Some(&first));
        assert_eq!(policies, json!(["a", "own"]));
        assert!(Arc::ptr_eq(&kept, &fields(&entry, Some(&first)).0));
        assert_eq!(fields(&entry, Some(&second)).1, json!(["b", "own"]));
        assert_eq!(fields(&entry, None).1, json!(["own"]));
        Arc::make_mut(&mut entry).policies = vec!["new".to_owned()];
        assert_eq!(fields(&entry, None).1, json!(["new"]));
    }
}
