//! Questions about an environment that the server asks by itself. No caller's rights are checked, and nothing here
//! counts as a read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{Break, Continue};

use conclave_access::policy::Acl;
use conclave_api::teams::{SECRET_DEFAULT, SECRET_ITSELF};
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::member::Member;
use conclave_kv::references::{self, Rights};
use conclave_kv::{Location, last_read};

use super::digest::Digest;
use super::overrides::Overrides;
use crate::project::startup::{main_secret, own_services};
use crate::project::unshared::Readers;
use crate::project::{Environment, Project};

/// What the leader's tasks need to know about an environment. It contains no value.
pub struct Summary {
    /// The keyed digest of the keys and values that readers get.
    pub digest: String,
    /// The environment's secrets and all targets of their references, as `kv get` takes them.
    pub dependencies: BTreeSet<String>,
}

/// Resolves an environment for its digest. A deployment may read with more rights than the environment's services,
/// so a reference counts with its value even if it is not shared. A secret with a broken reference
/// counts as it was written.
pub fn summary(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<Summary, Error> {
    let mut digest = Digest::of_environment(ctx.barrier, project, environment);
    let mut dependencies = BTreeSet::new();
    let root = Rights { caller: &Acl::root().into(), table };

    let members = current_members(ctx, table, project, environment)?;
    let overrides = Overrides::find(ctx, Some(environment), &members)?;
    for member in &members {
        let path = member.path();
        let (fields, targets) = match member.read(ctx, &root) {
            Ok(mut read) => {
                if !read.is_encrypted {
                    overrides.remove_from_fields(member, &mut read.fields);
                }
                (read.fields, read.targets)
            }
            Err(Error::Invalid(_) | Error::Refused(_)) => {
                (member.stored(ctx)?, references::targets(ctx, table, &path)?.targets)
            }
            Err(error) => return Err(error),
        };
        digest.add(&fields.0);
        dependencies.insert(path);
        dependencies.extend(targets.into_iter().map(|target| target.path));
    }
    Ok(Summary { digest: digest.finish(), dependencies })
}

/// Returns the keys that several secrets of an environment have, each with the paths of two of these secrets.
pub(crate) fn duplicates(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<BTreeMap<String, [String; 2]>, Error> {
    let root = Rights { caller: &Acl::root().into(), table };
    let mut holders = Holders::default();
    let members = current_members(ctx, table, project, environment)?;
    let overrides = Overrides::find(ctx, Some(environment), &members)?;
    for member in &members {
        let mut outline = member.outline(ctx, &root)?;
        overrides.remove_from_outline(member, &mut outline);
        holders.add(&member.path(), &outline.keys);
    }
    Ok(holders.duplicates)
}

/// Whether an environment has other secrets than its main secret.
pub(crate) fn has_further_secrets(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<bool, Error> {
    let Some(folder) = folder_of(table, project, environment) else { return Ok(false) };
    let main = main_name(ctx, table, project, &environment.name)?;
    let mut is_found = false;
    Member::each(ctx, &folder, |member| {
        is_found = member.name != main && member.version(ctx).is_some();
        Ok(if is_found { Break(()) } else { Continue(()) })
    })?;
    Ok(is_found)
}

/// Returns the paths of an environment's secrets, below the project's mount.
pub(crate) fn secret_paths(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<BTreeSet<String>, Error> {
    let folder = project.folder(&environment.name);
    let path = |member: Member<'_>| match member.name.as_str() {
        SECRET_ITSELF => folder.clone(),
        name => format!("{folder}/{name}"),
    };
    Ok(current_members(ctx, table, project, environment)?.into_iter().map(path).collect())
}

/// Whether a service has ever resolved all values of its environment. Other services read their secrets by path, as the
/// agent and Vault's clients do.
pub(super) fn is_read_whole(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<bool, Error> {
    let Some(mount) = table.find(&project.mount) else { return Ok(false) };
    last_read::is_marked(ctx, mount, &whole_read_mark(project, environment))
}

pub(crate) fn whole_read_mark(project: &Project, environment: &Environment) -> String {
    last_read::mark(&format!("{} {}", project.id, environment.fixed_name()))
}

/// Returns the name of an environment's main secret.
pub(super) fn main_name(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &str,
) -> Result<&'static str, Error> {
    let is_itself = main_secret(ctx, table, project, environment)? == project.folder(environment);
    Ok(if is_itself { SECRET_ITSELF } else { SECRET_DEFAULT })
}

/// Returns the folder of an environment, or `None` if the project's mount is gone.
pub(super) fn folder_of<'t>(
    table: &'t MountTable,
    project: &Project,
    environment: &Environment,
) -> Option<Location<'t>> {
    Location::find(table, &format!("{}{}", project.mount, project.folder(&environment.name))).ok()
}

/// Returns the secrets of an environment that have a current version.
pub(super) fn current_members<'t>(
    ctx: &Context<'_>,
    table: &'t MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<Vec<Member<'t>>, Error> {
    let mut members = Vec::new();
    let Some(folder) = folder_of(table, project, environment) else { return Ok(members) };
    Member::each(ctx, &folder, |member| {
        if member.version(ctx).is_some() {
            members.push(member);
        }
        Ok(Continue(()))
    })?;
    Ok(members)
}

/// The rights of an environment's services. They are loaded only if a secret has references.
pub(super) struct ServiceRights<'a> {
    table: &'a MountTable,
    place: (&'a Project, &'a Environment),
    loaded: Option<Readers<'a>>,
}

impl<'a> ServiceRights<'a> {
    pub fn new(table: &'a MountTable, project: &'a Project, environment: &'a Environment) -> Self {
        Self { table, place: (project, environment), loaded: None }
    }

    pub fn has_services(&self) -> bool {
        !own_services(self.place.0, self.place.1).is_empty()
    }

    /// Whether the services may use all keys that `secret` needs of its `targets`.
    pub fn may_use(
        &mut self,
        ctx: &Context<'_>,
        secret: &str,
        targets: &[TargetRead],
    ) -> Result<bool, Error> {
        if targets.is_empty() {
            return Ok(true);
        }
        let readers = match &mut self.loaded {
            Some(loaded) => loaded,
            unloaded => unloaded.insert(Readers::load(ctx, self.table, self.place.0, self.place.1)?),
        };
        Ok(readers.lacking(secret, targets).is_empty())
    }
}

/// Finds the keys that several secrets have.
#[derive(Default)]
pub(super) struct Holders {
    first: BTreeMap<String, String>,
    pub duplicates: BTreeMap<String, [String; 2]>,
}

impl Holders {
    pub fn add(&mut self, secret: &str, keys: &[String]) {
        for key in keys {
            let first = self.first.entry(key.clone()).or_insert_with(|| secret.to_owned());
            if first != secret {
                self.duplicates.entry(key.clone()).or_insert_with(|| [first.clone(), secret.to_owned()]);
            }
        }
    }
}
