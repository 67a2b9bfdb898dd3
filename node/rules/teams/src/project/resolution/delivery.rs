//! An environment's values for the server itself, which delivers them to platforms.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::policy::Acl;
use conclave_api::teams::SECRET_ITSELF;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::member::Expanded;
use conclave_kv::reference_syntax::ALL_KEYS;
use conclave_kv::references::{self, Rights};
use conclave_proto::key_name::visible;
use conclave_proto::variable;
use zeroize::Zeroizing;

use super::contents::current_members;
use super::digest::Digest;
use super::overrides::Overrides;
use super::selection::{BYTES_MAX, too_large};
use super::values::{Reads, naming};
use crate::project::unshared::Readers;
use crate::project::{Environment, Project};

/// All that an environment's services get.
#[derive(Default)]
pub(crate) struct Values {
    pub digest: String,
    /// Each key that is not guarded, with the name of its secret and its value.
    pub keys: BTreeMap<String, (String, Zeroizing<String>)>,
    pub guarded: BTreeSet<String>,
    /// The names of the secrets that have a current version.
    pub secrets: BTreeSet<String>,
    pub reads: Vec<TargetRead>,
}

/// Resolves an environment with the rights of its services, so that a reference gets only what is shared with it.
/// Returns all values or an error.
pub(crate) fn service_values(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<Values, Error> {
    project.require_mount(table)?;
    let rights =
        Rights { caller: &Readers::load(ctx, table, project, environment)?.into_acl().into(), table };
    let members = current_members(ctx, table, project, environment)?;
    let overrides = Overrides::find(ctx, Some(environment), &members)?;

    let mut values = Values::default();
    let mut digest = Digest::of_environment(ctx.barrier, project, environment);
    let mut reads = Reads::default();
    let mut total_bytes = 0;
    for member in &members {
        let path = visible(&member.path());
        if !member.may_read_values(rights.caller) {
            return Err(Error::refused(format!("the environment's services may not read {path}")));
        }
        let Expanded { mut fields, bytes, targets, is_encrypted, guarded, .. } =
            member.read(ctx, &rights).map_err(|error| naming(error, member))?;
        if is_encrypted {
            return Err(Error::invalid(format!("{path} is encrypted by its client")));
        }
        total_bytes += bytes;
        if total_bytes > BYTES_MAX {
            return Err(too_large(BYTES_MAX >> 20, "MiB of values"));
        }
        std::iter::once(member.as_target(ctx, table)).chain(targets).try_for_each(|read| reads.add(read))?;

        overrides.remove_from_fields(member, &mut fields);
        digest.add(&fields.0);
        let guarded = BTreeSet::from_iter(guarded.into_iter().map(|guarded| guarded.key));
        for (key, value) in fields.0.as_object().into_iter().flatten() {
            if values.keys.contains_key(key) || values.guarded.contains(key) {
                let key = visible(key);
                return Err(Error::invalid(format!("{path} and another secret both have {key}: remove one")));
            }
            if guarded.contains(key) {
                values.guarded.insert(key.clone());
            } else {
                values.keys.insert(key.clone(), (member.name.clone(), Zeroizing::new(variable::text(value))));
            }
        }
        values.secrets.insert(member.name.clone());
    }
    Ok(Values { digest: digest.finish(), reads: reads.all, ..values })
}

/// Returns the keys of an environment whose values may come from `key` of the secret at `secret`, or with `None`, from any
/// of its keys. If one reference of a secret leads there, all its keys with references count.
pub(crate) fn dependent_keys(
    ctx: &Context<'_>,
    table: &MountTable,
    (project, environment): (&Project, &Environment),
    secret: &str,
    key: Option<&str>,
) -> Result<BTreeSet<String>, Error> {
    let root = Rights { caller: &Acl::root().into(), table };
    let is_meant = |name: &str| key.is_none_or(|key| key == name);
    let mut found = BTreeSet::new();
    for member in current_members(ctx, table, project, environment)? {
        let path = member.path();
        let is_used = |target: &TargetRead| {
            target.path == secret && target.keys.iter().any(|used| used == ALL_KEYS || is_meant(used))
        };
        let trial = references::targets(ctx, table, &path)?;
        let mut refers_to_it = trial.targets.iter().any(is_used);
        // A broken reference hides the targets that come after it, but the index of references knows them.
        if trial.is_broken && !refers_to_it {
            let referrers = references::referring_paths(ctx, table, table.resolve_secret(secret).present())?;
            refers_to_it = referrers.is_none_or(|referrers| referrers.contains(&member.data_path()));
        }
        if path != secret && !refers_to_it {
            continue;
        }

        let outline = member.outline(ctx, &root)?;
        let mut named =
            outline.origins.targets.values().flatten().filter_map(|target| target.rsplit_once('#'));
        if refers_to_it || named.any(|(_, used)| is_meant(used)) {
            found.extend(outline.origins.references);
        }
        if refers_to_it {
            found.extend(outline.origins.inherited.into_iter().filter(|name| is_meant(name)));
        }
        if path == secret {
            found.extend(outline.keys.into_iter().filter(|name| is_meant(name)));
        }
    }
    Ok(found)
}

/// Returns the name that the secret at `path` has in the environment at `folder`, if it belongs to that environment.
pub(crate) fn name_in_folder<'p>(folder: &str, path: &'p str) -> Option<&'p str> {
    match path.strip_prefix(folder)? {
        "" => Some(SECRET_ITSELF),
        rest => rest.strip_prefix('/'),
    }
}
