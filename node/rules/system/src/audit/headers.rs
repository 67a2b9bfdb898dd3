//! Request headers that operators want to read in the audit log:
//! `sys/config/auditing/request-headers`. Only headers named there are recorded.
//!
//! At each request a node checks the record of the audit devices, and it reads the record of the headers
//! only when the former has changed. So each change of the headers writes the devices again, unchanged.

use std::collections::BTreeMap;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, Plan, Reply, View, stored};
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use super::hash::Salt;
use super::table::{devices, write};
use super::write::member;

/// Maximum number of audited headers. Each is looked for in every request.
const HEADERS_MAX: usize = 64;
/// Longest name, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// These headers carry credentials, so their values are never logged in clear.
const SECRET: [&str; 5] = ["authorization", "cookie", "proxy-authorization", "x-vault-mfa", "x-vault-token"];
/// The path that the record is sealed with.
const PATH: &str = "audit-headers";

/// How a header is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Request, Response)]
#[api(ignored = "header")]
pub struct HeaderSettings {
    /// Record a hash instead of the header's value.
    pub hmac: bool,
}

/// The headers that are recorded, by their names in lower case.
pub type AuditedHeaders = BTreeMap<String, HeaderSettings>;

#[derive(Response)]
pub struct HeaderList {
    headers: AuditedHeaders,
}

/// A header of a request that is recorded.
pub struct AuditedHeader<'a> {
    pub name: &'a str,
    pub hmac: bool,
    pub values: Vec<String>,
}

fn key() -> Vec<u8> {
    plain_key(Kind::AuditHeaders)
}

/// The headers that are recorded.
pub fn audited_headers(view: &dyn View, barrier: &Barrier) -> Result<AuditedHeaders, Error> {
    Ok(stored::load(view, barrier, &key(), 0)?.map(|found| found.value).unwrap_or_default())
}

pub fn list_headers(ctx: &Context<'_>) -> Result<Reply<HeaderList>, Error> {
    Ok(Reply::of(&HeaderList { headers: audited_headers(ctx.view, ctx.barrier)? }))
}

/// Returns the audit settings of the header `named`.
///
/// # Errors
/// [`Error::Invalid`]: the header is not audited.
pub fn read_header(ctx: &Context<'_>, named: &str) -> Result<Reply<AuditedHeaders>, Error> {
    let headers = audited_headers(ctx.view, ctx.barrier)?;
    let name = named.to_ascii_lowercase();
    let settings = headers.get(&name).ok_or_else(|| Error::invalid("Could not find header in config"))?;

    // The response spells the name as the request does.
    Ok(Reply::of(&AuditedHeaders::from([(named.to_owned(), *settings)])))
}

/// Adds the header `named` to audit records, or changes how they show it.
///
/// # Errors
/// [`Error::Invalid`]: the header must not be recorded like this.
pub fn write_header(
    ctx: &mut Context<'_>,
    named: &str,
    payload: Payload<'_, HeaderSettings>,
) -> Result<Plan, Error> {
    let mut headers = audited_headers(ctx.view, ctx.barrier)?;
    let name = named.to_ascii_lowercase();
    let settings = payload.parse()?;
    check(&name, settings)?;

    headers.insert(name, settings);
    if headers.len() > HEADERS_MAX {
        return Err(Error::invalid(format!(
            "at most {HEADERS_MAX} headers can be recorded in the audit log"
        )));
    }
    plan_save(ctx, &headers)
}

pub fn delete_header(ctx: &mut Context<'_>, named: &str) -> Result<Plan, Error> {
    let mut headers = audited_headers(ctx.view, ctx.barrier)?;
    if headers.remove(&named.to_ascii_lowercase()).is_none() {
        return Ok(Reply::no_content().into());
    }
    plan_save(ctx, &headers)
}

fn plan_save(ctx: &mut Context<'_>, headers: &AuditedHeaders) -> Result<Plan, Error> {
    // Writing the devices again makes the nodes reload the headers.
    let table = devices(ctx.view, ctx.barrier)?;
    let mut txn: Txn = write(ctx, &table)?;
    stored::put(ctx, &mut txn, &key(), PATH, headers, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

fn check(name: &str, settings: HeaderSettings) -> Result<(), Error> {
    // RFC 9110, 5.6.2.
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_token) {
        return Err(Error::invalid("this is not a valid name of an HTTP header"));
    }
    if SECRET.contains(&name) && !settings.hmac {
        return Err(Error::invalid(format!(
            "the header {name:?} contains secrets: it can only be recorded with hmac=true"
        )));
    }
    Ok(())
}

/// Appends the `headers` member of a request. `salt` is the device's salt. It is `None` while the node is
/// sealed, and headers that would be hashed are then left out.
pub(super) fn write_headers(salt: Option<&Salt>, headers: &[AuditedHeader<'_>], out: &mut Vec<u8>) {
    let mut shown = Map::new();
    for header in headers {
        let value = |value: &String| match (header.hmac, salt) {
            (false, _) => Some(value.clone()),
            (true, salt) => salt.map(|salt| salt.hash(value)),
        };
        if let Some(values) = header.values.iter().map(value).collect::<Option<Vec<_>>>() {
            shown.insert(header.name.to_owned(), json!(values));
        }
    }
    if !shown.is_empty() {
        member("headers", &shown, out);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::testing::engines::Harness;

    enum HeaderRequest {
        List,
        Read,
        Write,
        Delete,
    }

    fn ask(harness: &mut Harness, request: HeaderRequest, name: &str, body: Value) -> Result<Value, Error> {
        let plan: Plan = {
            let ctx = &mut harness.context();
            match request {
                HeaderRequest::List => list_headers(ctx)?.erase_type().into(),
                HeaderRequest::Read => read_header(ctx, name)?.erase_type().into(),
                HeaderRequest::Write => write_header(ctx, name, Payload::new(body.as_object().unwrap()))?,
                HeaderRequest::Delete => delete_header(ctx, name)?,
            }
        };
        harness.view.apply(&plan.txn).unwrap();
        Ok(plan.reply.data.map_or(Value::Null, |data| serde_json::from_slice(&data).unwrap()))
    }

    #[test]
    fn a_header_is_told_from_being_named_until_it_is_taken_back() {
        let mut harness = Harness::new(crate::tests::ENGINES);
        assert_eq!(
            ask(&mut harness, HeaderRequest::List, "", Value::Null).unwrap(),
            json!({ "headers": {} })
        );
        ask(&mut harness, HeaderRequest::Write, "X-Trace", json!({})).unwrap();
        ask(&mut harness, HeaderRequest::Write, "x-user", json!({ "hmac": "true" })).unwrap();
        let answer = json!({ "headers": { "x-trace": { "hmac": false }, "x-user": { "hmac": true } } });
        assert_eq!(ask(&mut harness, HeaderRequest::List, "", Value::Null).unwrap(), answer);
        let answer = ask(&mut harness, HeaderRequest::Read, "X-USER", Value::Null).unwrap();
        assert_eq!(answer, json!({ "X-USER": { "hmac": true } }));
        ask(&mut harness, HeaderRequest::Delete, "X-trace", Value::Null).unwrap();
        ask(&mut harness, HeaderRequest::Delete, "x-trace", Value::Null).unwrap();
        assert!(ask(&mut harness, HeaderRequest::Read, "x-trace", Value::Null).is_err());
    }

    #[test]
    fn nodes_learn_of_a_change_by_the_record_that_they_look_at() {
        let mut harness = Harness::new(crate::tests::ENGINES);
        let revision = |harness: &mut Harness| {
            let ctx = harness.context();
            devices(ctx.view, ctx.barrier).unwrap().revision
        };
        assert_eq!(revision(&mut harness), 0);
        ask(&mut harness, HeaderRequest::Write, "x-trace", json!({})).unwrap();
        let first = revision(&mut harness);
        ask(&mut harness, HeaderRequest::Delete, "x-trace", Value::Null).unwrap();
        assert!(first > 0 && revision(&mut harness) > first);
    }

    #[test]
    fn no_secret_is_told_in_clear_and_no_name_that_there_cannot_be() {
        let mut harness = Harness::new(crate::tests::ENGINES);
        for name in
            ["", "x y", "x:y", "é", "a\n", &"x".repeat(NAME_BYTES_MAX + 1), "X-Vault-Token", "Authorization"]
        {
            assert!(ask(&mut harness, HeaderRequest::Write, name, json!({})).is_err(), "{name:?}");
        }
        ask(&mut harness, HeaderRequest::Write, "Authorization", json!({ "hmac": true })).unwrap();
        for number in 1..HEADERS_MAX {
            ask(&mut harness, HeaderRequest::Write, &format!("x-{number}"), json!({})).unwrap();
        }
        assert!(ask(&mut harness, HeaderRequest::Write, "x-more", json!({})).is_err());
    }
}
