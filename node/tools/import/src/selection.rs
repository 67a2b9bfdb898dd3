//! `-only=PATH`: the part of the source that is imported.

use std::collections::BTreeMap;

use conclave_toolkit::failure::Failure;

pub const NOT_SELECTED: &str = "not selected by -only";

/// The selected paths, each with whether anything was found at it. If there are none, everything is selected.
pub struct Selection(BTreeMap<String, bool>);

impl Selection {
    pub fn new(paths: &[String]) -> Result<Self, Failure> {
        let paths = paths.iter().map(|path| path.trim_end_matches('*').trim_matches('/'));
        let paths: BTreeMap<String, bool> = paths.map(|path| (path.to_owned(), false)).collect();
        if paths.contains_key("") {
            return Err(Failure::usage(
                "-only needs a path, such as secret/team; without it, everything is imported",
            ));
        }
        Ok(Self(paths))
    }

    /// Adds a path to the selection. Does nothing if everything is already selected.
    pub fn add(&mut self, path: &str) {
        if !self.0.is_empty() {
            self.0.entry(path.trim_end_matches('/').to_owned()).or_default();
        }
    }

    /// Returns whether an item of the source is selected, and marks the paths that select it as found.
    pub fn selects(&mut self, path: &str) -> bool {
        let mut is_selected = self.0.is_empty();
        for (_, is_found) in self.0.iter_mut().filter(|(selected, _)| is_within(path, selected)) {
            *is_found = true;
            is_selected = true;
        }
        is_selected
    }

    /// Whether everything at and below `path` is selected. Only selected paths at which the source has
    /// something count.
    pub fn covers(&self, path: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|(selected, is_found)| *is_found && is_within(path, selected))
    }

    /// Whether exactly this path was given to `-only`.
    pub fn names(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// Whether anything at or below a path can be selected.
    pub fn overlaps(&self, path: &str) -> bool {
        let path = path.trim_end_matches('/');
        self.0.is_empty()
            || self.0.keys().any(|selected| is_within(path, selected) || is_within(selected, path))
    }

    /// Fails if a selected path has matched nothing at the source.
    pub fn expect_all_found(&self) -> Result<(), Failure> {
        let missing: Vec<&str> =
            self.0.iter().filter(|(_, is_found)| !**is_found).map(|(path, _)| path.as_str()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(Failure::refused(format!(
            "nothing to import was found at {}: -dry-run lists the paths that -only takes (those of secrets are \
             without data/)",
            missing.join(", ")
        )))
    }
}

fn is_within(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_selects_whole_segments_and_must_select_something() {
        let mut selection = Selection::new(&["/kv/team/".to_owned(), "auth/*".to_owned()]).unwrap();
        for (path, is_touched, is_taken) in [
            ("kv/", true, false),
            ("kv/team", true, true),
            ("kv/team/db", true, true),
            ("kv/teams", false, false),
            ("k", false, false),
        ] {
            assert_eq!((selection.overlaps(path), selection.selects(path)), (is_touched, is_taken), "{path}");
        }
        assert!(selection.expect_all_found().unwrap_err().to_string().contains("found at auth:"));
        assert!(selection.selects("auth/token/") && selection.expect_all_found().is_ok());
        assert!(Selection::new(&["/".to_owned()]).is_err());
    }
}
