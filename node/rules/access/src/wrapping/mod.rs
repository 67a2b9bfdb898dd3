//! Response wrapping: stores a response under a single-use token, which returns it once.
//!
//! The wrapping token has one use, no parent and the policy `response-wrapping`; the response is in
//! its cubbyhole, as in Vault. Unwrapping revokes the token in the same transaction, so that only
//! one client gets the response, even if several ask different nodes at the same time.
//!
//! So a wrapped read counts as a write. Refusals and responses without content are not wrapped. A request
//! whose response cannot be wrapped, such as `sys/metrics`, is refused, so that nothing is sent unwrapped by
//! mistake.

use conclave_api::token::{TokenOrOwnRequest, WrapInfo, WrappingLookup};
use conclave_faults::{Bug, planted};
use conclave_kernel::backend::read_rights::TARGETS_HEADER;
use conclave_kernel::credential::Maker;
use conclave_kernel::plan::ReplyLease;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_proto::log::Txn;
use conclave_schema::Encode as _;
use conclave_schema::{AnyFields, Object, Payload};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use crate::token::cubbyhole::{self, CubbyholeContents};
use crate::token::{self, Identified, StoredToken, TokenEntry};

/// Maximum lifetime of a wrapped response, in seconds: a century.
pub const WRAP_S_MAX: u64 = 100 * 366 * 24 * 3_600;
const MS_PER_S: u64 = 1_000;
/// The cubbyhole paths of the response, and of the information about it.
const RESPONSE: &str = "response";
const INFO: &str = "wrapinfo";

/// A wrapped response.
struct Wrapped {
    response: String,
    info: Info,
}

/// Information about a wrapped response, as Vault stores it.
#[derive(Serialize, Deserialize)]
struct Info {
    creation_path: String,
    /// Unix milliseconds of the cluster's time.
    creation_ms: u64,
    creation_ttl_s: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wrapped_accessor: Option<String>,
}

impl Info {
    fn store_in(&self, contents: &mut CubbyholeContents) {
        if let Value::Object(fields) = json!(self) {
            contents.entries.insert(INFO.to_owned(), fields);
        }
    }
}

/// The parts of a response, as they are stored.
#[derive(Serialize, Deserialize)]
struct Response {
    /// Vault stores no status, so imported responses get the default.
    #[serde(default = "ok")]
    status: u16,
    lease_duration: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    lease_id: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    renewable: bool,
    data: Value,
    warnings: Option<Vec<String>>,
    auth: Value,
}

fn ok() -> u16 {
    200
}

/// Translates the cubbyhole of a wrapping token that Vault or OpenBao has issued.
pub(crate) fn adopt(entry: &TokenEntry, contents: &mut CubbyholeContents) -> Result<(), Error> {
    let field = |path: &str, name: &str| contents.entries.get(path).and_then(|fields| fields.get(name));
    let response = field(RESPONSE, RESPONSE).and_then(Value::as_str);
    if response.is_none_or(|text| serde_json::from_str::<Response>(text).is_err()) {
        return Err(Error::invalid(
            "its wrapped response cannot be read: repeat the request that was wrapped",
        ));
    }

    let info = Info {
        // After a rewrap, the creation path differs from the token's own path.
        creation_path: field(INFO, "creation_path").and_then(Value::as_str).unwrap_or(&entry.path).to_owned(),
        creation_ms: field(INFO, "creation_time").and_then(fields::moment_ms_of).unwrap_or(entry.created_ms),
        creation_ttl_s: entry.ttl_ms / MS_PER_S,
        wrapped_accessor: None,
    };
    info.store_in(contents);
    Ok(())
}

/// Wraps the plan's response for `ttl_s`, and puts the wrapping token in its place. A response
/// without data stays as it is.
///
/// # Errors
/// [`Error::TooLarge`]: the response is too large to wrap. Also fails if the active key has reached its limit
/// of encryptions.
pub fn wrap(
    ctx: &mut Context<'_>,
    plan: &mut Plan,
    caller: Option<&Identified>,
    ttl_s: u64,
    path: &str,
) -> Result<(), Error> {
    let reply = &plan.reply;
    if reply.wrap_info.is_some() || (reply.data.is_none() && reply.auth.is_none()) {
        return Ok(());
    }

    let part = |text: &Option<Zeroizing<Vec<u8>>>| match text {
        Some(text) => {
            serde_json::from_slice(text).map_err(|_| Error::Corrupt("a response is not JSON".to_owned()))
        }
        None => Ok(Value::Null),
    };
    let response = Response {
        status: reply.status,
        lease_duration: reply.lease.duration_s,
        lease_id: reply.lease.id.clone(),
        renewable: reply.lease.renewable,
        data: part(&reply.data)?,
        warnings: (!reply.warnings.is_empty()).then(|| reply.warnings.clone()),
        auth: part(&reply.auth)?,
    };

    // The accessor of a token, or of an AppRole secret ID.
    let mut wrapped_accessor = response.auth.get("accessor");
    if wrapped_accessor.is_none() && path.starts_with("auth/") {
        wrapped_accessor = response.data.get("secret_id_accessor");
    }
    let wrapped_accessor = wrapped_accessor.and_then(Value::as_str).map(str::to_owned);

    // The holder is the caller. A login has no caller, so its holder is the entity that has logged in.
    let login_entity_id = || response.auth["entity_id"].as_str().unwrap_or_default().to_owned();
    let holder = caller.map_or_else(login_entity_id, |caller| caller.entry.entity_id.clone());
    let maker = caller.map(Identified::maker).unwrap_or_default();

    let response = serde_json::to_string(&response).expect("text and numbers always become JSON");
    let info = Info {
        creation_path: path.to_owned(),
        creation_ms: ctx.now_ms,
        creation_ttl_s: ttl_s,
        wrapped_accessor,
    };

    // Replace the reply, but keep its audit details and the header that names the targets of references.
    let granted = plan.reply.granted.take();
    let headers = plan.reply.headers.extract_if(.., |(name, _)| name == TARGETS_HEADER).collect();
    plan.reply =
        Reply { granted, headers, ..put(ctx, &mut plan.txn, Wrapped { response, info }, &holder, maker)? };
    Ok(())
}

/// Stores a response in the cubbyhole of a new wrapping token, and replies with that token.
fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    wrapped: Wrapped,
    holder: &str,
    maker: Maker,
) -> Result<Reply, Error> {
    let Wrapped { response, info } = wrapped;
    let made = token::plan_wrapping_token(
        ctx,
        txn,
        &info.creation_path,
        info.creation_ttl_s * MS_PER_S,
        holder,
        maker,
    )?;

    let mut contents = CubbyholeContents::default();
    contents.entries.insert(RESPONSE.to_owned(), Map::from_iter([(RESPONSE.to_owned(), response.into())]));
    info.store_in(&mut contents);
    cubbyhole::put(ctx, txn, &made.hash, &contents, 0, made.expires_at_ms).map_err(|error| match error {
        Error::TooLarge(_) => Error::TooLarge("the response is too large to wrap".to_owned()),
        other => other,
    })?;

    let wrap_info = WrapInfo {
        token: Zeroizing::new(made.token.expose().to_owned()),
        accessor: made.accessor,
        ttl: info.creation_ttl_s,
        creation_time: time_text(info.creation_ms),
        creation_path: info.creation_path,
        wrapped_accessor: info.wrapped_accessor,
    };
    Ok(Reply { wrap_info: Some(Zeroizing::new(wrap_info.view().to_bytes())), ..Reply::empty(200) })
}

/// Handles `sys/wrapping/wrap`: responds with the body, which the pipeline then wraps like any response.
///
/// # Errors
/// [`Error::Invalid`]: the client has not asked for a wrapped response.
pub fn echo(is_wrapped: bool, payload: Payload<'_, AnyFields>) -> Result<Reply, Error> {
    if !is_wrapped {
        return Err(Error::invalid("endpoint requires response wrapping to be used"));
    }
    Ok(Reply::json(payload.json()))
}

/// Returns a wrapped response, and revokes its token.
pub fn unwrap_response(
    ctx: &mut Context<'_>,
    own_token: &str,
    payload: Payload<'_, TokenOrOwnRequest>,
) -> Result<Plan<Object>, Error> {
    let (found, wrapped) = find_requested(ctx, own_token, payload)?;
    let mut txn = token::plan_revoke_once(ctx, &found)?;
    if planted::is(Bug::UnwrapUnguarded) {
        txn.preconditions.clear();
    }
    Ok(Plan { txn, reply: wrapped.into_reply()? })
}

/// Moves a wrapped response to a new token, and revokes the old one.
pub fn rewrap(
    ctx: &mut Context<'_>,
    own_token: &str,
    payload: Payload<'_, TokenOrOwnRequest>,
) -> Result<Plan, Error> {
    let (found, wrapped) = find_requested(ctx, own_token, payload)?;
    let mut txn = token::plan_revoke_once(ctx, &found)?;

    let info = Info { creation_ms: ctx.now_ms, wrapped_accessor: None, ..wrapped.info };
    let maker = found.entry.maker.through(&found.entry.accessor);
    let reply = put(ctx, &mut txn, Wrapped { info, ..wrapped }, &found.entry.wrapped_for, maker)?;
    Ok(Plan { txn, reply })
}

/// Describes a wrapping token without using it. This request needs no other token.
pub fn lookup(
    ctx: &Context<'_>,
    own_token: &str,
    payload: Payload<'_, TokenOrOwnRequest>,
) -> Result<Reply<WrappingLookup>, Error> {
    let (_, wrapped) = find_requested(ctx, own_token, payload)?;
    Ok(Reply::of(&WrappingLookup {
        creation_path: wrapped.info.creation_path,
        creation_time: time_text(wrapped.info.creation_ms),
        creation_ttl: wrapped.info.creation_ttl_s,
    }))
}

/// Finds the wrapping token that the body names, or else the caller's own token.
///
/// # Errors
/// [`Error::Invalid`]: the token is not a valid wrapping token. [`Error::Denied`]: the field `token` is empty.
fn find_requested(
    ctx: &Context<'_>,
    own_token: &str,
    payload: Payload<'_, TokenOrOwnRequest>,
) -> Result<(StoredToken, Wrapped), Error> {
    // Without the field, the caller's own token is meant; an empty field is a mistake.
    if payload.json().get("token").and_then(Value::as_str) == Some("") {
        return Err(Error::Denied);
    }

    let named = payload.parse()?.token.filter(|token| !token.is_empty());
    let token = named.as_deref().map_or(own_token, String::as_str);
    find(ctx, token)?.ok_or_else(not_valid)
}

/// The error for every token that is not a valid wrapping token: unknown, used, or of another kind.
pub fn not_valid() -> Error {
    Error::unknown_item("wrapping token is not valid or does not exist")
}

/// Finds a valid wrapping token, with the response that it holds.
fn find(ctx: &Context<'_>, token: &str) -> Result<Option<(StoredToken, Wrapped)>, Error> {
    if token.is_empty() || token.len() > token::BATCH_TOKEN_BYTES_MAX {
        return Ok(None);
    }
    let found = token::find_token(ctx.view, ctx.barrier, token, ctx.now_ms)?;
    let Some(found) = found.filter(|found| found.entry.is_wrapping() && !found.is_overdue(ctx)) else {
        return Ok(None);
    };

    let Some(mut contents) = cubbyhole::load(ctx, &found.hash)? else { return Ok(None) };
    let mut take = |name: &str| contents.value.entries.remove(name);
    let response = take(RESPONSE).and_then(|mut entry| entry.remove(RESPONSE));
    let info = take(INFO).and_then(|info| serde_json::from_value(Value::Object(info)).ok());
    match (response, info) {
        (Some(Value::String(response)), Some(info)) => Ok(Some((found, Wrapped { response, info }))),
        _ => Err(unreadable()),
    }
}

impl Wrapped {
    fn into_reply(self) -> Result<Reply<Object>, Error> {
        let text = Zeroizing::new(self.response);
        let response: Response = serde_json::from_str(&text).map_err(|_| unreadable())?;
        let part = |value: Value| {
            let text = || serde_json::to_vec(&value).expect("it was made from JSON");
            (!value.is_null()).then(|| Zeroizing::new(text()))
        };
        Ok(Reply {
            data: part(response.data),
            auth: part(response.auth),
            warnings: response.warnings.unwrap_or_default(),
            lease: ReplyLease {
                id: response.lease_id,
                duration_s: response.lease_duration,
                renewable: response.renewable,
            },
            ..Reply::empty(response.status)
        })
    }
}

fn unreadable() -> Error {
    Error::Corrupt("a wrapped response cannot be read".to_owned())
}

#[cfg(test)]
mod tests;
