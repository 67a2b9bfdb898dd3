//! Backups: downloads, restores and schedules.

use conclave_core::backup_schedule::api::{self, BackupRequest as B};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, choice, duration, ignored, integer, secret, text};
use conclave_kernel::{Context, Error, Plan};

use super::super::Label::Sys;
use super::super::row::Format::Any;
use super::super::row::{Route, route};
use crate::service::plan::Permitted;
use crate::service::sys::snapshot::{self, Variant};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/storage/raft/snapshot", "Download a backup.")
        .local(|service, cluster, _, _| Box::pin(snapshot::save(service, cluster)))
        .raw_answer(),
    route(Sys, &[Write], "sys/storage/raft/snapshot", "Restore a backup.")
        .local(|service, cluster, call, _| {
            Box::pin(snapshot::restore(service, cluster, call, Variant::Plain))
        })
        .upload()
        .parameters(&[RESTORE, REPORT]),
    route(Sys, &[Write], "sys/storage/raft/snapshot-force", "Restore a backup.")
        .local(|service, cluster, call, _| {
            Box::pin(snapshot::restore(service, cluster, call, Variant::Forced))
        })
        .upload()
        .parameters(&[RESTORE, REPORT]),
    route(Sys, &[Write], "sys/storage/raft/snapshot-dry-run", "Report what restoring a backup would do.")
        .local(|service, cluster, call, _| {
            Box::pin(snapshot::restore(service, cluster, call, Variant::DryRun))
        })
        .upload()
        .parameters(&[&[EXACT, boolean("force", "Also accept a backup with other keys.")]]),
    route(Sys, &[Read], UNDO, "Read until when the last restore can be undone.")
        .reply(|ctx, _| snapshot::read_kept_state(ctx)),
    route(Sys, &[Write], UNDO, "Bring back the state that the last restore replaced.")
        .local(|_, cluster, call, _| Box::pin(snapshot::undo(cluster, call)))
        .fields(&[RESTORE]),
    route(Sys, &[Delete], UNDO, "Delete the state that the last restore replaced.")
        .plan(Any, |ctx, _| snapshot::drop_kept_state(ctx))
        .sudo(),
    route(Sys, &[List], "sys/storage/raft/snapshot-auto/config", "List all backup schedules.")
        .plan(Any, |ctx, request| schedule(ctx, request, B::List))
        .sudo(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Read a backup schedule, without its credentials.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Read))
    .sudo(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Create or update a backup schedule.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Write))
    .unchecked_fields(&[SCHEDULE])
    .sudo(),
    route(
        Sys,
        &[Delete],
        "sys/storage/raft/snapshot-auto/config/{name}",
        "Delete a backup schedule, but not its backups.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Delete))
    .sudo(),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-auto/start/{name}",
        "Start a schedule's next backup now.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Start))
    .no_fields()
    .sudo(),
    route(
        Sys,
        &[Read],
        "sys/storage/raft/snapshot-auto/status/{name}",
        "Read the status of a schedule's backups.",
    )
    .plan(Any, |ctx, request| schedule(ctx, request, B::Status)),
    route(
        Sys,
        &[Write],
        "sys/storage/raft/snapshot-part/{path}",
        "Restore one mount, secret, folder or object from a backup of this cluster.",
    )
    .local(|service, cluster, call, path| Box::pin(snapshot::restore_part(service, cluster, call, path)))
    .upload()
    .parameters(&[PART]),
];

const UNDO: &str = "sys/storage/raft/snapshot-undo";
const EXACT: Field = boolean("exact", "Also bring back what was revoked since, and remove newer keys.");
const RESTORE: &[Field] = &[EXACT, boolean("dry_run", "Report what would happen, and change nothing.")];
const REPORT: &[Field] =
    &[boolean("report", "Answer with what was kept, removed and left revoked, instead of 204.")];
const PART: &[Field] = &[
    text("path", "The mount, secret, folder or object in the backup."),
    text("to", "Where to restore it. Default: at the same path."),
    boolean("dry_run", "Report what would be restored, and change nothing."),
    boolean("exact", "For a purged mount: also bring back credentials that may have been revoked."),
];
const SCHEDULE: &[Field] = &[
    duration("interval", "The time between two backups. A new schedule needs it."),
    integer("retain", "The number of backups to keep. Default: 1."),
    choice("storage_type", "local aws-s3", "Where backups go. A new schedule needs it."),
    text("path_prefix", "The folder on the nodes, or the prefix of the keys in the bucket."),
    text("file_prefix", "How the names of the files begin. Default: `vault-snapshot`."),
    integer("local_max_space", "The most bytes that local backups may take. Default: no limit."),
    text("aws_s3_bucket", "The name of the bucket."),
    text("aws_s3_region", "The bucket's region. Default with an endpoint: `us-east-1`."),
    text("aws_s3_endpoint", "The address of an S3-compatible store, instead of AWS."),
    boolean("aws_s3_disable_tls", "Reach the store over plain HTTP."),
    boolean("aws_s3_force_path_style", "Name the bucket in the URL's path, not in its host."),
    boolean("aws_s3_server_side_encryption", "Have the store encrypt the files with its own key too."),
    boolean("aws_s3_enable_kms", "Have the store encrypt the files with a KMS key too."),
    text("aws_s3_kms_key", "That KMS key. Default: the store's."),
    text("aws_s3_ca_certificate", "The CAs to trust for the store, as PEM."),
    text("aws_access_key_id", "The ID of an access key. Default: the node's own credentials."),
    secret("aws_secret_access_key", "The secret of that access key."),
    secret("aws_session_token", "The session token, if the key is a temporary one."),
    ignored("autoload_enabled"),
];

fn schedule(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: B) -> Result<Plan, Error> {
    api::handle(ctx, kind, request.captured, request.fields, request.decision.cluster.backup.as_ref())
}
