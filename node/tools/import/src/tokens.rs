//! Imports the live tokens of a stored source, parents before their children.

use std::collections::HashMap;

use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Mount;
use serde_json::{Map, Value, json};

use crate::batches::{Batches, Item};
use crate::error::ImportError;
use crate::gaps::Gaps;
use crate::importer::Importer;
use crate::json::{is_empty, lenient};
use crate::leases;
use crate::ledger::{NAMED, NOT_SELECTED};
use crate::removal::Removal;
use crate::stored::Fate;
use crate::stored::tokens::{LEASES, LoginNames, TOKENS, Token, TokenStore, duration_ms, time_ms};

/// The maximum number of ancestors that the cluster allows.
const ANCESTORS_MAX: u8 = 32;
const CACHED_PARENTS_MAX: usize = 10_000;
/// Maximum size of a cubbyhole, so that it fits into one record together with its names.
const CUBBYHOLE_BYTES_MAX: usize = conclave_proto::wire::RECORD_BYTES_MAX - 16 * 1024;
/// The known fields of a stored token. Any other field that is set may be a restriction, as `inline_policy`
/// and the control group in `internal_meta` are.
const KNOWN_FIELDS: &str = "type id accessor parent policies path meta display_name num_uses creation_time ttl \
    explicit_max_ttl role period entity_id bound_cidrs namespace_id cubbyhole_id DisplayName NumUses CreationTime ExplicitMaxTTL";

/// The fields of a stored token that the target gets as they are.
const COPIED_FIELDS: [&str; 6] = ["accessor", "policies", "meta", "role", "entity_id", "bound_cidrs"];

const ENDED: &str = "a token that has ended";
pub const ROOT: &str = "a root token: use this cluster's own root token, or preferably a login";
const UNKNOWN: &str =
    "a token with an inline policy, a control group or an unknown field: its holder must get a new one";
const RESTRICTED: &str =
    "a token whose policy, entity, role or MFA is missing or different here: correct that, and import again";
const NO_METHOD: &str = "a token of a login method that is not here: its holder must use another one";
const TOO_DEEP: &str = "a token with more than 32 ancestors: create a new one";
const TOO_LARGE: &str = "a cubbyhole of about 1 MiB or more: its holder must move the data into KV";

/// The properties that a token inherits from its ancestors.
#[derive(Clone, Copy)]
struct Inherited {
    /// The number of ancestors that are imported. Root tokens are never imported, and do not count.
    generation: u8,
    /// The earliest expiry among the ancestors, in Unix milliseconds.
    ends_ms: u64,
    /// Why an ancestor is not imported, if one is not.
    obstacle: Option<&'static str>,
}

const ORPHAN: Inherited = Inherited { generation: 0, ends_ms: u64::MAX, obstacle: None };

struct Tokens<'a> {
    source: &'a TokenStore,
    /// The source's key for the HMAC in the envelope of `hvs.` tokens.
    envelope_key: String,
    /// A cache of what children inherit, by the parent's token.
    parents: HashMap<String, Inherited>,
}

/// Imports the tokens, and then the leases, which end with their tokens.
pub async fn import(importer: &mut Importer) -> Result<(), Failure> {
    let Some(store) = importer.store() else { return Ok(()) };
    let source = TokenStore::new(store.clone())?;
    let key = store.root().get("core/index-header-hmac-key")?.unwrap_or_default();
    let mut tokens = Tokens {
        source: &source,
        envelope_key: String::from_utf8_lossy(&key).into_owned(),
        parents: HashMap::new(),
    };

    // The tokens of one role's logins share a record, so concurrent batches would conflict.
    let mut batches = Batches::new("tokens", "sys/import/tokens").serial();

    // Each pass sends one generation. The first pass records one byte for each token, its generation, so that
    // later passes read only their own tokens.
    let mut generations = Vec::new();
    let mut pass = 0;
    while pass <= generations.iter().copied().max().unwrap_or_default() {
        for (number, key) in store.keys(TOKENS).enumerate() {
            let key = key?;
            if generations.get(number).is_some_and(|generation| *generation != pass) {
                continue;
            }

            let token = source.by_name(&key[TOKENS.len()..])?;
            let token = token.ok_or_else(|| Failure::local("a listed token cannot be read: import again"))?;
            let inherited = tokens.inherit(&importer.gaps, &token, 0)?;
            if pass == 0 {
                generations.push(inherited.generation);
            }
            if generations[number] == pass
                && let Some(item) = tokens.item(importer, &token, inherited)?
            {
                batches.push(importer, item).await?;
            }
        }
        batches.finish(importer).await?;
        pass += 1;
    }

    leases::import(importer, &source).await
}

impl Tokens<'_> {
    /// Returns what a token inherits from its ancestors. `depth` counts the recursive calls, to end a cycle.
    fn inherit(&mut self, gaps: &Gaps, token: &Token, depth: u8) -> Result<Inherited, ImportError> {
        let id = token.entry.parent.as_str();
        if let Some(known) = self.parents.get(id) {
            return Ok(*known);
        }

        if id.is_empty() {
            return Ok(ORPHAN);
        }
        // Vault accepts a token whose parent has no record any more.
        let Some(parent) = self.source.find(id)? else { return Ok(ORPHAN) };

        let too_deep = Inherited { obstacle: Some(TOO_DEEP), ..ORPHAN };
        let above = if depth > ANCESTORS_MAX { too_deep } else { self.inherit(gaps, &parent, depth + 1)? };
        // `too_deep` is not cached, because the depth is counted from the token being imported. A token nearer the
        // top of the same chain may still be within the limit.
        if above.obstacle == too_deep.obstacle || above.generation == ANCESTORS_MAX {
            return Ok(too_deep);
        }

        let mut inherited = Inherited { ends_ms: above.ends_ms.min(parent.expires_ms()), ..above };
        if !parent.is_root() {
            inherited.generation += 1;
            inherited.obstacle = above.obstacle.or_else(|| self.obstacle(gaps, &parent));
        }

        if self.parents.len() >= CACHED_PARENTS_MAX {
            self.parents.clear();
        }
        self.parents.insert(id.to_owned(), inherited);
        Ok(inherited)
    }

    /// Returns the auth mount that has issued a token. A wrapping token has the path of whatever it wraps,
    /// and counts as issued by the token store.
    fn mount(&self, token: &Token) -> Option<&Mount> {
        let is_wrapping = token.entry.policies.first().is_some_and(|policy| policy == "response-wrapping");
        let path = if is_wrapping { "token/" } else { token.lease_id.strip_prefix("auth/")? };
        self.source.store.mounts().iter().find(|mount| mount.is_auth && path.starts_with(&mount.path))
    }

    /// Returns why the token itself cannot be imported, or `None` if it can.
    fn obstacle(&self, gaps: &Gaps, token: &Token) -> Option<&'static str> {
        let is_known = |(name, value): (&String, &Value)| {
            is_empty(value) || KNOWN_FIELDS.split(' ').any(|known| known == name)
        };
        if token.is_root() {
            return Some(ROOT);
        }
        if !token.record.as_object().is_some_and(|entry| entry.iter().all(is_known)) {
            return Some(UNKNOWN);
        }

        let mount = self.mount(token).filter(|mount| crate::mounts::login_obstacle(&mount.kind).is_none());
        let Some(mount) = mount else { return Some(NO_METHOD) };

        let entity = &token.entry.entity_id;
        let subject = subject(mount, token);
        let lacks_role =
            |folder: &&str| gaps.roles.contains(&format!("auth/{}{folder}/{subject}", mount.path));
        let lacks_identity = gaps.entities.contains(entity) || gaps.accessors.contains(&mount.accessor);
        let is_restricted = gaps.is_everywhere
            || gaps.names_policy(&token.entry.policies)
            || (!entity.is_empty() && lacks_identity)
            || ["role", "roles", "users", "certs"].iter().any(lacks_role);
        is_restricted.then_some(RESTRICTED)
    }

    /// Builds the item for a token. Returns `None` if the token is not sent, after accounting for its keys.
    fn item(
        &self,
        importer: &mut Importer,
        token: &Token,
        inherited: Inherited,
    ) -> Result<Option<Item>, Failure> {
        let mount = format!("auth/{}", self.mount(token).map_or("token/", |mount| &mount.path));
        let path = if token.lease_id.starts_with(&mount) {
            token.lease_id.clone()
        } else {
            format!("{mount}{}", token.name)
        };
        // The ID includes the accessor, because a custom token ID can be reused for another token.
        let id = format!("{}/{}", token.name, token.entry.accessor);
        let (cubbyhole, mut keys) = self.cubbyhole(importer, token)?;
        keys.push(format!("{TOKENS}{}", token.name));
        if token.has_lease {
            keys.push(format!("{LEASES}{}", token.lease_id));
        }

        let ends_ms = token.expires_ms().min(inherited.ends_ms);
        let taken_ms = self.source.store.origin().taken.as_millisecond().unsigned_abs();
        let obstacle = self.obstacle(&importer.gaps, token).or(inherited.obstacle);
        let entity = token.entry.entity_id.as_str();

        let fate = if token.record.is_object() && ends_ms <= taken_ms {
            Fate::Needless(ENDED)
        } else if !importer.selection.selects(&path) {
            Fate::Left(NOT_SELECTED)
        } else if importer.offboarded.entity_ids.contains(entity) {
            Fate::Needless("a token of somebody who was offboarded here")
        } else if !entity.is_empty() && !importer.stored_entities.contains(entity) {
            // Mark the token as still present, so that a copy from an earlier run is not revoked. Its leases
            // are still valid at the source.
            importer.offer(&path, &id);
            Fate::Needless("a token whose entity was deleted, which no server accepts")
        } else if let Some(obstacle) = obstacle {
            // The token is valid at the source, so a copy from an earlier run stays.
            importer.offer(&path, &id);
            report_left(importer, token, obstacle)
        } else {
            let mut body = self.body(token, inherited);
            importer.translate_policies(&mut body)?;
            body["cubbyhole"] = cubbyhole.into();
            // Vault renews no token of a deleted role.
            let role = &token.entry.role;
            if !role.is_empty()
                && let Some(folder) = importer.folder("auth/token/")
                && folder.get(&format!("roles/{role}"))?.is_none()
            {
                body["renewable"] = false.into();
            }
            let removal =
                Removal::Post("sys/leases/revoke".to_owned(), json!({ "lease_id": token.lease_id }));
            return Ok(Some(Item { path, id, body: leases::without_empty(body), keys, removal }));
        };

        importer.account_all(&keys, fate)?;
        Ok(None)
    }

    /// Returns the entries of a token's cubbyhole as JSON text, and their storage keys.
    fn cubbyhole(
        &self,
        importer: &mut Importer,
        token: &Token,
    ) -> Result<(Map<String, Value>, Vec<String>), Failure> {
        let mut entries = Map::new();
        let mut keys = Vec::new();
        let Some(prefix) = self.source.cubbyhole(token) else { return Ok((entries, keys)) };

        let mut bytes = 0;
        for entry in self.source.store.scan(&prefix) {
            let entry = entry?;
            bytes += entry.key.len() + entry.value.len();
            if bytes > CUBBYHOLE_BYTES_MAX {
                importer.account(&entry.key, Fate::Left(TOO_LARGE))?;
            } else {
                entries.insert(
                    entry.key[prefix.len()..].to_owned(),
                    String::from_utf8_lossy(&entry.value).into(),
                );
                keys.push(entry.key);
            }
        }
        Ok((entries, keys))
    }

    /// Builds the body of a token's item, without its cubbyhole.
    fn body(&self, token: &Token, inherited: Inherited) -> Value {
        let Token { entry, lease, record, .. } = token;
        let auth = &lease.auth;
        let created_ms = match first_nonzero(entry.creation_time, entry.old_creation_time) {
            seconds @ 1.. => seconds.unsigned_abs().saturating_mul(1_000),
            _ => time_ms(&lease.issue_time),
        };
        let renewed_ms = time_ms(&lease.last_renewal_time);
        let mut expires_ms = token.expires_ms();

        // Only the lease has the limits that come from a token role.
        let limits = [auth.explicit_max_ttl, entry.explicit_max_ttl, entry.old_explicit_max_ttl];
        let mut limits_ms = limits.map(duration_ms).to_vec();
        // The child of a root token becomes an orphan. That must not let it outlive the root token.
        if inherited.generation == 0 && inherited.ends_ms != u64::MAX {
            limits_ms.push(inherited.ends_ms.saturating_sub(created_ms).max(1));
            expires_ms = expires_ms.min(inherited.ends_ms);
        }

        let login = self.mount(token).filter(|mount| mount.kind != "token").map(|mount| {
            let subject = subject(mount, token);
            let alias = auth.alias.name.as_ref().unwrap_or(&subject);
            leases::without_empty(
                json!({ "alias": alias, "subject": subject, "internal_data": auth.internal_data }),
            )
        });

        let mut body = json!({
            "token": entry.id,
            "parent": (inherited.generation > 0).then_some(&entry.parent),
            "envelope_key": entry.id.starts_with("hvs.").then_some(&self.envelope_key),
            "lease_id": token.lease_id,
            "display_name": first_nonempty(&[&entry.display_name, &entry.old_display_name]),
            "num_uses": token.uses(),
            "renewable": auth.renewable,
            "created_ms": created_ms,
            "renewed_ms": renewed_ms,
            "expires_ms": expires_ms,
            "ttl_ms": duration_ms(first_nonzero(entry.ttl, auth.lease)),
            "renewed_for_ms": (renewed_ms > 0).then(|| duration_ms(auth.lease)),
            "max_ttl_ms": duration_ms(auth.max_ttl),
            "explicit_max_ttl_ms": limits_ms.into_iter().filter(|limit_ms| *limit_ms > 0).min(),
            "period_ms": duration_ms(first_nonzero(auth.period, entry.period)),
            "login": login,
        });
        for name in COPIED_FIELDS {
            body[name] = record[name].clone();
        }
        body
    }
}

/// Reports a token that is not imported, with enough detail to find the application that uses it.
fn report_left(importer: &mut Importer, token: &Token, obstacle: &str) -> Fate {
    let policies = token.entry.policies.iter().map(|name| {
        if importer.gaps.policies.contains(name) {
            format!("{name} [missing or different here]")
        } else {
            name.to_owned()
        }
    });
    let policies = Vec::from_iter(policies).join(", ");
    let path = &token.entry.path;
    let name = &token.entry.display_name;
    importer.skip_one_of_many("tokens", format!("{path} ({name:?} with {policies}): {obstacle}"));
    Fate::Left(NAMED)
}

/// Returns the user or role whose settings govern a token's renewals. The order in which the fields are tried
/// matters, because a token's holder can choose some of its metadata.
fn subject(mount: &Mount, token: &Token) -> String {
    let meta = &token.entry.meta;
    let auth = &token.lease.auth;
    match mount.kind.as_str() {
        "token" => token.entry.role.clone(),
        "userpass" | "ldap" | "github" => {
            first_nonempty(&[&meta.username, auth.alias.name.as_deref().unwrap_or_default()]).to_lowercase()
        }
        "cert" => meta.cert_name.to_lowercase(),
        _ => {
            let internal: LoginNames = lenient(&auth.internal_data);
            first_nonempty(&[&internal.role_name, &internal.role, &meta.role, &meta.role_name]).to_lowercase()
        }
    }
}

fn first_nonempty<'t>(texts: &[&'t str]) -> &'t str {
    texts.iter().copied().find(|text| !text.is_empty()).unwrap_or_default()
}

fn first_nonzero(preferred: i64, fallback: i64) -> i64 {
    if preferred == 0 { fallback } else { preferred }
}
