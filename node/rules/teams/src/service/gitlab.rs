//! Services in GitLab CI: which jobs their roles admit. Unlike GitHub, GitLab says in each token what is protected.

use std::collections::BTreeMap;

use conclave_kernel::external_call::is_url;
use conclave_kernel::{Context, Error, Mount};
use conclave_logins::github_actions::BoundClaims;
use conclave_logins::service_role;
use serde_json::{Value, json};

use super::ci::{self, Bound, allowed_events, reference};
use crate::project::Environment;

/// Pipelines of these sources run the code of the branch or tag that their tokens name.
const OWN_SOURCES: [&str; 7] = ["push", "web", "schedule", "api", "trigger", "pipeline", "chat"];
/// Pipelines of these sources can run a fork's code: a merge request's pipeline, and its child pipelines. Before
/// GitLab 18.2.2, their tokens have the ID of the project and the name of the fork's branch.
const FORK_SOURCES: [&str; 2] = ["merge_request_event", "parent_pipeline"];

pub fn issuer(bound: &Bound) -> &str {
    bound.get("gitlab_url").map_or("https://gitlab.com", |url| url.trim_end_matches('/'))
}

pub fn check(bound: &Bound, environment: &Environment) -> Result<(), Error> {
    ci::check_reference(bound)?;

    let problem = if !bound.get("gitlab_project_id").is_some_and(|id| ci::is_id(id)) {
        "name the GitLab project by its ID, since a stranger can take over a path. It is the number under Settings, General"
    } else if !is_url(issuer(bound)) {
        "gitlab_url must be a URL, such as https://gitlab.example.com"
    } else if !allowed_events(bound).all(|source| FORK_SOURCES.contains(&source)) {
        "only merge_request_event and parent_pipeline can be allowed"
    } else if environment.production
        && reference(bound).is_none()
        && !bound.contains_key("gitlab_environment")
    {
        "name a protected branch, tag or GitLab environment: else everybody who can push a branch could read production"
    } else {
        return Ok(());
    };
    Err(Error::invalid(problem))
}

/// Checks that the login mount trusts the service's GitLab instance. At another instance, the same ID is a
/// stranger's project.
pub fn check_issuer(ctx: &Context<'_>, mount: &Mount, bound: &Bound) -> Result<(), Error> {
    let path = mount.path();
    let wanted = issuer(bound);
    match service_role::issuer(ctx, mount)? {
        Some(trusted) if trusted.trim_end_matches('/') == wanted => Ok(()),
        Some(trusted) => Err(Error::invalid(format!(
            "{path} trusts {trusted}, and not {wanted}: correct -gitlab-url, or have an administrator add the service with another -mount"
        ))),
        None => Err(Error::invalid(format!(
            "{path} does not say which GitLab it trusts: an administrator must set bound_issuer in {path}config"
        ))),
    }
}

pub fn role(bound: &Bound, audience: &str, is_production: bool) -> Value {
    let reference = reference(bound);
    let mut claims = BTreeMap::from([
        ("project_id", json!(bound.get("gitlab_project_id"))),
        ("ref_path", json!(reference)),
        ("environment", json!(bound.get("gitlab_environment"))),
    ]);
    if is_production {
        // One kind of protection is enough, and GitLab's free tier cannot protect environments.
        let protection = if reference.is_some() { "ref_protected" } else { "environment_protected" };
        claims.insert(protection, "true".into());
    }
    if is_production || reference.is_some() {
        claims.insert("pipeline_source", OWN_SOURCES.into_iter().chain(allowed_events(bound)).collect());
    }
    ci::role(bound, audience, claims)
}

pub fn demands_protection(claims: &BoundClaims) -> bool {
    claims.contains_key("ref_protected") || claims.contains_key("environment_protected")
}
