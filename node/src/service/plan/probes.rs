//! The requests by which a path can be read or changed: what `sys/access/who` judges for everybody.

use conclave_access::policy::{Acl, Right};
use conclave_access::review::who::Probe;
use conclave_kernel::MountTable;
use conclave_kernel::operation::Operation::{self, Delete, List, Patch, Read, Write};
use conclave_kv::Location;

use super::super::access::place_of;
use super::super::route;
use crate::registry::ENGINES;

/// A word, the folder of the engine, the operation, and whether it creates.
type Way = (&'static str, &'static str, Operation, bool);

const VERSIONED: &[Way] = &[
    ("read", "data/", Read, false),
    ("create", "data/", Write, true),
    ("update", "data/", Write, false),
    ("update", "data/", Patch, false),
    ("update", "import/", Write, false),
    ("delete", "data/", Delete, false),
    ("delete", "delete/", Write, false),
    ("undelete", "undelete/", Write, false),
    ("destroy", "destroy/", Write, false),
    ("destroy", "metadata/", Delete, false),
    ("rotate", "rotation/", Write, true),
    ("rotate", "rotation/", Write, false),
    ("rotate", "rotate/", Write, false),
    ("read-metadata", "metadata/", Read, false),
    ("write-metadata", "metadata/", Write, true),
    ("write-metadata", "metadata/", Write, false),
    ("write-metadata", "metadata/", Patch, false),
];

const PLAIN: &[Way] = &[
    ("read", "", Read, false),
    ("list", "", List, false),
    ("create", "", Write, true),
    ("update", "", Write, false),
    ("update", "", Patch, false),
    ("delete", "", Delete, false),
];

/// `typed` is a secret as `kv get` takes it, or any other path of the API. `acl` is the caller's.
pub(super) fn of(typed: &str, table: &MountTable, acl: &Acl) -> Vec<Probe> {
    let versioned = Location::find(table, typed).ok().filter(|location| location.mount.is_versioned());
    let (ways, mount, rest) = match &versioned {
        Some(Location { mount, path: Some(path) }) => (VERSIONED, mount.path(), path.as_str()),
        _ => (PLAIN, "", typed),
    };
    let probe = |&(verb, folder, operation, creates): &Way| {
        let path = format!("{mount}{folder}{rest}");
        let place = place_of(operation, &path, table, acl);
        let is_possible = (place.distinguishes_create || !creates) && is_served(operation, &path, table);
        let right = Right { operation, path, kept: place.kept, creates, needs_sudo: place.root_protected };
        (is_possible, Probe { verb, right })
    };
    let mut probes: Vec<_> = ways.iter().map(probe).collect();
    // Where nothing is served yet, the rules alone count.
    if probes.iter().any(|(is_possible, _)| *is_possible) {
        probes.retain(|(is_possible, _)| *is_possible);
    }
    probes.into_iter().map(|(_, probe)| probe).collect()
}

fn is_served(operation: Operation, path: &str, table: &MountTable) -> bool {
    route::find(operation, path).is_ok()
        && (ENGINES.resolve(table, path).is_none() || ENGINES.endpoint(table, operation, path).is_some())
}
