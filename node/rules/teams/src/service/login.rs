//! Where a service logs in, and the role that admits it.

use conclave_access::policy::Right;
use conclave_api::teams::{AddServiceRequest, ServiceMethod};
use conclave_kernel::crypto::Kind;
use conclave_kernel::mount::AUTH_PREFIX;
use conclave_kernel::{Context, Error, Mount, Operation};
use conclave_schema::{Choice as _, OneOf};
use serde_json::{Value, json};

use super::ci::Bound;
use super::{github, gitlab};
use crate::actor::Actor;
use crate::draft::Draft;
use crate::project::{Environment, Project, Service, check_literal, default_login_mount};

/// Returns the fields that restrict who may log in. Each has its name, its value, the methods that it is for,
/// and the characters that it may contain besides letters and digits.
fn bound_fields(request: &AddServiceRequest) -> [(&str, &Option<String>, &[ServiceMethod], &str); 12] {
    use ServiceMethod::{GitHub, GitLab, Kubernetes};
    [
        ("namespace", &request.namespace, &[Kubernetes], "-"),
        ("service_account", &request.service_account, &[Kubernetes], "-."),
        ("repository", &request.repository, &[GitHub], "-._/"),
        ("branch", &request.branch, &[GitHub, GitLab], "-._/"),
        ("tag", &request.tag, &[GitHub, GitLab], "-._/*+@"),
        ("repository_id", &request.repository_id, &[GitHub], ""),
        ("repository_owner_id", &request.repository_owner_id, &[GitHub], ""),
        ("allow_events", &request.allow_events, &[GitHub, GitLab], "_, "),
        ("github_environment", &request.github_environment, &[GitHub], "-._/ "),
        // A project path passes here, so that it can be refused later with better advice.
        ("gitlab_project_id", &request.gitlab_project_id, &[GitLab], "-._/"),
        ("gitlab_url", &request.gitlab_url, &[GitLab], "-._/:[]"),
        ("gitlab_environment", &request.gitlab_environment, &[GitLab], "-._/ "),
    ]
}

/// Parses a service's method, ignoring case. The name of the method's usual mount is accepted too.
pub fn method(given: &OneOf<ServiceMethod>) -> Result<ServiceMethod, Error> {
    match given.as_str().to_lowercase().as_str() {
        "" => Ok(ServiceMethod::AppRole),
        "github-actions" => Ok(ServiceMethod::GitHub),
        "gitlab-ci" => Ok(ServiceMethod::GitLab),
        name => ServiceMethod::from_name(name)
            .ok_or_else(|| Error::invalid("the method must be approle, kubernetes, github or gitlab")),
    }
}

/// Validates the request's restrictions on who may log in, and returns those that are set.
pub fn bound(
    method: ServiceMethod,
    environment: &Environment,
    name: &str,
    request: &AddServiceRequest,
) -> Result<Bound, Error> {
    let mut bound = Bound::new();
    for (field, given, owners, signs) in bound_fields(request) {
        let text = given.as_deref().unwrap_or_default().trim().to_owned();
        if text.is_empty() {
            continue;
        }

        if !owners.contains(&method) {
            let names = Vec::from_iter(owners.iter().map(|owner| format!("{:?}", owner.name())));
            return Err(Error::invalid(format!("{field} is only for the method {}", names.join(" or "))));
        }
        if !text.chars().all(|sign| sign.is_ascii_alphanumeric() || signs.contains(sign)) {
            return Err(Error::invalid(format!(
                "{field} must be one name, of letters, digits and {signs:?}"
            )));
        }
        bound.insert(field.to_owned(), text);
    }

    match method {
        ServiceMethod::Kubernetes if !bound.contains_key("namespace") => {
            return Err(Error::invalid("name the namespace that the service runs in"));
        }
        ServiceMethod::Kubernetes => {
            bound.entry("service_account".to_owned()).or_insert_with(|| name.replace('_', "-"));
        }
        ServiceMethod::GitHub => github::check(&bound, environment)?,
        ServiceMethod::GitLab => gitlab::check(&bound, environment)?,
        ServiceMethod::AppRole => {}
    }
    Ok(bound)
}

/// Returns the login mount for a new service, and enables and configures it if necessary. A maintainer may
/// use the method's usual mount, and any mount that an administrator has chosen for another service of the
/// project.
pub fn mount(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    method: ServiceMethod,
    bound: &Bound,
    given: &str,
) -> Result<Mount, Error> {
    let (usual, kind) = default_login_mount(method);
    check_literal(given)?;
    let path = match given.trim_matches('/').trim_start_matches(AUTH_PREFIX) {
        "" => usual.to_owned(),
        name => format!("{AUTH_PREFIX}{name}/"),
    };
    let is_chosen = |other: &Service| other.mount(actor.mounts).is_some_and(|mount| mount.path() == path);
    if path != usual && !project.services.iter().any(is_chosen) {
        actor.require_administrator(&format!("add a project's first service at {path}"))?;
    }

    let has = |settings| match actor.mounts.find(&path) {
        Some(mount) => {
            ctx.view.stamp(&ctx.barrier.key(settings, [mount.uuid()])).map(|found| found.is_some())
        }
        None => Ok(false),
    };
    if method == ServiceMethod::Kubernetes && !has(Kind::KubernetesConfig)? {
        return Err(Error::invalid(format!(
            "no Kubernetes cluster is connected at {path}. An administrator does that once: 'conclave auth enable -path={} kubernetes', \
             then 'conclave write {path}config kubernetes_host=URL kubernetes_ca_cert=@FILE token_reviewer_jwt=@FILE'. \
             Servers that run in that cluster need only the URL",
            path.trim_start_matches("auth/").trim_end_matches('/')
        )));
    }

    // The first CI service at a mount makes the cluster trust the platform's tokens.
    let config = format!("{path}config");
    let new_issuer = match method {
        _ if has(Kind::JwtConfig)? => None,
        ServiceMethod::GitHub => Some(("GitHub", github::ISSUER)),
        ServiceMethod::GitLab => Some(("GitLab", gitlab::issuer(bound))),
        ServiceMethod::AppRole | ServiceMethod::Kubernetes => None,
    };
    if let Some((platform, _)) = new_issuer {
        actor.require_administrator(&format!(
            "add the first service at {platform}, which makes the cluster trust {platform}"
        ))?;
        actor.acl().require(&Right::new(Operation::Write, &config))?;
    }

    let mount = draft.ensure_mount(ctx, actor, &path, kind)?;
    if let Some((_, url)) = new_issuer {
        draft.plan(ctx, &config, |ctx, _| conclave_logins::trust_issuer(ctx, &mount, url))?;
    } else if method == ServiceMethod::GitLab {
        gitlab::check_issuer(ctx, &mount, bound)?;
    }
    if mount.token_type() == "batch" {
        return Err(Error::invalid(format!(
            "{path} issues only batch tokens, which would outlive the service: name another mount"
        )));
    }
    Ok(mount)
}

/// Builds a service's login role. The role's name is also the audience that the platform's tokens must have.
/// So a token that was issued for another purpose cannot log in through the role, and get the rights of its
/// entity.
pub fn role(project: &Project, environment: &Environment, service: &Service) -> Value {
    let audience = project.service_role(service);
    let bound = |field: &str| service.bound.get(field).cloned();
    let mut role = match service.method {
        ServiceMethod::AppRole => json!({}),
        ServiceMethod::Kubernetes => json!({
            "bound_service_account_names": [bound("service_account")],
            "bound_service_account_namespaces": [bound("namespace")],
            "audience": audience,
        }),
        ServiceMethod::GitHub => github::role(&service.bound, &audience),
        ServiceMethod::GitLab => gitlab::role(&service.bound, &audience, environment.production),
    };

    let mut policies = vec![project.reader_policy(&environment.name)];
    if service.writes {
        policies.push(project.writer_policy(&environment.name));
    }
    role["token_policies"] = policies.into();
    role["token_type"] = "service".into();
    role["token_ttl"] = "1h".into();
    role
}
