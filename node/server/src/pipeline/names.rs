//! Resolves the names in a request outside of its decision: for rate limits, for audit filters, and for the
//! warnings about policies.

use conclave_kernel::backend::PathRule;
use conclave_kernel::{MountTable, Operation, ResolvedPath};
use conclave_teams::project::names::{self, PROJECTS};

use super::plan;
use crate::cluster::Cluster;
use crate::registry::ENGINES;

/// Resolves an API path on this node's state, which may lag. If a project cannot be read, its path is taken
/// as it is: the decision then reports the failure.
pub fn resolve_locally<'a>(cluster: &Cluster, table: &'a MountTable, api_path: &'a str) -> ResolvedPath<'a> {
    // Only the names of a project need more than the mount table.
    if api_path.starts_with(PROJECTS)
        && let Ok(path) =
            plan::read_state(cluster, |ctx| names::resolve(ctx, table, Operation::Read, api_path))
    {
        return path;
    }
    table.resolve_path(api_path)
}

/// Returns the warnings about a policy rule that depend on the mounts and their renamed folders.
pub fn rule_warnings(table: &MountTable, rule: &PathRule<'_>) -> Vec<String> {
    let mut warnings = ENGINES.rule_warnings(table, rule);
    warnings.extend(names::rule_warning(table, rule.path));
    warnings
}
