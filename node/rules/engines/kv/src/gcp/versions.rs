//! Adds, reads and lists versions, and changes their states.

use conclave_kernel::{Context, Error, Operation, Plan};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::filter::{Fields, Filter, Filtered};
use super::messages::{
    AccessSecretVersionResponse, AddSecretVersionRequest, ListSecretVersionsResponse, NamedRequest,
    SecretPayload, SecretVersion,
};
use super::names::{FILTER, LATEST, PAGE_TOKEN, VERSION};
use super::proto_json::{Timestamp, state};
use super::secrets::{self, SETTING, bad_token, body, existing, parameter};
use super::status::{Code, check_etag, invalid};
use crate::cloud::{NewVersion, Request, Secret, State, Value, Version, VersionName, reply, with_version};

const PAYLOAD_BYTES_MAX: usize = 65_536;
const FIELDS: Fields = &["name", "state"];

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Settings {
    /// Whether the version's writer sent a checksum.
    has_checksum: bool,
    /// When this API destroyed the version. `None` if the version is not destroyed, or another API destroyed
    /// it.
    destroyed_ms: Option<u64>,
}

pub(super) fn access(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let secret = existing(ctx, request)?;
    let version = requested_version(ctx, request, &secret)?;
    if version.state != State::Enabled {
        return Err(in_wrong_state(request, &version));
    }
    request.read(ctx, &secret, &version, |value| {
        let data = std::mem::take(&mut *value.bytes()?);
        let payload = SecretPayload { data_crc32c: Some(checksum(&data)), data };
        let response =
            AccessSecretVersionResponse { name: name(request, version.number), payload: Some(payload) };
        Ok(reply(Txn::default(), &response))
    })
}

pub(super) fn add(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let payload = body::<AddSecretVersionRequest>(request)?.payload.unwrap_or_default();
    if !(1..=PAYLOAD_BYTES_MAX).contains(&payload.data.len()) {
        return Err(invalid(format!("The secret payload must have 1 to {PAYLOAD_BYTES_MAX} bytes.")));
    }
    if payload.data_crc32c.is_some_and(|given| given != checksum(&payload.data)) {
        return Err(invalid("Checksum mismatch: data_crc32c is not the CRC32C of the payload's data."));
    }

    let mut secret = existing(ctx, request)?;
    let number = secret.add_version(&NewVersion {
        value: &Value::from_bytes(&payload.data, false),
        id: None,
        becomes_current: true,
        created_ms: ctx.now_ms,
        author: request.author(),
    });
    let settings = Settings { has_checksum: payload.data_crc32c.is_some(), destroyed_ms: None };
    secret.set_version_setting(number, SETTING, &settings)?;
    save_and_describe(ctx, request, secret, number)
}

pub(super) fn get(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let secret = existing(ctx, request)?;
    let version = describe(request, &requested_version(ctx, request, &secret)?);
    let replication_status = secrets::replication(request, &secret);
    Ok(reply(Txn::default(), &SecretVersion { replication_status, ..version }))
}

/// Lists a secret's versions, newest first. A page's token is the number of its last version.
pub(super) fn list(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let filter = secrets::filter(request, FIELDS)?;
    let size = secrets::page_size(request)?;
    let before = match parameter(request, PAGE_TOKEN) {
        "" => u64::MAX,
        token => token.parse().map_err(|_| bad_token())?,
    };

    let secret = existing(ctx, request)?;
    let replication = secrets::replication(request, &secret);
    let mut response = ListSecretVersionsResponse::default();
    let mut last = 0;
    for version in secret.versions(ctx).rev().filter(|version| version.number < before) {
        ctx.view.spend(1)?;
        let described = describe(request, &version);
        if !filter.matches(&described) {
            continue;
        }
        if response.versions.len() == size {
            response.next_page_token = last.to_string();
            break;
        }
        response.versions.push(SecretVersion { replication_status: replication.clone(), ..described });
        last = version.number;
    }

    if parameter(request, FILTER).is_empty() {
        response.total_size = i32::try_from(secret.versions(ctx).count()).unwrap_or_default();
    }
    Ok(reply(Txn::default(), &response))
}

impl Filtered for SecretVersion {
    fn text(&self, field: &str) -> Option<&str> {
        Some(if field == "state" { state::name(self.state) } else { &self.name })
    }

    fn created_ms(&self) -> u64 {
        self.create_time.map_or(0, Timestamp::unix_ms)
    }
}

/// For fuzzers: parses a filter and applies it to a version.
pub fn try_filter(text: &str) -> bool {
    let version =
        SecretVersion { name: "projects/kv/secrets/db/versions/1".to_owned(), ..SecretVersion::default() };
    Filter::parse(text, FIELDS).is_ok_and(|filter| filter.matches(&version))
}

pub(super) fn enable(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    change_state(ctx, request, State::Enabled)
}

pub(super) fn disable(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    change_state(ctx, request, State::Disabled)
}

pub(super) fn destroy(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    change_state(ctx, request, State::Destroyed)
}

fn change_state(ctx: &mut Context<'_>, request: &Request<'_>, state: State) -> Result<Plan, Error> {
    let mut secret = existing(ctx, request)?;
    let version = requested_version(ctx, request, &secret)?;
    check_etag(&body::<NamedRequest>(request)?.etag, &etag(&version))?;
    if version.state == State::Destroyed {
        return Err(in_wrong_state(request, &version));
    }

    let number = version.number;
    let settings: Settings = version.setting(SETTING);
    secret.set_state(ctx, number, state)?;
    if state == State::Destroyed {
        let settings = Settings { destroyed_ms: Some(ctx.now_ms), ..settings };
        secret.set_version_setting(number, SETTING, &settings)?;
    }
    save_and_describe(ctx, request, secret, number)
}

/// Saves the secret, and responds with the version that was added or changed.
fn save_and_describe(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    mut secret: Secret<'_>,
    number: u64,
) -> Result<Plan, Error> {
    let txn = secret.save(ctx)?;
    let version = describe(request, &secret.version(ctx, number).ok_or(Error::NotFound)?);
    let is_described = request.may(&secret, Operation::Read, "metadata");
    let replication_status = if is_described { secrets::replication(request, &secret) } else { None };
    Ok(with_version(reply(txn, &SecretVersion { replication_status, ..version }), Some(number)))
}

/// Finds the version that the request names: by its number, as `latest`, or by an alias or a staging label.
fn requested_version<'s>(
    ctx: &Context<'_>,
    request: &Request<'_>,
    secret: &'s Secret<'_>,
) -> Result<Version<'s>, Error> {
    let version_name = parameter(request, VERSION);
    let name = || secrets::name(request, request.name);
    secret.version_by_name(ctx, VersionName::from_google(version_name)).ok_or_else(|| {
        Code::NOT_FOUND.error(match version_name {
            LATEST => format!("Secret [{}] not found or has no versions.", name()),
            _ => format!("Secret Version [{}/versions/{version_name}] not found.", name()),
        })
    })
}

fn describe(request: &Request<'_>, version: &Version<'_>) -> SecretVersion {
    let settings: Settings = version.setting(SETTING);
    SecretVersion {
        name: name(request, version.number),
        create_time: Some(Timestamp::from_unix_ms(version.created_ms)),
        destroy_time: settings.destroyed_ms.map(Timestamp::from_unix_ms),
        state: state_number(version),
        replication_status: None,
        etag: etag(version),
        client_specified_payload_checksum: settings.has_checksum,
    }
}

fn name(request: &Request<'_>, number: u64) -> String {
    format!("{}/versions/{number}", secrets::name(request, request.name))
}

fn state_number(version: &Version<'_>) -> i32 {
    match version.state {
        State::Enabled => state::ENABLED,
        State::Disabled => state::DISABLED,
        State::Destroyed => state::DESTROYED,
    }
}

/// Returns a version's etag. Nothing in a version changes but its state, so its identity and state suffice.
fn etag(version: &Version<'_>) -> String {
    format!("\"{:x}{:x}{}\"", version.created_ms, version.number, state_number(version))
}

fn in_wrong_state(request: &Request<'_>, version: &Version<'_>) -> Error {
    let name = name(request, version.number);
    let state = state::name(state_number(version));
    Code::FAILED_PRECONDITION.error(format!("Secret Version [{name}] is in {state} state."))
}

fn checksum(data: &[u8]) -> i64 {
    crc32c::crc32c(data).into()
}
