//! Objects and their authors, for a comparison of two states.

use std::collections::BTreeMap;

use conclave_kernel::object::Object;
use conclave_kernel::{Context, Error};

use super::entry;
use super::history::History;
use super::realm::Realm;

impl Realm<'_> {
    pub(crate) fn objects_at(self, ctx: &Context<'_>, key: &[u8]) -> Result<Vec<Object>, Error> {
        Ok(self.read(ctx, key)?.into_iter().map(|found| found.object).collect())
    }

    /// Returns the author of an object's newest version, if that was written after `after_ms`.
    pub(crate) fn last_author(
        self,
        ctx: &Context<'_>,
        path: &str,
        after_ms: u64,
    ) -> Result<Option<String>, Error> {
        let newest = History::of_object(ctx, self, path)?.versions.pop().map(|version| version.authorship);
        Ok(newest.filter(|newest| newest.at_ms > after_ms && !newest.by.is_empty()).map(|newest| newest.by))
    }

    /// Returns the paths of the objects that went to the trash after `after_ms`, each with who deleted it.
    pub(crate) fn deletions(
        self,
        ctx: &Context<'_>,
        after_ms: u64,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut deletions = BTreeMap::new();
        entry::each(ctx, self, &mut |entry| {
            if entry.value.deletion.at_ms > after_ms && !entry.value.was_overwritten {
                deletions.insert(entry.value.path, entry.value.deletion.by);
            }
        })?;
        Ok(deletions)
    }
}
