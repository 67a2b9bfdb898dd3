//! Offboards a person, and reports the secrets that they could read.

use conclave_access::review::Review;
use conclave_access::review::offboard::{Person, Standing};
use conclave_access::token::Identified;
use conclave_api::review::{OffboardReport, OffboardRequest};
use conclave_kernel::sorted_page::{PageRequest, SortedPage};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable, Plan, Reply, restore};
use conclave_kv::search::Scope;
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use conclave_system::offboard;
use serde_json::Map;

use super::knowledge::{Keeping, Knowledge};
use super::{ONLY_LISTED, Readable, Reviewer, shared_readable_by};
use crate::grant::lockout_warnings;

const UNFINISHED: &str = "The person is locked out, and not everything is removed yet: repeat the request.";
const BEFORE_RESTORE: &str =
    "Credentials that the last restore has removed are not listed: if you undo it, offboard again";

/// Returns the mount table as if the mounts in the trash were mounted. A mount that comes back must not let
/// in a person who has left, and the secrets of trashed mounts may still be in use.
fn with_trashed(table: &MountTable) -> MountTable {
    let mut all = table.clone();
    for trashed in table.trashed.iter().filter(|trashed| !trashed.is_incomplete) {
        let mount = table.mount_of(trashed.record.clone());
        if !mount.is_auth() && all.conflict(mount.path()).is_some() {
            continue;
        }
        let key = match all.mounts.contains_key(mount.path()) {
            true => format!("{}{}", mount.path(), mount.uuid()),
            false => mount.path().to_owned(),
        };
        all.mounts.insert(key, mount);
    }
    all
}

/// Plans one step of offboarding a person, or a dry run. The reply of the last step reports what they held
/// and could read.
pub fn plan(
    ctx: &mut Context<'_>,
    reviewer: Reviewer<'_>,
    name: &str,
    payload: Payload<'_, (OffboardRequest, PageRequest)>,
    is_wrapped: bool,
    keeping: Keeping,
) -> Result<Plan<OffboardReport>, Error> {
    let Reviewer { caller, rights, credentials: all } = reviewer;
    let request = payload.json();
    let mounts = with_trashed(all.mounts);
    let review = Review { mounts: &mounts, ..reviewer.review() };
    let (options, _) = payload.split();
    let OffboardRequest { dry_run, revoke_created, mount, to_rotate, read_secrets } = options.parse()?;
    if to_rotate && is_wrapped {
        return Err(Error::invalid("a response with to_rotate cannot be wrapped"));
    }
    // A request with a wrong `limit` or `after` must fail before its first step.
    SortedPage::<String>::parse(request)?;

    let person = Person::find(ctx, review, name, mount.as_deref())?;
    check_own_token(caller, &person, revoke_created)?;
    let mut knowledge = Knowledge::load(ctx, review.mounts, keeping, &person, name)?;

    let (mut txn, belongings) = match dry_run {
        true => (Txn::default(), Some(offboard::dry_run(ctx, all, &person)?)),
        false => offboard::plan(ctx, all, &person, revoke_created)?,
    };
    let Some(belongings) = belongings else {
        let reply =
            Reply { has_more_steps: true, warnings: vec![UNFINISHED.to_owned()], ..Reply::empty(202) };
        return Ok(Plan { txn, reply });
    };

    let asks_what_is_left = dry_run && knowledge.offboarded_ms.is_some();
    if belongings.held.total == 0 && belongings.created.total == 0 && !asks_what_is_left {
        check_standing(&person.standing, name, dry_run, revoke_created)?;
    }

    let mut warnings = Vec::new();
    if !review.acl.is_root() {
        warnings.push(ONLY_LISTED.to_owned());
    }
    if restore::can_be_undone(ctx)? {
        warnings.push(BEFORE_RESTORE.to_owned());
    }
    if dry_run && revoke_created && !request.contains_key("after") {
        warnings.extend(lockout_warnings(ctx, &offboard::selection(&person))?);
    }

    // Report the secrets that the person could read, and those that they are known to have.
    let entity_ids = offboard::selection(&person).holders;
    let callers = person.into_callers(ctx, &mut warnings)?;
    let everywhere = Scope::of(rights, review.mounts, &Map::new())?;
    // The rights of somebody who has left would also match secrets that are newer.
    let readers = if knowledge.offboarded_ms.is_some() { &[][..] } else { &callers[..] };
    let Readable { paths: could_read, page } = Readable::find(ctx, &everywhere, readers, request)?;
    let could_read_other = shared_readable_by(ctx, all, review.acl, &callers, &mut warnings)?;
    let offboarded_time = knowledge.offboarded_ms.map(time_text);
    let mut knows = None;
    let mut keys = None;
    // Only the first page has these lists, since making them decrypts every secret.
    if !request.contains_key("after") {
        knows = Some(knowledge.gather(ctx, &everywhere, &entity_ids, &callers)?);
        keys = Some(knowledge.remaining(
            ctx,
            rights,
            if dry_run { &read_secrets[..] } else { &[] },
            &mut warnings,
        )?);
        if !dry_run {
            knowledge.keep(ctx, &mut txn, &mut warnings)?;
        }
    }

    let moved = if dry_run || to_rotate { Some(everywhere.moved(ctx)?) } else { None };
    let present_paths = moved.iter().flat_map(|moved| moved.values().flatten()).chain(&could_read);
    let renamed = present_paths
        .flat_map(|path| mounts.former_paths(path).into_iter().map(move |former| (former, path.clone())));
    let renamed = Vec::from_iter(renamed);

    let report = OffboardReport {
        belongings,
        could_read,
        page,
        could_read_other,
        knows,
        keys,
        offboarded_time,
        moved,
        renamed: (!renamed.is_empty()).then(|| renamed.into_iter().collect()),
        // The server's middleware in `routes/offboard.rs` fills this in.
        to_rotate: None,
        dry_run,
        revoke_created,
    };
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::of(&report) } })
}

/// Refuses an offboarding that would revoke the caller's own token, which must outlive all steps.
fn check_own_token(caller: &Identified, person: &Person<'_>, revoke_created: bool) -> Result<(), Error> {
    if person.is_caller(&caller.entry.entity_id, &caller.hash()) {
        return Err(Error::invalid(
            "your own token belongs to this person, and would be revoked in the first step: ask somebody else",
        ));
    }
    if revoke_created && offboard::selection(person).is_maker(&caller.entry.maker) {
        return Err(Error::invalid(
            "this person has made your own token, or the credential that you logged in with, so your \
             token would be revoked halfway: use another token, or set a new password at \
             auth/MOUNT/users/NAME/password and log in again",
        ));
    }
    Ok(())
}

/// Refuses to offboard a person who holds and has created nothing, if they are unknown or were offboarded
/// before. With `revoke_created` the request is accepted, because its earlier steps may have revoked
/// everything.
fn check_standing(standing: &Standing, name: &str, dry_run: bool, revoke_created: bool) -> Result<(), Error> {
    match standing {
        Standing::Unknown if dry_run || !revoke_created => {
            Err(Error::unknown_item(format!("there is no user, alias or entity named {name:?}")))
        }
        Standing::Offboarded if !revoke_created => Err(Error::invalid(format!(
            "{name:?} was offboarded before, and nothing is left to revoke. A dry run lists the keys that are left to replace"
        ))),
        _ => Ok(()),
    }
}
