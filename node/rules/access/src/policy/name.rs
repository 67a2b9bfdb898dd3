//! Names of policies.

use std::collections::BTreeSet;

use conclave_kernel::Error;
use conclave_proto::policy_name::is_valid;
pub use conclave_proto::policy_name::{BYTES_MAX as NAME_BYTES_MAX, HELD_BACK};
use serde::{Deserialize, Serialize};

/// The policy that allows everything. A token with it comes from `init`, a quorum of key shares, a recovery
/// with a node's data and its seal, or another root token.
pub const ROOT: &str = "root";
/// The policy that a token has unless it is created without it. It can be changed but not deleted.
pub const DEFAULT: &str = "default";
/// The policy of a wrapping token, which can only return one wrapped response. No other token can have it.
pub const RESPONSE_WRAPPING: &str = "response-wrapping";
/// The beginning of the names of the policies that projects generate.
pub const GENERATED_PREFIX: &str = "project.";

/// The policy names that a client wrote with capitals. Responses repeat that spelling, because otherwise
/// Terraform's plan would never settle. No right depends on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spellings(BTreeSet<String>);

impl Spellings {
    pub fn of(given: &[String]) -> Self {
        Self(
            given
                .iter()
                .filter(|name| name.contains(char::is_uppercase))
                .map(|name| name.trim().to_owned())
                .collect(),
        )
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `names`, each in the spelling that the client wrote.
    pub fn apply(&self, names: &[String]) -> Vec<String> {
        names
            .iter()
            .map(|name| self.0.iter().find(|given| given.eq_ignore_ascii_case(name)).unwrap_or(name).clone())
            .collect()
    }
}

/// The name under which a policy is kept: in lower case, as in Vault.
pub fn normalised(name: &str) -> Result<String, Error> {
    Ok(checked(name)?.to_ascii_lowercase())
}

/// Returns the name unchanged if it is valid, that is, if it can stand in lists and paths.
///
/// # Errors
/// [`Error::Invalid`]: the name is empty, too long, or has characters that lists or paths cannot have.
pub fn checked(name: &str) -> Result<&str, Error> {
    if !is_valid(name) {
        return Err(Error::invalid(format!(
            "the name of a policy must have 1 to {NAME_BYTES_MAX} ASCII characters, without commas, \
             quotes, wildcards, and spaces at its ends"
        )));
    }
    Ok(name)
}

/// Refuses a list of policies that has only a blank item, for a field in which an empty list grants more than
/// a filled one. `if_empty` says what an empty list would do.
pub fn refuse_blank(names: &[String], field: &str, if_empty: &str) -> Result<(), Error> {
    if names == [""] {
        return Err(Error::invalid(format!(
            "{field} has only empty names, and without them {if_empty}: name a policy, or send an empty list"
        )));
    }
    Ok(())
}

/// Whether the policy cannot be written.
pub fn is_fixed(name: &str) -> bool {
    matches!(name, ROOT | RESPONSE_WRAPPING | HELD_BACK)
}

/// Whether the policy cannot be deleted.
pub fn is_undeletable(name: &str) -> bool {
    is_fixed(name) || name == DEFAULT
}

/// Whether a policy's rules count towards a caller's limit. The policies that projects generate do not count.
/// Each preview environment adds rules to them, so creating previews could otherwise push other people over the
/// limit and lock them out.
pub fn is_counted(name: &str) -> bool {
    !is_generated(name)
}

/// Whether a project has generated the policy.
pub fn is_generated(name: &str) -> bool {
    name.starts_with(GENERATED_PREFIX)
}

/// Whether the policy may be given to a token that a caller creates. `root` has rules of its own.
pub fn is_assignable(name: &str) -> bool {
    name != RESPONSE_WRAPPING
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kept_in_lower_case() {
        assert_eq!(normalised("Team-A/read_only.v2").unwrap(), "team-a/read_only.v2");
        assert_eq!(normalised("DB Admins").unwrap(), "db admins");
        assert_eq!(normalised("ROOT").unwrap(), ROOT);
    }

    #[test]
    fn names_that_could_be_taken_for_others_are_refused() {
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        for name in [
            "",
            " root",
            "root\u{a0}",
            "r\u{43e}\u{43e}t",
            "a,b",
            "a*",
            "a//b",
            "/a",
            "a/",
            "../a",
            "\u{130}d",
            &long,
        ] {
            assert!(normalised(name).is_err(), "{name}");
        }
    }

    #[test]
    fn who_may_touch_what() {
        assert!(is_fixed(ROOT) && is_fixed(RESPONSE_WRAPPING) && !is_fixed(DEFAULT));
        assert!(is_undeletable(DEFAULT) && !is_undeletable("mine"));
        assert!(!is_assignable(RESPONSE_WRAPPING) && is_assignable(DEFAULT));
    }
}
