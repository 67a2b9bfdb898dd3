//! `sys/quotas`: writes, reads and deletes rate limit quotas.

use conclave_access::method::subject;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::list::Keys;
use conclave_schema::payload::Payload;
use conclave_schema::{Either, Invalid, Request, Response, lenient};
use serde_json::{Map, Value};

use super::{EXEMPT_PATHS_MAX, Quotas, Rule};

/// Longest name of a rule, in bytes: it is a label of a metric.
const NAME_BYTES_MAX: usize = 128;
/// Longest path of a rule, in bytes.
const PATH_BYTES_MAX: usize = 1_024;
/// Longest interval, in seconds: a year.
const INTERVAL_S_MAX: u64 = 366 * 86_400;

#[derive(Default, Request, Response)]
#[api(settings, ignored = "absolute_rate_limit_exempt_paths")]
pub struct QuotaConfig {
    /// Write refusals by rate limits to the audit log, which a flood can then fill.
    enable_rate_limit_audit_logging: bool,
    /// Tell clients how many requests they have left, in `X-Ratelimit-Limit`, `-Remaining` and `-Reset`. The last has the
    /// seconds until the whole allowance is back.
    enable_rate_limit_response_headers: bool,
    /// Paths to which no rate limit applies.
    #[api(with = exempt_paths)]
    rate_limit_exempt_paths: Vec<String>,
}

/// The fields that both types of quotas have.
#[derive(Request)]
#[api(ignored = "name")]
pub(super) struct ScopeRequest {
    /// The mount, or the path below a mount, to which the quota applies. Default: all paths.
    path: Option<String>,
    /// Limit the quota to logins with this role. `path` must then be an auth mount.
    role: Option<String>,
    #[api(hidden)]
    pub r#type: String,
    #[api(hidden)]
    inheritable: Option<bool>,
}

#[derive(Request)]
#[api(ignored = "group_by secondary_rate")]
pub struct RateLimitRequest {
    #[api(flatten)]
    scope: ScopeRequest,
    /// The requests that a client's address may make in an interval. A new limit needs it.
    #[api(with = rate, kind = Number)]
    rate: Option<f64>,
    /// The interval that `rate` refers to. Default: 1s.
    #[api(duration, with = seconds)]
    interval: Option<u64>,
    /// How long a client is refused after it has exceeded the rate.
    #[api(duration, with = seconds)]
    block_interval: Option<u64>,
}

#[derive(Response)]
pub struct RateLimit {
    name: String,
    r#type: String,
    path: String,
    role: String,
    inheritable: bool,
    /// The number of requests that a client's address may make in an interval.
    rate: Either<u64, f64>,
    /// Seconds.
    interval: u64,
    /// Seconds.
    block_interval: u64,
}

/// The mount that a quota's path leads to.
pub struct QuotaMount {
    /// `None`: the mount is built in, and not in the mount table.
    pub uuid: Option<String>,
    pub is_auth: bool,
    /// Whether it is a login method whose logins have roles.
    pub has_roles: bool,
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let (quotas, _) = Quotas::load(ctx.view, ctx.barrier)?;
    let mut names: Vec<String> = quotas.rules.iter().map(|rule| rule.name.clone()).collect();
    if names.is_empty() {
        return Err(Error::NotFound);
    }
    names.sort_unstable();
    Ok(Reply::of(&Keys { keys: names }))
}

pub fn read(ctx: &Context<'_>, name: &str) -> Result<Reply<RateLimit>, Error> {
    let (quotas, _) = Quotas::load(ctx.view, ctx.barrier)?;
    Ok(Reply::of(&describe(quotas.named(name).ok_or(Error::NotFound)?)))
}

/// Creates or updates a rule. `mounted` returns the mount at a path that ends in a slash.
pub fn write(
    ctx: &mut Context<'_>,
    name: &str,
    payload: Payload<'_, RateLimitRequest>,
    mounted: &dyn Fn(&str) -> Option<QuotaMount>,
) -> Result<Plan, Error> {
    let (mut quotas, revision) = Quotas::load(ctx.view, ctx.barrier)?;
    let rule = parse(name, quotas.named(name), payload, mounted)?;
    quotas.insert(rule)?;
    Ok(Plan { txn: quotas.plan_save(ctx, revision)?, reply: Reply::no_content() })
}

pub fn delete(ctx: &mut Context<'_>, name: &str) -> Result<Plan, Error> {
    let (mut quotas, revision) = Quotas::load(ctx.view, ctx.barrier)?;
    if quotas.named(name).is_none() {
        return Ok(Reply::no_content().into());
    }
    quotas.rules.retain(|rule| rule.name != name);
    Ok(Plan { txn: quotas.plan_save(ctx, revision)?, reply: Reply::no_content() })
}

fn describe(rule: &Rule) -> RateLimit {
    RateLimit {
        name: rule.name.clone(),
        r#type: "rate-limit".to_owned(),
        path: rule.path.clone(),
        role: rule.role.clone(),
        inheritable: rule.path.is_empty(),
        rate: number(rule.rate),
        interval: rule.interval_s,
        block_interval: rule.block_interval_s,
    }
}

/// Returns a rate for a response. Whole numbers have no decimal point, as Go writes them.
fn number(rate: f64) -> Either<u64, f64> {
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    if rate.fract() == 0.0 && rate < EXACT_MAX { Either::Left(rate as u64) } else { Either::Right(rate) }
}

fn config(quotas: &Quotas) -> QuotaConfig {
    QuotaConfig {
        enable_rate_limit_audit_logging: quotas.with_audit,
        enable_rate_limit_response_headers: quotas.with_headers,
        rate_limit_exempt_paths: quotas.exempt_paths.clone(),
    }
}

pub fn read_config(ctx: &Context<'_>) -> Result<Reply<QuotaConfig>, Error> {
    let (quotas, _) = Quotas::load(ctx.view, ctx.barrier)?;
    Ok(Reply::of(&config(&quotas)))
}

pub fn write_config(ctx: &mut Context<'_>, payload: Payload<'_, QuotaConfig>) -> Result<Plan, Error> {
    let (mut quotas, revision) = Quotas::load(ctx.view, ctx.barrier)?;
    let config = payload.update(config(&quotas))?;

    quotas.with_audit = config.enable_rate_limit_audit_logging;
    quotas.with_headers = config.enable_rate_limit_response_headers;
    quotas.exempt_paths = config.rate_limit_exempt_paths;
    Ok(Plan { txn: quotas.plan_save(ctx, revision)?, reply: Reply::no_content() })
}

fn exempt_paths(body: &Map<String, Value>, name: &str) -> Result<Vec<String>, Invalid> {
    let paths = lenient::filled_texts(body, name)?.unwrap_or_default();
    if paths.len() > EXEMPT_PATHS_MAX {
        return Err(Invalid::new(format!("at most {EXEMPT_PATHS_MAX} paths can be exempt")));
    }
    paths.iter().map(|path| check_path_length(path)).collect()
}

/// Parses the rule in `payload`. Missing fields keep their values from `before`.
fn parse(
    name: &str,
    before: Option<&Rule>,
    payload: Payload<'_, RateLimitRequest>,
    mounted: &dyn Fn(&str) -> Option<QuotaMount>,
) -> Result<Rule, Error> {
    check_name(name)?;
    let request = payload.parse()?;
    let scope = &request.scope;
    if !matches!(scope.r#type.as_str(), "" | "rate-limit") {
        return Err(Error::invalid("'type' is invalid: it must be rate-limit at this path"));
    }

    let path = rule_path(scope, before.map(|rule| rule.path.as_str()), mounted)?;
    let role = check_role(scope, before.map(|rule| rule.role.as_str()), &path, mounted)?;
    check_inheritable(scope, &path)?;

    let rate = request.rate.or(before.map(|rule| rule.rate)).unwrap_or_default();
    if !(rate.is_finite() && rate > 0.0) {
        return Err(Error::invalid("'rate' is invalid"));
    }
    let interval_s = match request.interval {
        None | Some(0) => before.map_or(1, |rule| rule.interval_s),
        Some(given) => given,
    };
    let block_interval_s =
        request.block_interval.or(before.map(|rule| rule.block_interval_s)).unwrap_or_default();
    Ok(Rule { name: name.to_owned(), path, role, rate, interval_s, block_interval_s })
}

/// # Errors
/// [`Error::Invalid`]: no rule can have this name.
pub(super) fn check_name(name: &str) -> Result<(), Error> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!("a quota's name has at most {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Returns the rule's path: the one in the request, or else the present one.
pub(super) fn rule_path(
    scope: &ScopeRequest,
    before: Option<&str>,
    mounted: &dyn Fn(&str) -> Option<QuotaMount>,
) -> Result<String, Error> {
    match &scope.path {
        Some(path) => check_mounted(&check_path_length(path)?, &|path| mounted(path).is_some()),
        None => Ok(before.unwrap_or_default().to_owned()),
    }
}

/// Checks the field `inheritable`. There is only one namespace, so its value follows from the path.
pub(super) fn check_inheritable(scope: &ScopeRequest, path: &str) -> Result<(), Error> {
    match scope.inheritable {
        Some(inheritable) if inheritable != path.is_empty() => Err(Error::invalid(
            "'inheritable' must be true for a quota without a path, and false for all others",
        )),
        _ => Ok(()),
    }
}

/// Returns the rule's role: the one in the request, or else the present one. A role limits logins, so `path`
/// must then be an auth mount.
pub(super) fn check_role(
    scope: &ScopeRequest,
    before: Option<&str>,
    path: &str,
    mounted: &dyn Fn(&str) -> Option<QuotaMount>,
) -> Result<String, Error> {
    let role = scope.role.as_deref().or(before).unwrap_or_default().to_owned();
    if role.is_empty() {
        return Ok(role);
    }

    if !path.is_empty() && !path.ends_with('/') {
        return Err(Error::invalid(
            "Quotas cannot contain both a path suffix and a role. If a role is provided, path must be a \
             valid auth mount with a concept of roles",
        ));
    }
    let Some(mount) = mounted(path).filter(|mount| mount.is_auth) else {
        return Err(Error::invalid(format!(
            "Mount path {path:?} is not a valid auth method and therefore unsuitable for use with \
             role-based quotas"
        )));
    };
    if !mount.has_roles {
        return Err(Error::invalid(format!(
            "Mount path {path:?} does not support use with role-based quotas"
        )));
    }

    if role.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!("a role's name has at most {NAME_BYTES_MAX} bytes")));
    }
    // The name must be valid for the tokens of its logins, otherwise the rule would never apply.
    subject(&role).map_err(|_| Error::invalid("this is not a valid name of a role"))
}

/// Checks that a rule's path is empty, a mount, or below a mount. The path of a mount gets its final slash.
fn check_mounted(path: &str, is_mounted: &dyn Fn(&str) -> bool) -> Result<String, Error> {
    if path.is_empty() {
        return Ok(String::new());
    }

    let as_mount = format!("{}/", path.trim_end_matches('/'));
    if is_mounted(&as_mount) && !path.ends_with('/') && !path.contains('*') {
        return Ok(as_mount);
    }

    let mut ends = path.match_indices('/').map(|(at, _)| &path[..=at]);
    if !ends.any(is_mounted) {
        return Err(Error::invalid(format!("invalid mount path {path:?}")));
    }
    Ok(path.to_owned())
}

fn check_path_length(path: &str) -> Result<String, Invalid> {
    if path.len() > PATH_BYTES_MAX {
        return Err(Invalid::new(format!("a quota's path has at most {PATH_BYTES_MAX} bytes")));
    }
    Ok(path.trim_start_matches('/').to_owned())
}

fn rate(body: &Map<String, Value>, name: &str) -> Result<Option<f64>, Invalid> {
    let refuse = || Invalid::new(format!("error converting input for field {name:?}: expected a number"));
    match body.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Number(number)) => number.as_f64().map(Some).ok_or_else(refuse),
        Some(Value::String(text)) => text.parse().map(Some).map_err(|_| refuse()),
        Some(_) => Err(refuse()),
    }
}

fn seconds(body: &Map<String, Value>, name: &str) -> Result<Option<u64>, Invalid> {
    let Some(given) = lenient::duration_s(body, name)? else { return Ok(None) };
    let within = u64::try_from(given).ok().filter(|given| *given <= INTERVAL_S_MAX);
    let refuse = || {
        Invalid::new(format!(
            "error converting input for field {name:?}: expected 0 to {INTERVAL_S_MAX} seconds"
        ))
    };
    within.map(Some).ok_or_else(refuse)
}

#[cfg(test)]
mod tests {
    use conclave_kernel::crypto::testing::seeded;
    use conclave_kernel::testing::{START_MS as NOW_MS, barrier};
    use conclave_kernel::view::testing::MemoryView;
    use serde_json::json;

    use super::*;

    enum QuotaRequest {
        ReadConfig,
        WriteConfig,
        List,
        Read,
        Write,
        Delete,
    }

    fn ask(state: &mut MemoryView, request: QuotaRequest, named: &str, body: &Value) -> Result<Value, Error> {
        let (barrier, mut rng) = (barrier(), seeded(1));
        let mounted = |path: &str| {
            let is_there = matches!(path, "secret/" | "auth/token/" | "auth/approle/" | "sys/");
            let (is_auth, has_roles) = (path.starts_with("auth/"), path == "auth/approle/");
            is_there.then_some(QuotaMount { uuid: None, is_auth, has_roles })
        };
        let plan = {
            let mut ctx = Context {
                view: &*state,
                barrier: &barrier,
                now_ms: NOW_MS,
                agreed_ms: NOW_MS,
                rng: &mut rng,
            };
            let fields = body.as_object().cloned().unwrap_or_default();
            match request {
                QuotaRequest::ReadConfig => read_config(&ctx)?.erase_type().into(),
                QuotaRequest::WriteConfig => write_config(&mut ctx, Payload::new(&fields))?,
                QuotaRequest::List => list(&ctx)?.erase_type().into(),
                QuotaRequest::Read => read(&ctx, named)?.erase_type().into(),
                QuotaRequest::Write => write(&mut ctx, named, Payload::new(&fields), &mounted)?,
                QuotaRequest::Delete => delete(&mut ctx, named)?,
            }
        };
        state.apply(&plan.txn).unwrap();
        Ok(plan.reply.data.map_or(Value::Null, |data| serde_json::from_slice(&data).unwrap()))
    }

    #[test]
    fn a_rule_is_read_as_openbao_tells_it_and_changed_in_part() {
        let mut state = MemoryView::default();
        assert_eq!(ask(&mut state, QuotaRequest::List, "", &Value::Null), Err(Error::NotFound));
        let body = json!({ "rate": 1.5, "path": "secret/", "interval": "2s", "block_interval": "10s" });
        ask(&mut state, QuotaRequest::Write, "b", &body).unwrap();
        let answer = json!({"block_interval":10,"inheritable":false,"interval":2,"name":"b","path":"secret/","rate":1.5,
            "role":"","type":"rate-limit"});
        assert_eq!(ask(&mut state, QuotaRequest::Read, "b", &Value::Null).unwrap(), answer);
        ask(&mut state, QuotaRequest::Write, "b", &json!({ "rate": "20" })).unwrap();
        let answer = ask(&mut state, QuotaRequest::Read, "b", &Value::Null).unwrap();
        assert_eq!(
            (&answer["rate"], &answer["interval"], &answer["path"]),
            (&json!(20), &json!(2), &json!("secret/"))
        );
        assert_eq!(ask(&mut state, QuotaRequest::List, "", &Value::Null).unwrap(), json!({"keys": ["b"]}));
        ask(&mut state, QuotaRequest::Delete, "b", &Value::Null).unwrap();
        ask(&mut state, QuotaRequest::Delete, "b", &Value::Null).unwrap();
        assert_eq!(ask(&mut state, QuotaRequest::Read, "b", &Value::Null), Err(Error::NotFound));
    }

    #[test]
    fn what_limits_nothing_is_refused() {
        let mut state = MemoryView::default();
        ask(&mut state, QuotaRequest::Write, "first", &json!({ "rate": 1, "path": "secret" })).unwrap();
        for body in [
            json!({}),
            json!({ "rate": 0 }),
            json!({ "rate": -1 }),
            json!({ "rate": "NaN" }),
            json!({ "rate": "abc" }),
            json!({ "rate": 1, "interval": -2 }),
            json!({ "rate": 1, "interval": "999999h" }),
            json!({ "rate": 1, "path": "nomount/" }),
            json!({ "rate": 1, "path": "nomount/x" }),
            json!({ "rate": 1, "path": "secret/" }),
            json!({ "rate": 1, "path": "secret/", "inheritable": true }),
            json!({ "rate": 1, "role": "x", "path": "auth/token" }),
            json!({ "rate": 1, "role": "x", "path": "secret" }),
            json!({ "rate": 1, "role": "x", "path": "auth/approle/login" }),
            json!({ "rate": 1, "role": "x" }),
            json!({ "rate": 1, "type": "lease-count" }),
        ] {
            let refused = ask(&mut state, QuotaRequest::Write, "x", &body);
            assert!(matches!(refused, Err(Error::Invalid(_))), "{body}: {refused:?}");
        }
        assert_eq!(
            ask(&mut state, QuotaRequest::List, "", &Value::Null).unwrap(),
            json!({"keys": ["first"]})
        );
    }

    #[test]
    fn a_rule_may_be_for_the_logins_of_a_role() {
        let mut state = MemoryView::default();
        for (name, role) in [("a", "x"), ("b", "y"), ("c", "")] {
            let body = json!({ "rate": 1, "role": role, "path": "auth/approle" });
            ask(&mut state, QuotaRequest::Write, name, &body).unwrap();
        }
        let answer = ask(&mut state, QuotaRequest::Read, "a", &Value::Null).unwrap();
        assert_eq!((&answer["role"], &answer["path"]), (&json!("x"), &json!("auth/approle/")));
        for twin in ["x", "X"] {
            let twin = json!({ "rate": 1, "role": twin, "path": "auth/approle" });
            let refused = ask(&mut state, QuotaRequest::Write, "d", &twin);
            assert!(matches!(refused, Err(Error::Invalid(_))));
        }
        ask(&mut state, QuotaRequest::Write, "a", &json!({ "role": "Z", "path": "auth/approle" })).unwrap();
        assert_eq!(ask(&mut state, QuotaRequest::Read, "a", &Value::Null).unwrap()["role"], "z");
    }

    #[test]
    fn what_is_spared_can_be_said() {
        let mut state = MemoryView::default();
        let answer = ask(&mut state, QuotaRequest::ReadConfig, "", &Value::Null).unwrap();
        assert_eq!(answer["rate_limit_exempt_paths"].as_array().unwrap().len(), 7);
        let body = json!({ "rate_limit_exempt_paths": "secret/data/x,sys/*", "enable_rate_limit_response_headers": true });
        ask(&mut state, QuotaRequest::WriteConfig, "", &body).unwrap();
        let answer = ask(&mut state, QuotaRequest::ReadConfig, "", &Value::Null).unwrap();
        assert_eq!(answer["rate_limit_exempt_paths"], json!(["secret/data/x", "sys/*"]));
        assert_eq!(answer["enable_rate_limit_response_headers"], json!(true));
        assert_eq!(answer["enable_rate_limit_audit_logging"], json!(false));
    }
}
