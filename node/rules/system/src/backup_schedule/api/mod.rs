//! `sys/storage/raft/snapshot-auto`: Vault Enterprise's API, which OpenBao does not have.
//!
//! A later write changes only the fields that it names, and starts a backup if it changes any.

use conclave_api::cluster::backup::BackupScheduleStatus;
use conclave_kernel::fields::unknown_warning;
use conclave_kernel::ignored_ca::IgnoredCa;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply, hold};
use conclave_proto::log::Txn;
use conclave_schema::field::{Body, Fields};
use conclave_schema::list::Keys;
use conclave_schema::payload::{Contents, Payload};

use super::schedule::is_plain;
use super::status::{self, Status};
use super::{BackupSchedule, CONFIGURED, FIELDS, SCHEDULES_MAX, Schedule, Schedules};

/// Longest name of a schedule, in bytes: it is a part of file names, and a label of metrics.
const NAME_BYTES_MAX: usize = 64;

/// The body of a write: the settings of all storage types.
pub struct ScheduleSettings;

impl Contents for ScheduleSettings {
    const BODY: Body = Body::Checked(Fields(FIELDS));
}

/// Lists the schedules. Here and below, `configured` is the schedule in this node's configuration, if any.
pub fn list(ctx: &Context<'_>, configured: Option<&Schedule>) -> Result<Reply<Keys>, Error> {
    let mut names: Vec<String> = Schedules::load(ctx.view, ctx.barrier)?.by_name.into_keys().collect();
    if configured.is_some() {
        names.push(CONFIGURED.to_owned());
    }
    if names.is_empty() {
        return Err(Error::NotFound);
    }

    names.sort_unstable();
    Ok(Reply::of(&Keys { keys: names }))
}

pub fn read(
    ctx: &Context<'_>,
    named: &str,
    configured: Option<&Schedule>,
) -> Result<Reply<BackupSchedule>, Error> {
    let schedules = Schedules::load(ctx.view, ctx.barrier)?;
    Ok(Reply::of(&find(&schedules, named, configured).ok_or(Error::NotFound)?.described()))
}

pub fn read_status(
    ctx: &Context<'_>,
    named: &str,
    configured: Option<&Schedule>,
) -> Result<Reply<BackupScheduleStatus>, Error> {
    let schedules = Schedules::load(ctx.view, ctx.barrier)?;
    let status = match status::load(ctx.view, ctx.barrier, named)? {
        (Some(status), _) => status,
        (None, _) if find(&schedules, named, configured).is_some() => Status::new(ctx.now_ms),
        (None, _) => return Err(Error::NotFound),
    };
    Ok(Reply::of(&describe_status(&status, ctx.now_ms)))
}

fn find<'s>(schedules: &'s Schedules, named: &str, configured: Option<&'s Schedule>) -> Option<&'s Schedule> {
    match schedules.by_name.get(named) {
        None if named == CONFIGURED => configured,
        stored => stored,
    }
}

/// Makes the next backup due at once, and answers with the status before that backup.
///
/// If a backup is being made, nothing is started, and the caller has to ask again. The running backup has an older
/// state than the caller wants, and its end will overwrite the time at which the next one is due.
pub fn start(
    ctx: &mut Context<'_>,
    named: &str,
    configured: Option<&Schedule>,
) -> Result<Plan<BackupScheduleStatus>, Error> {
    let schedules = Schedules::load(ctx.view, ctx.barrier)?;
    if find(&schedules, named, configured).is_none() {
        return Err(Error::NotFound);
    }
    if hold::is_copy(ctx)? {
        return Err(Error::invalid(
            "this cluster is held, and its schedules make no backups until 'conclave operator activate': \
             'conclave operator snapshot save FILE' works meanwhile",
        ));
    }

    let (status, revision) = status::load(ctx.view, ctx.barrier, named)?;
    let mut status = status.unwrap_or_else(|| Status::new(ctx.now_ms));
    let mut txn = Txn::default();
    let mut warnings = Vec::new();
    if status.run.is_some() {
        warnings
            .push("No backup was started, because one is being made: ask again when it is done".to_owned());
    } else {
        status.next_ms = status.next_ms.min(ctx.now_ms);
        status::put(ctx, &mut txn, named, &status, revision)?;
    }
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::of(&describe_status(&status, ctx.now_ms)) } })
}

fn set_by_configuration() -> Error {
    Error::invalid(format!(
        "{CONFIGURED:?} is set by the nodes' configuration: change its section [backup] instead"
    ))
}

pub fn write(
    ctx: &mut Context<'_>,
    named: &str,
    payload: Payload<'_, ScheduleSettings>,
) -> Result<Plan, Error> {
    let mut schedules = Schedules::load(ctx.view, ctx.barrier)?;
    if named == CONFIGURED {
        return Err(set_by_configuration());
    }
    if named.is_empty() || named.len() > NAME_BYTES_MAX || !is_plain(named) {
        let message =
            format!("a schedule's name has at most {NAME_BYTES_MAX} letters, digits, '-', '_' and '.'");
        return Err(Error::invalid(message));
    }
    let before = schedules.by_name.get(named);
    if before.is_none() && schedules.by_name.len() >= SCHEDULES_MAX {
        return Err(Error::invalid(format!("a cluster has at most {SCHEDULES_MAX} backup schedules")));
    }

    let body = payload.json();
    let schedule = Schedule::parse(body, before)?;
    let known: Vec<&str> = Fields(FIELDS).names().chain(["name"]).collect();
    let warnings = unknown_warning(body.keys().map(String::as_str), &known);
    let mut reply =
        if warnings.is_empty() { Reply::no_content() } else { Reply { warnings, ..Reply::empty(200) } };
    reply.warnings.extend(IgnoredCa::check(schedule.ignored_ca(), before.and_then(Schedule::ignored_ca))?);

    let mut txn = Txn::default();
    if before != Some(&schedule) {
        schedules.by_name.insert(named.to_owned(), schedule);
        schedules.plan_save(ctx, &mut txn)?;

        // Make the next backup due at once, so that it shows whether the settings are right. A backup that is still
        // being made with the old settings is given up.
        let (status, revision) = status::load(ctx.view, ctx.barrier, named)?;
        let mut status = status.unwrap_or_else(|| Status::new(ctx.now_ms));
        if let Some(run) = status.run.take() {
            status.files.note_unverified(&run);
        }
        let status = Status { next_ms: ctx.now_ms, failure: None, ..status };
        status::put(ctx, &mut txn, named, &status, revision)?;
    }
    Ok(Plan { txn, reply })
}

/// Deletes a schedule and its status, but not its backup files. The schedule of a section `[backup]` that was
/// removed from the configuration is deleted in the same way.
pub fn delete(ctx: &mut Context<'_>, named: &str, configured: Option<&Schedule>) -> Result<Plan, Error> {
    let mut schedules = Schedules::load(ctx.view, ctx.barrier)?;
    if named == CONFIGURED && configured.is_some() {
        return Err(set_by_configuration());
    }

    let mut txn = Txn::default();
    if schedules.by_name.remove(named).is_some() {
        schedules.plan_save(ctx, &mut txn)?;
    }
    if let (Some(_), revision) = status::load(ctx.view, ctx.barrier, named)? {
        status::delete(ctx, &mut txn, named, revision);
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

fn describe_status(status: &Status, now_ms: u64) -> BackupScheduleStatus {
    let time = |at_ms: Option<u64>| at_ms.map(time_text).unwrap_or_default();
    let text = |text: Option<&String>| text.cloned().unwrap_or_default();
    let run = status.run.as_ref();
    let last = status.last.as_ref();
    let failure = status.failure.as_ref();
    BackupScheduleStatus {
        snapshot_start: time(run.map(|run| run.began_ms)),
        snapshot_url: text(run.map(|run| &run.url)),
        snapshot_node: text(run.map(|run| &run.node)),
        last_snapshot_start: time(last.map(|last| last.began_ms)),
        last_snapshot_end: time(last.map(|last| last.ended_ms)),
        last_snapshot_url: text(last.map(|last| &last.url)),
        last_snapshot_node: text(last.map(|last| &last.node)),
        last_snapshot_size: last.map_or(0, |last| last.bytes),
        last_snapshot_index: last.map_or(0, |last| last.index),
        last_snapshot_error: text(failure.map(|failure| &failure.error)),
        last_snapshot_error_node: text(failure.map(|failure| &failure.node)),
        failing_since: time(failure.map(|failure| failure.since_ms)),
        consecutive_errors: failure.map_or(0, |failure| failure.in_a_row),
        last_rotation_error: status.rotation_error.clone(),
        next_snapshot_start: time(run.is_none().then_some(status.next_ms)),
        age: status.age_ms(now_ms) / 1_000,
    }
}

#[cfg(test)]
mod tests;
