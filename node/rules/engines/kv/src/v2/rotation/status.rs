//! Serves a read of `rotation/PATH`: how a secret is rotated, and the progress of its rotation.

use std::collections::BTreeMap;

use conclave_kernel::time::agreed_time_text;
use conclave_kernel::{Context, Error, Mount, Reply, Request};
use conclave_schema::{OneOf, Response};

use super::settings::SettingsResponse;
use super::webhook::Step;
use super::{load, record_name};
use crate::v2::path_to_read;

#[derive(Default, Response)]
pub struct RotationStatus {
    /// `webhook`, `function`, `random` or `database`.
    pub rotator: String,
    /// When the next rotation is planned. Null if none is.
    pub next_rotation: Option<String>,
    /// The latest rotations that are over, the newest last.
    pub rotations: Vec<PastRotation>,
    #[api(flatten)]
    pub own: Option<OwnRotation>,
    #[api(flatten)]
    pub followed: Option<FollowedRole>,
    /// The version that each consumer has reported.
    #[api(omit_empty)]
    pub consumers: Option<BTreeMap<String, u64>>,
    /// When the earlier value stops being valid. Null if no end is planned, and absent if no earlier value is valid.
    #[api(omit_empty)]
    pub previous_ends: Option<Option<String>>,
    #[api(omit_empty)]
    pub failure: Option<String>,
    /// The number of attempts that have failed.
    #[api(omit_empty)]
    pub failures: Option<u32>,
}

/// The status fields of a secret that follows no static role.
#[derive(Response)]
pub struct OwnRotation {
    #[api(flatten)]
    settings: SettingsResponse,
    /// The present step of the rotation. Null if there is nothing to do.
    step: Option<OneOf<Step>>,
}

#[derive(Response)]
pub struct FollowedRole {
    /// The path of the static role's mount. Empty if the role is gone.
    pub mount: String,
    pub static_role: String,
    pub username_field: String,
    pub password_field: String,
}

#[derive(Response)]
pub struct PastRotation {
    time: Option<String>,
    /// The version that the rotation made.
    #[api(omit_empty)]
    version: Option<u64>,
    #[api(omit_empty)]
    error: Option<String>,
}

pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<RotationStatus>, Error> {
    let path = &path_to_read(request)?;
    let rotation = load(ctx, mount.uuid(), &record_name(path))?.ok_or(Error::NotFound)?.value;
    let time = |at_ms: u64| (at_ms != u64::MAX).then(|| agreed_time_text(ctx, at_ms));
    let mut status = match &rotation.follows {
        Some(source) => source.status(ctx, request.engines)?,
        None => RotationStatus {
            rotator: rotation.settings.rotator().to_owned(),
            next_rotation: time(rotation.begins_ms),
            own: Some(OwnRotation {
                settings: rotation.settings.to_response(),
                step: rotation.step(ctx.now_ms).map(OneOf::from),
            }),
            ..RotationStatus::default()
        },
    };

    status.consumers = rotation.settings.confirmed_by_consumers.then(|| rotation.consumers.versions());
    status.previous_ends = rotation.retiring.as_ref().map(|retiring| time(rotation.revocation_ms(retiring)));
    for past in rotation.history {
        status.rotations.push(PastRotation {
            time: time(past.at_ms),
            version: past.version,
            error: past.error,
        });
    }
    if let Some(failure) = rotation.failure {
        status.failure = Some(failure.message);
        status.failures = Some(failure.times);
    }

    Ok(Reply::of(&status))
}
