//! Mounts, leases, holds, audit, alerts and access keys.

mod access_key;
mod alert;
mod audit_device;
mod audit_query;
mod hold;
mod lease;
mod mount;
mod mount_change;

pub use self::access_key::{AccessKeyInfo, AccessKeyRequest, AccessKeyToken, NewAccessKey};
pub use self::alert::{AlertDetails, Alerts, ListedAlert, ReceiverStatus, WebhookKey};
pub use self::audit_device::{AuditDevice, AuditDeviceRequest, AuditDevices, AuditStream};
pub use self::audit_query::{
    AUDIT_ROWS_MAX, AuditAccess, AuditFileSearch, AuditProvenance, AuditQueryRequest, AuditQueryResponse,
    AuditRequestRow, AuditRows, AuditSighting, AuditSummaryRow, LackingNode, SearchedNode,
};
pub use self::hold::{Activation, HoldBacklog, HoldDetails, HoldResponse, HoldStatus};
pub use self::lease::{
    FailingResponse, FailingWork, LeaseIdRequest, LeaseIncrementRequest, LeaseInfo, LeaseRenewRequest,
    LeaseRevokeRequest,
};
pub use self::mount::{
    MigrationInfo, MountConfig, MountInfo, MountSettings, Mounts, RemountResponse, RemountStatus,
    ServingMount, UserLockout, VisibleMounts,
};
pub use self::mount_change::{
    MountConfigRequest, MountRequest, RemountRequest, TuneRequest, UserLockoutRequest,
};
