//! Decides how many versions a write keeps. All keys of a project's environment share one history, so a
//! project's secrets keep more versions.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, stored};
use serde::Deserialize;

use super::{Meta, Slot, VERSIONS_MAX};
use crate::whole;

/// Number of versions that a project's secret keeps by default.
const PROJECT_VERSIONS: u32 = 100;
/// Size budget for the versions of one project secret, in bytes. Large secrets keep fewer versions, so that a
/// rename can move the secrets of all environments in one transaction.
const PROJECT_BYTES: usize = whole::BYTES_MAX / 16;

/// The only field of a project's record that this engine reads.
#[derive(Deserialize)]
struct Project {
    mount: String,
}

/// The only field of an entry in the index of renamed projects that this engine reads.
#[derive(Deserialize)]
struct RenamedProject {
    fixed_name: String,
}

impl Slot<'_> {
    /// Returns how many versions to keep after a write. `meta` already includes the new version, whose size
    /// is `bytes`.
    pub(crate) fn versions_to_keep(
        &self,
        ctx: &Context<'_>,
        meta: &Meta,
        bytes: usize,
    ) -> Result<u32, Error> {
        if self.keeps_all_versions {
            return Ok(VERSIONS_MAX);
        }

        let config = self.mount.kv_config();
        let usual = meta.versions_to_keep(config);
        if meta.max_versions > 0 || config.max_versions > 0 || meta.current_version <= u64::from(usual) {
            return Ok(usual);
        }

        // If the previous write kept the usual number of versions, the secret is taken to be outside a project. So for
        // secrets outside projects, the project is looked up only once.
        let is_pruned_as_usual = meta.oldest_version > 0
            && meta.current_version.saturating_sub(meta.oldest_version) == u64::from(usual);
        if is_pruned_as_usual && !self.is_project_change {
            return Ok(usual);
        }

        let fitting = u32::try_from(PROJECT_BYTES / bytes.max(1)).unwrap_or(u32::MAX);
        match self.is_in_project(ctx) {
            // A damaged project record must neither stop the write nor cost versions.
            Ok(true) | Err(Error::Corrupt(_)) => Ok(fitting.min(PROJECT_VERSIONS).max(usual)),
            Ok(false) => Ok(usual),
            Err(error) => Err(error),
        }
    }

    /// Whether the first segment of the secret's path names a project that keeps its secrets in this mount.
    fn is_in_project(&self, ctx: &Context<'_>) -> Result<bool, Error> {
        let Some((name, _)) = self.path.as_str().split_once('/') else { return Ok(false) };

        // A renamed project's record stays under the name that the project first had.
        let index_key = ctx.barrier.key(Kind::ProjectIndex, ["name", name]);
        let renamed = stored::load::<RenamedProject>(ctx.view, ctx.barrier, &index_key, 0)?;
        let fixed_name = renamed.as_ref().map_or(name, |found| &found.value.fixed_name);

        let key = ctx.barrier.key(Kind::Project, [fixed_name]);
        let project = stored::load::<Project>(ctx.view, ctx.barrier, &key, 0)?;
        Ok(project.is_some_and(|found| found.value.mount == self.mount.path()))
    }
}
