//! Entities, aliases and groups.

use conclave_access::identity::{self, AuthMounts, IdentityRequest as I};
use conclave_access::{mfa, person};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, choice, ignored, pairs, text, texts, time};
use conclave_kernel::{Context, Error, Plan};

use super::super::Label::Identity;
use super::super::row::Format::Any;
use super::super::row::{Route, route};
use crate::service::plan::Permitted;

pub(super) const ROUTES: &[Route] = &[
    route(Identity, &[Write], "identity/entity", "Create or update an entity.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityCreate))
        .fields(&[ID_AND_NAME, ENTITY]),
    route(Identity, &[Write], "identity/entity/merge", "Merge entities into one.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityMerge))
        .fields(&[MERGE]),
    route(Identity, &[Write], "identity/entity/batch-delete", "Delete entities.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityDeleteAll))
        .unchecked_fields(&[BATCH]),
    route(Identity, &[List], "identity/entity/id", "List all entities by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityListById)),
    route(Identity, &[List], "identity/entity/name", "List all entities by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityListByName)),
    route(Identity, &[Read], "identity/entity/id/{id}", "Read an entity by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityReadById)),
    route(Identity, &[Write], "identity/entity/id/{id}", "Update an entity by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityWriteById))
        .fields(&[ID_AND_NAME, ENTITY]),
    route(Identity, &[Delete], "identity/entity/id/{id}", "Delete an entity by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityDeleteById)),
    route(Identity, &[Read], "identity/entity/name/{path}", "Read an entity by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityReadByName))
        .in_lower_case(),
    route(Identity, &[Write], "identity/entity/name/{path}", "Create or update an entity by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityWriteByName))
        .fields(&[ID_AND_NAME, ENTITY])
        .in_lower_case(),
    route(Identity, &[Delete], "identity/entity/name/{path}", "Delete an entity by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityDeleteByName))
        .in_lower_case(),
    route(Identity, &[Write], "identity/person", "Find a person's entity by any of their names.")
        .plan(Any, |ctx, request| person::handle(ctx, request.mounts, request.fields))
        .fields(&[PERSON]),
    route(Identity, &[Write], "identity/lookup/entity", "Look up an entity by its ID, its name or an alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityLookup))
        .unchecked_fields(&[LOOKUP]),
    route(
        Identity,
        &[Write],
        "identity/entity-alias",
        "Create an entity alias: the name of an entity at an auth mount.",
    )
    .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasCreate))
    .fields(&[ENTITY_ALIAS]),
    route(Identity, &[List], "identity/entity-alias/id", "List all entity aliases by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasList)),
    route(Identity, &[Read], "identity/entity-alias/id/{id}", "Read an entity alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasRead)),
    route(Identity, &[Write], "identity/entity-alias/id/{id}", "Update an entity alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasWrite))
        .fields(&[ENTITY_ALIAS]),
    route(Identity, &[Delete], "identity/entity-alias/id/{id}", "Delete an entity alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasDelete)),
    route(Identity, &[Write], "identity/group", "Create or update a group.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupCreate))
        .fields(&[ID_AND_NAME, GROUP, MEMBERS]),
    route(Identity, &[List], "identity/group/id", "List all groups by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupListById)),
    route(Identity, &[List], "identity/group/name", "List all groups by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupListByName)),
    route(Identity, &[Read], "identity/group/id/{id}", "Read a group by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupReadById)),
    route(Identity, &[Write], "identity/group/id/{id}", "Update a group by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupWriteById))
        .fields(&[ID_AND_NAME, GROUP, MEMBERS]),
    route(Identity, &[Delete], "identity/group/id/{id}", "Delete a group by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupDeleteById)),
    route(Identity, &[Read], "identity/group/name/{path}", "Read a group by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupReadByName))
        .in_lower_case(),
    route(Identity, &[Write], "identity/group/name/{path}", "Create or update a group by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupWriteByName))
        .fields(&[ID_AND_NAME, GROUP, MEMBERS])
        .in_lower_case(),
    route(Identity, &[Delete], "identity/group/name/{path}", "Delete a group by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupDeleteByName))
        .in_lower_case(),
    route(Identity, &[Write], "identity/lookup/group", "Look up a group by its ID, its name or its alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupLookup))
        .unchecked_fields(&[LOOKUP]),
    route(
        Identity,
        &[Write],
        "identity/group-alias",
        "Create a group alias: the name of an external group at an auth mount.",
    )
    .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasCreate))
    .fields(&[GROUP_ALIAS]),
    route(Identity, &[List], "identity/group-alias/id", "List all group aliases by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasList)),
    route(Identity, &[Read], "identity/group-alias/id/{id}", "Read a group alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasRead)),
    route(Identity, &[Write], "identity/group-alias/id/{id}", "Update a group alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasWrite))
        .fields(&[GROUP_ALIAS]),
    route(Identity, &[Delete], "identity/group-alias/id/{id}", "Delete a group alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasDelete)),
    route(Identity, &[Write], "identity/import/entity", "Create an entity with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityImport))
        .unchecked_fields(&[IMPORTED, ENTITY])
        .sudo(),
    route(Identity, &[Write], "identity/import/entity-alias", "Create an entity alias with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasImport))
        .unchecked_fields(&[IMPORTED, IMPORTED_ALIAS])
        .sudo(),
    route(Identity, &[Write], "identity/import/group", "Create a group with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupImport))
        .unchecked_fields(&[IMPORTED, GROUP])
        .sudo(),
    route(Identity, &[Write], "identity/import/group-alias", "Create a group alias with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasImport))
        .unchecked_fields(&[IMPORTED, IMPORTED_ALIAS])
        .sudo(),
];

const ID_AND_NAME: &[Field] = &[
    text("id", "Update what has this ID, unless the path names it."),
    text("name", "A unique name. Default: that of the path, or a generated one."),
];
const IMPORTED: &[Field] = &[
    text("id", "The ID that it had on another server.").required(),
    text("name", "Its name.").required(),
    time("creation_time", "When it was created there. Default: now."),
];
const ENTITY: &[Field] = &[
    pairs("metadata", "Notes, which policy templates and identity tokens can use."),
    texts("policies", "Policies for all tokens of the entity."),
    boolean("disabled", "Refuse the entity's tokens and logins."),
    ignored("external_id scim_client_id"),
];
const MERGE: &[Field] = &[
    texts("from_entity_ids", "The entities that are merged and then deleted.").required(),
    text("to_entity_id", "The entity that gets their aliases.").required(),
    texts("conflicting_alias_ids_to_keep", "The aliases that stay where two are of one auth mount."),
    ignored("force"),
];
const BATCH: &[Field] = &[texts("entity_ids", "The entities to delete.")];
const PERSON: &[Field] = &[
    text("name", "A login name, `MOUNT/NAME`, or the name or ID of an entity.").required(),
    boolean("create", "Create the entity of somebody who has never logged in."),
];
const LOOKUP: &[Field] = &[
    text("id", "Look up by ID."),
    text("name", "Look up by name."),
    text("alias_id", "Look up by the ID of an alias."),
    text("alias_name", "Look up by the name of an alias, together with `alias_mount_accessor`."),
    text("alias_mount_accessor", "The accessor of that alias's auth mount."),
];
const ENTITY_ALIAS: &[Field] = &[
    text("id", "Update the alias with this ID, unless the path names it."),
    text("name", "The name by which the login method knows the entity. A new alias needs it."),
    text("mount_accessor", "The accessor of the auth mount. A new alias needs it."),
    text("canonical_id", "The ID of the entity."),
    text("entity_id", "Another name of `canonical_id`."),
    pairs("custom_metadata", "Notes, which policy templates can use."),
    ignored("external_id issuer"),
];
const GROUP: &[Field] = &[
    choice("type", "internal external", "Logins set the members of an external group. Default: `internal`."),
    pairs("metadata", "Notes, which policy templates can use."),
    texts("policies", "Policies for all members, and for those of its subgroups."),
    texts("member_entity_ids", "All members of an internal group."),
    ignored("scim_client_id"),
];
const MEMBERS: &[Field] = &[
    texts("member_group_ids", "All subgroups of an internal group."),
    texts("add_member_entity_ids", "Members to add, instead of `member_entity_ids`."),
    texts("remove_member_entity_ids", "Members to remove, instead of `member_entity_ids`."),
];
const GROUP_ALIAS: &[Field] = &[
    text("id", "Update the alias with this ID, unless the path names it."),
    text("name", "The name by which the login method knows the group.").required(),
    text("mount_accessor", "The accessor of the auth mount.").required(),
    text("canonical_id", "The ID of the external group."),
];
const IMPORTED_ALIAS: &[Field] = &[
    text("canonical_id", "The ID of its entity or group.").required(),
    text("mount_accessor", "The accessor of the auth mount.").required(),
    pairs("metadata", "What the last login has noted."),
    pairs("custom_metadata", "The operator's notes."),
];

fn identity(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: I) -> Result<Plan, Error> {
    let mounts = AuthMounts::of(ctx.barrier, request.mounts);
    identity::handle(ctx, kind, &mounts, mfa::forget_entity, request.captured, request.fields)
}
