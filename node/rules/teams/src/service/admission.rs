//! Finds CI services that admit more jobs than they seem to: warnings for their maintainers, and a finding
//! for `doctor`.

use conclave_access::policy::{Acl, Right};
use conclave_api::teams::ServiceMethod;
use conclave_kernel::finding::Finding;
use conclave_kernel::shell::quoted;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation};
use conclave_logins::github_actions::{BoundClaims, ID_CLAIMS, has_ids};
use conclave_logins::service_role;
use serde_json::Value;

use super::ci::{Bound, TAGS, reference};
use super::github::FORK_EVENTS;
use super::gitlab;
use crate::project::{Project, Service};

/// Maximum number of services that one finding names.
const NAMED_MAX: usize = 20;

/// The jobs that a CI service admits, according to its login role as it is now.
pub struct Admission<'a> {
    project: &'a Project,
    service: &'a Service,
    mount: &'a Mount,
    claims: BoundClaims,
    has_checks: bool,
    is_production: bool,
}

impl<'a> Admission<'a> {
    pub fn of(
        ctx: &Context<'_>,
        mount: &'a Mount,
        project: &'a Project,
        service: &'a Service,
    ) -> Result<Option<Self>, Error> {
        if !matches!(service.method, ServiceMethod::GitHub | ServiceMethod::GitLab) {
            return Ok(None);
        }
        let is_production = project.environment(&service.environment).is_ok_and(|one| one.production);
        let role = service_role::read(ctx, mount, &project.service_role(service))?;
        Ok(role.map(|(claims, checks)| Self {
            project,
            service,
            mount,
            claims,
            has_checks: checks.is_some(),
            is_production,
        }))
    }

    /// Returns the service's restrictions, including the IDs that its first login has added.
    pub fn bound(&self) -> Bound {
        let id = |name: &str| Some((name.to_owned(), self.claims.get(name)?.as_str()?.to_owned()));
        self.service.bound.clone().into_iter().chain(ID_CLAIMS.into_iter().filter_map(id)).collect()
    }

    fn is_open_to_any_branch(&self) -> bool {
        let is_restricted = match self.service.method {
            ServiceMethod::GitLab => gitlab::demands_protection(&self.claims),
            _ => self.claims.contains_key("ref"),
        };
        self.is_production && !is_restricted
    }

    /// Returns the warnings for the person who sets the service up.
    pub fn warnings(&self) -> Vec<String> {
        let all = match self.service.method {
            ServiceMethod::GitLab => self.gitlab_warnings(),
            _ => self.github_warnings(),
        };
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
    }

    fn gitlab_warnings(&self) -> Vec<(bool, &'static str)> {
        vec![
            (
                self.is_open_to_any_branch(),
                "Jobs of unprotected branches can read production: remove the service, and add it with a branch",
            ),
            (
                self.service.bound.contains_key("allow_events"),
                "A merge request from a fork can cause the pipelines that are allowed: review its code before you run them in your project",
            ),
        ]
    }

    fn github_warnings(&self) -> Vec<(bool, &'static str)> {
        let is_for_tags =
            self.claims.get("ref").and_then(Value::as_str).is_some_and(|name| name.starts_with(TAGS));
        let has_environment = self.claims.contains_key("environment");
        vec![
            (
                !self.has_checks,
                "This service admits pull_request_target, and keeps no IDs from its logins. Once all nodes are upgraded, \
                 remove it and add it again",
            ),
            (
                self.has_checks && !has_ids(&self.claims),
                "The first login binds this service to the IDs of the repository and its owner. Until then only the name \
                 counts: check its spelling, and run the job soon",
            ),
            (
                self.is_open_to_any_branch() && has_environment,
                "Everybody who can push a branch can read production until you protect the environment at GitHub, which \
                 creates it without rules. Under Settings, Environments, limit its deployment branches or require \
                 reviewers. Or add the service with a branch too",
            ),
            (
                self.is_open_to_any_branch() && !has_environment,
                "Everybody who can push a branch can read production: remove the service, and add it with a branch",
            ),
            (
                self.is_production && is_for_tags,
                "Everybody who can push such a tag can read production. Protect the tags at GitHub: under Settings, Rules, \
                 add a tag ruleset that restricts creations and updates",
            ),
            (
                self.service.bound.contains_key("allow_events"),
                "A pull request from a fork can cause the events that are allowed: their jobs must not run its code",
            ),
        ]
    }

    /// Describes what the service admits but should not. A new service gets a day for its first login, which
    /// binds it to the repository's IDs.
    fn excess(&self, now_ms: u64) -> Vec<&'static str> {
        if self.service.method == ServiceMethod::GitLab {
            return Vec::from_iter(self.is_open_to_any_branch().then_some("unprotected branches"));
        }

        let is_new = self.has_checks && now_ms < self.service.created_ms + DAY_MS;
        let branches = match self.claims.contains_key("environment") {
            true => "every branch unless GitHub protects the environment",
            false => "every branch",
        };
        let all = [
            (!self.has_checks, FORK_EVENTS[0]),
            (!is_new && !has_ids(&self.claims), "any repository that gets its name"),
            (self.is_open_to_any_branch(), branches),
        ];
        all.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }

    fn commands_to_replace(&self) -> [String; 2] {
        let named = format!("{} {}", self.project.folder(&self.service.environment), self.service.name);
        let mut fields = self.bound();
        fields.insert("mount".to_owned(), self.mount.own_path().trim_end_matches('/').to_owned());
        if self.is_production && reference(&fields).is_none() {
            fields.insert("branch".to_owned(), "BRANCH".to_owned());
        }

        let mut flags = Vec::from_iter(fields.iter().map(|(field, value)| {
            let flag = match field.as_str() {
                "repository" | "gitlab_project_id" => self.service.method.to_string(),
                _ => field.replace('_', "-"),
            };
            format!("-{flag}={}", quoted(value))
        }));
        if self.service.writes {
            flags.push("-write".to_owned());
        }

        [
            format!("conclave project service remove {named}"),
            format!("conclave project service add {} {named}", flags.join(" ")),
        ]
    }
}

/// Returns `doctor`'s finding about CI services that admit too much. Services of projects that the caller may
/// not read are only counted.
pub fn finding(ctx: &Context<'_>, acl: &Acl, mounts: &MountTable) -> Result<Option<Finding>, Error> {
    let mut count = 0;
    let mut problems = Vec::new();
    let mut commands = Vec::new();
    Project::each(ctx, |project| {
        for service in &project.services {
            let Some(mount) = service.mount(mounts) else { continue };
            let Some(admission) = Admission::of(ctx, mount, &project, service)? else { continue };
            let excess = admission.excess(ctx.now_ms).join(", and ");
            if excess.is_empty() {
                continue;
            }
            count += 1;
            if problems.len() < NAMED_MAX && acl.could(&Right::new(Operation::Read, project.path())) {
                problems.push(format!(
                    "{} of {} admits {excess}",
                    service.name,
                    project.folder(&service.environment)
                ));
                commands.extend(admission.commands_to_replace());
            }
        }
        Ok(())
    })?;
    if count == 0 {
        return Ok(None);
    }

    problems.insert(0, format!("Services in CI that admit too much: {count}"));
    let remedy =
        "Remove each service, add it again, and run its job once. The lines in its workflow stay the same";
    Ok(Some(Finding { commands, ..Finding::new("github-services", problems.join("; "), remedy) }))
}
