//! Projects, invitations and requests.

mod approval;
mod change;
mod invitation;
mod project;
mod service;
mod team;

pub use self::approval::{
    AccessRequest, Approval, ApprovalDetails, ApprovalFilter, ApprovalList, ApprovalRow, DecisionRequest,
    RecordedRead, RequestedShare,
};
pub use self::change::{ChangeRequest, ChangeResult, ChangeRow, EditRequest};
pub use self::invitation::{
    AcceptedInvitation, InvitationCode, InvitationFilter, InvitationLink, InvitationSummary, Invitations,
    InviteRequest, OpenInvitation, ResetLink, ResetRequest,
};
pub use self::project::{
    ListedMember, OutgoingShare, PreviewName, PreviewRequest, ProjectDetails, ProjectEnvironment,
    ProjectGroup, ProjectList, ProjectMember, ProjectMemberRequest, ProjectPreview, ProjectQuery,
    ProjectRequest, ProjectSummary, ProposedShare, ReleaseNameRequest, RenameRequest, ShareGrounds,
    ShareRequest, SharedPaths, UnshareRequest,
};
pub use self::service::{
    AddServiceRequest, ClusterAddress, ProjectService, RetireRequest, ServiceCredential, ServiceCredentials,
    ServiceEnvironment, ServiceInstruction, ServiceSecretRequest, ServiceSetup,
};
pub use self::team::{
    Membership, Memberships, ProjectTeam, TeamDetails, TeamList, TeamMember, TeamRequest, TeamRole,
};
