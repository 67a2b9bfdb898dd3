//! Scopes: the claims about a user that a client can request.

use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::list::Keys;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::provider::Provider;
use super::refusal::{Code, Refusal};
use super::table::{ALLOW_ALL, Loaded, Table};
use super::{OidcCall, check_name, claims, names};
use crate::policy::Subject;

/// The scope that makes a request one of OpenID Connect.
pub const OPENID: &str = "openid";
const DESCRIPTION_BYTES_MAX: usize = 1_024;

#[derive(Request)]
#[api(ignored = "name")]
pub struct ScopeRequest {
    /// What the scope reveals.
    #[api(bytes_max = DESCRIPTION_BYTES_MAX)]
    description: Option<String>,
    /// The claims that it adds, as JSON with identity templates.
    template: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize, Response)]
pub struct Scope {
    template: String,
    description: String,
}

impl Scope {
    /// Returns the names of the scope's claims.
    pub fn claims(&self) -> Vec<String> {
        let filled = claims::fill(&self.template, &Subject::default(), 0).unwrap_or_default();
        filled.into_iter().map(|(name, _)| name).collect()
    }
}

/// The claims of these scopes about `subject`.
///
/// # Errors
/// `Refusal`: two scopes have a claim of the same name.
pub fn collect_claims(
    table: &Table,
    scopes: &[String],
    subject: &Subject,
    now_s: u64,
) -> Result<Map<String, Value>, Refusal> {
    let mut all = Map::new();
    for (name, scope) in scopes.iter().filter_map(|name| Some((name, table.scopes.get(name)?))) {
        // The template was checked when it was stored.
        for (claim, value) in claims::fill(&scope.template, subject, now_s).unwrap_or_default() {
            if all.insert(claim.clone(), value).is_some() {
                let message = format!(
                    "found scopes with conflicting top-level claim: claim {claim:?} in scope {name:?} and \
                     another"
                );
                return Err(Refusal::new(Code::InvalidRequest, message));
            }
        }
    }
    Ok(all)
}

/// Finds a scope whose claims contain the name of the subject's entity or of one of its aliases, and returns
/// the scope's name. Returns `None` if there is no such scope, or if no client has the assignment `allow_all`.
pub fn scope_with_name(ctx: &Context<'_>, subject: &Subject) -> Result<Option<String>, Error> {
    let loaded = Loaded::load(ctx)?;
    let mut nameless = subject.clone();
    if let Some(entity) = &mut nameless.entity {
        entity.name.clear();
        entity.aliases.iter_mut().for_each(|alias| alias.name.clear());
    }

    let is_open =
        loaded.table.clients.values().flat_map(|client| &client.assignments).any(|name| name == ALLOW_ALL);
    let filled = |scope: &Scope, subject| claims::fill(&scope.template, subject, 0).unwrap_or_default();
    let found = loaded
        .table
        .scopes
        .iter()
        .find(|(_, scope)| is_open && filled(scope, subject) != filled(scope, &nameless));
    Ok(found.map(|(name, _)| name.clone()))
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    names(Loaded::load(ctx)?.table.scopes.keys())
}

pub fn read(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Reply<Scope>, Error> {
    let loaded = Loaded::load(ctx)?;
    let scope = loaded.table.scopes.get(asked.captured).ok_or(Error::NotFound)?;
    Ok(Reply::of(scope))
}

pub fn write(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, ScopeRequest>,
) -> Result<Plan, Error> {
    check_name(asked.captured)?;
    if asked.captured == OPENID {
        return Err(Error::invalid(format!("the {OPENID:?} scope name is reserved")));
    }

    let loaded = Loaded::load(ctx)?;
    let mut table = loaded.table.clone();
    let scope = table.scopes.entry(asked.captured.to_owned()).or_default();
    let given = payload.parse()?;
    if let Some(description) = given.description {
        scope.description = description;
    }
    if let Some(template) = given.template {
        scope.template = claims::checked(&template)?;
    }
    loaded.plan_write(ctx, &table, Vec::new())
}

/// Deletes a scope.
///
/// # Errors
/// [`Error::Invalid`]: a provider uses the scope.
pub fn delete(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    let loaded = Loaded::load(ctx)?;
    let name = asked.captured;
    let refers = |provider: &Provider| provider.scopes_supported.iter().any(|one| one == name);
    let providers = Table::names_where(&loaded.table.providers, refers);
    if !providers.is_empty() {
        return Err(Error::invalid(format!(
            "unable to delete the scope because it is currently referenced by these providers: {}",
            providers.join(", ")
        )));
    }
    loaded.delete(ctx, |table| table.scopes.remove(name).is_some())
}
