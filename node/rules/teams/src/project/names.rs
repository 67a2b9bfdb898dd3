//! The former names of projects and environments in API paths and in the rules of policies.

use conclave_kernel::mount::SECRET_ROUTES;
use conclave_kernel::{Context, Error, MountTable, Operation, ResolvedPath};

use super::record::Project;

/// The API folder of all projects.
pub const PROJECTS: &str = "sys/projects/";
/// The routes below a project's API path that are followed by the name of an environment.
pub(crate) const ENVIRONMENT_ROUTES: [&str; 4] = ["services", "shared", "hooks", "syncs"];

/// Resolves the former names in an API path. Both requests and queries about their rights use this function, so
/// that the two agree.
pub fn resolve<'a>(
    ctx: &Context<'_>,
    table: &'a MountTable,
    operation: Operation,
    api_path: &'a str,
) -> Result<ResolvedPath<'a>, Error> {
    let Some(below) = api_path.strip_prefix(PROJECTS) else { return Ok(table.resolve_path(api_path)) };
    let (name, rest) = below.split_at(below.find('/').unwrap_or(below.len()));

    // The handlers that create and delete a project refuse a former name, so their path is left as it is.
    let changes_project = operation.changes() && matches!(rest, "" | "/");
    let found = if changes_project { None } else { Project::find(ctx, name)? };
    let Some(project) = found.map(|found| found.value) else {
        return Ok(ResolvedPath::without_secret(api_path));
    };

    // Combine each name of the project with each name of the environment, the present names first.
    let endings = with_environment_names(&project, rest);
    let mut paths = project
        .names()
        .flat_map(|name| endings.iter().map(move |ending| format!("{PROJECTS}{name}{ending}")));
    let present = paths.next().expect("a project and an environment have a present name");
    Ok(ResolvedPath::of_object(api_path, present, paths.collect()))
}

/// Returns the part of an API path below a project once for each name of the environment in it, the present
/// name first. Returns only `rest` itself if it names no environment.
fn with_environment_names(project: &Project, rest: &str) -> Vec<String> {
    let segments = Vec::from_iter(rest.split('/'));
    if let [_, route, name, ..] = segments[..]
        && ENVIRONMENT_ROUTES.contains(&route)
        && let Ok(environment) = project.environment(name)
    {
        let ending = &rest[format!("/{route}/{name}").len()..];
        let names = std::iter::once(&environment.name).chain(&environment.aliases.former_names);
        return names.map(|name| format!("/{route}/{name}{ending}")).collect();
    }
    vec![rest.to_owned()]
}

/// Returns a warning if the pattern of a policy rule matches a former name and not the present name. Such a
/// rule allows nothing there.
pub fn rule_warning(table: &MountTable, pattern: &str) -> Option<String> {
    let of_projects = pattern_below(pattern, PROJECTS);
    for mount in table.iter().filter(|mount| !mount.record.moved_folders.is_empty()) {
        // Find what the pattern says about the path of a secret: after an endpoint, or after a built-in route.
        let after_endpoint = pattern_below(pattern, mount.path()).and_then(|rest| rest.split_once('/'));
        let mut of_secrets = Vec::from_iter(after_endpoint.map(|(_, secrets)| secrets));
        for route in SECRET_ROUTES {
            of_secrets
                .extend(pattern_below(pattern, route).and_then(|rest| pattern_below(rest, mount.path())));
        }

        for (former, present) in &mount.record.moved_folders {
            let misses_secrets = of_secrets.iter().any(|rest| matches_only_former(rest, former, present));
            let misses_routes = of_projects.is_some_and(|rest| {
                ENVIRONMENT_ROUTES.iter().any(|route| {
                    let with_route = |folder: &str| folder.replacen('/', &format!("/{route}/"), 1);
                    matches_only_former(rest, &with_route(former), &with_route(present))
                })
            });
            if misses_secrets || misses_routes {
                return Some(format!(
                    "{former} was renamed to {present}, and the rule does not match that name. Only rules for \
                     the present name count, also for requests by the former one"
                ));
            }
        }
    }
    None
}

fn matches_only_former(pattern: &str, former: &str, present: &str) -> bool {
    pattern_below(pattern, former).is_some() && pattern_below(pattern, present).is_none()
}

/// Returns the part of a rule's pattern that concerns the paths below `folder`, or `None` if the pattern
/// matches neither the folder nor anything in it.
fn pattern_below<'p>(pattern: &'p str, folder: &str) -> Option<&'p str> {
    let mut rest = pattern;
    for name in folder.split_terminator('/') {
        let (segment, after) = match (rest.split_once('/'), rest.strip_suffix('*')) {
            (Some(parts), _) => parts,
            (None, Some(start)) => return name.starts_with(start).then_some("*"),
            (None, None) => (rest, ""),
        };
        if segment != name && segment != "+" {
            return None;
        }
        rest = after;
    }
    Some(rest)
}
