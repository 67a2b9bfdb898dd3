//! `?help=1` behind any path: the operations there, described for people, from the same tables as the API's description.

use std::fmt::Write as _;

use conclave_access::policy::Acl;
use conclave_kernel::backend::schema::{Body, Field, Type};
use conclave_kernel::{Mount, MountTable, Operation, Reply};
use conclave_schema::{Object, Value};
use conclave_system::audit::operation_name;

use super::catalog::{Row, mount_rows, server_rows};
use crate::failure::Failure;
use crate::registry::{ENGINES, METHODS};

/// How a path that is asked about matches a template.
#[derive(PartialEq, Eq)]
enum Fit {
    /// The path is an instance of the template.
    Exact,
    /// The template goes on where the path ends.
    Begins,
}

/// Describes the operations at `path`. If there are none, describes those below it, or else those of its
/// mount.
///
/// # Errors
/// [`Failure::NoRoute`]: there is nothing, or nothing that the caller may know of.
pub fn answer(table: &MountTable, acl: &Acl, path: &str) -> Result<Reply<Object>, Failure> {
    let description = match table.resolve(path).filter(|(mount, _)| acl.reaches_below(mount.path())) {
        Some((mount, _)) => {
            let (name, rows) = type_and_rows(mount)?;
            // People ask about `secret/a`, as `kv get` takes it: show them the paths that exist.
            describe(&rows, path)
                .or_else(|| describe(&rows, mount.path()))
                .map(|text| format!("{} is a mount of the type {name}.\n{text}", mount.path()))
        }
        None => describe(&server_rows(), path),
    };
    let text = description.ok_or_else(|| Failure::NoRoute { path: path.to_owned() })?;
    Ok(Reply::of(&Object::from_iter([
        ("help".to_owned(), text.into()),
        ("see_also".to_owned(), Value::Null),
    ])))
}

fn describe(rows: &[Row], path: &str) -> Option<String> {
    let fits: Vec<(Fit, &Row)> =
        rows.iter().filter_map(|row| Some((fit(&row.pattern, path)?, row))).collect();
    // As in routing, the most specific template wins: `cert/ca` is not an instance of `cert/{serial}`.
    let fixed_parts = |row: &Row| row.pattern.split('/').count() - row.variables().count();
    let best = fits.iter().filter(|(fit, _)| *fit == Fit::Exact).map(|(_, row)| fixed_parts(row)).max();
    let is_exact = best.is_some();
    let is_shown = |fit: &Fit, row: &Row| !is_exact || (*fit == Fit::Exact && best == Some(fixed_parts(row)));

    let mut text = String::new();
    for (_, row) in fits.iter().filter(|(fit, row)| is_shown(fit, row)) {
        let name = |operation: &Operation| {
            let sudo = if row.sudo.contains(operation) { " (sudo)" } else { "" };
            format!("{}{sudo}", operation_name(*operation))
        };
        let operations: Vec<String> = row.operations.iter().map(name).collect();
        let _written =
            write!(text, "\n{}\n    {}\n    {}\n", row.pattern, operations.join(", "), row.summary);
        // With all their fields, the paths of a mount would fill many screens.
        if is_exact {
            describe_input(&mut text, row);
        }
    }
    Some(text).filter(|text| !text.is_empty())
}

fn describe_input(text: &mut String, row: &Row) {
    let (in_path, in_query): (Vec<&Field>, _) =
        row.parameters.described().partition(|field| row.is_in_path(field));
    let in_body = row.body.fields().described().collect();
    for (title, fields) in [("In the path", in_path), ("In the query", in_query), ("Fields", in_body)] {
        if !fields.is_empty() {
            let _written = writeln!(text, "\n    {title}:");
        }
        for field in fields {
            let kind = match field.kind {
                Type::Choice(values) => values.replace(' ', " | "),
                kind => kind.name().to_owned(),
            };
            let required = if field.is_required { ", required" } else { "" };
            let _written =
                writeln!(text, "      {} ({kind}{required})\n          {}", field.name, field.help);
        }
    }

    let _written = match row.body {
        Body::Any => writeln!(text, "\n    A write takes any fields."),
        Body::Raw(media_type) if row.writes() => writeln!(text, "\n    The body of a write is {media_type}."),
        _ => Ok(()),
    };
}

/// Returns the type of a mount, and the rows of all paths below it.
fn type_and_rows(mount: &Mount) -> Result<(&'static str, Vec<Row>), Failure> {
    let (name, endpoints) = match METHODS.of(mount) {
        Some(method) => (method.kind().name(), method.endpoints()),
        None => {
            let engine = ENGINES.of(mount)?;
            (engine.name(), engine.endpoints())
        }
    };
    Ok((name, mount_rows(name, mount.path(), endpoints)))
}

fn fit(template: &str, path: &str) -> Option<Fit> {
    let mut asked = path.trim_end_matches('/').split('/').filter(|segment| !segment.is_empty());
    for part in template.split('/') {
        match asked.next() {
            None => return Some(Fit::Begins),
            Some(_) if part == "{path}" => {
                let suffix = template.rsplit("{path}").next().unwrap_or_default();
                let is_whole = path.trim_end_matches('/').ends_with(suffix);
                return Some(if is_whole { Fit::Exact } else { Fit::Begins });
            }
            Some(segment) if part.starts_with('{') || part == segment => {}
            Some(_) => return None,
        }
    }
    asked.next().is_none().then_some(Fit::Exact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_told_of_itself_or_of_what_lies_below() {
        let description = |path: &str| describe(&server_rows(), path);
        let own = description("auth/token/lookup-self").unwrap();
        assert_eq!(own, "\nauth/token/lookup-self\n    read, update\n    Look up the caller's own token.\n");
        assert!(description("sys/mounts/a/b/tune").unwrap().contains("sys/mounts/{path}/tune"));
        assert!(!description("sys/mounts/a/tune").unwrap().contains("sys/mounts/{path}\n"));
        assert!(!description("sys/mounts/a").unwrap().contains("sys/mounts/{path}/tune"));
        assert!(description("sys/").unwrap().contains("\nsys/seal-status\n"));
        assert!(description("cubbyhole/a/b").unwrap().contains("cubbyhole/{path}"));
        assert_eq!((description("nothing/here"), description("sys/nothing")), (None, None));
    }

    #[test]
    fn fields_are_described_for_one_path_and_not_for_a_whole_mount() {
        let pki = ENGINES.iter().find(|engine| engine.name() == "pki").unwrap();
        let rows = mount_rows("pki", "ca/", pki.endpoints());
        let own = describe(&rows, "ca/sign/web").unwrap();
        assert!(own.contains("csr (string, required)\n          The certificate signing request"), "{own}");
        assert!(own.contains("format (pem | der | pem_bundle)") && !own.contains("issuer_ref"), "{own}");
        assert!(describe(&rows, "ca/expiring").unwrap().contains("In the query:\n      within (duration)"));
        assert!(!describe(&rows, "ca/").unwrap().contains("Fields:"));
    }
}
