//! The API paths that lead to one secret after its project or environment was renamed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// All names of one API path: the present path, followed by the former paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PathNames(Vec<String>);

impl PathNames {
    /// Creates the names from the present path and the former paths, of which there may be none.
    pub fn new(present: &str, former: impl IntoIterator<Item = String>) -> Self {
        Self(std::iter::once(present.to_owned()).chain(former).collect())
    }

    /// Returns all names, the present path first.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Returns the positions of the rules that apply, for a setting in which the most specific rule wins.
    /// `most_specific` finds that rule for one name, and `matches` tells whether a rule covers a name.
    ///
    /// A rule applies if it is the most specific rule for at least one of the names, and for every name that it
    /// covers. So an exception for a folder survives the folder's rename, and a rule for the new name can apply
    /// beside one for the old name.
    pub fn applying_rules(
        &self,
        most_specific: impl Fn(&str) -> Option<usize>,
        matches: impl Fn(usize, &str) -> bool,
    ) -> BTreeSet<usize> {
        let winners: Vec<_> = self.iter().map(most_specific).collect();
        let is_outranked = |rule: usize| {
            self.iter().zip(&winners).any(|(name, winner)| *winner != Some(rule) && matches(rule, name))
        };
        winners.iter().flatten().copied().filter(|rule| !is_outranked(*rule)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_for_any_name_applies_unless_it_is_outranked() {
        let names = PathNames::new("shop/live/app", ["shop/prod/app".to_owned()]);
        // Each list of prefixes has the most specific first.
        for (prefixes, expected) in [
            (&["shop/prod/", "shop/"][..], &[0][..]),
            (&["shop/live/", "shop/"], &[0]),
            (&["shop/prod/app", "shop/live/", "shop/"], &[0, 1]),
            (&["shop/dev/", "shop/"], &[1]),
            (&["shop/dev/"], &[]),
        ] {
            let applying = names.applying_rules(
                |name| prefixes.iter().position(|prefix| name.starts_with(prefix)),
                |rule, name| name.starts_with(prefixes[rule]),
            );
            assert_eq!(Vec::from_iter(applying), expected, "{prefixes:?}");
        }
    }
}
