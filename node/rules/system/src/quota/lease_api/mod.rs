//! `sys/quotas/lease-count`: Vault Enterprise's API, which OpenBao does not have.

use conclave_kernel::lease::quota::{LeaseQuotas, LeaseRule};
use conclave_kernel::lease::record;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::counted::LEVELS_MAX;
use conclave_schema::list::Keys;
use conclave_schema::payload::Payload;
use conclave_schema::{Request, Response};

use super::api::{QuotaMount, ScopeRequest, check_inheritable, check_name, check_role, rule_path};

#[derive(Request)]
pub struct LeaseCountRequest {
    #[api(flatten)]
    scope: ScopeRequest,
    /// The most leases at one time. A new quota needs it.
    max_leases: Option<i64>,
}

#[derive(Response)]
pub struct LeaseCountQuota {
    name: String,
    r#type: String,
    path: String,
    role: String,
    inheritable: bool,
    max_leases: u64,
    /// The leases that count towards it now.
    counter: u64,
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let (quotas, _) = LeaseQuotas::load(ctx.view, ctx.barrier)?;
    let mut names: Vec<String> = quotas.rules.iter().map(|rule| rule.name.clone()).collect();
    if names.is_empty() {
        return Err(Error::NotFound);
    }
    names.sort_unstable();
    Ok(Reply::of(&Keys { keys: names }))
}

/// Reads a rule, and counts the leases that it covers.
pub fn read(
    ctx: &Context<'_>,
    name: &str,
    mounted: &dyn Fn(&str) -> Option<QuotaMount>,
) -> Result<Reply<LeaseCountQuota>, Error> {
    let (quotas, _) = LeaseQuotas::load(ctx.view, ctx.barrier)?;
    let rule = quotas.named(name).ok_or(Error::NotFound)?;
    let uuid = mounted(&rule.path).and_then(|mounted| mounted.uuid).unwrap_or_default();
    let counter = rule.count(ctx.view, ctx.barrier, &uuid)?;
    Ok(Reply::of(&describe(rule, counter)))
}

/// Creates or updates a rule. `mounted` returns the mount at a path that ends in a slash.
pub fn write(
    ctx: &mut Context<'_>,
    name: &str,
    payload: Payload<'_, LeaseCountRequest>,
    mounted: &dyn Fn(&str) -> Option<QuotaMount>,
) -> Result<Plan, Error> {
    let (mut quotas, revision) = LeaseQuotas::load(ctx.view, ctx.barrier)?;
    let rule = parse(name, quotas.named(name), payload, mounted)?;
    quotas.insert(rule)?;
    Ok(Plan { txn: quotas.plan_save(ctx, revision)?, reply: Reply::no_content() })
}

pub fn delete(ctx: &mut Context<'_>, name: &str) -> Result<Plan, Error> {
    let (mut quotas, revision) = LeaseQuotas::load(ctx.view, ctx.barrier)?;
    if quotas.named(name).is_none() {
        return Ok(Reply::no_content().into());
    }
    quotas.rules.retain(|rule| rule.name != name);
    Ok(Plan { txn: quotas.plan_save(ctx, revision)?, reply: Reply::no_content() })
}

fn describe(rule: &LeaseRule, counter: u64) -> LeaseCountQuota {
    LeaseCountQuota {
        name: rule.name.clone(),
        r#type: "lease-count".to_owned(),
        path: rule.path.clone(),
        role: rule.role.clone(),
        inheritable: rule.path.is_empty(),
        max_leases: rule.max_leases,
        counter,
    }
}

/// Parses the rule in `payload`. Missing fields keep their values from `before`.
fn parse(
    name: &str,
    before: Option<&LeaseRule>,
    payload: Payload<'_, LeaseCountRequest>,
    mounted: &dyn Fn(&str) -> Option<QuotaMount>,
) -> Result<LeaseRule, Error> {
    check_name(name)?;
    let request = payload.parse()?;
    let scope = &request.scope;
    if !matches!(scope.r#type.as_str(), "" | "lease-count") {
        return Err(Error::invalid("'type' is invalid: it must be lease-count at this path"));
    }

    let path = rule_path(scope, before.map(|rule| rule.path.as_str()), mounted)?;
    if path.contains('*') {
        return Err(Error::invalid(
            "a lease-count quota always applies to everything below its path: remove the '*'",
        ));
    }
    if record::segments(&path).count() > LEVELS_MAX {
        return Err(Error::invalid(format!(
            "the path of a lease-count quota has at most {LEVELS_MAX} segments"
        )));
    }

    let role = check_role(scope, before.map(|rule| rule.role.as_str()), &path, mounted)?;
    check_inheritable(scope, &path)?;

    let max_leases = match request.max_leases {
        Some(given) => u64::try_from(given).unwrap_or_default(),
        None => before.map_or(0, |rule| rule.max_leases),
    };
    if max_leases == 0 {
        return Err(Error::invalid("'max_leases' is invalid: it must be a positive number"));
    }
    Ok(LeaseRule { name: name.to_owned(), path, role, max_leases })
}

#[cfg(test)]
mod tests;
