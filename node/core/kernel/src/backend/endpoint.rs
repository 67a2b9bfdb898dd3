//! The endpoints below mounts as tables, each beside the code that answers them. The OpenAPI description
//! is made of these.
//!
//! The code decides what is answered, not the table. To keep the two consistent, debug builds check every
//! answer against the table, and a test calls each row.

use crate::operation::Operation;

/// One path below a mount.
#[derive(Debug)]
pub struct Endpoint {
    /// `{path}` at the end matches any number of segments; another name in braces matches one segment.
    pub pattern: &'static str,
    pub operations: &'static [Operation],
    /// Needs no token.
    pub open: bool,
    /// A write changes nothing here: any node answers it like a read.
    pub only_reads: bool,
    /// It changes another system, which only the leader does.
    pub at_leader: bool,
    /// One line for the API's description.
    pub summary: &'static str,
}

impl Endpoint {
    pub const fn new(
        operations: &'static [Operation],
        pattern: &'static str,
        summary: &'static str,
    ) -> Self {
        Self { pattern, operations, open: false, only_reads: false, at_leader: false, summary }
    }

    /// A write that changes nothing, such as encrypting its input.
    pub const fn computes(pattern: &'static str, summary: &'static str) -> Self {
        Self { only_reads: true, ..Self::new(&[Operation::Write], pattern, summary) }
    }

    /// An endpoint that changes another system.
    pub const fn elsewhere(
        operations: &'static [Operation],
        pattern: &'static str,
        summary: &'static str,
    ) -> Self {
        Self { at_leader: true, ..Self::new(operations, pattern, summary) }
    }

    /// An endpoint that clients call without a token, to get one.
    pub const fn login(
        operations: &'static [Operation],
        pattern: &'static str,
        summary: &'static str,
    ) -> Self {
        Self { open: true, ..Self::new(operations, pattern, summary) }
    }

    fn matches(&self, path: &str) -> bool {
        matches(self.pattern, path)
    }
}

/// Whether `path` is one of those that a pattern stands for ([`Endpoint::pattern`]).
pub fn matches(pattern: &str, path: &str) -> bool {
    // A table is searched for many requests, and most rows differ at once.
    if !pattern.starts_with('{') && pattern.bytes().next() != path.bytes().next() {
        return false;
    }
    let mut asked = path.trim_end_matches('/').split('/');
    for part in pattern.split('/') {
        if part == "{path}" {
            return true;
        }
        let fits = |segment: &str| segment == part || (part.starts_with('{') && !segment.is_empty());
        if !asked.next().is_some_and(fits) {
            return false;
        }
    }
    asked.next().is_none()
}

/// Whether a table has this.
pub fn lists(table: &[Endpoint], operation: Operation, path: &str) -> bool {
    table.iter().any(|row| row.operations.contains(&operation) && row.matches(path))
}

/// Whether a write to this path changes nothing.
pub fn reads_by_write(table: &[Endpoint], path: &str) -> bool {
    table.iter().any(|row| row.only_reads && row.matches(path))
}

/// Whether only the leader can answer this.
pub fn is_at_leader(table: &[Endpoint], operation: Operation, path: &str) -> bool {
    table.iter().any(|row| row.at_leader && row.operations.contains(&operation) && row.matches(path))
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
mod tests;
