//! Lists the requests by which a path can be read or changed. `sys/access/who` checks each of these probes
//! against the policies of every principal.

use conclave_access::policy::iam::Action;
use conclave_access::policy::{Caller, OwnRoute, Right};
use conclave_access::review::who::Probe;
use conclave_kernel::Operation::{self, Delete, List, Patch, Read, Write};
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::statements::Lookup;
use conclave_kv::{Location, guarded};
use conclave_teams::project::names;

use crate::pipeline::access::{only_updates, path_properties};
use crate::pipeline::route::Table;
use crate::registry::ENGINES;

/// One way to use a path: the verb that a review shows, the engine's folder, the operation, and whether it
/// creates a record.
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

/// The way that only a secret with guarded keys has.
const USE: Way = ("use", "use/", Write, false);

const PLAIN: &[Way] = &[
    ("read", "", Read, false),
    ("list", "", List, false),
    ("create", "", Write, true),
    ("update", "", Write, false),
    ("update", "", Patch, false),
    ("delete", "", Delete, false),
];

/// Returns a probe for each way to read or change `typed`, which is a secret as `kv get` takes it, or any
/// other path of the API.
pub fn for_path(
    routes: &Table,
    ctx: &Context<'_>,
    typed: &str,
    table: &MountTable,
    caller: &Caller,
) -> Result<Vec<Probe>, Error> {
    let versioned = Location::find(table, typed).ok().filter(|location| location.mount.is_versioned());
    let other = names::resolve(ctx, table, Read, typed)?;
    let (ways, mount, rest) = match &versioned {
        Some(Location { mount, path: Some(path) }) => (VERSIONED, mount.path(), path.as_str()),
        _ => (PLAIN, "", other.present()),
    };

    let probe = |&(verb, folder, operation, creates): &Way| {
        let path = format!("{mount}{folder}{rest}");
        let properties = path_properties(routes, ctx, operation, &path, table, caller);
        // Unlike `explain`, a review also covers the mounts that its caller cannot reach.
        let can_create = properties.distinguishes_create && !only_updates(ctx, table, &path);
        let is_possible = (can_create || !creates) && is_served(routes, operation, &path, table);
        let right = Right {
            own_route: OwnRoute::below_mount(table, &path, None),
            operation,
            path,
            canonical_path: properties.canonical_path,
            creates,
            needs_sudo: properties.root_protected,
        };
        (is_possible, (verb, right, None))
    };
    let guarded_keys = versioned.as_ref().map_or(Ok(Vec::new()), |secret| guarded::keys(ctx, secret))?;
    let guarded_way = (!guarded_keys.is_empty()).then_some(&USE);
    let mut probes: Vec<_> = ways.iter().chain(guarded_way).map(probe).collect();

    // Drop the probes of operations that are impossible at this path. If none is possible, as before a mount
    // exists, keep them all, so that the review shows what the policies would allow.
    if probes.iter().any(|(is_possible, _)| *is_possible) {
        probes.retain(|(is_possible, _)| *is_possible);
    }
    let mut probes: Vec<_> = probes.into_iter().map(|(_, probe)| probe).collect();

    if !mount.is_empty() {
        // A caller who may write the secret's policy can give themselves all other rights.
        let right = Right::new(Write, format!("{mount}metadata/{rest}"));
        probes.push(("write-policy", right, Some(Action::PutResourcePolicy.operation())));
    }

    let scoped = probes.into_iter().map(|(verb, right, cloud)| {
        let path = table.resolve_path(&right.path);
        let scope =
            Lookup::new(ctx, None, right.operation, &path)?.into_scope(ctx, &right.access(), cloud)?;
        Ok(Probe {
            verb,
            scope,
            right,
            targets: Vec::new(),
            referrers: None,
            guarded_keys: guarded_keys.clone(),
        })
    });
    scoped.collect()
}

/// Returns whether there is a handler for `operation` at `path`.
fn is_served(routes: &Table, operation: Operation, path: &str, table: &MountTable) -> bool {
    routes.find(operation, path).is_ok()
        && (ENGINES.resolve(table, path).is_none() || ENGINES.endpoint(table, operation, path).is_some())
}
