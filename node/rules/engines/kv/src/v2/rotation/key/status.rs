//! Shows the rotations of keys: to members and to `doctor`.

use conclave_api::rotation::{KeyRotation, KeyRotationState, ROTATIONS_PATH};
use conclave_kernel::finding::{Finding, shown};
use conclave_kernel::hold::is_held;
use conclave_kernel::time::agreed_time_text;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::key_name;
use conclave_proto::path::SecretPath;

use super::provider::authority;
use super::{RotatedKey, each_below, of_secret};
use crate::v2::rotation::{Rotation, load};

/// Maximum number of findings about one mount.
const FINDINGS_MAX: usize = 100;
/// How long a value may be in use after its grace period without a finding, unless that period is shorter.
const OVERDUE_MS: u64 = 60 * 60 * 1_000;
const REMEDY: &str = "Give the new value to whatever uses the old one. Conclave then revokes the old value by itself. To \
    revoke it anyway, run 'conclave key rotate -confirm KEY' in that environment";

/// Calls `visit` with the state of each rotated key at or below `path`, and with the path of its secret.
pub fn describe_below(
    ctx: &Context<'_>,
    mount: &Mount,
    path: Option<&SecretPath>,
    mut visit: impl FnMut(&SecretPath, KeyRotation) -> Result<(), Error>,
) -> Result<(), Error> {
    let is_held = is_held(ctx, mount.uuid())?;
    each_below(ctx, mount, path, |found| {
        let Some(key) = &found.value.key else { return Ok(()) };
        let path = key.place.secret(mount)?;
        visit(&path, describe(ctx, &found.value, key, [mount.path(), path.as_str()].concat(), is_held))
    })
}

fn describe(
    ctx: &Context<'_>,
    rotation: &Rotation,
    key: &RotatedKey,
    path: String,
    is_held: bool,
) -> KeyRotation {
    let is_due = rotation.planned_ms <= ctx.now_ms && !key.postpones_rotation();
    let state = if is_held && !rotation.settings.is_random {
        KeyRotationState::Held
    } else if rotation.failure.is_some() {
        KeyRotationState::Failing
    } else if key.removed_until_ms.is_some() {
        KeyRotationState::Removed
    } else if key.is_stopped {
        KeyRotationState::Stopped
    } else if rotation.run.is_some() || is_due {
        KeyRotationState::Rotating
    } else if key.old.is_empty() {
        KeyRotationState::Idle
    } else {
        KeyRotationState::Retiring
    };

    let time = |at_ms: u64| agreed_time_text(ctx, at_ms);
    let url =
        key.provider.as_ref().map_or(rotation.settings.address.url.as_str(), |provider| provider.api_url());
    let last = rotation.history.iter().rfind(|past| past.version.is_some());
    let ends_ms =
        key.old.iter().map(|old| if old.is_confirmed { ctx.now_ms } else { old.grace_ends_ms }).min();
    KeyRotation {
        path,
        key: key.place.name.clone(),
        rotator: rotation.key_rotator().into(),
        host: authority(url).to_owned(),
        state: state.into(),
        rotation_period: rotation.settings.schedule.period_s().unwrap_or_default(),
        grace_period: rotation.settings.key_grace_s(),
        last_rotation: last.map(|past| time(past.at_ms)),
        next_rotation: (rotation.begins_ms != u64::MAX).then(|| time(rotation.begins_ms)),
        rotation_count: key.count,
        previous_ends: ends_ms.map(time),
        waits_for: key.old.iter().flat_map(|old| old.waits_for.iter().cloned()).collect(),
        unrevoked_since: key.unrevoked_ms.map(time),
        failure: rotation.failure.as_ref().map(|failure| failure.message.clone()),
        failure_count: rotation.failure.as_ref().map_or(0, |failure| failure.times),
        set_up_by: key.set_up_by.clone(),
    }
}

/// Whether a key has a rotation that goes on making values.
pub fn is_rotated(ctx: &Context<'_>, mount: &Mount, path: &SecretPath, name: &str) -> Result<bool, Error> {
    let mut keys = of_secret(ctx, mount, path)?.into_iter().filter_map(|found| found.value.key);
    Ok(keys.any(|key| key.place.name == name && !key.is_stopped && key.removed_until_ms.is_none()))
}

/// Returns the API path that shows the rotation with this record name, if that is the rotation of a key.
pub fn status_path(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<String>, Error> {
    let key = load(ctx, mount.uuid(), name)?.and_then(|found| found.value.key);
    Ok(key.map(|key| format!("{ROTATIONS_PATH}/{}{}", mount.path(), key.place.path)))
}

/// Returns a finding for each old value that is still in use well after its grace period.
pub fn findings(ctx: &Context<'_>, mount: &Mount) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    each_below(ctx, mount, None, |found| {
        let Some(key) = &found.value.key else { return Ok(()) };
        let patience_ms = OVERDUE_MS.min(found.value.settings.key_grace_s().saturating_mul(1_000));
        let mut overdue =
            key.old.iter().filter(|old| old.grace_ends_ms.saturating_add(patience_ms) <= ctx.now_ms);
        if let Some(old) = overdue.find(|old| !old.is_confirmed && !old.waits_for.is_empty())
            && findings.len() < FINDINGS_MAX
        {
            let secret = [mount.path(), &key.place.path].concat();
            let problem = format!(
                "An old value of {} in {secret} is still valid, although its grace period ended at {}",
                key_name::shown(&key.place.name),
                shown(old.grace_ends_ms)
            );
            let finding = Finding::new("rotation-waiting", problem, REMEDY)
                .with_command(format!("conclave read {ROTATIONS_PATH}/{secret}"));
            findings.push(finding.about(format!("{}metadata/{}", mount.path(), key.place.path)));
        }
        Ok(())
    })?;
    Ok(findings)
}

/// Whether any key of a secret has a rotation.
pub fn has_rotations(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<bool, Error> {
    Ok(!of_secret(ctx, mount, path)?.is_empty())
}
