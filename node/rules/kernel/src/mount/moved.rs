//! Renamed folders: a path in a former folder stands for the same path in the present folder. The renames are
//! stored in the mount table. So a request needs no further read for them, and a write that was planned
//! before a rename is planned again.
//!
//! A rename changes only the last segment of a folder. The folder's entry uses the present names of the
//! folders above it.

use super::{Mount, MountTable, is_at_or_below};
use crate::error::Error;

impl Mount {
    /// Returns the present path for a path in a renamed folder, or `None` if no rename affects it. Both paths
    /// are relative to the mount.
    pub fn moved_to(&self, path: &str) -> Option<String> {
        // Most paths are in no former folder, and that is found out without allocating.
        let former_folders = &self.record.moved_folders;
        let mut folders = path.match_indices('/').map(|(slash, _)| &path[..slash]).chain([path]);
        if former_folders.is_empty() || !folders.any(|folder| former_folders.contains_key(folder)) {
            return None;
        }

        // Translate segment by segment, because an entry uses the present names of the folders above it.
        let mut present = String::with_capacity(path.len());
        for segment in path.split('/') {
            present.push_str(segment);
            if let Some(folder) = former_folders.get(&present) {
                present.clone_from(folder);
            }
            present.push('/');
        }
        present.pop();
        (present != path).then_some(present)
    }

    /// Returns all paths that [`Mount::moved_to`] maps to `path`.
    pub fn former_paths(&self, path: &str) -> Vec<String> {
        let folders = self.record.moved_folders.iter();
        let mut moves = Vec::from_iter(folders.filter(|(_, present)| is_at_or_below(path, present)));
        moves.sort_by_key(|(_, present)| std::cmp::Reverse(present.len()));

        // Undo the deepest renames first. Each rename then also applies to the former paths found so far.
        let mut paths = Vec::<String>::new();
        for (former, present) in moves {
            let known = paths.iter().map(String::as_str).chain([path]);
            let inside = known.filter(|path| is_at_or_below(path, present));
            let more = Vec::from_iter(inside.map(|path| [former, &path[present.len()..]].concat()));
            paths.extend(more);
        }
        paths
    }

    /// Returns all other names of `path`, present and former. `path` itself may be either.
    pub fn other_paths(&self, path: &str) -> Vec<String> {
        let present = self.moved_to(path);
        let former = self.former_paths(present.as_deref().unwrap_or(path));
        present.into_iter().chain(former).filter(|other| other != path).collect()
    }

    /// Refuses a path in a former folder.
    pub fn check_not_moved(&self, path: &str) -> Result<(), Error> {
        let Some(present) = self.moved_to(path) else { return Ok(()) };
        let mount = self.path();
        Err(Error::invalid(format!("{mount}{path} was renamed to {mount}{present}: use that path")))
    }
}

impl MountTable {
    /// As [`Mount::moved_to`], for a path as `kv get` takes it.
    pub fn moved_to(&self, typed: &str) -> Option<String> {
        let (mount, path) = self.resolve(typed)?;
        Some([mount.path(), &mount.moved_to(path)?].concat())
    }

    /// As [`Mount::former_paths`], for a path as `kv get` takes it.
    pub fn former_paths(&self, typed: &str) -> Vec<String> {
        let Some((mount, path)) = self.resolve(typed) else { return Vec::new() };
        mount.former_paths(path).iter().map(|former| [mount.path(), former].concat()).collect()
    }
}
