//! Services in GitHub Actions: which jobs their roles admit, and where that is more than it seems.

use std::collections::BTreeMap;

use conclave_access::policy::{Acl, Right};
use conclave_kernel::finding::Finding;
use conclave_kernel::shell::quoted;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, format};
use conclave_logins::github_actions::{BoundClaims, GithubActions, ID_CLAIMS, has_ids};
use conclave_logins::service_role;
use serde_json::{Value, json};

use crate::project::{Environment, Project, Service, ServiceMethod};

/// A pull request from a fork can cause these, and their jobs have the default branch as `ref`. The first can never be allowed.
const FORK_EVENTS: [&str; 3] = ["pull_request_target", "workflow_run", "issue_comment"];
const TAGS: &str = "refs/tags/";
/// Services that one finding names.
const NAMED_MAX: usize = 20;

type Bound = BTreeMap<String, String>;

pub fn check(bound: &Bound, environment: &Environment) -> Result<(), Error> {
    let has = |field: &str| bound.contains_key(field);
    let is_repository = |text: &String| {
        text.split('/').map(str::is_empty).eq([false, false]) && text.strip_suffix(".git").is_none()
    };
    let is_number = |id: &String| !id.starts_with('0') && id.parse::<u64>().is_ok();
    let is_name = |name: &str| !name.starts_with("refs/") && !name.split('/').any(str::is_empty);
    Err(Error::invalid(if !bound.get("repository").is_some_and(is_repository) {
        "name the repository as OWNER/NAME, without .git"
    } else if !ID_CLAIMS.iter().filter_map(|field| bound.get(*field)).all(is_number) {
        "the IDs of a repository and its owner are numbers: gh api repos/OWNER/NAME --jq '.id, .owner.id'"
    } else if has("branch") && has("tag") {
        "a job runs for a branch or for a tag: add a service for each"
    } else if reference(bound).is_some_and(|full| !full.splitn(3, '/').nth(2).is_some_and(is_name)) {
        "name a branch, such as main, or a tag, such as v1 or v*"
    } else if !allowed_events(bound).all(|event| FORK_EVENTS[1..].contains(&event)) {
        "only workflow_run and issue_comment can be allowed: pull_request_target is always refused, and other events never are"
    } else if environment.production && reference(bound).is_none() && !has("github_environment") {
        "name a branch, a tag or a GitHub environment: else everybody who can push a branch could read production"
    } else {
        return Ok(());
    }))
}

/// Only for a new service: a branch is the recommended binding, and its protection at GitHub cannot be seen from here.
pub fn branch_warning(bound: &Bound, environment: &Environment) -> Option<String> {
    let is_for_branch = reference(bound).is_some_and(|name| !name.starts_with(TAGS));
    let warning = "Everybody who can push to this branch can read production. Protect it at GitHub: under Settings, Rules, \
                   add a branch ruleset that requires pull requests";
    (environment.production && is_for_branch).then(|| warning.to_owned())
}

fn reference(bound: &Bound) -> Option<String> {
    let branch = bound.get("branch");
    match bound.get("tag").or(branch.filter(|name| name.starts_with(TAGS))) {
        Some(tag) => Some(format!("{TAGS}{}", tag.trim_start_matches(TAGS))),
        None => branch.map(|name| format!("refs/heads/{}", name.trim_start_matches("refs/heads/"))),
    }
}

fn allowed_events(bound: &Bound) -> impl Iterator<Item = &str> {
    bound.get("allow_events").into_iter().flat_map(|events| events.split(',')).map(str::trim)
}

pub fn role(bound: &Bound, audience: &str) -> Value {
    let mut claims = BTreeMap::from([
        ("repository", bound.get("repository").cloned()),
        ("ref", reference(bound)),
        ("environment", bound.get("github_environment").cloned()),
    ]);
    claims.extend(ID_CLAIMS.map(|name| (name, bound.get(name).cloned())));
    claims.retain(|_, value| value.is_some());
    json!({
        "role_type": "jwt",
        "user_claim": "sub",
        "bound_audiences": [audience],
        "bound_claims": claims,
        // Only a tag can have a star.
        "bound_claims_type": if bound.contains_key("tag") { "glob" } else { "string" },
    })
}

/// None while a member would ignore them.
pub fn checks(ctx: &Context<'_>, bound: &Bound) -> Option<GithubActions> {
    let refused =
        FORK_EVENTS.into_iter().filter(|event| allowed_events(bound).all(|allowed| allowed != *event));
    (ctx.view.format() >= format::GRANTS)
        .then(|| GithubActions { refused_events: refused.map(str::to_owned).collect() })
}

/// Whom a service admits, by its role as it is now.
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
        if service.method != ServiceMethod::GitHub {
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

    /// The service's fields, with the IDs that a login has added.
    pub fn bound(&self) -> Bound {
        let id = |name: &str| Some((name.to_owned(), self.claims.get(name)?.as_str()?.to_owned()));
        self.service.bound.clone().into_iter().chain(ID_CLAIMS.into_iter().filter_map(id)).collect()
    }

    fn is_open_to_any_branch(&self) -> bool {
        self.is_production && !self.claims.contains_key("ref")
    }

    /// For the one who sets the service up.
    pub fn warnings(&self) -> Vec<String> {
        let is_for_tags =
            self.claims.get("ref").and_then(Value::as_str).is_some_and(|name| name.starts_with(TAGS));
        let has_environment = self.claims.contains_key("environment");
        let all = [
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
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
    }

    /// A new service has a day for its first login.
    fn excess(&self, now_ms: u64) -> Vec<&'static str> {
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
        let flags = Vec::from_iter(fields.iter().map(|(field, value)| {
            let flag = if field == "repository" { "github".to_owned() } else { field.replace('_', "-") };
            format!("-{flag}={}", quoted(value))
        }));
        [
            format!("conclave project service remove {named}"),
            format!("conclave project service add {} {named}", flags.join(" ")),
        ]
    }
}

/// For `doctor`. Services of projects that the caller may not read are only counted.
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
    problems.insert(0, format!("Services in GitHub Actions that admit too much: {count}"));
    let remedy = "Remove each, add it again, and run its job once. The lines in its workflow stay the same";
    Ok((count > 0)
        .then(|| Finding { commands, ..Finding::new("github-services", problems.join("; "), remedy) }))
}
