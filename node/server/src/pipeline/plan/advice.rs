//! Adds a project's advice to the refusal of a request for its secrets.

use conclave_kernel::Context;
use conclave_teams::Actor;
use conclave_teams::project::advice::{refused, without_mount};

use crate::failure::Failure;

pub(super) fn advised(ctx: &Context<'_>, actor: &Actor<'_>, mut failure: Failure) -> Failure {
    match &mut failure {
        Failure::NotAllowed { operation, path, advice } => {
            *advice = refused(ctx, actor, *operation, path).map(Box::from);
        }
        Failure::NoMountToSee { path, advice } => *advice = without_mount(ctx, actor, path).map(Box::from),
        _ => {}
    }
    failure
}
