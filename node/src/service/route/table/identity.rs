//! Entities, aliases and groups.

use conclave_access::identity::IdentityRequest as I;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

const fn of(
    request: I,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Identity(request), operations, pattern, Scope::Replicated, summary)
}

pub(super) const ROUTES: &[Route] = &[
    of(I::EntityCreate, &[Write], "identity/entity", "Create or update an entity."),
    of(I::EntityMerge, &[Write], "identity/entity/merge", "Merge entities into one."),
    of(I::EntityDeleteAll, &[Write], "identity/entity/batch-delete", "Delete entities."),
    of(I::EntityListById, &[List], "identity/entity/id", "List all entities by ID."),
    of(I::EntityListByName, &[List], "identity/entity/name", "List all entities by name."),
    of(I::EntityReadById, &[Read], "identity/entity/id/:id", "Read an entity by ID."),
    of(I::EntityWriteById, &[Write], "identity/entity/id/:id", "Update an entity by ID."),
    of(I::EntityDeleteById, &[Delete], "identity/entity/id/:id", "Delete an entity by ID."),
    of(I::EntityReadByName, &[Read], "identity/entity/name/*", "Read an entity by name.").in_lower_case(),
    of(I::EntityWriteByName, &[Write], "identity/entity/name/*", "Create or update an entity by name.")
        .in_lower_case(),
    of(I::EntityDeleteByName, &[Delete], "identity/entity/name/*", "Delete an entity by name.")
        .in_lower_case(),
    of(
        I::EntityLookup,
        &[Write],
        "identity/lookup/entity",
        "Look up an entity by its ID, its name or an alias.",
    ),
    of(
        I::EntityAliasCreate,
        &[Write],
        "identity/entity-alias",
        "Create an entity alias: the name of an entity at an auth mount.",
    ),
    of(I::EntityAliasList, &[List], "identity/entity-alias/id", "List all entity aliases by ID."),
    of(I::EntityAliasRead, &[Read], "identity/entity-alias/id/:id", "Read an entity alias."),
    of(I::EntityAliasWrite, &[Write], "identity/entity-alias/id/:id", "Update an entity alias."),
    of(I::EntityAliasDelete, &[Delete], "identity/entity-alias/id/:id", "Delete an entity alias."),
    of(I::GroupCreate, &[Write], "identity/group", "Create or update a group."),
    of(I::GroupListById, &[List], "identity/group/id", "List all groups by ID."),
    of(I::GroupListByName, &[List], "identity/group/name", "List all groups by name."),
    of(I::GroupReadById, &[Read], "identity/group/id/:id", "Read a group by ID."),
    of(I::GroupWriteById, &[Write], "identity/group/id/:id", "Update a group by ID."),
    of(I::GroupDeleteById, &[Delete], "identity/group/id/:id", "Delete a group by ID."),
    of(I::GroupReadByName, &[Read], "identity/group/name/*", "Read a group by name.").in_lower_case(),
    of(I::GroupWriteByName, &[Write], "identity/group/name/*", "Create or update a group by name.")
        .in_lower_case(),
    of(I::GroupDeleteByName, &[Delete], "identity/group/name/*", "Delete a group by name.").in_lower_case(),
    of(
        I::GroupLookup,
        &[Write],
        "identity/lookup/group",
        "Look up a group by its ID, its name or its alias.",
    ),
    of(
        I::GroupAliasCreate,
        &[Write],
        "identity/group-alias",
        "Create a group alias: the name of an external group at an auth mount.",
    ),
    of(I::GroupAliasList, &[List], "identity/group-alias/id", "List all group aliases by ID."),
    of(I::GroupAliasRead, &[Read], "identity/group-alias/id/:id", "Read a group alias."),
    of(I::GroupAliasWrite, &[Write], "identity/group-alias/id/:id", "Update a group alias."),
    of(I::GroupAliasDelete, &[Delete], "identity/group-alias/id/:id", "Delete a group alias."),
    of(I::EntityImport, &[Write], "identity/import/entity", "Create an entity with a given ID.").with_sudo(),
    of(
        I::EntityAliasImport,
        &[Write],
        "identity/import/entity-alias",
        "Create an entity alias with a given ID.",
    )
    .with_sudo(),
    of(I::GroupImport, &[Write], "identity/import/group", "Create a group with a given ID.").with_sudo(),
    of(I::GroupAliasImport, &[Write], "identity/import/group-alias", "Create a group alias with a given ID.")
        .with_sudo(),
];
