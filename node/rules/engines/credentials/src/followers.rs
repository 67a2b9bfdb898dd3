//! Followers are KV secrets that receive each change of a static role's credentials
//! (`v2/rotation/following.rs` of the KV engine).
//!
//! The transaction that starts to serve new credentials also makes the followers due. So the change reaches
//! them even if the leader is lost.
//!
//! ```text
//! EngineRecord [mount, "followers", role]   the list of followers. It outlasts the role, which may be created again
//! ```

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::due::{self, Item};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

pub const RECORDS: RecordType =
    RecordType::engine(&["followers"], "followers of static roles", Class::Derived(Merge::Backup));
/// Maximum number of secrets that follow one static role. All of them fall due in one transaction.
const FOLLOWERS_MAX: usize = 100;

/// Identifies a record of another engine.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Follower {
    engine: String,
    mount_uuid: String,
    name: String,
}

/// Registers a record as a follower, so that it falls due whenever the role's credentials change.
///
/// # Errors
/// [`Error::Invalid`]: the role has too many followers. [`Error::Corrupt`], [`Error::View`].
pub fn add(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    role: &str,
    item: &Item,
) -> Result<(), Error> {
    let Item::Record { engine, mount_uuid: follower_mount, name } = item else {
        return Err(stored::unknown());
    };
    let new = Follower { engine: engine.clone(), mount_uuid: follower_mount.clone(), name: name.clone() };

    let (revision, mut followers) = load(ctx, mount_uuid, role)?;
    followers.retain(|follower| *follower != new);
    if followers.len() >= FOLLOWERS_MAX {
        return Err(Error::invalid(format!(
            "{FOLLOWERS_MAX} secrets follow this static role, and no more can"
        )));
    }

    followers.push(new);
    put(ctx, txn, mount_uuid, role, revision, &followers)
}

/// Makes all followers of a role due now.
pub fn wake(ctx: &mut Context<'_>, txn: &mut Txn, mount_uuid: &str, role: &str) -> Result<(), Error> {
    let (revision, followers) = load(ctx, mount_uuid, role)?;
    // A follower that is added concurrently must not miss this change.
    txn.require(RECORDS.key(ctx.barrier, mount_uuid, &[role]), revision);

    let now_ms = ctx.now_ms;
    for Follower { engine, mount_uuid, name } in followers {
        due::put(ctx, txn, now_ms, &Item::Record { engine, mount_uuid, name })?;
    }
    Ok(())
}

/// Returns the revision of a role's list of followers, and the followers whose records still exist.
fn load(ctx: &Context<'_>, mount_uuid: &str, role: &str) -> Result<(u64, Vec<Follower>), Error> {
    let key = RECORDS.key(ctx.barrier, mount_uuid, &[role]);
    let found = stored::load::<Vec<Follower>>(ctx.view, ctx.barrier, &key, 0)?;
    let Some(found) = found else { return Ok((0, Vec::new())) };

    let mut followers = Vec::with_capacity(found.value.len());
    for follower in found.value {
        let key = RecordType::foreign_key(ctx.barrier, &follower.mount_uuid, follower.name.split('/'));
        if ctx.view.stamp(&key)?.is_some() {
            followers.push(follower);
        }
    }
    Ok((found.revision, followers))
}

fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    role: &str,
    revision: u64,
    followers: &Vec<Follower>,
) -> Result<(), Error> {
    let key = RECORDS.key(ctx.barrier, mount_uuid, &[role]);
    txn.require(key.clone(), revision);
    stored::put(ctx, txn, &key, role, followers, 0)
}
