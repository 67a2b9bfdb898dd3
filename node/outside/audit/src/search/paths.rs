//! Paths as people type them: `secret/a` stands for `secret/data/a`, `secret/metadata/a` and so on.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::spelling::{canonical, whole_object};

/// The path segments between a versioned mount and the path of a secret.
pub(super) const FOLDERS: [&str; 13] = [
    "data",
    "metadata",
    "delete",
    "undelete",
    "destroy",
    "subkeys",
    "detailed-metadata",
    "import",
    "rotation",
    "rotate",
    "confirm-rotation",
    "consumers",
    "use",
];

/// The paths that a query selects.
#[derive(Default)]
pub(super) struct Paths {
    exact: BTreeSet<String>,
    prefixes: Vec<String>,
}

impl Paths {
    /// Builds the selection from patterns. A pattern that ends in `*` or `/` is a prefix. Without any
    /// pattern, all paths are selected.
    pub(super) fn from_patterns(patterns: &[String]) -> Self {
        let mut paths = Self::default();
        let typed = patterns.iter().map(|pattern| pattern.trim_start_matches('/'));
        let spellings: BTreeSet<_> =
            typed.flat_map(|pattern| [pattern.to_owned(), canonical(pattern)]).collect();
        for pattern in spellings.iter().map(String::as_str) {
            if let Some(prefix) = pattern.strip_suffix('*') {
                paths.prefixes.push(prefix.to_owned());
            } else if pattern.ends_with('/') {
                paths.prefixes.push(pattern.to_owned());
            } else {
                paths.exact.insert(pattern.to_owned());
            }
        }

        // Without a pattern, the empty prefix selects every path.
        if patterns.is_empty() {
            paths.prefixes.push(String::new());
        }
        paths
    }

    pub(super) fn selects(&self, path: &str) -> bool {
        self.exact.contains(path.trim_end_matches('/'))
            || self
                .prefixes
                .iter()
                .any(|prefix| path.starts_with(prefix) || path == prefix.trim_end_matches('/'))
    }

    /// Like [`Paths::selects`], for objects other than secrets. Accepts any spelling of the object's path,
    /// and the paths of its parts.
    pub(super) fn selects_object(&self, path: &str) -> bool {
        let path = canonical(path);
        self.selects(&path) || whole_object(&path).is_some_and(|object| self.exact.contains(object))
    }

    /// Whether a request to this API path might be selected, judged without knowing its mount. This is a
    /// quick check before a record is parsed.
    pub(super) fn may_select(&self, path: &str) -> bool {
        // Any slash may end the mount's path. Check whether dropping a segment such as `data` after it helps.
        let selects_without_folder = |(slash, _)| {
            let (mount, below) = path.split_at(slash + 1);
            let below = below.split_once('/').filter(|(folder, _)| FOLDERS.contains(folder));
            below.is_some_and(|(_, rest)| self.selects(&[mount, rest].concat()))
        };
        path.starts_with("sys/")
            || self.selects(path)
            || self.selects_object(path)
            || path.match_indices('/').any(selects_without_folder)
    }

    /// Returns the parts of the selection that lie at or below `path`: single secrets, and folders with a
    /// trailing slash.
    pub(super) fn within(&self, path: &str) -> Vec<String> {
        let path = path.trim_end_matches('/');
        let folder = format!("{path}/");
        if self.prefixes.iter().any(|prefix| folder.starts_with(prefix)) {
            return vec![folder];
        }

        let from = self.exact.range::<str, _>((Bound::Included(folder.as_str()), Bound::Unbounded));
        let secrets = from.take_while(|other| other.starts_with(&folder)).chain(self.exact.get(path));
        secrets.chain(self.prefixes.iter().filter(|prefix| prefix.starts_with(&folder))).cloned().collect()
    }
}
