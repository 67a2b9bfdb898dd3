//! Access keys: an id, and either a secret that signs AWS's requests or the public key of a Google service account.
//!
//! Each key stands for a token. That is either its creator's token, or an orphan token of its own, which lasts as
//! long as the key and never leaves the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_access::identity::{self, ResolvedEntity};
use conclave_access::policy::{self, name};
use conclave_access::token::{self, Identified, StoredToken, TokenEntry, mount_root, role};
use conclave_api::system::{
    AccessKeyInfo, AccessKeyRequest, AccessKeyStatus, AccessKeyToken, AccessKeyType, NewAccessKey,
};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::credential::Maker;
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::time_text;
use conclave_kernel::{Barrier, Context, Error, MountTable, Plan, Reply, View, base62, restore, stored};
use conclave_keys::jose;
use conclave_proto::log::Txn;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::payload::Payload;
use rand::CryptoRng;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The prefix of AWS's long-term key IDs. Scanners for leaked keys look for it.
const ID_PREFIX: &str = "AKIA";
const ID_RANDOM_CHARACTERS: usize = 16;
const ID_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
pub(super) const SECRET_CHARACTERS: usize = 40;
const POLICIES_MAX: usize = 256;
const LISTED_MAX: usize = 100_000;
/// The longest lifetime of a key. It is a century, so that no sum of times overflows.
const TTL_S_MAX: u64 = 100 * 366 * 24 * 3_600;
/// The fields that describe the token of a key.
const TOKEN_FIELDS: [&str; 5] = ["entity", "role", "policies", "ttl", "bound_cidrs"];
/// The path of the keys' tokens, and so of their leases.
const PATH: &str = conclave_access::token::live::ACCESS_KEY_PATH;

#[derive(Serialize, Deserialize)]
pub struct AccessKey {
    pub id: String,
    pub credential: Credential,
    pub token: Zeroizing<String>,
    /// Whether the token was created for the key, and is revoked with it.
    pub(super) owns_token: bool,
    pub(super) description: String,
    #[serde(default, skip_serializing_if = "Maker::is_unknown")]
    pub(super) maker: Maker,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Credential {
    /// AWS's secret access key.
    Secret(Zeroizing<String>),
    /// A public key in PEM, which verifies the JWTs of a Google service account.
    PublicKey(String),
}

impl AccessKey {
    /// Loads a key, through a cache by revision. A key that has expired may still be found, but its token is
    /// refused.
    pub fn load(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<Arc<Self>>, Error> {
        Ok(stored::load_shared(view, barrier, &record_key(barrier, id))?.map(|found| found.value))
    }

    pub(super) fn stored_token(&self, ctx: &Context<'_>) -> Result<Option<StoredToken>, Error> {
        token::find_token(ctx.view, ctx.barrier, &self.token, ctx.now_ms)
    }

    /// Describes the key, without its secret.
    fn describe(&self, ctx: &Context<'_>) -> Result<AccessKeyInfo, Error> {
        let has_secret = matches!(self.credential, Credential::Secret(_));
        let described = AccessKeyInfo {
            access_key_id: self.id.clone(),
            r#type: if has_secret { AccessKeyType::Aws } else { AccessKeyType::Gcp }.into(),
            description: self.description.clone(),
            created_by: (!self.maker.is_unknown()).then(|| self.maker.name.clone()),
            // The status if the key's token is gone: it was revoked by its accessor, or with its owner.
            status: AccessKeyStatus::Revoked.into(),
            token: None,
        };
        let Some(StoredToken { entry, expires_at_ms, .. }) = self.stored_token(ctx)? else {
            return Ok(described);
        };

        let owner = match entry.entity_id.as_str() {
            "" => None,
            id => ResolvedEntity::load(ctx.view, ctx.barrier, id)?.map(|resolved| resolved.entity),
        };
        let works = entry.entity_id.is_empty()
            || owner.as_ref().is_some_and(|entity| !entity.disabled && entity.admits(entry.created_ms));
        let status = if works { AccessKeyStatus::Active } else { AccessKeyStatus::Disabled };
        let token = AccessKeyToken {
            entity_id: entry.entity_id.clone(),
            entity_name: owner.map(|entity| entity.name).unwrap_or_default(),
            role: entry.role.clone(),
            policies: entry.policies.clone(),
            token_accessor: entry.accessor.clone(),
            creation_time: time_text(entry.created_ms),
            expire_time: (expires_at_ms > 0).then(|| time_text(expires_at_ms)),
        };
        Ok(AccessKeyInfo { status: status.into(), token: Some(token), ..described })
    }
}

pub(super) fn record_key(barrier: &Barrier, id: &str) -> Vec<u8> {
    barrier.key(Kind::AccessKey, [id])
}

pub(super) fn new_id(prefix: &str, rng: &mut dyn CryptoRng) -> String {
    let mut random = [0; ID_RANDOM_CHARACTERS];
    rng.fill_bytes(&mut random);
    prefix.chars().chain(random.map(|byte| char::from(ID_ALPHABET[usize::from(byte % 32)]))).collect()
}

/// Creates an access key. The route needs `sudo`, with which a caller may also create tokens with any
/// policies but `root`. `callers_token` must never be logged.
pub fn create(
    ctx: &mut Context<'_>,
    caller: &Identified,
    callers_token: &str,
    mounts: &MountTable,
    payload: Payload<'_, AccessKeyRequest>,
) -> Result<Plan<NewAccessKey>, Error> {
    let request = payload.parse()?;
    let credential = match request.public_key.as_str() {
        "" => Credential::Secret(base62::random(SECRET_CHARACTERS, ctx.rng).into()),
        pem => match jose::Key::of_pem(pem) {
            Ok(_) => Credential::PublicKey(pem.to_owned()),
            Err(why) => return Err(Error::invalid(format!("public_key is not a public key in PEM: {why}"))),
        },
    };

    let id = new_id(ID_PREFIX, ctx.rng);
    let mut txn = Txn::default();
    let owns_token = !request.use_own_token;
    let (token, entry, ends_ms) = if owns_token {
        let mut entry = token_entry(ctx, &mut txn, mounts, &request)?;
        check_root(&entry, caller)?;
        entry.maker = caller.maker().through(&id);
        entry.display_name = format!("{}{id}", conclave_access::token::live::ACCESS_KEY_PREFIX);
        let ends_ms = if entry.ttl_ms > 0 { ctx.now_ms + entry.ttl_ms } else { 0 };
        (mount_root::issue(ctx, &mut txn, &mut entry, ends_ms)?.expose().clone(), entry, ends_ms)
    } else if TOKEN_FIELDS.iter().any(|field| payload.json().contains_key(*field)) {
        return Err(Error::invalid(format!("use_own_token excludes {}", TOKEN_FIELDS.join(", "))));
    } else {
        (callers_token.to_owned(), TokenEntry::clone(&caller.entry), caller.expires_at_ms)
    };

    let key = AccessKey {
        id,
        credential,
        token: token.into(),
        owns_token,
        description: request.description,
        maker: caller.maker(),
    };
    let at = record_key(ctx.barrier, &key.id);
    txn.require(at.clone(), 0);
    stored::put(ctx, &mut txn, &at, &key.id, &key, ends_ms)?;

    let mut reply = Reply::of(&NewAccessKey {
        access_key_id: key.id,
        secret_access_key: match key.credential {
            Credential::Secret(secret) => Some(secret),
            Credential::PublicKey(_) => None,
        },
        region: CloudApis::load(ctx.view, ctx.barrier)?.value.aws_region.clone(),
        entity_id: entry.entity_id,
        role: entry.role,
        policies: entry.policies.clone(),
        token_accessor: entry.accessor,
        expire_time: (ends_ms > 0).then(|| time_text(ends_ms)),
    });
    for policy in &entry.policies {
        if policy::store::text(ctx.view, ctx.barrier, ctx.now_ms, policy)?.is_none() {
            reply.warnings.push(format!("Policy {policy:?} does not exist"));
        }
    }
    Ok(Plan { txn, reply })
}

fn check_root(entry: &TokenEntry, caller: &Identified) -> Result<(), Error> {
    if entry.is_root() && !caller.entry.is_root() {
        return Err(Error::invalid("only a root token can create a key with the policy root"));
    }
    if entry.is_root() && entry.ttl_ms == 0 && caller.expires_at_ms > 0 {
        return Err(Error::invalid(
            "a root token that expires cannot create a root key that does not: set ttl",
        ));
    }
    Ok(())
}

/// Builds the entry of a key's token, for the entity, the token role and the policies that the request names.
fn token_entry(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    request: &AccessKeyRequest,
) -> Result<TokenEntry, Error> {
    let owner = Some(&request.entity).filter(|name| !name.is_empty());
    let role_name = Some(&request.role).filter(|name| !name.is_empty());
    let asked = &request.policies;
    if owner.is_none() && role_name.is_none() && asked.is_empty() {
        return Err(Error::invalid("say whose rights the key has: set entity, role or policies"));
    }
    if asked.len() > POLICIES_MAX {
        return Err(Error::invalid(format!("a key has at most {POLICIES_MAX} policies")));
    }
    let ttl_s = request.ttl.get()?;
    if ttl_s > TTL_S_MAX {
        return Err(Error::invalid(format!("ttl must not be longer than {TTL_S_MAX} s")));
    }

    let mut policies: BTreeSet<String> =
        asked.iter().map(|policy| name::normalised(policy.trim())).collect::<Result<_, _>>()?;
    let mut entry = TokenEntry::new(String::new(), Vec::new(), PATH, ctx.now_ms);
    entry.ttl_ms = ttl_s * 1_000;
    entry.bound_cidrs = request.networks()?;
    match role_name {
        Some(_) if !policies.is_empty() || !entry.bound_cidrs.is_empty() => {
            return Err(Error::invalid("a role gives the key its policies and bound_cidrs: leave these out"));
        }
        Some(role_name) => policies = apply_role(ctx, txn, role_name, &mut entry)?,
        None => drop(policies.insert(name::DEFAULT.to_owned())),
    }

    if let Some(policy) = policies.iter().find(|policy| !name::is_assignable(policy)) {
        return Err(Error::invalid(format!("cannot assign policy {policy:?}")));
    }
    entry.policies = match policies.take(name::ROOT) {
        Some(root) => vec![root],
        None => policies.into_iter().collect(),
    };

    let owner = owner.map(|owner| find_owner(ctx, mounts, owner)).transpose()?;
    token::check_rules(ctx, &entry.policies, owner.as_ref().map_or(&[], |owner| &owner.policies))?;
    if let Some(owner) = owner {
        entry.entity_id = owner.entity.id;
        // Offboarding must not miss a key that is created at the same moment.
        txn.preconditions.extend(owner.preconditions);
    }
    Ok(entry)
}

/// Gives the token the limits of a token role, and returns the role's policies.
fn apply_role(
    ctx: &Context<'_>,
    txn: &mut Txn,
    role_name: &str,
    entry: &mut TokenEntry,
) -> Result<BTreeSet<String>, Error> {
    let found = role::load(ctx.view, ctx.barrier, role_name)?.ok_or_else(|| {
        Error::unknown_item(format!("there is no token role {role_name:?} in auth/token/roles"))
    })?;
    txn.require(role::key(ctx.barrier, &found.value.name), found.revision);
    let role = found.value;
    if role.allowed_policies.is_empty() {
        return Err(Error::invalid(
            "the role has no allowed_policies, from which the key takes its policies",
        ));
    }

    let default = (!role.no_default_policy).then(|| name::DEFAULT.to_owned());
    let policies = role.allowed_policies.iter().cloned().chain(default);
    let policies = policies.filter(|policy| !role.disallows(policy)).collect();

    if role.explicit_max_ttl_ms > 0 && !(1..role.explicit_max_ttl_ms).contains(&entry.ttl_ms) {
        entry.ttl_ms = role.explicit_max_ttl_ms;
    }
    entry.role = role.name;
    entry.bound_cidrs = role.bound_cidrs;
    entry.uses_left = role.num_uses;
    Ok(policies)
}

fn find_owner(ctx: &Context<'_>, mounts: &MountTable, name: &str) -> Result<ResolvedEntity, Error> {
    let mut found = BTreeMap::new();
    for id in identity::entity_ids(ctx, mounts, name)? {
        let resolved = ResolvedEntity::load(ctx.view, ctx.barrier, &id)?;
        found.extend(resolved.map(|resolved| (resolved.entity.id.clone(), resolved)));
    }

    if found.len() > 1 {
        let ids: Vec<_> = found.into_keys().collect();
        let ids = ids.join(", ");
        return Err(Error::invalid(format!("{name:?} matches several entities: name one of {ids}")));
    }
    match found.into_values().next() {
        Some(resolved) if resolved.entity.disabled => Err(Error::invalid("the entity is disabled")),
        Some(resolved) => Ok(resolved),
        None => Err(Error::invalid(format!(
            "there is no entity with the name, alias or ID {name:?}: create it at identity/entity"
        ))),
    }
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<KeysWithInfo<AccessKeyInfo>>, Error> {
    let mut described = BTreeMap::new();
    stored::each(ctx.view, ctx.barrier, Kind::AccessKey, ctx.now_ms, |key: AccessKey| {
        if described.len() == LISTED_MAX {
            return Err(Error::TooLarge(format!("there are more than {LISTED_MAX} access keys")));
        }
        described.insert(key.id.clone(), key.describe(ctx)?);
        Ok(())
    })?;
    if described.is_empty() {
        return Err(Error::NotFound);
    }
    Ok(Reply::of(&KeysWithInfo::from_iter(described)))
}

fn find(ctx: &Context<'_>, id: &str) -> Result<AccessKey, Error> {
    let found = stored::load(ctx.view, ctx.barrier, &record_key(ctx.barrier, id), ctx.now_ms)?;
    found.map(|found| found.value).ok_or(Error::NotFound)
}

pub fn read(ctx: &Context<'_>, id: &str) -> Result<Reply<AccessKeyInfo>, Error> {
    Ok(Reply::of(&find(ctx, id)?.describe(ctx)?))
}

/// Revokes a key. An unknown id is an error, so that an operator who has mistyped it does not believe that a
/// leaked key is dead.
pub fn revoke(ctx: &mut Context<'_>, id: &str) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    let key = match find(ctx, id) {
        Err(Error::NotFound) => {
            // A restore may have removed the key because it was newer than the backup. Undoing that restore must
            // not bring the key back.
            restore::end_rolled_back(ctx.view, &mut txn, &record_key(ctx.barrier, id))?;
            return if txn.is_empty() {
                Err(Error::NotFound)
            } else {
                Ok(Plan { txn, reply: Reply::no_content() })
            };
        }
        found => found?,
    };

    if let Some(token) = key.stored_token(ctx)?
        && key.owns_token
    {
        txn.append(token::plan_revoke(ctx, &token)?);
    }
    txn.delete(record_key(ctx.barrier, id));
    Ok(Plan { txn, reply: Reply::no_content() })
}
