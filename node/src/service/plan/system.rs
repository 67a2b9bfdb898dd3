//! Decides the requests that no engine and no login method answers: those below `sys/`, `identity/` and `auth/token/`.

use conclave_access::identity::oidc::{self, OidcRequest};
use conclave_access::identity::{self, AuthMounts};
use conclave_access::mfa;
use conclave_access::policy::api::{Form, PolicyRequest};
use conclave_access::policy::{self, Permit};
use conclave_access::token::Identified;
use conclave_access::token_api::{self, TokenRequest};
use conclave_access::wrapping::{self, WrappingRequest};
use conclave_core::seal::ceremony::{self, Ceremony, Step};
use conclave_core::{alert, audit, backup_schedule, cloud_api, cors, quota};
use conclave_kernel::external_call::Halt;
use conclave_kernel::trash::Deletion;
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, Reply, mount};
use conclave_keys::tools;
use conclave_proto::log::Txn;
use serde_json::{Map, Value};

use super::super::access::requester;
use super::super::route::Action;
use super::super::{quotas, sys};
use super::Decision;
use crate::failure::Failure;
use crate::registry::{ENGINES, METHODS};

impl Decision<'_> {
    pub(super) fn token(
        &self,
        ctx: &mut Context<'_>,
        request: TokenRequest,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<Plan, Halt> {
        let token = self.call.token().map_err(|_| Error::Denied)?;
        let asked_by = token_api::Caller {
            methods: METHODS,
            identified: caller,
            token,
            path: &self.call.path,
            captured: self.route.capture(&self.call.path).unwrap_or_default(),
            mounts: table,
            certificates: self.call.certificates.as_deref(),
            responses: &self.call.results.lock().responses.clone(),
        };
        token_api::handle(ctx, request, &asked_by, body)
    }

    pub(super) fn plan(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<Plan, Failure> {
        let captured = self.route.capture(&self.call.path).unwrap_or_default();
        let deletion = || Deletion::of(&self.call.query, requester(caller, ""));
        Ok(match self.route.action {
            Action::Wrapping(request) => self.wrapping(ctx, request)?,
            Action::AuthMount(request) => {
                sys::mounts::auth(ctx, permit, table, request, captured, body, deletion)?
            }
            Action::Secrets(request) => {
                let by = (self.caller(ctx, caller, table)?, requester(caller, ""));
                sys::secrets::handle(ctx, request, by, table, captured, body)?
            }
            Action::Trash(request) => {
                let by = (self.caller(ctx, caller, table)?, requester(caller, ""));
                sys::trash::handle(ctx, request, by, table, captured, body)?
            }
            Action::LockedUsers => conclave_logins::locked_users(ctx, table, &self.call.query)?,
            Action::UnlockUser => conclave_logins::unlock_user(ctx, table, captured)?,
            Action::Policy(request, form) => self.policy(ctx, (request, form), (caller, table), body)?,
            Action::Password(request) => policy::password_api::handle(ctx, request, captured, body)?,
            Action::AuditHeader(request) => audit::handle_headers(ctx, request, captured, body)?,
            Action::Quota(request) => {
                quota::api::handle(ctx, request, captured, body, &|path| quotas::mounted(table, path))?
            }
            Action::LeaseQuota(request) => {
                quota::lease_api::handle(ctx, request, captured, body, &|path| quotas::mounted(table, path))?
            }
            Action::Backup(request) => {
                backup_schedule::api::handle(ctx, request, captured, body, self.cluster.backup.as_ref())?
            }
            Action::Alert(request) => {
                let api_path = |typed: &str| {
                    let known = ENGINES.api_path(table, Operation::Read, typed);
                    known.map_or_else(|| typed.to_owned(), |(_, path)| path)
                };
                alert::api::handle(ctx, request, captured, body, &api_path)?
            }
            Action::Hold(request) => conclave_core::hold::api::handle(ctx, ENGINES, request, table, body)?,
            Action::Doctor => sys::doctor::of_state(ctx, self.cluster, caller, table)?.into(),
            Action::Cors(request) => cors::handle(ctx, request, body)?,
            Action::CloudApi(request) => {
                cloud_api::api::handle(ctx, request, (caller, self.call.token()?), table, captured, body)?
            }
            Action::Tool(request) => tools::handle(ctx, request, captured, body)?,
            Action::Review(request) => self.review(ctx, request, caller, table, body)?,
            Action::Rights(request) => self.rights(ctx, request, caller, table, body)?,
            Action::Ceremony(step, form) => {
                let may_sudo = caller.identity.acl().may_sudo(&self.call.path);
                let caller = ceremony::Caller::Token { hash: caller.hash(), may_sudo };
                self.ceremony(ctx, step, form, caller, body)?
            }
            Action::Identity(request) => {
                let mounts = AuthMounts::of(ctx.barrier, table);
                identity::handle(ctx, request, &mounts, mfa::forget_entity, captured, body)?
            }
            Action::Mfa(request) => {
                let mounts = &AuthMounts::of(ctx.barrier, table);
                let entity_id = caller.entry.entity_id.as_str();
                mfa::handle(ctx, request, &mfa::MfaCall { mounts, entity_id, captured, body })?
            }
            Action::Oidc(request) => self.oidc(ctx, request, Some(caller), body)?,
            Action::ListMounts => mount::list(table).into(),
            Action::ReadMount => mount::read(table, captured)?.into(),
            Action::ReadMountTune => mount::read_tune(table, captured)?.into(),
            Action::RemountStatus => mount::remount_status(table, captured)?.into(),
            Action::EnableMount => conclave_core::mount::enable(ctx, ENGINES, permit, table, captured, body)?,
            Action::ImportMount => conclave_core::mount::import(ctx, ENGINES, permit, table, captured, body)?,
            Action::ImportRoleId => conclave_logins::import_role_id(ctx, table, captured, body)?,
            Action::DisableMount => {
                conclave_core::mount::disable(ctx, permit, table, captured, &deletion()?)?
            }
            Action::TuneMount => sys::mounts::tune(ctx, (permit, &caller.identity), table, captured, body)?,
            Action::Remount => conclave_core::mount::remount(ctx, permit, table, body)?,
            Action::JoinToken => sys::membership::plan_join_token(self.cluster, ctx, body)?,
            Action::AutopilotConfiguration => sys::autopilot::configuration(ctx)?.into(),
            Action::ConfigureAutopilot => sys::autopilot::configure(ctx, body)?,
            Action::Members => Reply::json(&sys::membership::members(self.cluster)).into(),
            Action::RaftConfiguration => {
                Reply::json(&sys::membership::raft_configuration(self.cluster)).into()
            }
            Action::HaStatus => Reply::json(&sys::membership::ha_status(self.cluster)).into(),
            Action::KeyStatus => Reply::json(&sys::keys::status(self.unsealed)).into(),
            Action::ReadRotateConfig => {
                Reply::json(&sys::keys::config(&sys::keys::Rotation::load(ctx)?.0)).into()
            }
            Action::WriteRotateConfig => change(sys::keys::plan_config(ctx, body)?),
            Action::RotateKeyring => change(sys::keys::plan_rotation(self.cluster, self.unsealed, ctx)?),
            Action::OpenApi => Reply::json(&*sys::openapi::DOCUMENT).into(),
            _ => return Err(Failure::Unsupported),
        })
    }

    fn policy(
        &self,
        ctx: &mut Context<'_>,
        (request, form): (PolicyRequest, Form),
        (caller, table): (&Identified, &MountTable),
        body: &Map<String, Value>,
    ) -> Result<Plan, Error> {
        let name = self.route.capture(&self.call.path).unwrap_or_default();
        let mut plan =
            policy::api::handle(ctx, request, form, name, body, &|rule| ENGINES.rule_warnings(table, rule))?;
        if request == PolicyRequest::Write {
            self.lint(ctx, (caller, table), policy::api::written(form, body), &mut plan.reply)?;
        }
        Ok(plan)
    }

    pub(super) fn ceremony(
        &self,
        ctx: &mut Context<'_>,
        step: Step,
        form: ceremony::Form,
        caller: ceremony::Caller,
        body: &Map<String, Value>,
    ) -> Result<Plan, Failure> {
        let root_key = &self.unsealed.root_key;
        let own_key = (step == Step::SealChangeInit).then(|| self.cluster.seal.key_of_file()).flatten();
        let static_key = own_key.as_ref();
        let ceremony = Ceremony { step, form, operation: self.call.operation, caller, root_key, static_key };
        Ok(ceremony::handle(ctx, &ceremony, body)?)
    }

    pub(super) fn oidc(
        &self,
        ctx: &mut Context<'_>,
        request: OidcRequest,
        caller: Option<&Identified>,
        body: &Map<String, Value>,
    ) -> Result<Plan, Failure> {
        let own = self.cluster.node(self.cluster.node_id);
        let client = self.call.headers.client.as_ref().and_then(|client| client.expose().split_once(':'));
        let asked = oidc::OidcCall {
            captured: self.route.capture(&self.call.path).unwrap_or_default(),
            body,
            address: own.as_ref().map_or("", |node| node.api_addr.trim_end_matches('/')),
            entity_id: caller.map_or("", |caller| caller.entry.entity_id.as_str()),
            logged_in_ms: caller.map_or(0, |caller| caller.entry.created_ms),
            client,
            bearer: self.call.token().ok(),
        };
        Ok(oidc::handle(ctx, request, &asked)?)
    }

    pub(super) fn wrapping(&self, ctx: &mut Context<'_>, request: WrappingRequest) -> Result<Plan, Failure> {
        let asked = self.call.query.fields();
        let body = if self.call.changes() { self.call.json()? } else { &asked };
        let own = self.call.token().unwrap_or_default();
        Ok(wrapping::handle(ctx, request, own, self.call.headers.wrap_ttl_s.is_some(), body)?)
    }
}

/// A change that is answered without content.
fn change(txn: Txn) -> Plan {
    Plan { txn, reply: Reply::no_content() }
}
