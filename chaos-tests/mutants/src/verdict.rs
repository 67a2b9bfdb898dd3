//! Decides whether the violations of a run catch a bug.

use std::collections::BTreeSet;

use conclave_faults::Checker;

/// Returns the first violation that one of the `named` checkers has reported.
///
/// # Errors
/// None of them has reported one. The error says what was reported instead.
pub fn catch<'a>(named: &[Checker], messages: &'a [String]) -> Result<&'a str, String> {
    let Some(first) = messages.first() else { return Err("nothing".to_owned()) };

    let mut others = BTreeSet::new();
    for line in messages.iter().flat_map(|message| message.lines()) {
        let Some((checker, violation)) = parse(line) else { continue };
        if named.contains(&checker) {
            return Ok(violation);
        }
        others.insert(checker.name());
    }

    if others.is_empty() {
        return Err(format!("no checker has reported it: {first}"));
    }
    Err(format!("reported instead by {}: {first}", Vec::from_iter(others).join(", ")))
}

/// Reads `context: checker: what`, with any number of contexts. Returns the checker, and the line from its name on.
fn parse(mut line: &str) -> Option<(Checker, &str)> {
    if line.split(": ").any(|part| part == "undecided") {
        return None;
    }
    loop {
        let (part, rest) = line.split_once(": ")?;
        if let Some(checker) = Checker::from_name(part) {
            return Some((checker, line));
        }
        line = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_checker_catches_a_bug() {
        let messages = ["expiry: late", "a drill\nat n1: growth: it rose"].map(str::to_owned);
        assert_eq!(catch(&[Checker::Growth], &messages), Ok("growth: it rose"));
        let instead = catch(&[Checker::Secrecy], &messages).unwrap_err();
        assert!(instead.starts_with("reported instead by expiry, growth"), "{instead}");
    }

    #[test]
    fn a_run_that_is_clean_undecided_or_broken_off_catches_nothing() {
        assert!(catch(&[Checker::Growth], &[]).is_err());
        for message in
            ["growth: n1: undecided: it was restarted", "cannot write the table of growth: no space"]
        {
            let instead = catch(&[Checker::Growth], &[message.to_owned()]).unwrap_err();
            assert!(instead.starts_with("no checker"), "{instead}");
        }
    }
}
