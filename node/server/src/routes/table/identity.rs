//! Entities, aliases and groups.

use conclave_access::identity::{
    self, AliasIds, AliasImportRequest, AliasResponse, AuthMounts, BatchDeleteRequest, GroupAliasRequest,
    IdAndName, IdentityRequest as I, ImportRequest, ListedAlias, ListedEntity, ListedGroup, LockedOutAlias,
    MergeRequest,
};
use conclave_access::{mfa, person};
use conclave_api::identity::{
    CreatedEntity, EntityAliasRequest, EntityRequest, EntityResponse, EntitySettings, GroupRequest,
    GroupResponse, GroupSettings, IdentityLookupRequest, PersonEntity, PersonRequest,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, ignored};
use conclave_kernel::{Context, Error, Plan};
use conclave_schema::Either;
use conclave_schema::list::KeysWithInfo;

use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Identity;
use crate::pipeline::route::row::Format::Any;
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(Identity, &[Write], "identity/entity", "Create or update an entity.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityCreate))
        .returns::<CreatedEntity>()
        .fields(&[EntityRequest::FIELDS, ENTITY_IGNORED]),
    route(Identity, &[Write], "identity/entity/merge", "Merge entities into one.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityMerge))
        .fields(&[MergeRequest::FIELDS]),
    route(Identity, &[Write], "identity/entity/batch-delete", "Delete entities.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityDeleteAll))
        .unchecked_fields(&[BatchDeleteRequest::FIELDS]),
    route(Identity, &[List], "identity/entity/id", "List all entities by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityListById))
        .returns::<KeysWithInfo<ListedEntity>>(),
    route(Identity, &[List], "identity/entity/name", "List all entities by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityListByName)),
    route(Identity, &[Read], "identity/entity/id/{id}", "Read an entity by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityReadById))
        .returns::<EntityResponse>(),
    route(Identity, &[Write], "identity/entity/id/{id}", "Update an entity by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityWriteById))
        .fields(&[EntityRequest::FIELDS, ENTITY_IGNORED]),
    route(Identity, &[Delete], "identity/entity/id/{id}", "Delete an entity by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityDeleteById)),
    route(Identity, &[Read], "identity/entity/name/{path}", "Read an entity by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityReadByName))
        .returns::<EntityResponse>()
        .in_lower_case(),
    route(Identity, &[Write], "identity/entity/name/{path}", "Create or update an entity by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityWriteByName))
        .returns::<CreatedEntity>()
        .fields(&[EntityRequest::FIELDS, ENTITY_IGNORED])
        .in_lower_case(),
    route(Identity, &[Delete], "identity/entity/name/{path}", "Delete an entity by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityDeleteByName))
        .in_lower_case(),
    route(Identity, &[Write], "identity/person", "Find a person's entity by any of their names.")
        .plan(Any, |ctx, request| person::handle(ctx, request.mounts, request.fields))
        .returns::<PersonEntity>()
        .fields(&[PersonRequest::FIELDS]),
    route(Identity, &[Write], "identity/lookup/entity", "Look up an entity by its ID, its name or an alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityLookup))
        .returns::<EntityResponse>()
        .unchecked_fields(&[IdentityLookupRequest::FIELDS]),
    route(
        Identity,
        &[Write],
        "identity/entity-alias",
        "Create an entity alias: the name of an entity at an auth mount.",
    )
    .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasCreate))
    .returns::<AliasIds>()
    .fields(&[EntityAliasRequest::FIELDS, ALIAS_IGNORED]),
    route(Identity, &[List], "identity/entity-alias/id", "List all entity aliases by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasList))
        .returns::<KeysWithInfo<ListedAlias>>(),
    route(Identity, &[Read], "identity/entity-alias/id/{id}", "Read an entity alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasRead))
        .returns::<AliasResponse>(),
    route(Identity, &[Write], "identity/entity-alias/id/{id}", "Update an entity alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasWrite))
        .returns::<AliasIds>()
        .fields(&[EntityAliasRequest::FIELDS, ALIAS_IGNORED]),
    route(Identity, &[Delete], "identity/entity-alias/id/{id}", "Delete an entity alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasDelete)),
    route(Identity, &[Write], "identity/group", "Create or update a group.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupCreate))
        .returns::<IdAndName>()
        .fields(&[GroupRequest::FIELDS, GROUP_IGNORED]),
    route(Identity, &[List], "identity/group/id", "List all groups by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupListById))
        .returns::<KeysWithInfo<ListedGroup>>(),
    route(Identity, &[List], "identity/group/name", "List all groups by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupListByName)),
    route(Identity, &[Read], "identity/group/id/{id}", "Read a group by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupReadById))
        .returns::<GroupResponse>(),
    route(Identity, &[Write], "identity/group/id/{id}", "Update a group by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupWriteById))
        .fields(&[GroupRequest::FIELDS, GROUP_IGNORED]),
    route(Identity, &[Delete], "identity/group/id/{id}", "Delete a group by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupDeleteById)),
    route(Identity, &[Read], "identity/group/name/{path}", "Read a group by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupReadByName))
        .returns::<GroupResponse>()
        .in_lower_case(),
    route(Identity, &[Write], "identity/group/name/{path}", "Create or update a group by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupWriteByName))
        .returns::<IdAndName>()
        .fields(&[GroupRequest::FIELDS, GROUP_IGNORED])
        .in_lower_case(),
    route(Identity, &[Delete], "identity/group/name/{path}", "Delete a group by name.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupDeleteByName))
        .in_lower_case(),
    route(Identity, &[Write], "identity/lookup/group", "Look up a group by its ID, its name or its alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupLookup))
        .returns::<GroupResponse>()
        .unchecked_fields(&[IdentityLookupRequest::FIELDS]),
    route(
        Identity,
        &[Write],
        "identity/group-alias",
        "Create a group alias: the name of an external group at an auth mount.",
    )
    .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasCreate))
    .returns::<AliasIds>()
    .fields(&[GroupAliasRequest::FIELDS]),
    route(Identity, &[List], "identity/group-alias/id", "List all group aliases by ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasList))
        .returns::<KeysWithInfo<ListedAlias>>(),
    route(Identity, &[Read], "identity/group-alias/id/{id}", "Read a group alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasRead))
        .returns::<AliasResponse>(),
    route(Identity, &[Write], "identity/group-alias/id/{id}", "Update a group alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasWrite))
        .returns::<AliasIds>()
        .fields(&[GroupAliasRequest::FIELDS]),
    route(Identity, &[Delete], "identity/group-alias/id/{id}", "Delete a group alias.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasDelete)),
    route(Identity, &[Write], "identity/import/entity", "Create an entity with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityImport))
        .returns::<IdAndName>()
        .unchecked_fields(&[ImportRequest::FIELDS, EntitySettings::FIELDS, ENTITY_IGNORED])
        .sudo(),
    route(Identity, &[Write], "identity/import/entity-alias", "Create an entity alias with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::EntityAliasImport))
        .returns::<Either<AliasIds, LockedOutAlias>>()
        .unchecked_fields(&[ImportRequest::FIELDS, AliasImportRequest::FIELDS])
        .sudo(),
    route(Identity, &[Write], "identity/import/group", "Create a group with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupImport))
        .returns::<IdAndName>()
        .unchecked_fields(&[ImportRequest::FIELDS, GroupSettings::FIELDS, GROUP_IGNORED])
        .sudo(),
    route(Identity, &[Write], "identity/import/group-alias", "Create a group alias with a given ID.")
        .plan(Any, |ctx, request| identity(ctx, request, I::GroupAliasImport))
        .returns::<AliasIds>()
        .unchecked_fields(&[ImportRequest::FIELDS, AliasImportRequest::FIELDS])
        .sudo(),
];

// These fields are not part of the requests' declarations, since the handlers warn of them in an answer with
// data.
const ENTITY_IGNORED: &[Field] = &[ignored("external_id scim_client_id")];
const ALIAS_IGNORED: &[Field] = &[ignored("external_id issuer")];
const GROUP_IGNORED: &[Field] = &[ignored("scim_client_id")];

fn identity(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: I) -> Result<Plan, Error> {
    let mounts = AuthMounts::of(ctx.barrier, request.mounts);
    identity::handle(ctx, kind, &mounts, mfa::forget_entity, request.captured, request.fields)
}
