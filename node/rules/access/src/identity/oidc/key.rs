//! Named keys: each signs with one key pair, publishes the next one in advance, and keeps
//! publishing the former ones while their tokens are valid.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_kernel::{Context, Error, Plan, Reply, stored};
use conclave_keys::jose::Algorithm;
use conclave_keys::material::Material;
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::{OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::algorithm::{self, OfferedAlgorithm};
use super::public_key::{Jwk, PublicKey};
use super::table::{DEFAULT, Loaded, Table};
use super::{OidcCall, check_name, names, seconds};
use crate::identity::new_id;

const MS_PER_S: u64 = 1_000;
const DAY_S: u64 = 24 * 60 * 60;
const ROTATION_PERIOD_S_MIN: u64 = 60;
/// Longest time for which a key pair may still verify after its rotation, in rotation periods.
const VERIFICATION_PERIODS_MAX: u64 = 10;
/// The entry of `allowed_client_ids` that allows all clients.
pub const ANY: &str = "*";

/// Whether a list of client ids allows this one.
pub fn allows(allowed_client_ids: &[String], client_id: &str) -> bool {
    allowed_client_ids.iter().any(|allowed| allowed == ANY || allowed == client_id)
}

#[derive(Request)]
#[api(ignored = "name")]
pub struct KeyRequest {
    /// The signature algorithm. Default: `RS256`.
    algorithm: OneOf<OfferedAlgorithm>,
    /// The client IDs that may use the key, or `*` for all.
    #[api(drop_blanks)]
    allowed_client_ids: Option<Vec<String>>,
    /// How often a new key pair takes over. Default: 24h.
    #[api(duration, with = seconds)]
    rotation_period: Option<u64>,
    /// How long a replaced public key stays published. Default: 24h.
    #[api(duration, with = seconds)]
    verification_ttl: Option<u64>,
}

#[derive(Request)]
#[api(ignored = "name")]
pub struct RotationRequest {
    /// How long the replaced public key stays published. Default: the key's.
    #[api(duration, with = seconds)]
    verification_ttl: Option<u64>,
}

#[derive(Response)]
pub struct KeyResponse {
    algorithm: String,
    /// In seconds.
    rotation_period: u64,
    /// In seconds.
    verification_ttl: u64,
    allowed_client_ids: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct NamedKey {
    pub algorithm: Algorithm,
    pub rotation_period_s: u64,
    /// How long a key pair still verifies after its rotation.
    pub verification_ttl_s: u64,
    pub allowed_client_ids: Vec<String>,
    pub next_rotation_ms: u64,
    /// `None`: the key was not used yet.
    pub signing: Option<SigningKey>,
    pub next: Option<SigningKey>,
    pub retired: Vec<Retired>,
    /// The IDs of the keys that another server had at the last import.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub imported_ids: BTreeSet<String>,
}

/// A key pair.
#[derive(Clone, Serialize, Deserialize)]
pub struct SigningKey {
    pub id: String,
    pub material: Material,
}

/// The public key of a former key pair.
#[derive(Clone, Serialize, Deserialize)]
pub struct Retired {
    pub key: PublicKey,
    pub until_ms: u64,
}

impl NamedKey {
    /// The built-in key.
    pub fn built_in() -> Self {
        Self {
            algorithm: Algorithm::Rs256,
            rotation_period_s: DAY_S,
            verification_ttl_s: DAY_S,
            allowed_client_ids: vec![ANY.to_owned()],
            next_rotation_ms: 0,
            signing: None,
            next: None,
            retired: Vec::new(),
            imported_ids: BTreeSet::new(),
        }
    }

    /// Returns a key with the settings of `self`, and the key pairs, algorithm and next rotation of `other`.
    pub fn with_pairs_from(&self, other: &Self) -> Self {
        Self {
            rotation_period_s: self.rotation_period_s,
            verification_ttl_s: self.verification_ttl_s,
            allowed_client_ids: self.allowed_client_ids.clone(),
            ..other.clone()
        }
    }

    pub fn without_pairs(&self) -> Self {
        self.with_pairs_from(&Self { algorithm: self.algorithm, ..Self::built_in() })
    }

    pub fn allows(&self, client_id: &str) -> bool {
        allows(&self.allowed_client_ids, client_id)
    }

    /// Generates the key pairs if there are none.
    ///
    /// # Errors
    /// [`Error::View`]: generating takes too long for this thread, so the request is planned again on a
    /// separate one.
    pub fn prepare(&mut self, ctx: &mut Context<'_>) -> Result<(), Error> {
        if self.signing.is_none() {
            self.signing = Some(self.generate(ctx)?);
            self.next = Some(self.generate(ctx)?);
            self.next_rotation_ms = ctx.now_ms.saturating_add(self.rotation_period_s * MS_PER_S);
        }
        Ok(())
    }

    pub fn generate(&self, ctx: &mut Context<'_>) -> Result<SigningKey, Error> {
        let material = Material::generate(ctx, self.algorithm.key_type(), 0)?;
        Ok(SigningKey { id: new_id(ctx), material })
    }

    fn rotate(&mut self, ctx: &mut Context<'_>, verification_ttl_s: u64) -> Result<(), Error> {
        self.prepare(ctx)?;
        let until_ms = ctx.now_ms.saturating_add(verification_ttl_s * MS_PER_S);
        let old = self.signing.take().ok_or_else(stored::unknown)?;
        self.retired.push(Retired { key: self.public_half(&old), until_ms });
        self.signing = self.next.take();
        self.next = Some(self.generate(ctx)?);
        self.next_rotation_ms = ctx.now_ms.saturating_add(self.rotation_period_s * MS_PER_S);
        Ok(())
    }

    /// All public keys by which tokens of this key may be verified at `now_ms`.
    pub fn public(&self, now_ms: u64) -> Vec<PublicKey> {
        let current = self.signing.iter().chain(&self.next).map(|key| self.public_half(key));
        let retired = self.retired.iter().filter(|retired| retired.until_ms > now_ms);
        current.chain(retired.map(|retired| retired.key.clone())).collect()
    }

    /// Returns the public keys that are valid at `now_ms` as JWKs.
    pub fn jwks(&self, now_ms: u64) -> Result<Vec<Jwk>, Error> {
        self.public(now_ms).iter().map(PublicKey::jwk).collect()
    }

    pub fn public_half(&self, key: &SigningKey) -> PublicKey {
        let bytes = key.material.public().to_vec().into();
        PublicKey { id: key.id.clone(), algorithm: self.algorithm, bytes }
    }

    /// Signs these claims, and returns the JWT.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the key was never used. [`Error::View`]: signing takes too long for this thread.
    pub fn sign(&self, ctx: &mut Context<'_>, loaded: &Loaded, claims: &Value) -> Result<String, Error> {
        let missing = || Error::invalid("the key has no key pair yet: rotate it once");
        let key = self.signing.as_ref().ok_or_else(missing)?;
        let algorithm = self.algorithm;
        let key_type = self.algorithm.key_type();
        ctx.view.spend(key_type.steps())?;

        let header = json!({ "alg": algorithm.name(), "kid": key.id }).to_string();
        let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims.to_string()));
        let signature = loaded.ready(self, key)?.sign(algorithm.scheme(), signed.as_bytes(), ctx.rng)?;
        Ok(format!("{signed}.{}", BASE64.encode(signature)))
    }

    pub fn show(&self) -> KeyResponse {
        KeyResponse {
            algorithm: self.algorithm.name().to_owned(),
            rotation_period: self.rotation_period_s,
            verification_ttl: self.verification_ttl_s,
            allowed_client_ids: self.allowed_client_ids.clone(),
        }
    }
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    names(Loaded::load(ctx)?.table.keys.keys())
}

pub fn read(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Reply<KeyResponse>, Error> {
    let loaded = Loaded::load(ctx)?;
    Ok(Reply::of(&loaded.table.keys.get(asked.captured).ok_or(Error::NotFound)?.show()))
}

/// Creates a key, or updates the fields that are in the body.
pub fn write(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, KeyRequest>,
) -> Result<Plan, Error> {
    write_with(ctx, asked, payload, |_, _, _| Ok(()))
}

/// Sets a key's key pairs from a request's body. It is called before missing pairs are generated.
type SetPairs = fn(&mut Context<'_>, &mut NamedKey, &Map<String, Value>) -> Result<(), Error>;

pub(super) fn write_with(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, KeyRequest>,
    set_pairs: SetPairs,
) -> Result<Plan, Error> {
    check_name(asked.captured)?;
    let loaded = Loaded::load(ctx)?;
    let given = payload.parse()?;
    let mut table = loaded.table.clone();
    let present = table.keys.get(asked.captured).cloned();
    let mut key = present
        .clone()
        .unwrap_or_else(|| NamedKey { allowed_client_ids: Vec::new(), ..NamedKey::built_in() });

    key.rotation_period_s = given.rotation_period.unwrap_or(key.rotation_period_s);
    if key.rotation_period_s < ROTATION_PERIOD_S_MIN {
        return Err(Error::invalid("rotation_period must be at least one minute"));
    }
    key.verification_ttl_s = given.verification_ttl.unwrap_or(key.verification_ttl_s);
    if key.verification_ttl_s > key.rotation_period_s.saturating_mul(VERIFICATION_PERIODS_MAX) {
        return Err(Error::invalid("verification_ttl cannot be longer than 10x rotation_period"));
    }

    // A retired key pair must stay published for as long as the tokens that it has signed are valid.
    let name = asked.captured;
    let too_long = |ttl_s: u64| ttl_s > key.verification_ttl_s;
    let roles = Table::names_where(&table.roles, |role| role.key == name && too_long(role.ttl_s));
    let clients =
        Table::names_where(&table.clients, |client| client.key == name && too_long(client.id_token_ttl_s));
    for (what, names) in [("roles", roles), ("clients", clients)] {
        if !names.is_empty() {
            return Err(Error::invalid(format!(
                "verification_ttl is shorter than the lifetime of the tokens of these {what}: {}",
                names.join(", ")
            )));
        }
    }

    if let Some(ids) = given.allowed_client_ids {
        key.allowed_client_ids = ids;
    }
    if !given.algorithm.is_empty() {
        let algorithm = algorithm::parse(given.algorithm.as_str())?;
        if algorithm != key.algorithm && key.signing.is_some() {
            // Retire the pairs of the old algorithm, so that the tokens that they have signed stay valid.
            let old = [key.signing.take(), key.next.take()];
            for old in old.iter().flatten() {
                let until_ms = ctx.now_ms.saturating_add(key.verification_ttl_s * MS_PER_S);
                key.retired.push(Retired { key: key.public_half(old), until_ms });
            }
        }
        key.algorithm = algorithm;
    }

    set_pairs(ctx, &mut key, payload.json())?;
    key.prepare(ctx)?;
    let by_new_period = ctx.now_ms.saturating_add(key.rotation_period_s * MS_PER_S);
    key.next_rotation_ms = key.next_rotation_ms.min(by_new_period);
    table.keys.insert(name.to_owned(), key);
    loaded.plan_write(ctx, &table, Vec::new())
}

/// Deletes a key.
///
/// # Errors
/// [`Error::Invalid`]: a role or a client uses the key, or it is the built-in one.
pub fn delete(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    let loaded = Loaded::load(ctx)?;
    let name = asked.captured;
    if name == DEFAULT {
        return Err(Error::invalid(format!("deletion of key {DEFAULT:?} not allowed")));
    }

    let roles = Table::names_where(&loaded.table.roles, |role| role.key == name);
    let clients = Table::names_where(&loaded.table.clients, |client| client.key == name);
    for (what, names) in [("roles", roles), ("clients", clients)] {
        if !names.is_empty() {
            return Err(Error::invalid(format!(
                "unable to delete the key because it is currently referenced by these {what}: {}",
                names.join(", ")
            )));
        }
    }

    loaded.delete(ctx, |table| table.keys.remove(name).is_some())
}

pub fn rotate(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, RotationRequest>,
) -> Result<Plan, Error> {
    let loaded = Loaded::load(ctx)?;
    let mut table = loaded.table.clone();
    let missing = || Error::unknown_item("no named key found at this path");
    let key = table.keys.get_mut(asked.captured).ok_or_else(missing)?;
    let given = payload.parse()?;
    let verification_ttl_s = given.verification_ttl.unwrap_or(key.verification_ttl_s);
    key.rotate(ctx, verification_ttl_s)?;
    loaded.plan_write(ctx, &table, Vec::new())
}

/// Rotates one key that is due, or drops its expired public keys: see [`super::next_batch`].
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    let loaded = Loaded::load(ctx)?;
    let now_ms = ctx.now_ms;
    let is_due = |key: &NamedKey| {
        key.signing.is_some() && key.next_rotation_ms <= now_ms
            || key.retired.iter().any(|retired| retired.until_ms <= now_ms)
    };
    let Some(name) = loaded.table.keys.iter().find(|(_, key)| is_due(key)).map(|(name, _)| name) else {
        return Ok(None);
    };

    let mut table = loaded.table.clone();
    let key = table.keys.get_mut(name).ok_or_else(stored::unknown)?;
    key.retired.retain(|retired| retired.until_ms > now_ms);
    if key.signing.is_some() && key.next_rotation_ms <= now_ms {
        key.rotate(ctx, key.verification_ttl_s)?;
    }
    loaded.put(ctx, &table).map(Some)
}
