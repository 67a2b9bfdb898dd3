//! Entities, aliases and groups.

use conclave_access::identity::{Selector, alias, entity, group, group_alias, import, lookup, merge};
use conclave_access::mfa::forget_entity;
use conclave_access::person;
use conclave_kernel::Operation::{Delete, List, Read, Write};

use crate::pipeline::route::Label::Identity;
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(Identity, &[Write], "identity/entity", "Create or update an entity.")
        .with_payload(&|ctx, _, payload| entity::write(ctx, Selector::Any, payload)),
    route(Identity, &[Write], "identity/entity/merge", "Merge entities into one.")
        .with_payload(&|ctx, _, payload| merge::merge(ctx, payload)),
    route(Identity, &[Write], "identity/entity/batch-delete", "Delete entities.")
        .with_payload(&|ctx, _, payload| entity::delete_all(ctx, forget_entity, payload))
        .allow_unknown_fields(),
    route(Identity, &[List], "identity/entity/id", "List all entities by ID.")
        .on(&|ctx, request| entity::list(ctx, &request.auth_mounts(ctx))),
    route(Identity, &[List], "identity/entity/name", "List all entities by name.")
        .on(&|ctx, _| entity::list_names(ctx)),
    route(Identity, &[Read], "identity/entity/id/{id}", "Read an entity by ID.")
        .on(&|ctx, request| entity::read(ctx, &request.auth_mounts(ctx), Selector::Id(request.captured))),
    route(Identity, &[Write], "identity/entity/id/{id}", "Update an entity by ID.")
        .with_payload(&|ctx, request, payload| entity::update(ctx, request.captured, payload)),
    route(Identity, &[Delete], "identity/entity/id/{id}", "Delete an entity by ID.")
        .on(&|ctx, request| entity::delete(ctx, forget_entity, Selector::Id(request.captured))),
    route(Identity, &[Read], "identity/entity/name/{path}", "Read an entity by name.")
        .on(&|ctx, request| entity::read(ctx, &request.auth_mounts(ctx), Selector::Name(request.captured)))
        .in_lower_case(),
    route(Identity, &[Write], "identity/entity/name/{path}", "Create or update an entity by name.")
        .with_payload(&|ctx, request, payload| entity::write(ctx, Selector::Name(request.captured), payload))
        .in_lower_case(),
    route(Identity, &[Delete], "identity/entity/name/{path}", "Delete an entity by name.")
        .on(&|ctx, request| entity::delete(ctx, forget_entity, Selector::Name(request.captured)))
        .in_lower_case(),
    route(Identity, &[Write], "identity/person", "Find a person's entity by any of their names.")
        .with_payload(&|ctx, request, payload| person::handle(ctx, request.mounts, payload)),
    route(Identity, &[Write], "identity/lookup/entity", "Look up an entity by its ID, its name or an alias.")
        .with_payload(&|ctx, request, payload| lookup::find_entity(ctx, &request.auth_mounts(ctx), payload))
        .allow_unknown_fields(),
    route(
        Identity,
        &[Write],
        "identity/entity-alias",
        "Create an entity alias: the name of an entity at an auth mount.",
    )
    .with_payload(&|ctx, request, payload| alias::write(ctx, &request.auth_mounts(ctx), None, payload)),
    route(Identity, &[List], "identity/entity-alias/id", "List all entity aliases by ID.")
        .on(&|ctx, request| alias::list(ctx, &request.auth_mounts(ctx))),
    route(Identity, &[Read], "identity/entity-alias/id/{id}", "Read an entity alias.")
        .on(&|ctx, request| alias::read(ctx, &request.auth_mounts(ctx), request.captured)),
    route(Identity, &[Write], "identity/entity-alias/id/{id}", "Update an entity alias.").with_payload(
        &|ctx, request, payload| {
            alias::write(ctx, &request.auth_mounts(ctx), Some(request.captured), payload)
        },
    ),
    route(Identity, &[Delete], "identity/entity-alias/id/{id}", "Delete an entity alias.")
        .on(&|ctx, request| alias::delete(ctx, request.captured)),
    route(Identity, &[Write], "identity/group", "Create or update a group.")
        .with_payload(&|ctx, _, payload| group::write(ctx, Selector::Any, payload)),
    route(Identity, &[List], "identity/group/id", "List all groups by ID.")
        .on(&|ctx, request| group::list(ctx, &request.auth_mounts(ctx))),
    route(Identity, &[List], "identity/group/name", "List all groups by name.")
        .on(&|ctx, _| group::list_names(ctx)),
    route(Identity, &[Read], "identity/group/id/{id}", "Read a group by ID.")
        .on(&|ctx, request| group::read(ctx, &request.auth_mounts(ctx), Selector::Id(request.captured))),
    route(Identity, &[Write], "identity/group/id/{id}", "Update a group by ID.")
        .with_payload(&|ctx, request, payload| group::update(ctx, request.captured, payload)),
    route(Identity, &[Delete], "identity/group/id/{id}", "Delete a group by ID.")
        .on(&|ctx, request| group::delete(ctx, Selector::Id(request.captured))),
    route(Identity, &[Read], "identity/group/name/{path}", "Read a group by name.")
        .on(&|ctx, request| group::read(ctx, &request.auth_mounts(ctx), Selector::Name(request.captured)))
        .in_lower_case(),
    route(Identity, &[Write], "identity/group/name/{path}", "Create or update a group by name.")
        .with_payload(&|ctx, request, payload| group::write(ctx, Selector::Name(request.captured), payload))
        .in_lower_case(),
    route(Identity, &[Delete], "identity/group/name/{path}", "Delete a group by name.")
        .on(&|ctx, request| group::delete(ctx, Selector::Name(request.captured)))
        .in_lower_case(),
    route(Identity, &[Write], "identity/lookup/group", "Look up a group by its ID, its name or its alias.")
        .with_payload(&|ctx, request, payload| lookup::find_group(ctx, &request.auth_mounts(ctx), payload))
        .allow_unknown_fields(),
    route(
        Identity,
        &[Write],
        "identity/group-alias",
        "Create a group alias: the name of an external group at an auth mount.",
    )
    .with_payload(&|ctx, request, payload| group_alias::write(ctx, &request.auth_mounts(ctx), None, payload)),
    route(Identity, &[List], "identity/group-alias/id", "List all group aliases by ID.")
        .on(&|ctx, request| group_alias::list(ctx, &request.auth_mounts(ctx))),
    route(Identity, &[Read], "identity/group-alias/id/{id}", "Read a group alias.")
        .on(&|ctx, request| group_alias::read(ctx, &request.auth_mounts(ctx), request.captured)),
    route(Identity, &[Write], "identity/group-alias/id/{id}", "Update a group alias.").with_payload(
        &|ctx, request, payload| {
            group_alias::write(ctx, &request.auth_mounts(ctx), Some(request.captured), payload)
        },
    ),
    route(Identity, &[Delete], "identity/group-alias/id/{id}", "Delete a group alias.")
        .on(&|ctx, request| group_alias::delete(ctx, request.captured)),
    route(Identity, &[Write], "identity/import/entity", "Create an entity with a given ID.")
        .with_payload(&|ctx, _, payload| import::entity(ctx, payload))
        .allow_unknown_fields()
        .sudo(),
    route(Identity, &[Write], "identity/import/entity-alias", "Create an entity alias with a given ID.")
        .with_payload(&|ctx, _, payload| import::entity_alias(ctx, payload))
        .allow_unknown_fields()
        .sudo(),
    route(Identity, &[Write], "identity/import/group", "Create a group with a given ID.")
        .with_payload(&|ctx, _, payload| import::group(ctx, payload))
        .allow_unknown_fields()
        .sudo(),
    route(Identity, &[Write], "identity/import/group-alias", "Create a group alias with a given ID.")
        .with_payload(&|ctx, _, payload| import::group_alias(ctx, payload))
        .allow_unknown_fields()
        .sudo(),
];
