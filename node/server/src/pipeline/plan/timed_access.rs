//! Decides for callers with time-limited access, and records what they read in their access requests.

use std::sync::Arc;

use conclave_access::token::Identified;
use conclave_api::teams::ChangeRequest;
use conclave_kernel::{Context, MountTable, ResolvedPath};
use conclave_teams::project::Project;
use conclave_teams::project::audience::Destination;
use conclave_teams::request::reads::RecordingView;

use super::Decision;
use crate::failure::Failure;
use crate::pipeline::decided::Decided;

impl Decision<'_> {
    /// Like [`Decision::check_and_decide`], but records the values that a caller with time-limited access reads.
    pub(super) fn decide_recording_reads(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &Arc<MountTable>,
        path: &ResolvedPath<'_>,
    ) -> Result<Decided, Failure> {
        let view = match RecordingView::of(ctx.view, caller, ctx.now_ms) {
            Some(view) if !self.shows_no_values(table) => view,
            _ => return self.check_and_decide(ctx, caller, table, path),
        };

        let mut recording = Context { view: &view, rng: &mut *ctx.rng, ..*ctx };
        let mut decided = self.check_and_decide(&mut recording, caller, table, path)?;

        let copied_to = if decided.acts { self.copy_target(ctx)? } else { None };
        view.record(ctx, table, path.present(), copied_to.as_deref(), &mut decided.plan)?;
        Ok(decided)
    }

    /// Returns the path to which the request copies secrets, if it does. The path is taken from the request,
    /// since the response may be wrapped.
    fn copy_target(&self, ctx: &Context<'_>) -> Result<Option<String>, Failure> {
        match self.call.path.split('/').collect::<Vec<_>>()[..] {
            ["sys", "secrets", "copy" | "move", ..] => {
                let target = Destination::parse(self.call.json()?)?.to;
                Ok(Some(target).filter(|target| !target.is_empty()))
            }
            ["sys", "projects", project, "changes", ..] => {
                let change = ChangeRequest::parse(self.call.json()?)?;
                if change.from.is_empty() {
                    return Ok(None);
                }
                let project = Project::find(ctx, project)?.map(|found| found.value);
                Ok(project
                    .map(|project| format!("{}{}/", project.mount, project.folder(&change.environment))))
            }
            _ => Ok(None),
        }
    }

    /// Returns whether the request decrypts values only for the names of their keys, which all members may
    /// see, or to find the targets of their references.
    fn shows_no_values(&self, table: &MountTable) -> bool {
        ["sys/secrets/search", "sys/policies/explain", "sys/access/who/{path}"].contains(&self.route.pattern)
            || table
                .resolve(&self.call.path)
                .is_some_and(|(mount, rest)| mount.is_versioned() && rest.starts_with("subkeys/"))
    }
}
