//! Reports the rights of a caller: `sys/capabilities`, `sys/policies/explain` and
//! `sys/internal/ui/resultant-acl`. These endpoints grant nothing.

use conclave_api::policy::{
    AccessorCapabilitiesRequest, CapabilitiesByPath, CapabilitiesRequest, ExplainRequest,
    TokenCapabilitiesRequest,
};
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::{Context, Error, MountTable, Operation, Reply, ResolvedPath};
use conclave_schema::{Payload, lenient};
use serde_json::{Map, Value};

use crate::identity::ResolvedEntity;
use crate::method::LoginMethods;
use crate::policy::explain::{open_path, owned};
use crate::policy::iam::{Action, Origin};
use crate::policy::{Access, Caller, Explanation, NO_PARAMETERS, OwnRoute, Scope};
use crate::review::principal::Principal;
use crate::review::{Review, reach};
use crate::token;

/// Maximum number of paths in one request.
const PATHS_MAX: usize = 1_000;

/// The properties of a queried path. The server derives them from its routes and mounts.
#[derive(Default)]
pub struct PathProperties {
    /// The API path that the given one stands for, if they differ.
    pub api_path: Option<String>,
    pub root_protected: bool,
    /// See [`Access::canonical_path`].
    pub canonical_path: Option<String>,
    /// Whether a write needs `create` if nothing is stored at the path yet.
    pub distinguishes_create: bool,
    /// Whether the path needs no token, so that policies do not apply.
    pub is_open: bool,
}

/// Returns the scope of a caller's access. The access is treated as the AWS action if one is given, and
/// otherwise as a request to Vault's API.
pub type ScopeResolver<'a> =
    &'a dyn Fn(&Caller, &ResolvedPath<'_>, &Access<'_>, Option<Action>) -> Result<Scope, Error>;

/// Resolves the names in an API path, as the server does for a request with that operation.
pub type PathResolver =
    for<'p> fn(&Context<'_>, &'p MountTable, Operation, &'p str) -> Result<ResolvedPath<'p>, Error>;

/// Returns the secrets that the references of the secret at an API path lead to.
pub type TargetResolver<'a> = &'a dyn Fn(&ResolvedPath<'_>) -> Result<Vec<TargetRead>, Error>;

/// Translates an AWS action on a secret, with the fields of its request, into a request of Vault's API.
pub type ActionResolver<'a> = &'a dyn Fn(Action, &str, &Map<String, Value>) -> Result<Equivalent, Error>;

/// The request of Vault's API that an action of AWS stands for.
pub struct Equivalent {
    pub operation: Operation,
    pub path: String,
    /// See [`Access::parameters`].
    pub parameters: Option<&'static Map<String, Value>>,
}

/// What the server knows about paths.
#[derive(Clone, Copy)]
pub struct Paths<'a> {
    pub mounts: &'a MountTable,
    pub resolve: PathResolver,
    /// Whether the caller may learn the present name of a path at which they are denied.
    pub may_learn_name: &'a dyn Fn(Operation, &ResolvedPath<'_>) -> bool,
    pub place_of: &'a dyn Fn(Operation, &str) -> PathProperties,
    pub equivalent: ActionResolver<'a>,
    pub scope: ScopeResolver<'a>,
    pub targets: TargetResolver<'a>,
}

/// Handles `sys/capabilities-self`.
pub fn own_capabilities(
    ctx: &Context<'_>,
    caller: &Caller,
    payload: Payload<'_, CapabilitiesRequest>,
    paths: Paths<'_>,
) -> Result<Reply<CapabilitiesByPath>, Error> {
    capabilities(ctx, caller, payload.parse()?, paths)
}

/// Handles `sys/capabilities`.
pub fn token_capabilities(
    ctx: &Context<'_>,
    payload: Payload<'_, TokenCapabilitiesRequest>,
    paths: Paths<'_>,
) -> Result<Reply<CapabilitiesByPath>, Error> {
    let TokenCapabilitiesRequest { token, question } = payload.parse()?;
    let found = token::find_token(ctx.view, ctx.barrier, &token.unwrap_or_default(), ctx.now_ms)?;
    let found = found.ok_or_else(|| Error::invalid("invalid token"))?;
    capabilities(ctx, &holder(ctx, paths, &found)?, question, paths)
}

/// Handles `sys/capabilities-accessor`.
pub fn accessor_capabilities(
    ctx: &Context<'_>,
    payload: Payload<'_, AccessorCapabilitiesRequest>,
    paths: Paths<'_>,
) -> Result<Reply<CapabilitiesByPath>, Error> {
    let AccessorCapabilitiesRequest { accessor, question } = payload.parse()?;
    let accessor = accessor.filter(|accessor| !accessor.is_empty());
    let accessor = accessor.ok_or_else(|| Error::invalid("missing accessor"))?;

    let found = token::find_by_accessor(ctx.view, ctx.barrier, &accessor, ctx.now_ms)?;
    let found = found.ok_or_else(|| Error::unknown_item("invalid accessor"))?;
    capabilities(ctx, &holder(ctx, paths, &found)?, question, paths)
}

/// Builds the `Caller` for the holder of the token that a request asks about.
fn holder(ctx: &Context<'_>, paths: Paths<'_>, found: &token::StoredToken) -> Result<Caller, Error> {
    let acl = token::acl_of(ctx.view, ctx.barrier, ctx.now_ms, &found.entry)?;
    let acl = acl.ok_or_else(|| Error::invalid("invalid token"))?;
    let resolved = match found.entry.entity_id.as_str() {
        "" => None,
        id => ResolvedEntity::load(ctx.view, ctx.barrier, id)?,
    };
    token::caller_of(ctx, paths.mounts, (&found.entry, resolved.as_ref()), acl, Origin::default())
}

fn capabilities(
    ctx: &Context<'_>,
    caller: &Caller,
    question: CapabilitiesRequest,
    known: Paths<'_>,
) -> Result<Reply<CapabilitiesByPath>, Error> {
    let paths = if question.paths.is_empty() { question.path.get()? } else { question.paths };
    if paths.is_empty() {
        return Err(Error::invalid("paths must be supplied"));
    }
    if paths.iter().any(String::is_empty) {
        return Err(Error::invalid("missing path"));
    }
    if paths.len() > PATHS_MAX {
        return Err(Error::invalid(format!("a request can name at most {PATHS_MAX} paths")));
    }

    let mut data = CapabilitiesByPath::new();
    for path in &paths {
        let resolved = (known.resolve)(ctx, known.mounts, Operation::Read, path.trim_start_matches('/'))?;
        let own_route = OwnRoute::below_mount(known.mounts, resolved.present(), None);
        let scope = |access: &Access<'_>| (known.scope)(caller, &resolved, access, None);
        let granted = caller.capabilities(&resolved, own_route.as_ref(), scope)?;
        if paths.len() == 1 {
            data.insert("capabilities".to_owned(), owned(granted.clone()));
        }
        data.insert(path.clone(), owned(granted));
    }
    Ok(Reply::of(&data))
}

/// Explains why a request would be allowed or denied: for the caller's token, or, for callers with
/// `sudo`, for the token of an accessor or for a name.
pub fn explain(
    ctx: &Context<'_>,
    caller: &Caller,
    payload: Payload<'_, ExplainRequest<'static>>,
    paths: Paths<'_>,
    methods: LoginMethods,
) -> Result<Reply<Explanation>, Error> {
    let ExplainRequest { path: typed, operation: asked, parameters, wrap_ttl, accessor, name } =
        payload.parse()?;
    // With a pasted space at its end, the path would miss the exact rule that denies the request.
    let path = typed.trim().trim_start_matches('/').trim_start_matches("v1/");
    if path.is_empty() {
        return Err(Error::invalid("path must be supplied"));
    }

    // The operation is one of Vault's, or an AWS action that stands for one.
    let parameters = parameters.unwrap_or(&NO_PARAMETERS);
    let action = Action::find(&asked);
    let equivalent = action.map(|action| (paths.equivalent)(action, path, parameters)).transpose()?;
    let operation = match asked.as_str() {
        "" | "read" => Operation::Read,
        "create" | "update" | "write" => Operation::Write,
        "patch" => Operation::Patch,
        "delete" => Operation::Delete,
        "list" => Operation::List,
        "scan" => Operation::Scan,
        _ => equivalent.as_ref().map(|request| request.operation).ok_or_else(|| {
            Error::invalid(
                "operation must be one of create, read, update, write (create and update), patch, delete, \
                 list and scan, or an action such as secretsmanager:GetSecretValue",
            )
        })?,
    };

    // Describe the request as policies would see it.
    let api_path = equivalent.as_ref().map(|request| request.path.clone());
    let api_path = api_path.or_else(|| (paths.place_of)(operation, path).api_path);
    let resolved = (paths.resolve)(ctx, paths.mounts, operation, api_path.as_deref().unwrap_or(path))?;
    let PathProperties { root_protected, canonical_path, distinguishes_create, is_open, .. } =
        (paths.place_of)(operation, if resolved.is_former() { resolved.present() } else { path });
    let limit = lenient::text(parameters, "limit").unwrap_or_default();
    let own_route = OwnRoute::below_mount(paths.mounts, resolved.present(), None);
    let access = Access {
        operation,
        path: resolved.present(),
        canonical_path: canonical_path.as_deref(),
        own_route: own_route.as_ref(),
        creates: (asked == "create" && distinguishes_create) || action == Some(Action::CreateSecret),
        root_protected,
        parameters: Some(parameters),
        wrap_ttl_s: u64::try_from(wrap_ttl).ok().filter(|seconds| *seconds > 0 && action.is_none()),
        list_limit: limit.as_deref(),
    };

    let explain_for = |caller: &Caller| {
        if is_open && action.is_none() {
            return Ok(open_path());
        }
        let explain = |access: Access<'_>| {
            // Statements test the fields of the AWS request. Path rules test the parameters of the equivalent
            // Vault request.
            let scope = (paths.scope)(caller, &resolved, &access, action)?;
            let parameters = equivalent.as_ref().map_or(access.parameters, |request| request.parameters);
            Ok::<_, Error>(caller.explain(&Access { parameters, ..access }, &scope))
        };

        let first = explain(access)?;
        // A read that is not raw also follows the secret's references, which must be allowed too.
        if first.allowed
            && operation == Operation::Read
            && lenient::boolean(parameters, "raw") != Ok(Some(true))
        {
            return Ok(refused_target(caller, &resolved, paths)?.unwrap_or(first));
        }

        // The response must not reveal whether the path exists, so both create and update must be allowed.
        let needs_create_too = first.allowed && asked == "write" && distinguishes_create;
        if needs_create_too { explain(Access { creates: true, ..access }) } else { Ok(first) }
    };

    let mut explanation = match (accessor.filter(|accessor| !accessor.is_empty()), name) {
        (None, None) => explain_for(caller)?,
        _ if !caller.acl().may_sudo("sys/policies/explain") => return Err(Error::Denied),
        (Some(_), Some(_)) => return Err(Error::invalid("give either accessor or name")),
        (None, Some(name)) => {
            let review = Review { acl: caller.acl(), mounts: paths.mounts, methods };
            explain_for_any(&reach::logins_named(ctx, review, name.trim())?, explain_for)?
        }
        (Some(accessor), None) => {
            let found = token::find_by_accessor(ctx.view, ctx.barrier, accessor.trim(), ctx.now_ms)?;
            explain_for(&holder(ctx, paths, &found.ok_or_else(|| Error::unknown_item("invalid accessor"))?)?)?
        }
    };

    explanation.path = api_path.clone().or_else(|| (typed.trim() != typed).then(|| path.to_owned()));
    note_approval(&mut explanation, operation, &resolved);
    note_former_name(&mut explanation, operation, &resolved, paths);
    Ok(Reply::of(&explanation))
}

/// Explains a request for the first of `logins` that may make it, or else for the first of all.
fn explain_for_any(
    logins: &[(Principal, Caller)],
    explain: impl Fn(&Caller) -> Result<Explanation, Error>,
) -> Result<Explanation, Error> {
    let mut first_denial = None;
    for (principal, caller) in logins {
        let mut explanation = if principal.is_disabled() {
            Explanation { reason: "the account is disabled".to_owned(), ..Explanation::default() }
        } else {
            explain(caller)?
        };
        explanation.principal = Some(principal.shown());
        if explanation.allowed {
            return Ok(explanation);
        }
        first_denial.get_or_insert(explanation);
    }
    first_denial.ok_or(Error::NotFound)
}

/// Adds a note to the explanation if the change needs approval. Only callers whom policies allow the change
/// get the note, because others must not learn of the folder.
fn note_approval(explanation: &mut Explanation, operation: Operation, path: &ResolvedPath<'_>) {
    if explanation.allowed
        && operation.changes()
        && path.kv_mount().is_some()
        && let Some(note) = path.approval_note()
    {
        explanation.reason = format!("{}, but {note}", explanation.reason);
    }
}

/// Says at which path the request was decided, if the client has used a former name.
fn note_former_name(
    explanation: &mut Explanation,
    operation: Operation,
    path: &ResolvedPath<'_>,
    paths: Paths<'_>,
) {
    if !path.is_former() {
        return;
    }

    let is_concerned =
        explanation.allowed || explanation.decided_by.is_some() || !explanation.statements.is_empty();
    if !is_concerned && !(paths.may_learn_name)(operation, path) {
        // The suggested rule would reveal the present name to a stranger.
        explanation.would_allow = None;
        return;
    }

    let given = path.given();
    let present = path.present();
    let consequence = match path.check_name_allowed(operation) {
        Ok(()) => "only rules for the present path count",
        Err(_) => "this request is refused unless it uses the present path",
    };
    explanation.reason = format!("{}. {given} was renamed to {present}: {consequence}", explanation.reason);
    explanation.path = Some(present.to_owned());
}

/// Explains the first reference of a secret that the caller may not follow.
fn refused_target(
    caller: &Caller,
    path: &ResolvedPath<'_>,
    paths: Paths<'_>,
) -> Result<Option<Explanation>, Error> {
    for TargetRead { data_path: target, keys, .. } in (paths.targets)(path)? {
        let resolved = paths.mounts.resolve_path(&target);
        let read = Access::at(Operation::Read, &resolved);
        let scope = (paths.scope)(caller, &resolved, &read, None)?;
        let found = caller.explain(&read, &scope);
        let verdict = caller.decide(&read, &scope);
        let unshared = Vec::from_iter(keys.iter().filter(|key| verdict.key_share(&target, key).is_none()));
        if found.allowed || unshared.is_empty() {
            continue;
        }

        // A denial of the whole secret is named first, because it also overrides the shares of its keys.
        if !verdict.is_denied()
            && let Some(denial) = unshared.iter().find_map(|key| caller.acl().exact_key_denial(&target, key))
        {
            return Ok(Some(Explanation {
                reason: format!("it refers to a key of {target}, and a rule denies the share of that key"),
                decided_by: Some(denial.into()),
                needed: found.needed,
                ..Explanation::default()
            }));
        }
        let reason = format!("it refers to {target}, and there {}", found.reason);
        return Ok(Some(Explanation { reason, ..found }));
    }
    Ok(None)
}
