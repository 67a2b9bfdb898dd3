//! The settings of the clouds' APIs, and access keys.

use conclave_core::cloud_api::api::{self, CloudApiRequest as C, SINCE_FORMAT};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, duration, pairs, text, texts};
use conclave_kernel::{Context, Error, Plan};

use super::super::Label::Sys;
use super::super::row::Format::Since;
use super::super::row::{Route, route};
use crate::service::plan::Permitted;

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Read],
        "sys/config/cloud-apis",
        "Read the account, regions and mounts of AWS's and Azure's APIs.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::ReadSettings)),
    // It changes the ARNs of secrets, and so which policies match them.
    route(
        Sys,
        &[Write],
        "sys/config/cloud-apis",
        "Change the account, regions and mounts of AWS's and Azure's APIs.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::WriteSettings))
    .fields(&[SETTINGS])
    .sudo(),
    route(Sys, &[Write], "sys/access-keys", "Create an access key for an entity, a token role or policies.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::CreateKey))
        .fields(&[ACCESS_KEY])
        .sudo(),
    // It shows all their accessors, as `auth/token/accessors` does.
    route(Sys, &[List], "sys/access-keys", "List the access keys, with their owners.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::ListKeys))
        .sudo()
        .scanning(),
    route(Sys, &[Read], "sys/access-keys/{id}", "Read an access key, without its secret.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::ReadKey)),
    route(Sys, &[Delete], "sys/access-keys/{id}", "Revoke an access key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| cloud_api(ctx, request, C::RevokeKey)),
];

const SETTINGS: &[Field] = &[
    text("aws_account_id", "The twelve digits of the account in ARNs. Default: `123456789012`."),
    text("aws_region", "The region of `aws_mount`. Default: `us-east-1`."),
    text("aws_mount", "The KV v2 mount behind AWS's API. Default: `secret/`."),
    pairs("aws_regions", "Further regions, each with its KV v2 mount."),
    text("aws_web_identity_mount", "The login mount that checks web identities. Default: `kubernetes/`."),
    text("azure_mount", "The KV v2 mount behind Azure's API. Default: `secret/`."),
    text("azure_approle_mount", "The mount that checks Azure's client credentials. Default: `approle/`."),
];
const ACCESS_KEY: &[Field] = &[
    text("entity", "The entity that owns the key, and whose policies it has."),
    text("role", "A token role that gives the key its policies and networks."),
    texts("policies", "The key's policies, unless it has a role."),
    duration("ttl", "How long the key is valid. Default: no limit of its own."),
    texts("bound_cidrs", "The networks from which the key works, unless it has a role. Default: all."),
    text("description", "What the key is for."),
    text(
        "public_key",
        "A public key as PEM. The client then signs with its private key, and gets no secret.",
    ),
    boolean("use_own_token", "The key stands for the caller's token, with its rights and its lifetime."),
];

fn cloud_api(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: C) -> Result<Plan, Error> {
    let caller = (request.caller, request.token()?);
    api::handle(ctx, kind, caller, request.mounts, request.captured, request.fields)
}
