//! `sys/secrets/copy` and `move`.

use conclave_schema::{Deferred, Request, Response};

/// The fields of requests that can change a whole folder, which takes several batches.
#[derive(Request)]
#[api(client)]
pub struct BatchRequest {
    /// Include all secrets below the path.
    #[api(default = false)]
    pub recursive: bool,
    /// Report what would be done, and change nothing.
    #[api(default = false.into())]
    pub dry_run: Deferred<bool>,
    /// For the next batch: the value of `next` in the previous answer.
    pub after: Deferred<Option<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct TransferRequest {
    /// The new path, with its mount.
    #[api(required)]
    pub to: String,
    /// For a copy: a secret that exists gets the source's current value as a new version.
    pub overwrite: bool,
    /// With `recursive`: leave out the secret that has the folder's own name.
    #[api(default = false)]
    pub folder_only: bool,
    #[api(flatten)]
    pub batch: BatchRequest,
}

#[derive(Response)]
pub struct TransferResponse {
    pub to: String,
    /// What the whole transfer would do. Only in the response to the first batch.
    #[api(flatten)]
    pub survey: Option<TransferSurvey>,
    /// What this batch has done. Absent in a dry run.
    #[api(flatten)]
    pub batch: Option<TransferBatch>,
}

/// What a transfer would do.
#[derive(Default, Response)]
pub struct TransferSurvey {
    /// The number of secrets to write.
    pub total: u64,
    /// The number of their versions that are not destroyed.
    pub versions: u64,
    /// The number of secrets that the target has already, with the same versions, labels and settings.
    pub unchanged: u64,
    /// The new paths of the first secrets to write.
    pub paths: Vec<String>,
    /// For a restore: describes the first secrets that have values which were destroyed or purged after the backup.
    #[api(skip)]
    pub erased: Vec<String>,
    /// Warnings about what is not transferred.
    #[api(skip)]
    pub warnings: Vec<String>,
}

#[derive(Default, Response)]
pub struct TransferBatch {
    /// The number of secrets that this batch has written.
    pub written: u64,
    /// The value of `after` for the next batch; null after the last.
    pub next: Option<String>,
}
