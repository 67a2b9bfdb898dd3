//! Key terms: which is active, when they rotate by themselves, and rotating now.

use std::time::Duration;

use conclave_api::cluster::seals::EncryptionKeyStatus;
use conclave_faults::failpoint::{Point, hit};
use conclave_kernel::crypto::{Kind, SEALS_PER_TERM_MAX};
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::duration;
use conclave_proto::log::Txn;
use conclave_schema::{Either, Invalid, Payload, Request, Response};
use conclave_system::seal;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::plan::Permitted;
use crate::seal::Unsealed;

/// Shortest interval between automatic rotations, as OpenBao has it.
const INTERVAL_MIN: Duration = Duration::from_secs(24 * 3600);
/// The lowest value for `max_operations`, the number of encryptions after which the key rotates.
const OPERATIONS_MIN: u64 = 1_000_000;

/// When the keyring rotates by itself.
#[derive(Clone, Serialize, Deserialize)]
pub struct Rotation {
    pub enabled: bool,
    /// The age at which the key rotates. With 0, only the number of encryptions counts.
    pub interval_ms: u64,
    pub max_operations: u64,
}

impl Default for Rotation {
    fn default() -> Self {
        Self { enabled: true, interval_ms: 0, max_operations: SEALS_PER_TERM_MAX }
    }
}

impl Rotation {
    /// Loads the stored settings, with their revision.
    pub fn load(ctx: &Context<'_>) -> Result<(Self, u64), Error> {
        let key = ctx.barrier.key(Kind::RotateConfig, []);
        let Some(record) = ctx.view.get(&key)? else { return Ok((Self::default(), 0)) };
        let opened = ctx.barrier.open(&key, &record.sealed)?;
        let rotation = serde_json::from_slice(&opened.payload)
            .map_err(|_| Error::Corrupt("the record of key rotation".to_owned()))?;
        Ok((rotation, record.revision))
    }

    /// Stores these settings if they were not changed since `revision`.
    pub fn plan(&self, ctx: &mut Context<'_>, revision: u64) -> Result<Txn, Error> {
        let key = ctx.barrier.key(Kind::RotateConfig, []);
        let payload = serde_json::to_vec(self).expect("numbers serialise");
        let mut txn = Txn::default();
        txn.require(key.clone(), revision);
        txn.put(key.clone(), ctx.barrier.seal(&key, "", &payload, ctx.rng)?);
        Ok(txn)
    }

    /// Returns whether the active term is old enough, or has been used often enough, to be rotated.
    pub fn is_due(&self, seals_done: u64, term_since_ms: u64, now_ms: u64) -> bool {
        let is_old = self.interval_ms > 0 && now_ms.saturating_sub(term_since_ms) >= self.interval_ms;
        self.enabled && (is_old || seals_done >= self.max_operations)
    }
}

#[derive(Request)]
pub struct KeyRotationRequest {
    /// Rotate the encryption key automatically. Default: true.
    #[api(with = conclave_kernel::fields::unless_null)]
    enabled: Option<bool>,
    /// Rotate a key of this age, at least 24h. Default: age does not count.
    #[api(kind = Duration, with = interval)]
    interval: Option<Duration>,
    /// Rotate after this many encryptions, at least a million.
    #[api(with = max_operations)]
    max_operations: Option<u64>,
}

#[derive(Response)]
pub struct KeyRotationConfig {
    enabled: bool,
    /// A duration, or 0 if age does not count.
    interval: Either<String, u64>,
    max_operations: u64,
}

pub(super) fn status(
    _: &mut Context<'_>,
    request: &Permitted<'_>,
) -> Result<Reply<EncryptionKeyStatus>, Error> {
    let barrier = &request.decision.unsealed.barrier;
    let keyring = barrier.keyring();
    Ok(Reply::of(&EncryptionKeyStatus {
        term: keyring.active_term(),
        install_time: conclave_kernel::time::time_text(keyring.active_since_ms()),
        encryptions: barrier.seals_done(),
        root_key_term: keyring.root_key_term(),
    }))
}

pub(super) fn rotate(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Failure> {
    let txn = plan_rotation(request.decision.cluster, request.decision.unsealed, ctx)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn plan_rotation(cluster: &Cluster, unsealed: &Unsealed, ctx: &mut Context<'_>) -> Result<Txn, Failure> {
    hit(Point::RotatePropose);
    let (config, _) = seal::load_config(ctx.view)?.ok_or(Failure::NotInitialized)?;
    tracing::info!(
        term = unsealed.barrier.keyring().active_term() + 1,
        node_id = cluster.node_id,
        "rotating the keyring"
    );
    Ok(seal::plan_rotation(ctx.view, &config, &unsealed.root_key, ctx.now_ms, ctx.rng)?)
}

pub(super) fn read_config(
    ctx: &mut Context<'_>,
    _: &Permitted<'_>,
) -> Result<Reply<KeyRotationConfig>, Error> {
    let (rotation, _) = Rotation::load(ctx)?;
    Ok(Reply::of(&describe(&rotation)))
}

/// Returns the settings in the form of the API's response.
pub fn describe(rotation: &Rotation) -> KeyRotationConfig {
    let interval = match rotation.interval_ms {
        0 => Either::Right(0),
        ms => Either::Left(duration::format_s(i64::try_from(ms / 1000).unwrap_or(i64::MAX))),
    };
    KeyRotationConfig { enabled: rotation.enabled, interval, max_operations: rotation.max_operations }
}

pub(super) fn write_config(
    ctx: &mut Context<'_>,
    _: &Permitted<'_>,
    payload: Payload<'_, KeyRotationRequest>,
) -> Result<Plan, Failure> {
    Ok(Plan { txn: plan_config(ctx, payload)?, reply: Reply::no_content() })
}

/// Plans a change of the settings by which keys rotate.
pub fn plan_config(ctx: &mut Context<'_>, payload: Payload<'_, KeyRotationRequest>) -> Result<Txn, Failure> {
    let (mut rotation, revision) = Rotation::load(ctx)?;
    let request = payload.parse()?;
    rotation.enabled = request.enabled.unwrap_or(rotation.enabled);
    if let Some(interval) = request.interval {
        rotation.interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
    }
    rotation.max_operations = request.max_operations.unwrap_or(rotation.max_operations);
    Ok(rotation.plan(ctx, revision)?)
}

fn interval(body: &Map<String, Value>, name: &str) -> Result<Option<Duration>, Invalid> {
    let Some(given) = body.get(name).filter(|given| !given.is_null()) else { return Ok(None) };
    let interval = duration::from_json_s(given)
        .ok()
        .and_then(|seconds| u64::try_from(seconds).ok())
        .map(Duration::from_secs)
        .ok_or_else(|| Invalid::new("'interval' must be a duration such as 720h"))?;
    if !interval.is_zero() && interval < INTERVAL_MIN {
        return Err(Invalid::new("interval must be greater or equal to 24h0m0s"));
    }
    Ok(Some(interval))
}

fn max_operations(body: &Map<String, Value>, name: &str) -> Result<Option<u64>, Invalid> {
    let Some(given) = body.get(name) else { return Ok(None) };
    match given.as_u64().or_else(|| given.as_str()?.parse().ok()) {
        Some(max @ OPERATIONS_MIN..=SEALS_PER_TERM_MAX) => Ok(Some(max)),
        _ => Err(Invalid::new(format!(
            "max_operations must be in the range [{OPERATIONS_MIN},{SEALS_PER_TERM_MAX}]"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_rotate_by_use_and_by_age() {
        let mut rotation = Rotation { max_operations: 1000, ..Rotation::default() };
        assert!(!rotation.is_due(999, 0, u64::MAX));
        assert!(rotation.is_due(1000, 0, 0));
        rotation.interval_ms = 50;
        assert!(!rotation.is_due(0, 100, 149));
        assert!(rotation.is_due(0, 100, 150));
        rotation.enabled = false;
        assert!(!rotation.is_due(1000, 0, u64::MAX));
    }
}
