//! The route table: every path of the API as data, with the authorization that it needs, the kind of body
//! that it accepts, where it runs, whether it works on a sealed node, and whether it is audited. Code that
//! needs any of that asks the table.
//!
//! A path that is neither here nor below a mount does not exist. The tests walk the table.

mod fields;
mod table;

use std::collections::HashMap;
use std::sync::LazyLock;

use conclave_access::identity::IdentityRequest;
use conclave_access::identity::oidc::OidcRequest;
use conclave_access::mfa::MfaRequest;
use conclave_access::policy::api::{Form, PolicyRequest};
use conclave_access::policy::password_api::PasswordRequest;
use conclave_access::review::ReviewRequest;
use conclave_access::rights::RightsRequest;
use conclave_access::token_api::TokenRequest;
use conclave_access::wrapping::WrappingRequest;
use conclave_core::alert::api::AlertRequest;
use conclave_core::audit::HeaderRequest;
use conclave_core::backup_schedule::api::BackupRequest;
use conclave_core::cloud_api::api::CloudApiRequest;
use conclave_core::cors::CorsRequest;
use conclave_core::hold::api::HoldRequest;
use conclave_core::lease::LeaseRequest;
use conclave_core::quota::api::QuotaRequest;
use conclave_core::quota::lease_api::LeaseQuotaRequest;
use conclave_core::seal::ceremony::{self, Step};
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_keys::tools::ToolRequest;

pub use self::table::routes;
use self::table::token;
use crate::failure::Failure;

/// What a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    Health,
    Leader,
    SealStatus,
    Unseal,
    CheckShare,
    Seal,
    Seals(SealsRequest),
    InitStatus,
    Init,
    JoinCluster,
    AdmitNode,
    Challenge,
    Handshake,
    AdmitBySeal,
    RootChallenge,
    RootRecovery,
    BarredNames,
    ClusterAddress,
    JoinToken,
    Members,
    Leave,
    StepDown,
    HaStatus,
    KeyStatus,
    RotateKeyring,
    ReadRotateConfig,
    WriteRotateConfig,
    ListMounts,
    ReadMount,
    EnableMount,
    ImportMount,
    ImportRoleId,
    DisableMount,
    ReadMountTune,
    TuneMount,
    Remount,
    RemountStatus,
    VisibleMounts,
    VisibleMount,
    RaftConfiguration,
    RemovePeer,
    AutopilotState,
    AutopilotConfiguration,
    ConfigureAutopilot,
    SaveSnapshot,
    RestoreSnapshot,
    RestorePart,
    Secrets(SecretsRequest),
    Trash(TrashRequest),
    Backup(BackupRequest),
    Hold(HoldRequest),
    Cors(CorsRequest),
    CloudApi(CloudApiRequest),
    HostInfo,
    Monitor,
    ConfigState,
    InFlight,
    ReplicationStatus,
    Doctor,
    Subscribe,
    Metrics,
    OpenApi,
    PathHelp,
    Tool(ToolRequest),
    Token(TokenRequest),
    Policy(PolicyRequest, Form),
    Rights(RightsRequest),
    Review(ReviewRequest),
    Password(PasswordRequest),
    Ceremony(Step, ceremony::Form),
    Wrapping(WrappingRequest),
    AuthMount(AuthMountRequest),
    LockedUsers,
    UnlockUser,
    /// Below an auth mount: its method decides, also whether it is a login, which needs no token.
    Auth,
    Quota(QuotaRequest),
    LeaseQuota(LeaseQuotaRequest),
    Lease(LeaseRequest),
    Identity(IdentityRequest),
    Mfa(MfaRequest),
    Oidc(OidcRequest),
    /// Completes a login that waits for another factor.
    MfaValidate,
    ListAudit,
    EnableAudit,
    DisableAudit,
    AuditHash,
    AuditAnchors,
    AuditQuery,
    AuditHeader(HeaderRequest),
    Alert(AlertRequest),
    /// Below a mount: the engine decides.
    Secret,
}

/// The requests about auth mounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AuthMountRequest {
    List,
    Read,
    ReadTune,
    Enable,
    Disable,
    Tune,
}

/// The requests about secrets in all key-value mounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SecretsRequest {
    Search,
    Report,
    FindValue,
    Diff,
    Copy,
    Move,
}

/// The requests about automatic seals that the nodes must try first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SealsRequest {
    List,
    Add,
    Remove,
}

/// The requests about the trash, and about protection from deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TrashRequest {
    List,
    ReadConfig,
    WriteConfig,
    Restore,
    Purge,
    ListProtected,
    Protect,
    Unprotect,
}

/// Where a request is decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// By this node, about itself.
    Node,
    /// From the replicated state, at whichever node was asked.
    Replicated,
    /// By the leader.
    Leader,
}

/// The kind of a request's body, and so the limit of its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    /// Fields, read before anything is decided. Their size and the time to send them are limited, and they
    /// count towards the memory for bodies.
    Fields,
    /// More than fits in memory: the handler reads it, after the client has been authorized.
    Upload,
}

/// One row of the table.
#[derive(Debug)]
pub struct Route {
    pub action: Action,
    operations: &'static [Operation],
    /// `*` stands for one or more segments, `:id` at the end for one.
    pattern: &'static str,
    /// Bytes of the pattern before its wildcard.
    fixed_bytes: usize,
    /// Needs no token. For all other routes, policies must grant the capability that the operation needs.
    pub open: bool,
    /// Policies must grant `sudo` as well: where OpenBao requires it, and for all that adds or removes a
    /// node.
    pub sudo: bool,
    pub sends: Sent,
    /// The text that the wildcard matches is converted to lower case.
    pub lower_case: bool,
    /// Works while the node is sealed.
    pub when_sealed: bool,
    /// Requests are written to the audit log. Polls of a node's state need no token and would only fill the
    /// log.
    pub recorded: bool,
    /// Reads very many records: it is decided apart from the threads that answer, on a view that does not change.
    pub scans: bool,
    pub scope: Scope,
    /// One line for the API's description and for `?help=1`.
    pub summary: &'static str,
}

/// The fixed part of `auth/`; all other paths in it are below a mount.
const TOKEN_PATHS: &str = "auth/token";

const AUTH: Route =
    token(Action::Auth, &[Read, Write, Delete, List, Scan], "*", Scope::Replicated, "Below an auth mount.");

const SECRET: Route = token(
    Action::Secret,
    &[Read, Write, Patch, Delete, List, Scan],
    "*",
    Scope::Replicated,
    "Below a mount.",
);

/// Finds the route of a canonical path. Below `sys/`, `auth/token/` and `identity/` only the table's paths exist.
pub fn find(operation: Operation, path: &str) -> Result<&'static Route, Failure> {
    if !is_reserved(path) {
        return Ok(&SECRET);
    }
    let path = path.trim_end_matches('/');
    let mut known = false;
    for route in beside(path).filter(|route| route.matches(path)) {
        if route.operations.contains(&operation) {
            return Ok(route);
        }
        known = true;
    }
    if is_below_auth_mount(path) {
        return if AUTH.operations.contains(&operation) { Ok(&AUTH) } else { Err(Failure::Unsupported) };
    }
    Err(if known { Failure::Unsupported } else { Failure::NoRoute { path: path.to_owned() } })
}

/// Whether a request may send more than fits in memory.
pub fn takes_upload(operation: Operation, path: &str) -> bool {
    let takes_it = |route: &Route| {
        route.sends == Sent::Upload && route.operations.contains(&operation) && route.matches(path)
    };
    is_reserved(path) && beside(path).any(takes_it)
}

/// The routes that begin with the same two segments: no other can match, since no pattern has a wildcard there.
fn beside(path: &str) -> impl Iterator<Item = &'static Route> {
    static BY_BEGINNING: LazyLock<HashMap<&str, Vec<&Route>>> = LazyLock::new(|| {
        let mut by_beginning = HashMap::<_, Vec<_>>::new();
        for route in routes() {
            by_beginning.entry(beginning(route.pattern)).or_default().push(route);
        }
        by_beginning
    });
    BY_BEGINNING.get(beginning(path)).into_iter().flatten().copied()
}

fn beginning(path: &str) -> &str {
    path.match_indices('/').nth(1).map_or(path, |(end, _)| &path[..end])
}

fn is_reserved(path: &str) -> bool {
    matches!(path.split('/').next(), Some("sys" | "auth" | "identity"))
}

fn is_below_auth_mount(path: &str) -> bool {
    let rest = path.strip_prefix(TOKEN_PATHS).map(|rest| rest.is_empty() || rest.starts_with('/'));
    path.starts_with("auth/") && rest != Some(true)
}

impl Route {
    /// Whether a write depends on all records below a path. A transaction cannot require that no further
    /// record was added there, so the state on which it is planned is confirmed with a read index first.
    pub fn depends_on_key_range(&self) -> bool {
        self.scans || self.revokes_by_prefix()
    }

    pub fn revokes_by_prefix(&self) -> bool {
        matches!(self.action, Action::Lease(LeaseRequest::RevokePrefix | LeaseRequest::RevokeForce))
    }

    /// Whether writing a new record needs the capability `create` instead of `update`.
    pub fn distinguishes_create(&self) -> bool {
        matches!(self.action, Action::Secret | Action::Auth | Action::Token(TokenRequest::RoleWrite))
    }

    /// Whether it lists the members, which operators need when most nodes are lost. A disconnected node
    /// answers it from its own state, marked as stale, even to clients that have not asked for stale reads.
    pub fn lists_members(&self) -> bool {
        matches!(self.action, Action::Members | Action::HaStatus | Action::RaftConfiguration)
    }

    pub fn changes_members(&self) -> bool {
        matches!(self.action, Action::RemovePeer | Action::StepDown | Action::AdmitNode)
    }

    /// Whether it is a read in all but its method, so that a caller can accept a stale answer.
    pub fn only_reads(&self) -> bool {
        self.action == Action::Rights(RightsRequest::CapabilitiesSelf)
    }

    pub fn operations(&self) -> &'static [Operation] {
        self.operations
    }

    /// The pattern with its variable part in braces, as the API's description has it.
    pub fn template(&self) -> String {
        let part = |part: &str| match part.strip_prefix(':') {
            Some(name) => format!("{{{name}}}"),
            None if part == "*" => "{path}".to_owned(),
            None => part.to_owned(),
        };
        self.pattern.split('/').map(part).collect::<Vec<_>>().join("/")
    }

    fn matches(&self, path: &str) -> bool {
        self.capture(path).is_some()
    }

    /// The part of `path` that the pattern's wildcard matches; empty when it has none.
    pub fn capture<'p>(&self, path: &'p str) -> Option<&'p str> {
        let (fixed, variable) = self.pattern.split_at(self.fixed_bytes);
        let captured = path.trim_end_matches('/').strip_prefix(fixed)?;
        let Some(after) = variable.get(1..) else { return captured.is_empty().then_some("") };
        let one_segment = variable.starts_with(':');
        let captured = if one_segment { captured } else { captured.strip_suffix(after)? };
        let fits = !captured.is_empty() && (!one_segment || !captured.contains('/'));
        fits.then_some(captured)
    }
}

#[cfg(test)]
mod tests {
    use conclave_kernel::backend::endpoint::example;

    use super::*;

    fn action(operation: Operation, path: &str) -> Result<Action, u16> {
        find(operation, path).map(|route| route.action).map_err(|failure| failure.status())
    }

    #[test]
    fn each_path_finds_its_action() {
        assert_eq!(action(Read, "sys/mounts"), Ok(Action::ListMounts));
        assert_eq!(action(Read, "sys/mounts/a/b"), Ok(Action::ReadMount));
        assert_eq!(action(Read, "sys/mounts/a/b/tune"), Ok(Action::ReadMountTune));
        assert_eq!(action(Write, "sys/mounts/tune"), Ok(Action::EnableMount));
        assert_eq!(action(Read, "sys/internal/ui/mounts/secret/x"), Ok(Action::VisibleMount));
        assert_eq!(action(Read, "sys/remount/status/1-2"), Ok(Action::RemountStatus));
        let entity = Action::Identity(IdentityRequest::EntityReadByName);
        assert_eq!(action(Read, "identity/entity/name/a/b"), Ok(entity));
        assert_eq!(action(Write, "auth/token/create/ci"), Ok(Action::Token(TokenRequest::CreateByRole)));
        assert_eq!(action(Read, "secret/data/x"), Ok(Action::Secret));
        assert_eq!(action(Write, "auth/approle/login"), Ok(Action::Auth));
        assert_eq!(action(List, "auth/tokens/users/"), Ok(Action::Auth));
        assert_eq!(action(Read, "sys/auth/a/b/tune"), Ok(Action::AuthMount(AuthMountRequest::ReadTune)));
        assert_eq!(action(List, "secret/metadata/"), Ok(Action::Secret));
        assert_eq!(action(List, "sys/leases/lookup/"), Ok(Action::Lease(LeaseRequest::List)));
        assert_eq!(action(Write, "sys/leases/revoke/a/b"), Ok(Action::Lease(LeaseRequest::Revoke)));
        assert_eq!(action(Write, "sys/leases/lookup/a"), Err(405));
    }

    #[test]
    fn what_is_not_in_the_table_does_not_exist() {
        assert_eq!(action(Read, "sys/nothing"), Err(404));
        assert_eq!(action(Read, "sys/raw/x"), Err(404));
        // The old names of the paths below `sys/leases`, whose checks were forgotten elsewhere (CVE-2026-45808).
        for path in [
            "sys/renew",
            "sys/renew/x",
            "sys/revoke",
            "sys/revoke/x",
            "sys/revoke-prefix/x",
            "sys/revoke-force/x",
        ] {
            assert_eq!(action(Write, path), Err(404), "{path}");
        }
        assert_eq!(action(Write, "auth/token/nothing"), Err(404));
        assert_eq!(action(Write, "auth"), Err(404));
        assert_eq!(action(Write, "auth/token"), Err(404));
        assert_eq!(action(Patch, "auth/approle/login"), Err(405));
        assert_eq!(action(Read, "identity"), Err(404));
        assert_eq!(action(Read, "identity/oidc/nothing"), Err(404));
        assert_eq!(action(Read, "identity/entity/id/a/b"), Err(404));
        assert_eq!(action(Delete, "sys/health"), Err(405));
        assert_eq!(action(Read, "sys/remount/status/1/2"), Err(404));
    }

    #[test]
    fn only_these_actions_need_no_token() {
        let mut open: Vec<_> =
            routes().filter(|route| route.open).map(|route| format!("{:?}", route.action)).collect();
        open.sort();
        assert_eq!(
            open,
            [
                "AdmitBySeal",
                "AdmitNode",
                "Challenge",
                "CheckShare",
                "ClusterAddress",
                "Handshake",
                "Health",
                "Init",
                "InitStatus",
                "JoinCluster",
                "Leader",
                "MfaValidate",
                "Oidc(AuthorizeCheck)",
                "Oidc(Discovery)",
                "Oidc(Exchange)",
                "Oidc(Keys)",
                "Oidc(ProviderDiscovery)",
                "Oidc(ProviderKeys)",
                "Oidc(UserInfo)",
                "RootChallenge",
                "RootRecovery",
                "SealStatus",
                "Unseal",
                "VisibleMounts",
                "Wrapping(Lookup)"
            ]
        );
    }

    #[test]
    fn only_these_actions_need_sudo() {
        let mut protected: Vec<_> =
            routes().filter(|route| route.sudo).map(|route| format!("{:?}", route.action)).collect();
        protected.sort();
        protected.dedup();
        assert_eq!(
            protected,
            [
                "Alert(Read)",
                "Alert(RuleDelete)",
                "Alert(RuleList)",
                "Alert(RuleRead)",
                "Alert(RuleWrite)",
                "Alert(SilenceDelete)",
                "Alert(SilenceList)",
                "Alert(SilenceRead)",
                "Alert(SilenceWrite)",
                "Alert(WebhookDelete)",
                "Alert(WebhookRead)",
                "Alert(WebhookWrite)",
                "AuditAnchors",
                "AuditHeader(Delete)",
                "AuditHeader(List)",
                "AuditHeader(Read)",
                "AuditHeader(Write)",
                "AuditQuery",
                "AuthMount(Disable)",
                "AuthMount(Enable)",
                "AuthMount(Read)",
                "AuthMount(ReadTune)",
                "AuthMount(Tune)",
                "Backup(Delete)",
                "Backup(List)",
                "Backup(Read)",
                "Backup(Start)",
                "Backup(Write)",
                "BarredNames",
                "CloudApi(CreateKey)",
                "CloudApi(ListKeys)",
                "CloudApi(WriteSettings)",
                "Cors(Delete)",
                "Cors(Read)",
                "Cors(Write)",
                "DisableAudit",
                "Doctor",
                "EnableAudit",
                "Hold(Activate)",
                "Hold(Write)",
                "Identity(EntityAliasImport)",
                "Identity(EntityImport)",
                "Identity(GroupAliasImport)",
                "Identity(GroupImport)",
                "ImportMount",
                "ImportRoleId",
                "JoinToken",
                "Lease(Failing)",
                "Lease(Irrevocable)",
                "Lease(List)",
                "Lease(RevokeForce)",
                "Lease(RevokePrefix)",
                "Leave",
                "ListAudit",
                "Monitor",
                "Oidc(ClientImport)",
                "Remount",
                "RemovePeer",
                "Review(Offboard)",
                "Review(RevokeTokens)",
                "Review(SearchTokens)",
                "RotateKeyring",
                "Seal",
                "Seals(Add)",
                "Seals(List)",
                "Seals(Remove)",
                "Secrets(FindValue)",
                "StepDown",
                "Token(Accessors)",
                "Token(RevokeOrphan)",
                "Trash(Unprotect)",
                "Trash(WriteConfig)"
            ]
        );
    }

    #[test]
    fn a_sealed_node_answers_only_about_itself_and_without_a_token() {
        let mut answered: Vec<_> =
            routes().filter(|route| route.when_sealed).map(|route| format!("{:?}", route.action)).collect();
        answered.sort();
        let expected = [
            "AdmitBySeal",
            "Challenge",
            "CheckShare",
            "ClusterAddress",
            "Handshake",
            "Health",
            "Init",
            "InitStatus",
            "JoinCluster",
            "Leader",
            "RootChallenge",
            "RootRecovery",
            "SealStatus",
            "Unseal",
        ];
        assert_eq!(answered, expected);
        assert!(
            routes().filter(|route| route.when_sealed).all(|route| route.open && route.scope == Scope::Node)
        );
    }

    #[test]
    fn only_polls_of_a_nodes_state_leave_no_record() {
        let unrecorded: Vec<_> =
            routes().filter(|route| !route.recorded).map(|route| (route.action, route.open)).collect();
        let polled = [
            Action::Health,
            Action::Leader,
            Action::SealStatus,
            Action::InitStatus,
            Action::ClusterAddress,
            Action::Challenge,
            Action::Handshake,
        ];
        assert_eq!(unrecorded, polled.map(|action| (action, true)));
    }

    #[test]
    fn only_a_backup_is_sent_without_the_bounds_of_other_bodies() {
        let uploads: Vec<_> =
            routes().filter(|route| route.sends == Sent::Upload).map(|route| route.action).collect();
        assert_eq!(uploads, [Action::RestoreSnapshot, Action::RestoreSnapshot, Action::RestorePart]);
        let path = "sys/storage/raft/snapshot";
        assert!(takes_upload(Write, path) && !takes_upload(Read, path) && !takes_upload(Write, "sys/seal"));
    }

    #[test]
    fn every_route_finds_itself() {
        for route in routes() {
            let path = example(&route.template());
            for operation in route.operations {
                assert_eq!(action(*operation, &path), Ok(route.action), "{path}");
            }
        }
    }
}
