//! The paths that two patterns have in common, and an example of them.

use super::pattern::{Pattern, Segment};

/// Stands for a wildcard in examples. No rule can name it, since it is a control character.
const FILLER: &str = "\u{1}";

#[derive(Clone, Copy, PartialEq)]
enum Part<'a> {
    Literal(&'a str),
    /// Any one segment with this prefix.
    Segment(&'a str),
    /// Any text with this prefix, including slashes. It stands only at the end.
    Rest(&'a str),
}

/// A set of paths.
pub(crate) struct PathSet<'a>(Vec<Part<'a>>);

impl<'a> PathSet<'a> {
    pub(crate) fn new(pattern: &'a Pattern) -> Self {
        let last = pattern.segments().len().saturating_sub(1);
        let part = |(at, segment): (usize, &'a Segment)| match segment {
            Segment::Any => Part::Segment(""),
            Segment::Literal(text) if at == last && pattern.is_glob() => Part::Rest(text),
            Segment::Literal(text) => Part::Literal(text),
        };
        Self(pattern.segments().iter().enumerate().map(part).collect())
    }

    pub(crate) fn intersection(&self, other: &Self) -> Option<Self> {
        let mut parts = Vec::new();
        for (at, (own, theirs)) in self.0.iter().zip(&other.0).enumerate() {
            parts.push(common(*own, *theirs)?);
            // After a part that matches any rest, the other set alone decides the remaining parts.
            let longer = match (own, theirs) {
                (Part::Rest(_), _) => other,
                (_, Part::Rest(_)) => self,
                _ => continue,
            };
            parts.extend(&longer.0[at + 1..]);
            return Some(Self(parts));
        }
        (self.0.len() == other.0.len()).then_some(Self(parts))
    }

    /// Returns an example path from this set. Each wildcard becomes `FILLER`, which no rule can name, so a rule for
    /// only some of these paths does not match the example.
    pub(crate) fn example(&self) -> String {
        self.render(FILLER, FILLER)
    }

    /// Returns the set as the path of a rule.
    pub(crate) fn text(&self) -> String {
        self.render("+", "*")
    }

    fn render(&self, any_segment: &str, any_rest: &str) -> String {
        let text = |part: &Part<'_>| match part {
            Part::Literal(text) => (*text).to_owned(),
            Part::Segment(start) => format!("{start}{any_segment}"),
            Part::Rest(start) => format!("{start}{any_rest}"),
        };
        self.0.iter().map(text).collect::<Vec<_>>().join("/")
    }
}

fn common<'a>(one: Part<'a>, other: Part<'a>) -> Option<Part<'a>> {
    let longer =
        |a: &'a str, b: &'a str| if a.starts_with(b) { Some(a) } else { b.starts_with(a).then_some(b) };
    match (one, other) {
        (Part::Literal(a), Part::Literal(b)) => (a == b).then_some(one),
        (Part::Literal(text), Part::Segment(start) | Part::Rest(start))
        | (Part::Segment(start) | Part::Rest(start), Part::Literal(text)) => {
            text.starts_with(start).then_some(Part::Literal(text))
        }
        (Part::Rest(a), Part::Rest(b)) => longer(a, b).map(Part::Rest),
        (Part::Segment(a) | Part::Rest(a), Part::Segment(b) | Part::Rest(b)) => {
            longer(a, b).map(Part::Segment)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::testing::acl;

    #[test]
    fn two_patterns_have_in_common_what_both_match() {
        for (one, other, expected) in [
            ("a/*", "a/b/c", Some("a/b/c")),
            ("a/+/x", "a/b/*", Some("a/b/x")),
            ("a/b*", "a/+/x", Some("a/b+/x")),
            ("a/b*", "a/bc*", Some("a/bc*")),
            ("*", "+/b", Some("+/b")),
            ("a/+", "a/b/c", None),
            ("a/b*", "a/c/*", None),
            ("a/*", "a", None),
        ] {
            let acls =
                [one, other].map(|path| acl(&[&format!("path {path:?} {{ capabilities = [\"read\"] }}")]));
            let [left, right] =
                acls.each_ref().map(|acl| PathSet::new(&acl.grants().next().unwrap().pattern));
            for common in [left.intersection(&right), right.intersection(&left)] {
                assert_eq!(common.as_ref().map(PathSet::text).as_deref(), expected, "{one} {other}");
                let matches = |set: &PathSet<'_>| {
                    acls.iter()
                        .all(|acl| acl.find(&set.example(), conclave_kernel::Operation::Read).is_some())
                };
                assert!(common.as_ref().is_none_or(matches), "{one} {other}");
            }
        }
    }
}
