//! The tokens that members make for one environment.

use conclave_api::token::{NARROW_TOKENS_PATH, NARROW_TOKENS_REVOKE_PATH};
use conclave_kernel::Operation::{Read, Write};
use conclave_teams::project::narrow_tokens;

use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], NARROW_TOKENS_PATH, "List the narrow tokens that the caller has made.")
        .personal(&|ctx, actor, _| narrow_tokens::list(ctx, actor))
        .without_recorded_data(),
    route(
        Sys,
        &[Write],
        NARROW_TOKENS_PATH,
        "Create a token that reads one environment, or only its names, within the caller's rights.",
    )
    .personal_with_payload(&narrow_tokens::create),
    route(Sys, &[Write], NARROW_TOKENS_REVOKE_PATH, "Revoke a narrow token that the caller has made.")
        .personal_with_payload(&narrow_tokens::revoke),
];
