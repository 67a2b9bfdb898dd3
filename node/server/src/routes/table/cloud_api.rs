//! The settings of the clouds' APIs, and access keys.

use conclave_api::system::{AccessKeyInfo, AccessKeyRequest, NewAccessKey};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Plan};
use conclave_schema::list::KeysWithInfo;
use conclave_system::cloud_api::api::{self, CloudApiRequest as C, SINCE_FORMAT};

use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::Since;
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Read],
        "sys/config/cloud-apis",
        "Read the account, regions and mounts of AWS's and Azure's APIs.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::ReadSettings))
    .returns::<CloudApis>(),
    // This needs `sudo`, because it changes the ARNs of secrets, and so which policies match them.
    route(
        Sys,
        &[Write],
        "sys/config/cloud-apis",
        "Change the account, regions and mounts of AWS's and Azure's APIs.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::WriteSettings))
    .fields(&[CloudApis::FIELDS])
    .sudo(),
    route(Sys, &[Write], "sys/access-keys", "Create an access key for an entity, a token role or policies.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::CreateKey))
        .fields(&[AccessKeyRequest::FIELDS])
        .returns::<NewAccessKey>()
        .sudo(),
    // This needs `sudo`, because it shows the accessors of all keys, as `auth/token/accessors` does.
    route(Sys, &[List], "sys/access-keys", "List the access keys, with their owners.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::ListKeys))
        .returns::<KeysWithInfo<AccessKeyInfo>>()
        .sudo()
        .scanning(),
    route(Sys, &[Read], "sys/access-keys/{id}", "Read an access key, without its secret.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::ReadKey))
        .returns::<AccessKeyInfo>(),
    route(Sys, &[Delete], "sys/access-keys/{id}", "Revoke an access key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::RevokeKey)),
];

fn cloud_api(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: C) -> Result<Plan, Error> {
    let caller = (request.caller, request.token()?);
    api::handle(ctx, kind, caller, request.mounts, request.captured, request.fields)
}
