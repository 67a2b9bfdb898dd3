//! Staging labels, and `UpdateSecretVersionStage`.

use conclave_kernel::{Context, Error, Plan};

use super::input::{ID_CHARS, LABEL_CHARS};
use super::{Input, errors, find_live, name_members};
use crate::cloud::{CURRENT, PREVIOUS, Request, Secret, State, Version, reply};

/// Maximum number of labels across all versions of a secret.
pub(super) const LABELS_MAX: usize = 20;

/// Returns the labels of one version.
pub(super) fn labels<'s>(secret: &'s Secret<'_>, number: u64) -> Vec<&'s str> {
    secret.stages().filter(|(_, labelled)| *labelled == number).map(|(label, _)| label).collect()
}

/// Finds an enabled version by its ID. AWS's API knows no versions without a value.
pub(super) fn find_enabled<'s>(
    ctx: &Context<'_>,
    secret: &'s Secret<'_>,
    id: &str,
) -> Result<Version<'s>, Error> {
    let found = secret.version_by_id(ctx, id).filter(|version| version.state == State::Enabled);
    found.ok_or_else(|| errors::no_version(id))
}

/// Moves a label to the version `number`, from whichever version has it.
pub(super) fn attach(secret: &mut Secret<'_>, label: &str, number: u64) -> Result<(), Error> {
    match label {
        CURRENT => secret.set_current(number),
        PREVIOUS => secret.set_previous(Some(number)),
        _ if !secret.labels().contains_key(label) && secret.stages().count() >= LABELS_MAX => {
            return Err(errors::limit_exceeded(format_args!(
                "A secret can have {LABELS_MAX} staging labels across all its versions. Remove one first."
            )));
        }
        _ => secret.set_label(label, Some(number))?,
    }
    Ok(())
}

pub(super) fn update(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    let label = input.required_text("VersionStage", LABEL_CHARS)?;
    let from = input.text("RemoveFromVersionId", ID_CHARS)?;
    let to = input.text("MoveToVersionId", ID_CHARS)?;

    let mut secret = find_live(ctx, request)?;
    let target = to.map(|id| find_enabled(ctx, &secret, id).map(|version| version.number)).transpose()?;
    check_holder(secret.version_by_label(ctx, label), label, from, to)?;
    match (target, label) {
        (Some(number), _) => attach(&mut secret, label, number)?,
        (None, CURRENT) => {
            return Err(errors::invalid_parameter(
                "You can only move staging label AWSCURRENT to a different secret version. It can't be completely \
                 removed.",
            ));
        }
        (None, PREVIOUS) => secret.set_previous(None),
        (None, _) => secret.set_label(label, None)?,
    }
    Ok(reply(secret.save(ctx)?, &name_members(ctx, &secret)?))
}

/// Refuses to take a label from a version that the request does not name. So if two clients move the label at
/// once, one is refused.
fn check_holder(
    holder: Option<Version<'_>>,
    label: &str,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(), Error> {
    // Clients do not see a version that another API has deleted, so they need not name it.
    let is_seen = holder.is_some_and(|version| version.state == State::Enabled);
    let holder = holder.map(|version| version.id());
    match (from, holder.as_deref()) {
        (None, _) if to.is_none() => {
            Err(errors::invalid_parameter("You must specify RemoveFromVersionId, MoveToVersionId, or both."))
        }
        (None, Some(holder)) if is_seen && to != Some(holder) => {
            Err(errors::invalid_parameter(format_args!(
                "The parameter RemoveFromVersionId can't be empty. Staging label {label} is currently attached to version \
             {holder}, so you must explicitly reference that version in RemoveFromVersionId."
            )))
        }
        (Some(from), holder) if holder != Some(from) => Err(errors::invalid_parameter(format_args!(
            "When you move staging label {label}, if you specify RemoveFromVersionId, it must be set to the version \
             that currently has the staging label {label}."
        ))),
        _ => Ok(()),
    }
}
