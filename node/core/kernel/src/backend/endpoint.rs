//! An endpoint is one row of a backend's table. Routing, rights, the OpenAPI description, `path-help` and the warnings about
//! unknown fields all come from the rows.

use conclave_schema::response::{Response, Schema};

use super::Request;
use super::schema::{Body, Fields, Groups};
use crate::Operation;
use crate::context::Context;
use crate::error::Error;
use crate::mount::Mount;
use crate::plan::{Plan, PlanOutcome};

type HandlerFn<T> = fn(&mut Context<'_>, &Mount, &Request<'_>) -> Result<T, Error>;

/// One operation of an endpoint, and the function that plans it.
pub struct Handler {
    operation: Operation,
    planner: Planner,
    response: Option<&'static Schema>,
}

impl Handler {
    /// Declares the reply's `data`. A list needs this only if it has more than `keys`.
    pub const fn returns<T: Response>(self) -> Self {
        Self { response: Some(T::SCHEMA), ..self }
    }
}

enum Planner {
    Plain(HandlerFn<Plan>),
    WithEffects(HandlerFn<PlanOutcome>),
}

/// A handler that decides from the state alone.
pub const fn on(operation: Operation, plan: HandlerFn<Plan>) -> Handler {
    Handler { operation, planner: Planner::Plain(plan), response: None }
}

/// A handler that may ask for effects, or record a refusal.
pub const fn with_effects(operation: Operation, plan: HandlerFn<PlanOutcome>) -> Handler {
    Handler { operation, planner: Planner::WithEffects(plan), response: None }
}

/// One path below a mount.
#[derive(Clone)]
pub struct Endpoint {
    /// `{path}` at the end matches any number of segments; another name in braces matches one segment.
    pub pattern: &'static str,
    /// One line for the API's description.
    pub summary: &'static str,
    handlers: &'static [Handler],
    pub body: Body,
    /// Those that the pattern names are in the path. The others are the query of GET, or of all operations if there is no GET.
    pub parameters: Fields,
    /// The request headers that the handlers read, in lower case.
    pub headers: &'static [&'static str],
    /// The answer is not JSON, which generated clients must know.
    pub has_raw_answer: bool,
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
            body: Body::Undeclared,
            parameters: Fields::NONE,
            headers: &[],
            has_raw_answer: false,
            open: false,
            sudo: &[],
            only_reads: false,
            shares_no_record: false,
            at_leader: false,
            returns_secret: false,
        }
    }

    pub const fn fields(self, groups: Groups) -> Self {
        Self { body: Body::Checked(Fields(groups)), ..self }
    }

    pub const fn unchecked_fields(self, groups: Groups) -> Self {
        Self { body: Body::Unchecked(Fields(groups)), ..self }
    }

    pub const fn no_fields(self) -> Self {
        Self { body: Body::Empty, ..self }
    }

    pub const fn any_fields(self) -> Self {
        Self { body: Body::Any, ..self }
    }

    pub const fn parameters(self, groups: Groups) -> Self {
        Self { parameters: Fields(groups), ..self }
    }

    pub const fn headers(self, headers: &'static [&'static str]) -> Self {
        Self { headers, ..self }
    }

    pub const fn raw_body(self, media_type: &'static str) -> Self {
        Self { body: Body::Raw(media_type), ..self }
    }

    pub const fn raw_answer(self) -> Self {
        Self { has_raw_answer: true, ..self }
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

    pub fn takes_raw_body(&self) -> bool {
        matches!(self.body, Body::Raw(_))
    }

    pub fn operations(&self) -> impl Iterator<Item = Operation> + Clone {
        self.handlers.iter().map(|handler| handler.operation)
    }

    pub fn responses(&self) -> impl Iterator<Item = (Operation, &'static Schema)> {
        self.handlers.iter().filter_map(|handler| Some((handler.operation, handler.response?)))
    }

    pub fn supports(&self, operation: Operation) -> bool {
        self.operations().any(|known| known == operation)
    }

    pub fn matches(&self, path: &str) -> bool {
        // A table is searched for every request, and most rows differ at once.
        if !self.pattern.starts_with('{') && self.pattern.bytes().next() != path.bytes().next() {
            return false;
        }
        // Rate limits and audit records know an open path by one spelling. But clients list with and without a slash.
        let is_misspelled = self.open && path.ends_with('/') && !self.supports(Operation::List);
        !is_misspelled && capture(self.pattern, path).is_some()
    }
}

/// Matches `path` against a pattern, and returns what its last variable part stands for: empty if it has none. `{path}` stands for any
/// number of segments, and only fixed ones may follow it. Another name in braces stands for one segment.
pub fn capture<'p>(mut pattern: &str, path: &'p str) -> Option<&'p str> {
    let mut path = path.trim_end_matches('/');
    let mut captured = "";
    loop {
        // Patterns are ASCII, so this splits no character of the path.
        let same =
            pattern.bytes().zip(path.bytes()).take_while(|(own, sent)| own == sent && *own != b'{').count();
        (pattern, path) = (&pattern[same..], &path[same..]);
        if !pattern.starts_with('{') {
            return match (pattern, path) {
                ("", "") => Some(captured),
                ("/{path}", "") => Some(""),
                _ => None,
            };
        }
        if let Some(after) = pattern.strip_prefix("{path}") {
            return path.strip_suffix(after);
        }
        (captured, path) = path.split_at(path.find('/').unwrap_or(path.len()));
        pattern = pattern.split_once('}').filter(|_| !captured.is_empty())?.1;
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
    let handler = endpoint.handlers.iter().find(|handler| handler.operation == request.operation);
    let request = &Request { pattern: endpoint.pattern, ..*request };
    match handler.ok_or(Error::Unsupported)?.planner {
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
            ("metadata/{path}", "metadatas", false),
            ("mounts/{path}/tune", "mounts/a/b/tune", true),
            ("mounts/{path}/tune", "mounts/tune", false),
            ("keys/{name}/trim", "keys//trim", false),
            ("keys/{name}/trim", "keys/{é/trim", true),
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
