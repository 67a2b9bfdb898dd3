//! Decides for callers who have access for a time, so that their requests list what they read.

use std::sync::Arc;

use conclave_access::token::Identified;
use conclave_kernel::{Context, MountTable};
use conclave_teams::request::reads::RecordingView;

use super::super::decided::Decided;
use super::Decision;
use crate::failure::Failure;

impl Decision<'_> {
    /// As [`Decision::allowed`].
    pub(super) fn allowed_and_recorded(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &Arc<MountTable>,
    ) -> Result<Decided, Failure> {
        let view = RecordingView::of(ctx.view, caller, ctx.now_ms).filter(|_| !self.shows_only_keys(table));
        let Some(view) = view else { return self.allowed(ctx, caller, table) };
        let mut decided =
            self.allowed(&mut Context { view: &view, rng: &mut *ctx.rng, ..*ctx }, caller, table)?;
        view.record(ctx, table, &self.call.path, &mut decided.plan)?;
        Ok(decided)
    }

    /// These open values for the names of their keys, which all members may see.
    fn shows_only_keys(&self, table: &MountTable) -> bool {
        self.route.pattern == "sys/secrets/search"
            || table
                .resolve(&self.call.path)
                .is_some_and(|(mount, rest)| mount.is_versioned() && rest.starts_with("subkeys/"))
    }
}
