//! An endpoint is one row of a backend's table. Routing, rights, the OpenAPI description, `path-help` and the warnings about
//! unknown fields all come from the rows.

use super::Request;
use crate::context::Context;
use crate::error::Error;
use crate::known_fields::KnownFields;
use crate::mount::Mount;
use crate::operation::Operation;
use crate::plan::{Plan, PlanOutcome};

type HandlerFn<T> = fn(&mut Context<'_>, &Mount, &Request<'_>) -> Result<T, Error>;

/// One operation of an endpoint, and the function that plans it.
pub struct Handler(Operation, Planner);

enum Planner {
    Plain(HandlerFn<Plan>),
    WithEffects(HandlerFn<PlanOutcome>),
}

/// A handler that decides from the state alone.
pub const fn on(operation: Operation, plan: HandlerFn<Plan>) -> Handler {
    Handler(operation, Planner::Plain(plan))
}

/// A handler that may ask for effects, or record a refusal.
pub const fn with_effects(operation: Operation, plan: HandlerFn<PlanOutcome>) -> Handler {
    Handler(operation, Planner::WithEffects(plan))
}

/// One path below a mount.
#[derive(Clone)]
pub struct Endpoint {
    /// `{path}` at the end matches any number of segments; another name in braces matches one segment.
    pub pattern: &'static str,
    /// One line for the API's description.
    pub summary: &'static str,
    handlers: &'static [Handler],
    /// What writes may have. `None`: any field, as a KV v1 secret does, or the handler checks them.
    pub fields: Option<KnownFields>,
    /// The request headers that the handlers read, in lower case.
    pub headers: &'static [&'static str],
    /// The body is not parsed as JSON.
    pub takes_raw_body: bool,
    /// Needs no token.
    pub open: bool,
    /// The operations for which policies must grant `sudo` as well.
    pub sudo: &'static [Operation],
    /// A write changes nothing here, as a rule: any node answers it like a read.
    pub only_reads: bool,
    /// Each write makes records of its own, so writes to one path do not wait for each other.
    pub shares_no_record: bool,
    /// It changes another system, which only the leader does.
    pub at_leader: bool,
    /// A read returns a secret. Alerts are about these reads.
    pub returns_secret: bool,
}

impl Endpoint {
    pub const fn new(pattern: &'static str, summary: &'static str, handlers: &'static [Handler]) -> Self {
        Self {
            pattern,
            summary,
            handlers,
            fields: None,
            headers: &[],
            takes_raw_body: false,
            open: false,
            sudo: &[],
            only_reads: false,
            shares_no_record: false,
            at_leader: false,
            returns_secret: false,
        }
    }

    /// Groups of names, with spaces between the names.
    pub const fn fields(self, groups: &'static [&'static str]) -> Self {
        Self { fields: Some(KnownFields(groups)), ..self }
    }

    pub const fn headers(self, headers: &'static [&'static str]) -> Self {
        Self { headers, ..self }
    }

    pub const fn raw_body(self) -> Self {
        Self { takes_raw_body: true, ..self }
    }

    pub const fn open(self) -> Self {
        Self { open: true, ..self }
    }

    pub const fn sudo(self, sudo: &'static [Operation]) -> Self {
        Self { sudo, ..self }
    }

    pub const fn only_reads(self) -> Self {
        Self { only_reads: true, ..self }
    }

    pub const fn shares_no_record(self) -> Self {
        Self { shares_no_record: true, ..self }
    }

    pub const fn at_leader(self) -> Self {
        Self { at_leader: true, ..self }
    }

    pub const fn returns_secret(self) -> Self {
        Self { returns_secret: true, ..self }
    }

    pub fn operations(&self) -> impl Iterator<Item = Operation> + Clone {
        self.handlers.iter().map(|handler| handler.0)
    }

    pub fn supports(&self, operation: Operation) -> bool {
        self.operations().any(|known| known == operation)
    }

    pub fn matches(&self, path: &str) -> bool {
        // A table is searched for every request, and most rows differ at once.
        if !self.pattern.starts_with('{') && self.pattern.bytes().next() != path.bytes().next() {
            return false;
        }
        // Rate limits and audit records know an open path by one spelling.
        if self.open && path.ends_with('/') {
            return false;
        }
        let mut segments = path.trim_end_matches('/').split('/');
        for part in self.pattern.split('/') {
            if part == "{path}" {
                return true;
            }
            let fits = |segment: &str| segment == part || (part.starts_with('{') && !segment.is_empty());
            if !segments.next().is_some_and(fits) {
                return false;
            }
        }
        segments.next().is_none()
    }
}

/// The first row that matches: so a fixed segment must stand before a variable one.
pub fn find(table: &'static [Endpoint], path: &str) -> Option<&'static Endpoint> {
    table.iter().find(|row| row.matches(path))
}

/// Plans a request with the handler that the table has for it. Rights are the caller's business.
///
/// # Errors
/// [`Error::NotFound`]: no row matches. [`Error::Unsupported`]: the row lacks the operation. And those of the handler.
pub fn route(
    table: &'static [Endpoint],
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<PlanOutcome, Error> {
    let endpoint = find(table, request.path).ok_or(Error::NotFound)?;
    let handler = endpoint.handlers.iter().find(|handler| handler.0 == request.operation);
    let request = &Request { pattern: endpoint.pattern, ..*request };
    match handler.ok_or(Error::Unsupported)?.1 {
        Planner::Plain(plan) => plan(ctx, mount, request).map(PlanOutcome::Ready),
        Planner::WithEffects(plan) => plan(ctx, mount, request),
    }
}

/// An example of a template's paths, with a value for each part in braces: for code that calls
/// every endpoint of a table.
pub fn example(template: &str) -> String {
    let parts = template.split('/').map(|part| match part {
        "{path}" => "a/b",
        // Its values are fixed.
        "{field}" => "policies",
        variable if variable.starts_with('{') => "x",
        fixed => fixed,
    });
    parts.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;
    use crate::query::Query;

    #[test]
    fn a_row_stands_for_its_path_and_no_other() {
        for (pattern, path, expected) in [
            ("login", "login", true),
            ("login", "login/x", false),
            ("login/{name}", "login/x", true),
            ("login/{name}", "login", false),
            ("login/{name}", "login/x/y", false),
            ("users", "users/", true),
            ("metadata/{path}", "metadata", true),
            ("metadata/{path}", "metadata/a/b", true),
            ("metadata/{path}", "data/a", false),
            ("{path}", "", true),
        ] {
            assert_eq!(Endpoint::new(pattern, "", &[]).matches(path), expected, "{pattern} {path}");
        }
        assert!(!Endpoint::new("login", "", &[]).open().matches("login/"));
    }

    #[test]
    fn parameters_are_taken_from_the_path_by_name() {
        let (query, body) = (Query::default(), Map::new());
        let request = Request::new(Operation::Read, "export/hmac/k/a/b/", &query, &body);
        let request = Request { pattern: "export/{kind}/{name}/{path}", ..request };
        let params = ["kind", "name", "path", "version"].map(|name| request.param(name));
        assert_eq!(params, ["hmac", "k", "a/b/", ""]);
    }

    #[test]
    fn an_example_leaves_nothing_open() {
        assert_eq!(example("role/{name}/{field}"), "role/x/policies");
        assert_eq!(example("{whatever}/comes/{next}/{path}"), "x/comes/x/a/b");
    }
}
