//! Secrets across mounts, the trash, protection from deletion, and parts of backups.

use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, Read, Write};

use super::super::{Action, Route, Scope, SecretsRequest as S, TrashRequest as T};
use super::token;

const fn secrets(
    request: S,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Secrets(request), operations, pattern, Scope::Replicated, summary).scanning()
}

const fn trash(
    request: T,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Trash(request), operations, pattern, Scope::Replicated, summary)
}

pub(super) const ROUTES: &[Route] = &[
    secrets(
        S::Search,
        &[Read],
        "sys/secrets/search",
        "Search secrets by names, field names and custom metadata.",
    ),
    secrets(S::Report, &[Read], "sys/secrets/report", "List secrets with their age and their last read."),
    secrets(
        S::FindValue,
        &[Write],
        "sys/secrets/find-value",
        "Find the secrets and versions that hold a value.",
    )
    .with_sudo(),
    secrets(
        S::Diff,
        &[Read],
        "sys/secrets/diff/*",
        "Compare two versions, secrets or folders, without values.",
    ),
    secrets(
        S::Copy,
        &[Write],
        "sys/secrets/copy/*",
        "Copy a secret or a folder, with versions and metadata.",
    ),
    secrets(
        S::Move,
        &[Write],
        "sys/secrets/move/*",
        "Move a secret or a folder, with versions and metadata.",
    ),
    trash(T::List, &[Read], "sys/trash", "List the mounts and secrets in the trash.").scanning(),
    trash(T::ReadConfig, &[Read], "sys/trash/config", "Read how long the trash keeps what is deleted."),
    trash(T::WriteConfig, &[Write], "sys/trash/config", "Set how long the trash keeps what is deleted.")
        .with_sudo(),
    trash(
        T::Restore,
        &[Write],
        "sys/trash/restore/*",
        "Restore a mount, a secret or a folder from the trash.",
    )
    .scanning(),
    trash(
        T::Purge,
        &[Write],
        "sys/trash/purge/*",
        "Delete a mount, a secret or a folder from the trash, for good.",
    )
    .scanning(),
    trash(T::ListProtected, &[Read], "sys/protected", "List the paths that are protected from deletion."),
    trash(T::Protect, &[Write], "sys/protected/*", "Protect a mount, a secret or a folder from deletion."),
    trash(T::Unprotect, &[Delete], "sys/protected/*", "End the protection of a path.").with_sudo(),
    token(
        Action::RestorePart,
        &[Write],
        "sys/storage/raft/snapshot-part/*",
        Scope::Node,
        "Restore one mount, secret or folder from a backup of this cluster.",
    )
    .taking_upload(),
];
