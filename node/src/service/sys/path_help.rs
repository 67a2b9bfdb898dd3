//! `?help=1` behind any path: the operations there, described for people, from the same tables as the API's description.

use std::fmt::Write as _;

use conclave_access::policy::Acl;
use conclave_core::audit::operation_name;
use conclave_core::cubbyhole;
use conclave_kernel::backend::Endpoint;
use conclave_kernel::{Mount, MountTable, Operation, Reply};
use serde_json::json;

use crate::failure::Failure;
use crate::registry::{ENGINES, METHODS};
use crate::service::route::routes;

struct Row {
    template: String,
    operations: Vec<Operation>,
    summary: &'static str,
}

/// How a path that is asked about stands to a template.
#[derive(PartialEq, Eq)]
enum Fit {
    Is,
    /// The template goes on where the path ends.
    Begins,
}

/// The operations at `path`, and else those below it.
///
/// # Errors
/// [`Failure::NoRoute`]: there is nothing, or nothing that the caller may know of.
pub fn answer(table: &MountTable, acl: &Acl, path: &str) -> Result<Reply, Failure> {
    let description = match table.resolve(path).filter(|(mount, _)| acl.reaches_below(mount.path())) {
        Some((mount, _)) => {
            let (name, rows) = below(mount)?;
            describe(&rows, path)
                .map(|text| format!("{} is a mount of the type {name}.\n{text}", mount.path()))
        }
        None => describe(&fixed(), path),
    };
    let text = description.ok_or_else(|| Failure::NoRoute { path: path.to_owned() })?;
    Ok(Reply::json(&json!({ "help": text, "see_also": null })))
}

fn describe(rows: &[Row], path: &str) -> Option<String> {
    let fits: Vec<(Fit, &Row)> =
        rows.iter().filter_map(|row| Some((fit(&row.template, path)?, row))).collect();
    let is_exact = fits.iter().any(|(fit, _)| *fit == Fit::Is);
    let mut text = String::new();
    for (_, row) in fits.iter().filter(|(fit, _)| !is_exact || *fit == Fit::Is) {
        let operations: Vec<&str> = row.operations.iter().copied().map(operation_name).collect();
        let _written =
            write!(text, "\n{}\n    {}\n    {}\n", row.template, operations.join(", "), row.summary);
    }
    Some(text).filter(|text| !text.is_empty())
}

/// The type of a mount, and all paths below it.
fn below(mount: &Mount) -> Result<(&'static str, Vec<Row>), Failure> {
    let (name, endpoints) = match METHODS.of(mount) {
        Some(method) => (method.kind().name(), method.endpoints()),
        None => {
            let engine = ENGINES.of(mount)?;
            (engine.name(), engine.endpoints())
        }
    };
    Ok((name, endpoints.iter().map(|row| Row::of(mount.path(), row)).collect()))
}

/// The paths that are below no mount.
fn fixed() -> Vec<Row> {
    let routes = routes().map(|route| Row {
        template: route.template(),
        operations: route.operations().to_vec(),
        summary: route.summary,
    });
    let cubbyhole = Row {
        template: cubbyhole::PATTERN.to_owned(),
        operations: cubbyhole::OPERATIONS.to_vec(),
        summary: cubbyhole::SUMMARY,
    };
    routes.chain([cubbyhole]).collect()
}

impl Row {
    fn of(mount_path: &str, endpoint: &Endpoint) -> Self {
        Self {
            template: format!("{mount_path}{}", endpoint.pattern),
            operations: endpoint.operations().collect(),
            summary: endpoint.summary,
        }
    }
}

fn fit(template: &str, path: &str) -> Option<Fit> {
    let mut asked = path.trim_end_matches('/').split('/').filter(|segment| !segment.is_empty());
    for part in template.split('/') {
        match asked.next() {
            None => return Some(Fit::Begins),
            Some(_) if part == "{path}" => return Some(Fit::Is),
            Some(segment) if part.starts_with('{') || part == segment => {}
            Some(_) => return None,
        }
    }
    asked.next().is_none().then_some(Fit::Is)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_told_of_itself_or_of_what_lies_below() {
        let description = |path: &str| describe(&fixed(), path);
        let own = description("auth/token/lookup-self").unwrap();
        assert_eq!(own, "\nauth/token/lookup-self\n    read, update\n    Look up the caller's own token.\n");
        assert!(description("sys/mounts/a/b/tune").unwrap().contains("sys/mounts/{path}/tune"));
        assert!(description("sys/").unwrap().contains("\nsys/seal-status\n"));
        assert!(description("cubbyhole/a/b").unwrap().contains("cubbyhole/{path}"));
        assert_eq!((description("nothing/here"), description("sys/nothing")), (None, None));
    }
}
