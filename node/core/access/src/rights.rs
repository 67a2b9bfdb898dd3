//! Reports the rights of a caller: `sys/capabilities`, `sys/policies/explain` and
//! `sys/internal/ui/resultant-acl`. These endpoints grant nothing.

use std::sync::Arc;

use conclave_kernel::{Context, Error, Operation, Plan, Reply, fields};
use serde_json::{Map, Value, json};

use crate::policy::{Access, Acl, Explanation};
use crate::token::{self, Identified};

/// Paths of one request at most.
const PATHS_MAX: usize = 1_000;

/// The requests about rights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RightsRequest {
    Capabilities,
    CapabilitiesSelf,
    CapabilitiesAccessor,
    Explain,
    ResultantAcl,
}

/// The properties of a queried path. The server derives them from its routes and mounts.
#[derive(Default)]
pub struct PathProperties {
    /// The API path that the given one stands for, if they differ.
    pub api_path: Option<String>,
    pub root_protected: bool,
    /// As [`Access::kept`].
    pub kept: Option<String>,
    /// A write needs `create` if nothing is stored there yet.
    pub distinguishes_create: bool,
}

/// Returns the properties of a path.
pub type PathResolver<'a> = &'a dyn Fn(Operation, &str) -> PathProperties;

/// Handles a request. The caller must already be permitted to make it.
pub fn handle(
    ctx: &Context<'_>,
    request: RightsRequest,
    caller: &Identified,
    body: &Map<String, Value>,
    place_of: PathResolver<'_>,
) -> Result<Plan, Error> {
    let own = || caller.identity.acl();
    match request {
        RightsRequest::CapabilitiesSelf => capabilities(own(), body),
        RightsRequest::Capabilities => {
            let token = fields::text(body, "token")?.unwrap_or_default();
            let found = token::find_token(ctx.view, ctx.barrier, &token, ctx.now_ms)?;
            let found = found.ok_or_else(|| Error::invalid("invalid token"))?;
            capabilities(&*acl_of(ctx, &found)?, body)
        }
        RightsRequest::CapabilitiesAccessor => {
            let accessor = fields::text(body, "accessor")?.filter(|accessor| !accessor.is_empty());
            let accessor = accessor.ok_or_else(|| Error::invalid("missing accessor"))?;
            let found = token::find_by_accessor(ctx.view, ctx.barrier, &accessor, ctx.now_ms)?;
            let found = found.ok_or_else(|| Error::invalid("invalid accessor"))?;
            capabilities(&*acl_of(ctx, &found)?, body)
        }
        RightsRequest::ResultantAcl => Ok(Reply::json(&own().resultant()).into()),
        RightsRequest::Explain => explain(ctx, caller, body, place_of),
    }
}

fn acl_of(ctx: &Context<'_>, found: &token::StoredToken) -> Result<Arc<Acl>, Error> {
    let acl = token::acl_of(ctx.view, ctx.barrier, ctx.now_ms, &found.entry)?;
    acl.ok_or_else(|| Error::invalid("invalid token"))
}

fn capabilities(acl: &Acl, body: &Map<String, Value>) -> Result<Plan, Error> {
    let paths = match fields::texts(body, "paths")? {
        Some(paths) if !paths.is_empty() => paths,
        _ => fields::texts(body, "path")?.unwrap_or_default(),
    };
    if paths.is_empty() {
        return Err(Error::invalid("paths must be supplied"));
    }
    if paths.iter().any(String::is_empty) {
        return Err(Error::invalid("missing path"));
    }
    if paths.len() > PATHS_MAX {
        return Err(Error::invalid(format!("a request can name at most {PATHS_MAX} paths")));
    }
    let mut told = Map::new();
    if let [only] = paths.as_slice() {
        told.insert("capabilities".to_owned(), json!(acl.capabilities(only)));
    }
    for path in paths {
        let granted = acl.capabilities(&path);
        told.insert(path, json!(granted));
    }
    Ok(Reply::json(&told).into())
}

/// Explains why a request would be allowed or denied: for the caller's token, or, for callers with
/// `sudo`, for the token of an accessor.
fn explain(
    ctx: &Context<'_>,
    caller: &Identified,
    body: &Map<String, Value>,
    place_of: PathResolver<'_>,
) -> Result<Plan, Error> {
    let path = fields::text(body, "path")?.unwrap_or_default();
    let path = path.trim_start_matches('/').trim_start_matches("v1/");
    if path.is_empty() {
        return Err(Error::invalid("path must be supplied"));
    }
    let asked = fields::text(body, "operation")?.unwrap_or_default();
    let operation = match asked.as_str() {
        "" | "read" => Operation::Read,
        "create" | "update" | "write" => Operation::Write,
        "patch" => Operation::Patch,
        "delete" => Operation::Delete,
        "list" => Operation::List,
        "scan" => Operation::Scan,
        _ => {
            return Err(Error::invalid(
                "operation must be one of create, read, update, write (create and update), patch, delete, \
                 list and scan",
            ));
        }
    };
    let nothing = Map::new();
    let PathProperties { api_path, root_protected, kept, distinguishes_create } = place_of(operation, path);
    let access = Access {
        operation,
        path: api_path.as_deref().unwrap_or(path),
        kept: kept.as_deref(),
        creates: asked == "create",
        root_protected,
        parameters: fields::object(body, "parameters")?.unwrap_or(&nothing),
        wrap_ttl_s: fields::duration_s(body, "wrap_ttl")?
            .and_then(|seconds| u64::try_from(seconds).ok())
            .filter(|seconds| *seconds > 0),
        list_limit: None,
    };
    let told = |acl: &Acl| {
        let told = acl.explain(&access);
        // The answer must not reveal whether the path exists, so both create and update must be
        // allowed.
        let further = told.allowed && asked == "write" && distinguishes_create;
        if further { acl.explain(&Access { creates: true, ..access }) } else { told }
    };
    let explanation = match fields::text(body, "accessor")?.filter(|accessor| !accessor.is_empty()) {
        None => told(caller.identity.acl()),
        Some(_) if !caller.identity.acl().may_sudo("sys/policies/explain") => return Err(Error::Denied),
        Some(accessor) => {
            let found = token::find_by_accessor(ctx.view, ctx.barrier, &accessor, ctx.now_ms)?;
            told(&*acl_of(ctx, &found.ok_or_else(|| Error::invalid("invalid accessor"))?)?)
        }
    };
    Ok(Reply::json(&Explanation { path: api_path, ..explanation }).into())
}
