//! Scheduled backups.

use conclave_core::backup_schedule::api::BackupRequest as B;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

const SCHEDULE: &str = "sys/storage/raft/snapshot-auto/config/:name";

const fn backup(
    request: B,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Backup(request), operations, pattern, Scope::Replicated, summary)
}

pub(super) const ROUTES: &[Route] = &[
    backup(B::List, &[List], "sys/storage/raft/snapshot-auto/config", "List all backup schedules.")
        .with_sudo(),
    backup(B::Read, &[Read], SCHEDULE, "Read a backup schedule, without its credentials.").with_sudo(),
    backup(B::Write, &[Write], SCHEDULE, "Create or update a backup schedule.").with_sudo(),
    backup(B::Delete, &[Delete], SCHEDULE, "Delete a backup schedule, but not its backups.").with_sudo(),
    backup(
        B::Start,
        &[Write],
        "sys/storage/raft/snapshot-auto/start/:name",
        "Start a schedule's next backup now.",
    )
    .with_sudo(),
    backup(
        B::Status,
        &[Read],
        "sys/storage/raft/snapshot-auto/status/:name",
        "Read the status of a schedule's backups.",
    ),
];
