//! Mounts, leases, holds, audit, alerts and access keys.

mod access_key;
mod alert;
mod audit_device;
mod audit_query;
mod hold;
mod lease;
mod mount;
mod mount_change;

pub use self::access_key::{
    AccessKeyInfo, AccessKeyRequest, AccessKeyStatus, AccessKeyToken, AccessKeyType, NewAccessKey,
};
pub use self::alert::{AlertDetails, Alerts, ListedAlert, ReceiverStatus, WebhookKey};
pub use self::audit_device::{AuditDevice, AuditDeviceRequest, AuditDeviceType, AuditDevices, AuditStream};
pub use self::audit_query::{
    AUDIT_ROWS_MAX, AuditAccess, AuditEffect, AuditFileSearch, AuditOperation, AuditProvenance,
    AuditQueryRequest, AuditQueryResponse, AuditRequestRow, AuditRows, AuditSighting, AuditSummaryRow,
    LackingNode, SearchedNode,
};
pub use self::hold::{Activation, HoldBacklog, HoldDetails, HoldResponse, HoldScope, HoldStatus};
pub use self::lease::{
    FailingResponse, FailingWork, LeaseIdRequest, LeaseIncrementRequest, LeaseInfo, LeaseRenewRequest,
    LeaseRevokeRequest, WorkKind,
};
pub use self::mount::{
    MigrationInfo, MigrationStatus, MountConfig, MountInfo, MountSettings, Mounts, RemountResponse,
    RemountStatus, ServingMount, UserLockout, VisibleMounts,
};
pub use self::mount_change::{
    ListingVisibility, MountConfigRequest, MountRequest, RemountRequest, TuneRequest, UserLockoutRequest,
};
