//! `identity/mfa/*`: requests about MFA methods, secrets and enforcements.

use conclave_api::identity::{TotpAdminRequest, TotpMethodId};
use conclave_kernel::{Context, Error, Plan};
use serde_json::{Map, Value};

use super::{enforcement, method, secret};
use crate::identity::AuthMounts;

/// The requests. The ID or name is part of the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MfaRequest {
    MethodList,
    MethodRead,
    TotpList,
    TotpRead,
    TotpCreate,
    TotpWrite,
    TotpDelete,
    Generate,
    AdminGenerate,
    AdminDestroy,
    EnforcementList,
    EnforcementRead,
    EnforcementWrite,
    EnforcementDelete,
}

/// The caller, and the request.
pub struct MfaCall<'a> {
    pub mounts: &'a AuthMounts,
    /// The caller's entity; empty: the caller has none.
    pub entity_id: &'a str,
    /// The ID or name in the path.
    pub captured: &'a str,
    pub body: &'a Map<String, Value>,
}

/// Handles a request. The caller must already be permitted to make it.
pub fn handle(ctx: &mut Context<'_>, request: MfaRequest, asked: &MfaCall<'_>) -> Result<Plan, Error> {
    use MfaRequest as R;
    let MfaCall { mounts, captured, body, .. } = *asked;
    match request {
        // TOTP is the only type of methods.
        R::MethodList | R::TotpList => method::list(ctx),
        R::MethodRead | R::TotpRead => method::read(ctx, captured),
        R::TotpCreate => method::write(ctx, None, body),
        R::TotpWrite => method::write(ctx, Some(captured), body),
        R::TotpDelete => method::delete(ctx, captured),
        R::Generate => secret::generate(ctx, &TotpMethodId::parse(body)?.method_id, asked.entity_id, body),
        R::AdminGenerate => {
            let TotpAdminRequest { method, entity_id } = TotpAdminRequest::parse(body)?;
            secret::generate(ctx, &method.method_id, &entity_id, body)
        }
        R::AdminDestroy => secret::destroy(ctx, body),
        R::EnforcementList => enforcement::list(ctx),
        R::EnforcementRead => enforcement::read(ctx, captured),
        R::EnforcementWrite => enforcement::write(ctx, mounts, asked.entity_id, captured, body),
        R::EnforcementDelete => enforcement::delete(ctx, captured),
    }
}
