//! Projects, invitations and requests.

mod activity;
mod approval;
mod change;
mod environment;
mod invitation;
mod leak;
mod project;
mod service;
mod sync;
mod team;

pub use self::activity::{ActivityAction, ActivityEntry, ActivityKind, ActivityQuery, ProjectActivity};
pub use self::approval::{
    AccessRequest, Approval, ApprovalDetails, ApprovalFilter, ApprovalKind, ApprovalList, ApprovalRow,
    ApprovalState, DecisionRequest, RecordedRead, RequestedShare,
};
pub use self::change::{
    ChangeHarm, ChangeOutcome, ChangeRequest, ChangeResult, ChangeRow, DryRunEffects, EditRequest,
    EnvironmentChange, KeyChange, PlannedReading, WARNING_LEFT_ALONE,
};
pub use self::environment::{
    ENVIRONMENT_PATH, EnvironmentQuery, ResolvedEnvironment, ResolvedPart, ResolvedSecret, SECRET_DEFAULT,
    SECRET_ITSELF,
};
pub use self::invitation::{
    AcceptedInvitation, InvitationCode, InvitationFilter, InvitationLink, InvitationState, InvitationSummary,
    Invitations, InviteRequest, OpenInvitation, ResetLink, ResetRequest,
};
pub use self::leak::{LeakedValue, LeakedValueRequest, ReaderKind, ValueReader, WithdrawnLeak};
pub use self::project::{
    EmergencyRule, GroupRole, ListedMember, OutgoingShare, PreviewName, PreviewRequest, ProjectDetails,
    ProjectEnvironment, ProjectGroup, ProjectList, ProjectMember, ProjectMemberRequest, ProjectMode,
    ProjectPreview, ProjectQuery, ProjectRequest, ProjectSummary, ProposedShare, ReleaseNameRequest,
    RenameRequest, Role, RoleOptions, ShareGrounds, ShareRequest, SharedPaths, UnshareRequest,
};
pub use self::service::{
    AddServiceRequest, ClusterAddress, CredentialState, ProjectService, RetireRequest, ServiceCredential,
    ServiceCredentials, ServiceEnvironment, ServiceInstruction, ServiceMethod, ServiceSecretRequest,
    ServiceSetup,
};
pub use self::sync::{
    AddedSync, SyncList, SyncPlan, SyncPlatform, SyncRequest, SyncRunRequest, SyncState, SyncStatus,
};
pub use self::team::{
    Membership, Memberships, ProjectTeam, TeamDetails, TeamList, TeamMember, TeamMode, TeamRequest, TeamRole,
};
