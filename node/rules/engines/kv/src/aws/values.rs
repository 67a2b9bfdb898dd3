//! The operations with a value: `GetSecretValue`, `CreateSecret`, `PutSecretValue` and `UpdateSecret`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Operation, Plan};
use conclave_proto::log::Txn;
use serde::Serialize;
use zeroize::Zeroizing;

use super::input::{self, ID_CHARS, LABEL_CHARS};
use super::{Arns, Input, errors, find_live, name_members, name_of, seconds, stages, tags};
use crate::cloud::{
    CURRENT, NewVersion, Request, Secret, State, Value, Version, reply, to_base64, with_version,
};

const VALUE_BYTES_MAX: usize = 65_536;
/// Estimated size of the response to a read without its value, in bytes.
const READ_FRAME_BYTES: usize = 384;
/// The names of the settings that store `KmsKeyId` and `Type`. They are kept only for tools that compare
/// them, because the barrier encrypts every value.
pub(super) const KMS_KEY: &str = "aws-kms-key";
pub(super) const TYPE: &str = "aws-type";
pub(super) const DEFAULT_KMS_KEY: &str = "alias/aws/secretsmanager";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SecretValue<'a> {
    #[serde(rename = "ARN")]
    arn: String,
    name: &'a str,
    version_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_string: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_binary: Option<Zeroizing<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    version_stages: Vec<&'a str>,
    created_date: f64,
}

pub(super) fn get(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    let id = input.text("VersionId", ID_CHARS)?;
    let label = input.text("VersionStage", LABEL_CHARS)?;

    let secret = find_live(ctx, request)?;
    let version = requested_version(ctx, &secret, id, label)?;
    request.read(ctx, &secret, &version, |value| {
        let bytes = value.bytes()?;
        let secret_string = if value.is_binary { None } else { str::from_utf8(&bytes).ok() };
        let mut json = JsonText::with_capacity(bytes.len() / 3 * 4 + READ_FRAME_BYTES);
        json.push_json(&SecretValue {
            arn: Arns::for_reader(ctx, &secret)?,
            name: name_of(secret.path.as_str()),
            version_id: version.id(),
            secret_string,
            secret_binary: secret_string.is_none().then(|| to_base64(&bytes)),
            version_stages: stages::labels(&secret, version.number),
            created_date: seconds(version.created_ms),
        });
        Ok(json.reply(200).into())
    })
}

/// Finds the version that a read asks for by ID, by label or by both. The default is `AWSCURRENT`.
fn requested_version<'s>(
    ctx: &Context<'_>,
    secret: &'s Secret<'_>,
    id: Option<&str>,
    label: Option<&str>,
) -> Result<Version<'s>, Error> {
    let Some(id) = id else {
        let label = label.unwrap_or(CURRENT);
        return secret
            .version_by_label(ctx, label)
            .filter(|version| version.state == State::Enabled)
            .ok_or_else(|| {
                errors::not_found(format_args!(
                    "Secrets Manager can't find the specified secret value for staging label: {label}"
                ))
            });
    };

    let version = stages::find_enabled(ctx, secret, id)?;
    if label.is_some_and(|label| !stages::labels(secret, version.number).contains(&label)) {
        return Err(errors::invalid_request(
            "You provided a VersionStage that is not associated to the provided VersionId.",
        ));
    }
    Ok(version)
}

/// A value that a request brings, and the ID for its version.
struct NewValue<'a> {
    value: Value,
    id: &'a str,
}

impl<'a> NewValue<'a> {
    fn parse(input: Input<'a>) -> Result<Option<Self>, Error> {
        let id = input.text("ClientRequestToken", ID_CHARS)?;
        let any = 0..=usize::MAX;
        let (name, bytes, is_binary) = match (
            input.text("SecretString", any.clone())?,
            input.text("SecretBinary", any)?,
        ) {
            (None, None) => return Ok(None),
            (Some(text), None) => ("SecretString", Zeroizing::new(text.as_bytes().to_vec()), false),
            (None, Some(base64)) => {
                let bytes =
                    STANDARD.decode(base64).map_err(|_| input::wrong_type("SecretBinary", "in base64"))?;
                ("SecretBinary", Zeroizing::new(bytes), true)
            }
            (Some(_), Some(_)) => {
                return Err(errors::invalid_parameter(
                    "You can't specify both a binary secret value and a string secret value in the same secret.",
                ));
            }
        };

        input::check_range(name, "length", bytes.len(), &(1..=VALUE_BYTES_MAX))?;
        let id = id.ok_or_else(|| {
            errors::invalid_request(
                "You must provide a ClientRequestToken value. We recommend a UUID-type value.",
            )
        })?;
        Ok(Some(Self { value: Value::from_bytes(&bytes, is_binary), id }))
    }

    /// Whether this request is a retry of the one that made `version`.
    fn is_retry(
        &self,
        ctx: &Context<'_>,
        request: &Request<'_>,
        secret: &Secret<'_>,
        version: &Version<'_>,
    ) -> Result<bool, Error> {
        // Only the version's author or a reader may compare. Otherwise the response would let a caller who
        // may only write guess the values of others.
        let is_own =
            version.given_id().is_some() && secret.meta.author(version.number) == Some(request.author());
        if version.state != State::Enabled || !(is_own || request.may(secret, Operation::Read, "data")) {
            return Ok(false);
        }

        // Keyed hashes are compared, so that the time of the comparison reveals nothing.
        let stored = secret.value(ctx, version)?;
        let mac = |value: &Value| value.bytes().map(|bytes| ctx.barrier.token_mac(&bytes));
        Ok(stored.is_binary == self.value.is_binary && mac(&stored)? == mac(&self.value)?)
    }

    /// Adds the value as a version with these labels, unless this request has already added it. Returns the
    /// version's number.
    fn add(
        &self,
        ctx: &Context<'_>,
        request: &Request<'_>,
        secret: &mut Secret<'_>,
        labels: &[String],
    ) -> Result<u64, Error> {
        if let Some(version) = secret.version_by_id(ctx, self.id) {
            if self.is_retry(ctx, request, secret, &version)? {
                return Ok(version.number);
            }
            return Err(errors::exists(format_args!(
                "You can't use ClientRequestToken {} because that value is already in use for a version of secret {}.",
                self.id,
                Arns::new(ctx, secret.mount)?.arn(secret)
            )));
        }

        let number = secret.add_version(&NewVersion {
            value: &self.value,
            id: Some(self.id),
            becomes_current: labels.is_empty() || labels.iter().any(|label| label == CURRENT),
            created_ms: ctx.now_ms,
            author: request.author(),
        });
        for label in labels {
            stages::attach(secret, label, number)?;
        }
        Ok(number)
    }
}

pub(super) fn create(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    if input.has("CrossAccountPrimaryARN") {
        return Err(errors::across_accounts("CrossAccountPrimaryARN"));
    }
    let given = NewValue::parse(input)?;
    if let Some(secret) = request.load(ctx)? {
        check_repeat(ctx, request, &secret, given.as_ref())?;
        return Ok(reply(Txn::default(), &write_response(ctx, &secret, given.as_ref())?));
    }

    let mut secret = request.create(ctx)?;
    set_attributes(input, &mut secret)?;
    tags::set(input, &mut secret)?;
    if !secret.tags().is_empty() {
        request.require(&secret, Operation::Write, "metadata")?;
    }

    let number = given.as_ref().map(|given| given.add(ctx, request, &mut secret, &[])).transpose()?;
    let mut json = write_response(ctx, &secret, given.as_ref())?;
    let txn = super::replication::save_with_replicas(ctx, request, &mut secret, &mut json)?;
    Ok(with_version(reply(txn, &json), number))
}

/// Refuses to create a secret that exists, unless this request is a retry of the one that created it.
fn check_repeat(
    ctx: &Context<'_>,
    request: &Request<'_>,
    secret: &Secret<'_>,
    given: Option<&NewValue<'_>>,
) -> Result<(), Error> {
    if secret.deletion().is_some() {
        return Err(errors::invalid_request(
            "You can't create this secret because a secret with this name is already scheduled for deletion.",
        ));
    }
    if let Some(given) = given
        && let Some(version) = secret.version_by_id(ctx, given.id)
        && given.is_retry(ctx, request, secret, &version)?
    {
        return Ok(());
    }

    let name = name_of(secret.path.as_str());
    let hint = match secret.deleted_ms(ctx) {
        Some(_) => " Its current version is deleted: use RestoreSecret or PutSecretValue.",
        None => "",
    };
    Err(errors::exists(format_args!("The operation failed because the secret {name} already exists.{hint}")))
}

pub(super) fn put(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    let labels = input.texts("VersionStages", 1..=stages::LABELS_MAX, LABEL_CHARS)?.unwrap_or_default();
    let given = NewValue::parse(input)?
        .ok_or_else(|| errors::invalid_request("You must provide either SecretString or SecretBinary."))?;

    let mut secret = find_live(ctx, request)?;
    let number = given.add(ctx, request, &mut secret, &labels)?;
    let mut json = write_response(ctx, &secret, Some(&given))?;
    json["VersionStages"] = stages::labels(&secret, number).into();
    Ok(with_version(reply(secret.save(ctx)?, &json), Some(number)))
}

pub(super) fn update(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    let given = NewValue::parse(input)?;
    let mut secret = find_live(ctx, request)?;

    // Policies have judged this request as a write of either `metadata/` or `data/`. If it changes both, the second
    // needs a check of its own.
    let changes = [("metadata", set_attributes(input, &mut secret)?), ("data", given.is_some())];
    for (folder, is_changed) in changes {
        if is_changed && folder != request.action.folder {
            request.require(&secret, Operation::Write, folder)?;
        }
    }

    let number = given.as_ref().map(|given| given.add(ctx, request, &mut secret, &[])).transpose()?;
    Ok(with_version(reply(secret.save(ctx)?, &write_response(ctx, &secret, given.as_ref())?), number))
}

/// Sets the description, KMS key and type from the request. Returns whether the request has any of them.
fn set_attributes(input: Input<'_>, secret: &mut Secret<'_>) -> Result<bool, Error> {
    let description = input.text("Description", 0..=2_048)?;
    let kms_key = input.text("KmsKeyId", 0..=2_048)?;
    let kind = input.text("Type", 0..=256)?;

    if let Some(description) = description {
        secret.set_description(description);
    }
    if let Some(key) = kms_key {
        secret.set_setting(KMS_KEY, &key)?;
    }
    if let Some(kind) = kind {
        secret.set_setting(TYPE, &kind)?;
    }
    Ok(description.is_some() || kms_key.is_some() || kind.is_some())
}

/// Returns the members of the response to a write: the secret's names, and the ID of a new version.
fn write_response(
    ctx: &Context<'_>,
    secret: &Secret<'_>,
    given: Option<&NewValue<'_>>,
) -> Result<serde_json::Value, Error> {
    let mut json = name_members(ctx, secret)?;
    if let Some(given) = given {
        json["VersionId"] = given.id.into();
    }
    Ok(json)
}
