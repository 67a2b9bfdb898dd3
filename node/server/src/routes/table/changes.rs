//! Changes of the secrets of a project, the files that keys come from, and the list of all its changes.

use conclave_api::teams::ActivityQuery;
use conclave_kernel::Operation::{Read, Write};
use conclave_scan::secrecy::secret_parts;
use conclave_teams::{activity, change, leak};

use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};
use crate::routes::key_files;

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Write],
        "sys/key-files/place",
        "Say which environments of a project some files of keys belong to.",
    )
    .personal_with_payload(&key_files::place),
    route(
        Sys,
        &[Write],
        "sys/key-files/read",
        "Read the keys of files as `conclave import` does, and store nothing.",
    )
    .personal_with_payload(&key_files::read)
    .without_recorded_data(),
    route(Sys, &[Write], "sys/key-files/write", "Write keys as the text of a .env file, and store nothing.")
        .personal_with_payload(&key_files::write)
        .without_recorded_data(),
    route(
        Sys,
        &[Read],
        "sys/projects/{project}/activity",
        "List who has changed what in a project, the newest first.",
    )
    .filtered(&activity::read)
    .parameters(&[ActivityQuery::FIELDS])
    .without_recorded_data(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/changes",
        "Write, promote or propose secrets of one or more environments, all or none.",
    )
    .with_payload(&|ctx, request, payload| {
        let caller = (request.rights(ctx)?, request.author());
        change::handle(ctx, &request.actor(), caller, request.param("project"), payload)
    }),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/leaks",
        "Declare a key's value leaked: list its copies and readers, erase it from older versions, and refuse its return.",
    )
    .with_payload(&|ctx, request, payload| {
        request.refuse_unknown_fields()?;
        let caller = (request.rights(ctx)?, request.author());
        leak::declare(ctx, &request.actor(), caller, request.param("project"), payload, secret_parts)
    })
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/leaks/{id}/withdraw",
        "Withdraw the declaration of a leak, and return the value. Only for administrators.",
    )
    .on(&|ctx, request| leak::withdraw(ctx, &request.actor(), request.param("project"), request.param("id"))),
    route(
        Sys,
        &[Read],
        "sys/projects/{project}/requests/{id}/values",
        "Read the values that a pending change proposes.",
    )
    .on(&|ctx, request| {
        change::values(
            ctx,
            &request.actor(),
            request.rights(ctx)?,
            request.param("project"),
            request.param("id"),
        )
    }),
];
