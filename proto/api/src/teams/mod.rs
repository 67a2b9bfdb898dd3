//! Projects, invitations and requests.

mod approval;
mod change;
mod invitation;
mod project;
mod service;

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
    ListedMember, OutgoingShare, ProjectDetails, ProjectEnvironment, ProjectGroup, ProjectList,
    ProjectMember, ProjectMemberRequest, ProjectRequest, ProjectSummary, ProposedShare, ShareGrounds,
    ShareRequest, SharedPaths, UnshareRequest,
};
pub use self::service::{
    AddServiceRequest, ClusterAddress, ProjectService, ServiceEnvironment, ServiceInstruction,
    ServiceSecretRequest, ServiceSetup,
};
