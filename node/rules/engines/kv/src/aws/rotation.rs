//! `RotateSecret` and `CancelRotateSecret`, and what `DescribeSecret` shows of a rotation.
//!
//! `RotationLambdaARN` names a rotator that is registered in the mount, or the static role of a database.

use conclave_access::policy::Right;
use conclave_credentials::aws_schedule::Rules;
use conclave_credentials::schedule::Schedule;
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::NextRotation;
use conclave_kernel::context::new_uuid;
use conclave_kernel::{Context, Error, Plan};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use super::input::ID_CHARS;
use super::{Arns, Input, errors, find_live, name_members, seconds};
use crate::cloud::{CURRENT, Request, Secret, reply};
use crate::rights;
use crate::v2::Slot;
use crate::v2::details::PENDING;
use crate::v2::rotation::FollowRequest;
use crate::v2::rotation::aws::{self, Change, Rotator, Status};
use crate::v2::rotation::rotators::NamedRotator;

const STATIC_ROLES: &str = "/static-roles/";
const INCOMPLETE: &str = "A previous rotation isn't complete.";

pub(super) fn rotate(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    for name in ["ExternalSecretRotationMetadata", "ExternalSecretRotationRoleArn"] {
        if input.has(name) {
            return Err(errors::invalid_parameter(format_args!(
                "{name} is not supported: register a rotator, and name it in RotationLambdaARN."
            )));
        }
    }

    let arn = input.text("RotationLambdaARN", 0..=2_048)?.filter(|arn| !arn.is_empty());
    let rules = rules(input)?;
    let schedule = rules
        .clone()
        .map(|rules| Schedule::of_rules(ctx, rules))
        .transpose()
        .map_err(errors::invalid_parameter)?;

    let token = input.text("ClientRequestToken", ID_CHARS)?.map_or_else(|| new_uuid(ctx), str::to_owned);
    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        // The token is sent in a header.
        return Err(errors::invalid_parameter(
            "ClientRequestToken must be ASCII without spaces, such as a UUID.",
        ));
    }
    let is_now = input.flag("RotateImmediately")?.unwrap_or(true);

    let secret = find_live(ctx, request)?;
    secret.meta.check_rotatable()?;
    let before = status(ctx, request, &secret)?;
    let mut json = name_members(ctx, &secret)?;
    if is_now {
        json["VersionId"] = token.as_str().into();
        if is_repeated(ctx, &secret, before.as_ref(), &token)? {
            return Ok(reply(Txn::default(), &json));
        }
    }

    // Only a change of the rotator or the schedule needs the right to configure the rotation.
    let before_arn = before.as_ref().and_then(|before| before.rotator_arn.as_deref());
    let was_disabled = before.as_ref().is_some_and(|before| !before.is_enabled);
    let new_arn = arn.filter(|arn| Some(*arn) != before_arn || was_disabled);
    let changes_schedule =
        before.as_ref().is_none_or(|before| !before.is_enabled || (rules.is_some() && rules != before.rules));
    if before.is_none() && arn.is_none() {
        return Err(errors::invalid_request(
            "No Lambda rotation function ARN is associated with this secret.",
        ));
    }
    if new_arn.is_some() || changes_schedule {
        require_settings(request, &secret, before.is_none())?;
    } else if !is_now {
        return Ok(reply(Txn::default(), &json));
    }

    let mut change =
        Change::new(ctx, request.mount, &secret.path, Arns::new(ctx, request.mount)?.arn(&secret))?;
    let mut role = before.and_then(|before| before.static_role);
    if let Some(arn) = new_arn {
        let rotator = rotator(ctx, request, arn)?;
        if let Rotator::StaticRole(followed) = &rotator {
            role = Some((format!("{}/", followed.mount), followed.static_role.clone()));
        }
        change.set_rotator(ctx, request.inner.engines, arn, rotator)?;
    }

    // This changes when the static role is rotated, so the caller needs the right to write that role.
    if changes_schedule || !is_now {
        require_at_role(request, role.as_ref(), "static-roles")?;
    }
    if is_now {
        require_at_role(request, role.as_ref(), "rotate-role")?;
    }

    let next = if is_now { (NextRotation::Now, Some(token)) } else { (NextRotation::OnSchedule, None) };
    let mut txn = change.save(ctx, request.inner.engines, schedule, next)?;
    // The secret must not be deleted before this commits.
    txn.append(Slot::load(ctx, request.mount, &secret.path)?.guard());
    Ok(reply(txn, &json))
}

/// Whether the rotation with this token was begun before. Refuses if another rotation is not complete.
fn is_repeated(
    ctx: &Context<'_>,
    secret: &Secret<'_>,
    before: Option<&Status>,
    token: &str,
) -> Result<bool, Error> {
    let pending = before.and_then(|before| before.pending.as_deref());
    if pending == Some(token) {
        return Ok(true);
    }
    if secret.version_by_id(ctx, token).is_some() {
        if before.is_some_and(|before| before.is_enabled) {
            return Ok(true);
        }
        return Err(errors::invalid_parameter(
            "ClientRequestToken is already in use for a version of the secret.",
        ));
    }

    if pending.is_some() {
        return Err(errors::invalid_request(format_args!(
            "{INCOMPLETE} That rotation will be reattempted: rotation/PATH shows why it fails, and CancelRotateSecret ends it."
        )));
    }
    let current = secret.version_by_label(ctx, CURRENT).map(|current| current.number);
    match secret.version_by_label(ctx, PENDING).filter(|pending| Some(pending.number) != current) {
        Some(pending) => Err(errors::invalid_request(format_args!(
            "{INCOMPLETE} Remove {PENDING} from version {}, or move {CURRENT} to it.",
            pending.id()
        ))),
        None => Ok(false),
    }
}

fn rules(input: Input<'_>) -> Result<Option<Rules>, Error> {
    let Some(value) = input.value("RotationRules")? else { return Ok(None) };
    let rules = Input::from_structure("RotationRules", &value)?;
    Ok(Some(Rules {
        automatically_after_days: rules.integer("AutomaticallyAfterDays", 1..=1_000)?.map(i64::unsigned_abs),
        duration: rules.text("Duration", 2..=3)?.map(str::to_owned),
        schedule_expression: rules.text("ScheduleExpression", 1..=256)?.map(str::to_owned),
    }))
}

/// Finds the rotator that an ARN names, and requires the caller's right to use it.
fn rotator(ctx: &Context<'_>, request: &Request<'_>, arn: &str) -> Result<Rotator, Error> {
    let name = match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "lambda", _, _, "function", name] | ["arn", _, "lambda", _, _, "function", name, _] => {
            name
        }
        _ => arn,
    };
    if let Some((mount, role)) = name.rsplit_once(STATIC_ROLES) {
        let followed = FollowRequest::new(mount, role);
        // All readers of the secret will see the role's password, so the caller must be allowed to read it.
        request.caller.acl().require(&Right::new(Read, format!("{}/static-creds/{role}", followed.mount)))?;
        return Ok(Rotator::StaticRole(followed));
    }

    rights::require_rotator(request.caller, request.mount, name)?;
    NamedRotator::find(ctx, request.mount, name)?.map(Rotator::Registered).ok_or_else(|| {
        errors::invalid_parameter(format_args!(
            "RotationLambdaARN names no rotator. Register one at {}rotators/NAME, and give NAME or the ARN of a Lambda \
             function of this name; or give MOUNT{STATIC_ROLES}ROLE for a database password.",
            request.mount.path()
        ))
    })
}

/// Requires the right to change the rotation's settings. An IAM statement that allows the action includes this right.
/// Other callers need the same rights as in Vault's API.
fn require_settings(request: &Request<'_>, secret: &Secret<'_>, creates: bool) -> Result<(), Error> {
    request.require_part(&Right { creates, ..request.right(secret, Write, "rotation") }.with_sudo(true))
}

/// Requires a right at the static role that the secret follows, if any. Rotating such a secret rotates the
/// role, which others may use as well.
fn require_at_role(
    request: &Request<'_>,
    role: Option<&(String, String)>,
    folder: &str,
) -> Result<(), Error> {
    let Some((mount, name)) = role else { return Ok(()) };
    request.caller.acl().require(&Right::new(Write, format!("{mount}{folder}/{name}")))
}

fn status(ctx: &Context<'_>, request: &Request<'_>, secret: &Secret<'_>) -> Result<Option<Status>, Error> {
    aws::status(ctx, request.inner.engines, (secret.mount, &secret.path), &secret.meta)
}

pub(super) fn cancel(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let secret = find_live(ctx, request)?;
    secret.meta.check_not_replica()?;
    let mut json = name_members(ctx, &secret)?;
    let current = secret.meta.current();
    if let Some(pending) = secret.version_by_label(ctx, PENDING).filter(|pending| pending.number != current) {
        json["VersionId"] = pending.id().into();
    }

    let before =
        status(ctx, request, &secret)?.filter(|before| before.is_enabled || before.pending.is_some());
    let Some(before) = before else { return Ok(reply(Txn::default(), &json)) };

    require_settings(request, &secret, false)?;
    require_at_role(request, before.static_role.as_ref(), "static-roles")?;
    let change = Change::new(ctx, request.mount, &secret.path, Arns::new(ctx, request.mount)?.arn(&secret))?;
    Ok(reply(change.save(ctx, request.inner.engines, None, (NextRotation::OnRequest, None))?, &json))
}

/// Adds the members about rotation to `json`. As in AWS, the version that is being made has its label before
/// it has a value.
pub(super) fn describe(
    ctx: &Context<'_>,
    request: &Request<'_>,
    secret: &Secret<'_>,
    (json, stages_key): (&mut Map<String, Value>, &str),
) -> Result<(), Error> {
    let Some(status) = status(ctx, request, secret)? else { return Ok(()) };

    // Rotations go by the cluster's time, which may be ahead of the wall clocks.
    let ahead_ms = ctx.now_ms.saturating_sub(ctx.agreed_ms);
    let time = |at_ms: Option<u64>| match at_ms {
        Some(at_ms) if status.is_enabled => Some(json!(seconds(at_ms.saturating_sub(ahead_ms)))),
        _ => None,
    };
    let members = [
        ("RotationEnabled", Some(json!(status.is_enabled))),
        ("RotationLambdaARN", status.rotator_arn.as_ref().map(|arn| json!(arn))),
        ("RotationRules", status.rules.as_ref().map(|rules| json!(rules))),
        ("LastRotatedDate", time(status.last_ms)),
        ("NextRotationDate", time(status.next_ms)),
    ];
    json.extend(members.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));

    let Some(token) = status.pending.filter(|token| secret.version_by_id(ctx, token).is_none()) else {
        return Ok(());
    };
    let mut versions = json.get(stages_key).and_then(Value::as_object).cloned().unwrap_or_default();
    // Only one version can have a label, so take `AWSPENDING` from any other.
    versions.retain(|_, labels| {
        labels.as_array_mut().is_some_and(|labels| {
            labels.retain(|label| label != PENDING);
            !labels.is_empty()
        })
    });
    versions.insert(token, json!([PENDING]));
    json.insert(stages_key.to_owned(), versions.into());
    Ok(())
}
