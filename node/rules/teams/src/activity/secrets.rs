//! The activity of a project's secrets.

use conclave_api::teams::{ActivityAction, ActivityEntry, ActivityKind};
use conclave_kernel::{Context, Error, Mount};
use conclave_kv::activity::{self, SecretEvent, SecretHistory};

use super::event::{Reader, entry};
use crate::project::Environment;

impl<'a> Reader<'a> {
    /// Returns the project's mount, unless that was moved or disabled.
    pub fn mount(&self) -> Option<&'a Mount> {
        self.project.require_mount(self.mounts).ok()
    }

    /// Calls `visit` with each secret of an environment that the caller may know of.
    pub fn each_secret(
        &self,
        ctx: &Context<'_>,
        environment: &Environment,
        visit: impl FnMut(SecretHistory<'a>),
    ) -> Result<(), Error> {
        let Some(mount) = self.mount() else { return Ok(()) };
        activity::each(ctx, self.caller, (mount, &self.project.folder(&environment.name)), visit)
    }

    pub fn secret_entry(
        &self,
        ctx: &Context<'_>,
        at_ms: u64,
        environment: &Environment,
        history: &SecretHistory<'_>,
        event: SecretEvent,
    ) -> Result<ActivityEntry, Error> {
        let (action, version) = match event {
            SecretEvent::Written(1) => (ActivityAction::Added, Some(1)),
            SecretEvent::Written(number) => (ActivityAction::Changed, Some(number)),
            SecretEvent::Deleted(number) => (ActivityAction::Deleted, Some(number)),
            SecretEvent::Trashed => (ActivityAction::Removed, None),
        };
        let comparison = match event {
            SecretEvent::Written(number) => history.compare(ctx, self.caller, number)?,
            SecretEvent::Deleted(_) | SecretEvent::Trashed => None,
        };

        let renamed = comparison.as_ref().and_then(|comparison| comparison.renamed.clone());

        // A version can differ in more than its keys, for example in its parent. It must not look unchanged.
        let keys = comparison.and_then(|comparison| {
            let keys = comparison.keys;
            let has_changed_keys =
                !(keys.added.is_empty() && keys.changed.is_empty() && keys.removed.is_empty());
            (has_changed_keys || comparison.is_same).then_some(keys)
        });
        Ok(ActivityEntry {
            environment: Some(environment.name.clone()),
            path: Some(history.path()),
            version,
            keys,
            renamed,
            ..entry(at_ms, ActivityKind::Secret, action, &history.name)
        })
    }
}
