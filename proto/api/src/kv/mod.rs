//! Secrets in KV mounts, the trash, and the history of objects.

mod diff;
mod fingerprints;
mod history;
mod metadata;
mod proposal;
mod search;
mod secret;
mod transfer;
mod trash;

pub use self::diff::{
    ChangedFields, ComparedSecret, RenamedField, SecretDiff, SecretDiffRequest, SecretDifference,
};
pub use self::fingerprints::{EarlierValues, FingerprintedValue, is_ignored_by_scans};
pub use self::history::{
    FieldChange, HistoryDiff, HistoryDiffRequest, HistoryPurge, HistoryRequest, HistoryRollback,
    HistoryRollbackRequest, ObjectAuthorship, ObjectHistory, ObjectVersion, VersionCause,
};
pub use self::metadata::{
    KvSettings, KvSettingsRequest, SecretMetadata, SecretMetadataRequest, VersionAuthor, VersionMetadata,
};
pub use self::proposal::{EditAction, PromotedReference, ProposedEdit, ProposedValues};
pub use self::search::{
    FindValueRequest, FolderRequest, ReferencesRequest, Referrer, SecretMatch, SecretMatches,
    SecretReferences, SecretReport, SecretReportRequest, SecretSearchRequest, SecretUsage, ValueMatch,
    ValueMatches, ValueState,
};
pub use self::secret::{
    KeyOrigins, SecretTemplates, SecretVersion, VersionState, VersionedSecret, WriteOptions,
    WriteSecretRequest,
};
pub use self::transfer::{BatchRequest, TransferBatch, TransferRequest, TransferResponse, TransferSurvey};
pub use self::trash::{
    ProtectedPaths, TrashBatch, TrashConfig, TrashConfigRequest, TrashEntry, TrashList, TrashRestoreRequest,
    TrashSelection, TrashedObject,
};
