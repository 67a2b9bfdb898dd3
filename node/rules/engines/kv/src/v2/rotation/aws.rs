//! Changes and describes a rotation for AWS's API, whichever rotator it has. `crate::aws` parses the requests
//! and checks the rights.

use conclave_credentials::aws_schedule::Rules;
use conclave_credentials::schedule::Schedule;
use conclave_kernel::backend::{Engines, NextRotation};
use conclave_kernel::{Context, Error, Mount, Stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};

use super::following::FollowRequest;
use super::rotators::NamedRotator;
use super::steps::Target;
use super::webhook::Step;
use super::{Rotation, check_configurable, load, put, record_key, record_name};
use crate::v2::Meta;

/// The extra state that a rotation has once AWS's API has changed it. Since format 7.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Aws {
    /// `RotationLambdaARN` as the client gave it. Empty if Vault's API chose the rotator.
    rotator_arn: String,
    pub secret_arn: String,
    /// The version ID for a requested rotation, until that rotation begins.
    pub next_token: Option<String>,
}

/// What `RotationLambdaARN` names.
pub enum Rotator {
    Registered(NamedRotator),
    StaticRole(FollowRequest),
}

/// The rotation of a secret, while one request changes it.
pub struct Change<'a> {
    mount: &'a Mount,
    name: String,
    found: Stored<Rotation>,
    txn: Txn,
}

/// What AWS's API shows of a rotation. Times are Unix milliseconds of the cluster's time.
pub struct Status {
    pub is_enabled: bool,
    pub rotator_arn: Option<String>,
    pub rules: Option<Rules>,
    pub last_ms: Option<u64>,
    pub next_ms: Option<u64>,
    /// The ID of the version that is being made.
    pub pending: Option<String>,
    /// The mount and the name of the static role that the secret follows.
    pub static_role: Option<(String, String)>,
}

/// Returns the `RotationLambdaARN` of a secret, or an empty string if it has none.
pub fn rotator_arn(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<String, Error> {
    let found = load(ctx, mount.uuid(), &record_name(path))?;
    Ok(found.and_then(|found| found.value.aws).unwrap_or_default().rotator_arn)
}

/// Returns the key of a secret's rotation record, which holds its `RotationLambdaARN`.
pub fn rotation_key(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Vec<u8> {
    record_key(ctx.barrier, mount.uuid(), &record_name(path))
}

/// Describes a secret's rotation, or returns `None` if the secret is not rotated.
pub fn status(
    ctx: &Context<'_>,
    engines: Engines,
    (mount, path): (&Mount, &SecretPath),
    meta: &Meta,
) -> Result<Option<Status>, Error> {
    let Some(Stored { value: rotation, .. }) = load(ctx, mount.uuid(), &record_name(path))? else {
        return Ok(None);
    };

    let aws = rotation.aws.clone().unwrap_or_default();
    let run = rotation.run.as_ref().filter(|run| !run.is_cancelled);
    let mut status = Status {
        is_enabled: !rotation.settings.is_paused,
        rotator_arn: Some(aws.rotator_arn).filter(|arn| !arn.is_empty()),
        rules: rotation.settings.schedule.to_rules(),
        last_ms: rotation.history.iter().rfind(|past| past.version.is_some()).map(|past| past.at_ms),
        next_ms: Some(rotation.planned_ms.max(rotation.postponed_ms(ctx, meta)))
            .filter(|at_ms| *at_ms != u64::MAX),
        pending: run.map(|run| run.token.clone()).or(aws.next_token),
        static_role: None,
    };

    // A secret that follows a static role shows that role's schedule.
    if let Some(source) = &rotation.follows {
        match source.credentials(ctx, engines) {
            Ok((role, mount)) => {
                status.is_enabled = !role.is_paused;
                status.rules =
                    Schedule::deserialize(&role.schedule).ok().and_then(|schedule| schedule.to_rules());
                status.next_ms = status.is_enabled.then_some(role.next_ms);
                status.static_role = Some((mount, source.static_role.clone()));
            }
            Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
            Err(_) => status.is_enabled = false,
        }
    }
    Ok(Some(status))
}

impl<'a> Change<'a> {
    pub fn new(
        ctx: &Context<'_>,
        mount: &'a Mount,
        path: &SecretPath,
        secret_arn: String,
    ) -> Result<Self, Error> {
        let name = record_name(path);
        let found = load(ctx, mount.uuid(), &name)?;
        let mut found =
            found.unwrap_or_else(|| Stored { revision: 0, expires_at_ms: 0, value: Rotation::never() });
        found.value.aws.get_or_insert_default().secret_arn = secret_arn;
        Ok(Self { mount, name, found, txn: mount.guarded_txn(ctx) })
    }

    /// Makes the secret use `rotator`, which the client has named by `arn`.
    pub fn set_rotator(
        &mut self,
        ctx: &mut Context<'_>,
        engines: Engines,
        arn: &str,
        rotator: Rotator,
    ) -> Result<(), Error> {
        check_configurable(self.mount, self.name.split_once('/').unwrap_or_default().1)?;
        let is_new = self.found.revision == 0;
        let rotation = &mut self.found.value;
        if !is_new && rotation.follows.is_some() != matches!(rotator, Rotator::StaticRole(_)) {
            return Err(Error::invalid(
                "a secret cannot change between a static role and another rotator: delete rotation/PATH first",
            ));
        }

        match rotator {
            Rotator::StaticRole(role) => {
                rotation.bind(ctx, engines, &mut self.txn, &Target::new(self.mount, &self.name), role)?;
            }
            Rotator::Registered(named) if rotation.settings.named.as_ref() == Some(&named) => {}
            // Only the rotator that has made a value can revoke it.
            Rotator::Registered(_) if rotation.run.is_some() || rotation.retiring.is_some() => {
                return Err(Error::invalid(
                    "the last rotation is not finished: cancel it, or revoke its earlier value with confirm-rotation/PATH",
                ));
            }
            Rotator::Registered(named) => rotation.settings.set_named(named),
        }
        arn.clone_into(&mut rotation.aws.get_or_insert_default().rotator_arn);
        Ok(())
    }

    /// Returns the transaction that stores the rotation, with a new schedule if one is given. `token` is the
    /// version ID for a rotation that begins now.
    pub fn save(
        mut self,
        ctx: &mut Context<'_>,
        engines: Engines,
        schedule: Option<Schedule>,
        (next, token): (NextRotation, Option<String>),
    ) -> Result<Txn, Error> {
        let rotation = &mut self.found.value;
        if let Some(source) = &rotation.follows {
            self.txn.append(source.plan_role(ctx, engines, schedule.as_ref(), next)?);
        } else {
            let path = self.name.split_once('/').unwrap_or_default().1;
            match (next, &schedule) {
                (NextRotation::Now, None) => self.mount.check_approved(path, "-rotate")?,
                _ => check_configurable(self.mount, path)?,
            }
            rotation.plan(ctx, schedule, next)?;
        }

        if next != NextRotation::OnSchedule {
            rotation.aws.get_or_insert_default().next_token = token;
        }
        put(ctx, &mut self.txn, self.mount.uuid(), &self.name, self.found)?;
        Ok(self.txn)
    }
}

impl Rotation {
    /// Applies a new schedule, if one is given, and begins or cancels a rotation as `next` says.
    fn plan(
        &mut self,
        ctx: &Context<'_>,
        schedule: Option<Schedule>,
        next: NextRotation,
    ) -> Result<(), Error> {
        let earlier_schedule = self.settings.schedule.clone();
        let was_paused = self.settings.is_paused;
        if let Some(schedule) = schedule {
            self.settings.schedule = schedule;
        }
        self.settings.is_paused = next == NextRotation::OnRequest;
        self.settings.check_period()?;
        if self.settings.schedule != earlier_schedule || self.settings.is_paused != was_paused {
            self.plan_next(ctx);
        }

        match next {
            NextRotation::OnSchedule => return Ok(()),
            NextRotation::Now => self.begin_now(ctx)?,
            NextRotation::OnRequest => self.cancel(ctx),
        }
        self.hurry();
        Ok(())
    }

    /// Cancels the rotation that is under way. A webhook's unused value is revoked. A function's value keeps
    /// its label, as in AWS.
    pub(super) fn cancel(&mut self, ctx: &Context<'_>) {
        self.plan_next(ctx);
        self.recover();

        // At `finishSecret` a webhook's new value is already in use, so there is nothing left to cancel.
        let is_function = self.settings.is_function();
        let Some(run) = self.run.as_mut().filter(|run| is_function || run.step != Step::Finish) else {
            return;
        };

        // At `createSecret` the webhook may be making a value, which must be known before it can be revoked. So at that
        // step the rotation is only marked as cancelled, and ends later.
        run.is_cancelled = true;
        if is_function || run.step != Step::Create {
            self.give_up(ctx.now_ms);
        }
        self.note(ctx.now_ms, None, Some("it was cancelled".to_owned()));
    }
}
