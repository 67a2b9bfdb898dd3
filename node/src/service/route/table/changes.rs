//! Changes of the secrets of a project.

use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, objects, text};
use conclave_kernel::format::TEAMS;
use conclave_teams::change;

use super::super::Label::Sys;
use super::super::row::Format::Since;
use super::super::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/changes",
        "Write, promote or propose secrets of an environment, all or none.",
    )
    .plan(Since(TEAMS), |ctx, request| {
        let caller = (request.rights(ctx)?, request.author());
        change::handle(ctx, &request.actor(), caller, request.param("project"), request.fields)
    })
    .fields(&[CHANGE]),
    route(
        Sys,
        &[Read],
        "sys/projects/{project}/requests/{id}/values",
        "Read the values that a pending change proposes.",
    )
    .reply(|ctx, request| {
        change::values(
            ctx,
            &request.actor(),
            request.rights(ctx)?,
            request.param("project"),
            request.param("id"),
        )
    }),
];

const CHANGE: &[Field] = &[
    text("environment", "The environment whose secrets change.").required(),
    objects(
        "changes",
        "For each secret: `secret`, `base_version`, and an `action`. `patch` and `put` take `set`, `remove` and \
         `references`; `promote` takes `keys` and `from_version`; `rollback` and `destroy` take `version`; `delete`, `rotate` and \
         `confirm-rotation` take nothing.",
    ),
    text("from", "The environment to promote. Without `changes`, all of it is promoted."),
    boolean("missing_only", "Promote only the keys that the environment lacks."),
    boolean("dry_run", "Report the diff, and change nothing."),
    boolean("propose", "Ask for approval instead of writing."),
    boolean("emergency", "Write without approval, and raise an alert. It cannot destroy."),
    text("reason", "Required with `propose` and `emergency`."),
];
