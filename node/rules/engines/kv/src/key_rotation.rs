//! Shows the rotations of single keys to callers, as far as their rights go. The rotations are in `v2/rotation/key/`.

use std::collections::BTreeMap;

use conclave_access::policy::Caller;
use conclave_api::rotation::KeyRotationList;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::{Context, Error, MountTable, Operation, Reply};

use crate::rights::{self, Place};
use crate::store::Location;
use crate::v2::rotation::key;
pub use crate::v2::rotation::key::{Projects, is_rotated};
use crate::v2::whole;

/// Maximum number of rotations in one response.
const LISTED_MAX: usize = 10_000;

/// Lists the rotated keys at or below a path, as far as the caller may know the keys' names.
pub fn list(
    ctx: &Context<'_>,
    caller: &Caller,
    table: &MountTable,
    typed: &str,
) -> Result<Reply<KeyRotationList>, Error> {
    // A path that leads nowhere is answered like one that the caller may not see.
    let mut rotations = Vec::new();
    if let Ok(Location { mount, path }) = Location::find(table, typed)
        && rights::reaches(caller, mount)
    {
        key::describe_below(ctx, mount, path.as_ref(), |path, rotation| {
            let meta = whole::meta(ctx, mount, path)?;
            let place = Place { mount, path, meta: meta.as_ref() };
            if rights::may_read(caller, place, "subkeys") || rights::may_read(caller, place, "data") {
                rotations.push(rotation);
            }
            if rotations.len() > LISTED_MAX {
                return Err(Error::TooLarge(format!(
                    "more than {LISTED_MAX} keys are rotated there: name a folder"
                )));
            }
            Ok(())
        })?;
    }

    rotations.sort_by(|left, right| (&left.path, &left.key).cmp(&(&right.path, &right.key)));
    Ok(Reply::of(&KeyRotationList { rotations }))
}

/// Returns the versions of those secrets in `reads` that have a rotated key, by the API paths at which the caller may report them.
pub fn versions_to_report(
    ctx: &Context<'_>,
    caller: &Caller,
    table: &MountTable,
    reads: &[TargetRead],
) -> Result<BTreeMap<String, u64>, Error> {
    let mut versions = BTreeMap::new();
    for read in reads {
        let (Some(version), Ok(Location { mount, path: Some(path) })) =
            (read.version, Location::find(table, &read.path))
        else {
            continue;
        };
        if !key::has_rotations(ctx, mount, &path)? {
            continue;
        }

        let meta = whole::meta(ctx, mount, &path)?;
        let place = Place { mount, path: &path, meta: meta.as_ref() };
        let right = place.right(Operation::Write, "consumers");
        if place.holds(caller, &right, "consumers") {
            versions.insert(right.path, version);
        }
    }
    Ok(versions)
}
