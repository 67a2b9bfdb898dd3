//! `creds/ROLE`: creates a service account token for one caller. Objects that are created for the token are
//! deleted with its lease.

use conclave_credentials::{connection, dynamic_user, memo};
use conclave_kernel::external_change::{ChangeResult, ExternalChange};
use conclave_kernel::lease::foreign::{Adopted, ForeignLease};
use conclave_kernel::lease::secret::{self, NewSecret, SecretLease};
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Reply, Request, fields};
use conclave_proto::duration;
use conclave_proto::log::Txn;
use conclave_schema::{Choice as _, Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::config::Config;
use crate::manifest::Selector;
use crate::role::{self, Role, RoleKind};
use crate::{NAME, OBJECTS, ROLE_RECORDS, objects};

/// The lease group of tokens for existing accounts, for which nothing can be revoked.
const TOKENS: &str = "tokens";
/// Shortest lifetime of a token that Kubernetes issues, in seconds.
const TOKEN_TTL_S_MIN: u64 = 600;

#[derive(Request)]
#[api(ignored = "name")]
pub struct TokenRequest {
    /// The namespace, unless the role allows only one.
    kubernetes_namespace: String,
    /// Grant the `ClusterRole` in all namespaces.
    cluster_role_binding: bool,
    /// Audiences of the token. Default: the role's.
    audiences: Vec<String>,
    /// Its lifetime; for an existing account at least 10m. Default: the role's.
    #[api(duration)]
    ttl: u64,
}

#[derive(Response)]
pub struct Token {
    service_account_name: String,
    service_account_namespace: String,
    service_account_token: Zeroizing<String>,
}

/// The data that a lease stores.
#[derive(Serialize, Deserialize)]
struct Made {
    /// The API paths of the lease's objects, in the order of their creation.
    paths: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct NewToken {
    lease: String,
    namespace: String,
    account: String,
    made: Made,
    warnings: Vec<String>,
}

/// The state that is passed to the decision about the API server's response.
#[derive(Serialize, Deserialize)]
enum Memo {
    /// The API server was asked for the labels of the namespace.
    Namespace,
    Token(NewToken),
}

impl Memo {
    fn kept_with(&self, change: ExternalChange) -> Box<ExternalChange> {
        Box::new(ExternalChange { memo: memo::encode(self), ..change })
    }
}

pub fn create(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, TokenRequest>,
) -> Result<PlanOutcome<Token>, Error> {
    let Some(changed) = request.changed() else { return intend(ctx, mount, request, payload, None) };
    match memo::decode(changed)? {
        Memo::Namespace => intend(ctx, mount, request, payload, Some(changed)),
        Memo::Token(new) => hand_out(ctx, request, changed, new),
    }
}

fn last_answer(changed: &ChangeResult) -> Value {
    changed.answers.last().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn namespace_of(wanted: String, role: &Role) -> Result<String, Error> {
    match &role.allowed_kubernetes_namespaces[..] {
        _ if role::is_object_name(&wanted) => Ok(wanted),
        _ if !wanted.is_empty() => Err(Error::invalid("kubernetes_namespace is not the name of a namespace")),
        [only] if only != "*" && role.allowed_kubernetes_namespace_selector.is_empty() => Ok(only.clone()),
        _ => Err(Error::invalid("'kubernetes_namespace' is required unless the role has a single namespace")),
    }
}

/// Returns whether the role allows the namespace, or `None` if the namespace's labels must be fetched first.
/// `told` is the API server's response with those labels.
fn allows(
    ctx: &Context<'_>,
    role: &Role,
    namespace: &str,
    told: Option<&ChangeResult>,
) -> Result<Option<bool>, Error> {
    let is_listed = role.allowed_kubernetes_namespaces.iter().any(|name| name == "*" || name == namespace);
    let selector = &role.allowed_kubernetes_namespace_selector;
    if is_listed || selector.is_empty() {
        return Ok(Some(is_listed));
    }

    let Some(told) = told else { return Ok(None) };
    if let Err(message) = &told.result {
        return Err(Error::Upstream(format!("the labels of the namespace cannot be read: {message}")));
    }
    let metadata = &last_answer(told)["metadata"];
    Ok(Some(metadata["name"] == namespace && Selector::parse(ctx, selector)?.matches(&metadata["labels"])))
}

/// Returns the lease's lifetime in seconds, and a warning if the lifetime was capped.
fn ttl_of(given_s: u64, role: &Role, mount: &Mount) -> (u64, Option<String>) {
    let wanted = [given_s, role.token_default_ttl];
    let wanted_s =
        wanted.into_iter().find(|ttl_s| *ttl_s > 0).unwrap_or_else(|| mount.effective_default_lease_s());
    let ttl_s = dynamic_user::capped_ttl_s(wanted_s, role.token_max_ttl, mount);
    let [wanted, allowed] = [wanted_s, ttl_s].map(|seconds| duration::format_s(seconds.cast_signed()));
    let capped = format!("ttl of {wanted} is greater than the maximum of {allowed}; capping accordingly");
    (ttl_s, (ttl_s < wanted_s).then_some(capped))
}

/// Plans the lease as an intent, together with the change that creates the objects and the token.
fn intend(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, TokenRequest>,
    told: Option<&ChangeResult>,
) -> Result<PlanOutcome<Token>, Error> {
    let name = request.param("name");
    let uuid = mount.uuid();
    let role = role::load(ctx, mount, name)?
        .ok_or_else(|| Error::invalid(format!("role '{name}' does not exist")))?;
    let config = connection::load::<Config>(ctx, uuid)?;
    let config = config.ok_or_else(|| Error::invalid("there is no API server: write config first"))?;
    let mut txn = mount.guarded_txn(ctx);
    txn.require(ROLE_RECORDS.key(ctx.barrier, uuid, &[name]), role.revision);
    txn.require(connection::key(ctx.barrier, uuid), config.revision);
    let role = role.value;
    let config = config.value;

    let given = payload.parse()?;
    let namespace = namespace_of(given.kubernetes_namespace, &role)?;
    let Some(is_allowed) = allows(ctx, &role, &namespace, told)? else {
        let question = config.change(uuid, vec![objects::namespace_request(&namespace)]);
        return Ok(PlanOutcome::change(Txn::default(), Memo::Namespace.kept_with(question)));
    };
    if !is_allowed {
        return Err(Error::invalid(
            "kubernetes_namespace is not in the role's allowed_kubernetes_namespaces, and does not match its \
             allowed_kubernetes_namespace_selector",
        ));
    }

    let (ttl_s, capped) = ttl_of(given.ttl, &role, mount);
    let (account, group, token_ttl_s) = match role.service_account_name.as_str() {
        // Deleting the account invalidates its token, so the lease may be shorter than the shortest token.
        "" => {
            (role.make_name(ctx, request.requester.display_name, name)?, OBJECTS, ttl_s.max(TOKEN_TTL_S_MIN))
        }
        _ if ttl_s < TOKEN_TTL_S_MIN => {
            return Err(Error::invalid(
                "a token of an existing service account lasts at least 10 minutes: raise ttl",
            ));
        }
        existing => (existing.to_owned(), TOKENS, ttl_s),
    };

    let wanted = objects::of(ctx, &role, &namespace, &account, given.cluster_role_binding)?;
    let (mut statements, paths): (Vec<_>, _) = wanted.into_iter().map(|one| (one.creation, one.path)).unzip();
    let audiences = if given.audiences.is_empty() { role.token_default_audiences.0 } else { given.audiences };
    statements.push(objects::token_request(&namespace, &account, token_ttl_s, &audiences));

    let made = Made { paths };
    let path = format!("{}creds/{name}", mount.path());
    let data = json!({ "paths": made.paths, "username": (group == OBJECTS).then_some(&account), "outlives_lease": group == TOKENS });
    let new = NewSecret { engine: NAME, path, group, ttl_s, max_ttl_s: ttl_s, data };
    let lease = secret::intend(ctx, &mut txn, mount, &request.requester, new)?.id;
    let memo =
        Memo::Token(NewToken { lease, namespace, account, made, warnings: capped.into_iter().collect() });
    Ok(PlanOutcome::change(txn, memo.kept_with(config.change(uuid, statements))))
}

/// Responds with the token that Kubernetes has created, or refuses the request if the creation failed.
fn hand_out(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    changed: &ChangeResult,
    mut new: NewToken,
) -> Result<PlanOutcome<Token>, Error> {
    let status = &last_answer(changed)["status"];
    let ends_ms = fields::moment_ms_of(&status["expirationTimestamp"]);
    let (Ok(()), Some(token), Some(_)) = (&changed.result, status["token"].as_str(), ends_ms) else {
        let reason = changed.result.clone().err().unwrap_or_else(|| "the answer has none".to_owned());
        // Each created object has one response. Only those objects must be deleted.
        new.made.paths.truncate(changed.answers.len());
        let left = (!new.made.paths.is_empty()).then(|| json!(new.made));
        let message = format!("Kubernetes did not create the token: {reason}");
        return dynamic_user::give_up(ctx, changed, &new.lease, left, message);
    };

    let data = Token {
        service_account_name: new.account,
        service_account_namespace: new.namespace,
        service_account_token: Zeroizing::new(token.to_owned()),
    };
    dynamic_user::answer(ctx, request, &new.lease, token, ends_ms, |_| Reply {
        warnings: new.warnings,
        ..Reply::of(&data)
    })
}

/// Builds the change that deletes a lease's objects. Returns `None` if there are none, because Kubernetes
/// cannot revoke a single token of an account that stays.
pub fn revocation(ctx: &Context<'_>, lease: &SecretLease) -> Result<Option<ExternalChange>, Error> {
    let Made { paths } = dynamic_user::lease_data(lease)?;
    if paths.is_empty() {
        return Ok(None);
    }
    let config = connection::of_lease::<Config>(ctx, &lease.mount_uuid)?.value;
    Ok(Some(config.change(&lease.mount_uuid, vec![objects::deletion(&paths)])))
}

/// What Vault keeps with a lease.
#[derive(Request)]
struct ForeignObjects {
    service_account_namespace: String,
    created_service_account: String,
    created_role: String,
    created_role_type: String,
    created_role_binding: String,
    cluster_role_binding: bool,
}

/// Converts a lease that is imported from another server.
pub fn adopt(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    foreign: &ForeignLease<'_>,
) -> Result<Adopted, Error> {
    let given = ForeignObjects::parse(foreign.internal)?;
    let namespace = given.service_account_namespace;
    let account = given.created_service_account;
    let role_kind = RoleKind::from_name_ignoring_case(&given.created_role_type).unwrap_or(RoleKind::Role);
    let is_cluster_wide = given.cluster_role_binding;
    let created = [
        ("ServiceAccount", account.clone()),
        (role_kind.name(), given.created_role),
        (if is_cluster_wide { "ClusterRoleBinding" } else { "RoleBinding" }, given.created_role_binding),
    ];

    let mut paths = Vec::new();
    for (kind, name) in created.iter().filter(|(_, name)| !name.is_empty()) {
        if !role::is_object_name(name) || !role::is_object_name(&namespace) {
            return Err(Error::invalid("it names no object of Kubernetes: revoke it on the old server"));
        }
        paths.push(format!("{}/{name}", objects::collection(kind, &namespace).1));
    }

    let has_objects = !paths.is_empty();
    if has_objects {
        connection::require(ctx, txn, mount)?;
    }
    Ok(Adopted {
        group: if has_objects { OBJECTS } else { TOKENS }.to_owned(),
        data: json!({ "paths": paths, "username": has_objects.then_some(account), "outlives_lease": !has_objects }),
        handed_out: dynamic_user::foreign_secret(foreign, "service_account_token"),
        ..Adopted::default()
    })
}
