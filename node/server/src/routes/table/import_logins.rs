//! Logins and identities from another server's storage. Besides `sudo`, the caller needs the right to the ordinary route that does
//! the same.

use conclave_access::identity::import_batch::{self, MembershipRequest};
use conclave_access::identity::{Offboarded, OffboardedList};
use conclave_access::mfa;
use conclave_access::policy::Right;
use conclave_api::identity::LoginEnforcementRequest;
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::format::HISTORY;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_logins::CrlImport;
use conclave_proto::log::Txn;
use conclave_schema::lenient;
use conclave_system::import::{BatchRequest, BatchResponse};
use serde_json::{Map, Value};

use super::mfa::METHOD_FIELDS;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::{Identity, Sys};
use crate::pipeline::route::row::Format::Since;
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(
        Identity,
        &[Read],
        "identity/import/offboarded",
        "List the entities and logins that no import brings back.",
    )
    .plan(Since(HISTORY), |ctx, _| Ok(Reply::legacy(&Offboarded::list(ctx)?).into()))
    .returns::<OffboardedList>()
    .sudo()
    .scanning(),
    route(Identity, &[Write], "identity/import/entities", "Create or update entities with given IDs.")
        .plan(Since(HISTORY), |ctx, request| {
            batch(ctx, request, "identity/entity/id/{id}", &import_batch::entity)
        })
        .fields(&[BatchRequest::FIELDS])
        .returns::<BatchResponse>()
        .sudo()
        .scanning(),
    route(
        Identity,
        &[Write],
        "identity/import/entity-aliases",
        "Create or update entity aliases with given IDs.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        let offboarded = Offboarded::load(ctx)?;
        batch(ctx, request, "identity/entity-alias/id/{id}", &|ctx, txn, item| {
            import_batch::entity_alias(ctx, txn, item, &offboarded)
        })
    })
    .fields(&[BatchRequest::FIELDS])
    .returns::<BatchResponse>()
    .sudo()
    .scanning(),
    route(Identity, &[Write], "identity/import/groups", "Create or update groups with given IDs.")
        .plan(Since(HISTORY), |ctx, request| {
            batch(ctx, request, "identity/group/id/{id}", &import_batch::group)
        })
        .fields(&[BatchRequest::FIELDS])
        .returns::<BatchResponse>()
        .sudo()
        .scanning(),
    route(Identity, &[Write], "identity/import/group-aliases", "Create group aliases with given IDs.")
        .plan(Since(HISTORY), |ctx, request| {
            batch(ctx, request, "identity/group-alias/id/{id}", &import_batch::group_alias)
        })
        .fields(&[BatchRequest::FIELDS])
        .returns::<BatchResponse>()
        .sudo()
        .scanning(),
    route(Identity, &[Write], "identity/import/members", "Add members to groups, also to external ones.")
        .plan(Since(HISTORY), |ctx, request| batch(ctx, request, GROUP, &import_batch::membership))
        .fields(&[BatchRequest::FIELDS])
        .returns::<BatchResponse>()
        .sudo()
        .scanning(),
    route(
        Identity,
        &[Write],
        "identity/import/remove-member",
        "Remove a member from a group, also from an external one.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        require_write(ctx, request, fill(GROUP, request.fields)?)?;
        import_batch::remove_member(ctx, request.fields)
    })
    .fields(&[MembershipRequest::FIELDS])
    .sudo(),
    route(
        Identity,
        &[Write],
        "identity/import/mfa-method/{id}",
        "Create or update a TOTP method with a given ID.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        require_write(ctx, request, format!("identity/mfa/method/totp/{}", request.captured))?;
        mfa::import_method(ctx, request.captured, request.fields)
    })
    .unchecked_fields(METHOD_FIELDS)
    .sudo(),
    route(
        Identity,
        &[Write],
        "identity/import/mfa-enforcement/{id}",
        "Write a login enforcement that may name what is not here yet.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        require_write(ctx, request, format!("identity/mfa/login-enforcement/{}", request.captured))?;
        mfa::import_enforcement(ctx, request.captured, request.fields)
    })
    .unchecked_fields(&[LoginEnforcementRequest::FIELDS])
    .sudo(),
    route(
        Identity,
        &[Write],
        "identity/import/mfa-secrets",
        "Set the TOTP secrets that the devices of entities have.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        require_write(ctx, request, "identity/mfa/method/totp/admin-destroy".to_owned())?;
        batch(ctx, request, "identity/mfa/method/totp/admin-generate", &mfa::import_secret)
    })
    .fields(&[BatchRequest::FIELDS])
    .returns::<BatchResponse>()
    .sudo()
    .scanning(),
    route(Sys, &[Write], "sys/import/secret-ids", "Register secret IDs of AppRole by their HMACs.")
        .plan(Since(HISTORY), secret_ids)
        .fields(&[BatchRequest::FIELDS])
        .returns::<BatchResponse>()
        .sudo()
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/import/aws-role/{path}",
        "Write a role of an aws mount with its role_id and bound_iam_principal_id.",
    )
    .plan(Since(HISTORY), |ctx, request| {
        require_write(ctx, request, request.captured.to_owned())?;
        request.rights(ctx)?.acl().require(&Right::create(request.captured))?;
        conclave_logins::import_aws_role(ctx, request.mounts, request.captured, request.fields)
    })
    .any_fields()
    .sudo(),
    route(Sys, &[Write], "sys/import/login-crl/{path}", "Write a CRL of a cert mount by its serial numbers.")
        .plan(Since(HISTORY), |ctx, request| {
            require_write(ctx, request, request.captured.to_owned())?;
            conclave_logins::import_crl(ctx, request.mounts, request.captured, request.fields)
        })
        .fields(&[CrlImport::FIELDS])
        .sudo(),
];

const GROUP: &str = "identity/group/id/{group_id}";

type Handler<'a> = &'a dyn Fn(&mut Context<'_>, &mut Txn, &Item<'_>) -> Result<Outcome, Error>;

pub(super) fn require_write(ctx: &Context<'_>, request: &Permitted<'_>, path: String) -> Result<(), Error> {
    request.rights(ctx)?.acl().require(&Right::new(Write, path))
}

/// Replaces the `{field}` in a path by its value.
fn fill(pattern: &str, body: &Map<String, Value>) -> Result<String, Error> {
    let Some((start, rest)) = pattern.split_once('{') else { return Ok(pattern.to_owned()) };
    let (field, end) = rest.split_once('}').unwrap_or_default();
    Ok(format!("{start}{}{end}", lenient::text(body, field)?.unwrap_or_default()))
}

/// Plans a batch. Each item needs the right to write at the path `ordinary`, filled in from the item's
/// fields.
fn batch(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    ordinary: &str,
    handler: Handler<'_>,
) -> Result<Plan, Error> {
    let acl = request.rights(ctx)?.acl();
    conclave_system::import::batch(ctx, request.fields, &mut |ctx, txn, item| {
        acl.require(&Right::new(Write, fill(ordinary, item.fields)?))?;
        handler(ctx, txn, item)
    })
}

fn secret_ids(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let acl = request.rights(ctx)?.acl();
    let maker = request.author().maker();
    batch(ctx, request, "{role}/custom-secret-id", &|ctx, txn, item| {
        // Also require the right to write the role, because the secret ID's uses and lifetime may exceed what
        // the role allows today.
        acl.require(&Right::new(Write, fill("{role}", item.fields)?))?;
        conclave_logins::import_secret_id(ctx, txn, request.mounts, &maker, item)
    })
}
