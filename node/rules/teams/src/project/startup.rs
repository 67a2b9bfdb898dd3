//! Answers "can every service that reads this still start?" for a change. If the answer is no, a change of keys
//! or its approval is refused unless it is forced, other requests get warnings, and an expired preview is kept.
//!
//! A service starts from the main secret of its environment. Its project file may list further secrets, which
//! the server cannot know. So a missing secret or an *unfit* key (one that cannot be an environment variable) is a
//! lockout in the main secret, and only a caution in the others.

use std::collections::BTreeSet;

use conclave_access::review::preview::Preview;
use conclave_api::teams::ServiceMethod;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::crypto::Kind;
use conclave_kernel::finding::shown;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, MountTable, View, restore, stored};
use conclave_kv::reading::{self, Reach, Readable, Reading};
use conclave_kv::references::{self, Rights};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_system::undo::on_view;

use super::lockout::{has_services, names};
use super::record::{Environment, Project};
use super::unshared::{Home, NAMED_MAX, Readers};

const SECRET_DEFAULT: &str = "app";

/// The effects of a change on the services that read the affected secrets.
#[derive(Default)]
pub struct Verdict {
    /// The secrets whose references break, as a list for a message.
    broken: Option<String>,
    lockouts: Vec<String>,
    /// Problems that may stop no service, or only later.
    pub(crate) cautions: Vec<String>,
}

impl Verdict {
    /// Compares what services get before and after `txn`. Only problems that `txn` causes are lockouts, so that an
    /// earlier problem holds up no other change. `owner` is the project whose secrets the caller changes.
    pub fn of(
        ctx: &mut Context<'_>,
        rights: &Rights<'_>,
        owner: Option<&Project>,
        txn: &Txn,
    ) -> Result<Self, Error> {
        let writes = |kind: Kind| txn.writes.iter().any(|write| kind.matches(&write.key));
        let preview = Preview::new(ctx.view, &txn.writes, None);
        let new_table =
            if writes(Kind::Mounts) { Some(MountTable::load(&preview, ctx.barrier)?) } else { None };
        let after = Rights { caller: rights.caller, table: new_table.as_ref().unwrap_or(rights.table) };

        let mut reach = Reach::of(ctx, [rights.table, after.table], txn)?;
        let mut comparison = Comparison {
            before: rights,
            after: &after,
            preview: &preview,
            changes_rights: writes(Kind::Policy),
            written_referrers: std::mem::take(&mut reach.written_referrers),
            broken: BTreeSet::new(),
            unshared: BTreeSet::new(),
            lockouts: Notes::default(),
            cautions: Notes::default(),
        };
        comparison.add_projects(ctx, txn, &mut reach)?;
        for (secret, former_path) in &reach.secrets {
            match comparison.compare(ctx, former_path, secret) {
                // A damaged secret must not hold up the change of another, or its own replacement.
                Err(Error::Corrupt(_)) => {}
                compared => compared?,
            }
        }

        let ctx = &on_view(ctx, &preview);
        let unshared = names(ctx, &after, owner, &comparison.unshared)?.map(|names| {
            format!("Keys that are not shared with their environment would be needed to read {names}")
        });
        Ok(Self {
            broken: names(ctx, &after, owner, &comparison.broken)?,
            lockouts: unshared.into_iter().chain(comparison.lockouts.into_lines()).collect(),
            cautions: comparison.cautions.into_lines(),
        })
    }

    /// Returns the reasons to refuse the change.
    pub(crate) fn reasons(&self) -> Vec<String> {
        let broken = self.broken.iter();
        let broken =
            broken.map(|names| format!("This breaks references in {names}: change those references first"));
        broken.chain(self.lockouts.iter().cloned()).collect()
    }

    /// Returns the warnings for a change that is made.
    pub fn warnings(&self) -> Vec<String> {
        let broken = self.broken.iter().map(|names| {
            format!("Secrets that refer to this cannot be read now: {names}. Undo the change, or correct their references")
        });
        broken.chain(self.lockouts.iter().chain(&self.cautions).cloned()).collect()
    }
}

/// Collects the first few messages, and counts the other problems.
#[derive(Default)]
struct Notes {
    lines: BTreeSet<String>,
    unnamed: usize,
}

impl Notes {
    fn is_full(&self) -> bool {
        self.lines.len() == NAMED_MAX
    }

    /// Adds a problem. `line` is `None` if the caller may not know what it would name.
    fn add(&mut self, line: Option<String>) {
        match line {
            Some(line) if !self.is_full() => _ = self.lines.insert(line),
            _ => self.unnamed += 1,
        }
    }

    fn into_lines(self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.lines);
        if self.unnamed > 0 {
            let count = self.unnamed;
            lines.push(format!("Problems for the services of a project that are not named here: {count}"));
        }
        lines
    }
}

/// The two states around a change, and the problems that were found so far.
struct Comparison<'a> {
    before: &'a Rights<'a>,
    after: &'a Rights<'a>,
    /// The state after the change.
    preview: &'a dyn View,
    /// Whether the change writes a policy.
    changes_rights: bool,
    /// The secrets with references that the change itself writes.
    written_referrers: BTreeSet<String>,
    /// The secrets whose references the change breaks.
    broken: BTreeSet<String>,
    /// The secrets that need keys which are not shared, if `lockouts` does not name the reference.
    unshared: BTreeSet<String>,
    lockouts: Notes,
    cautions: Notes,
}

impl Comparison<'_> {
    /// Adds the secrets that a change reaches without writing them: a project can lose its mount or get another,
    /// and an environment that becomes production loses the right to read its previews. The removal of a share is
    /// reported where it is planned, because that code knows the command that undoes it.
    ///
    /// Also notes a new service that cannot start.
    fn add_projects(&mut self, ctx: &mut Context<'_>, txn: &Txn, reach: &mut Reach) -> Result<(), Error> {
        let mut changed = Vec::new();
        for write in txn.writes.iter().filter(|write| Kind::Project.matches(&write.key)) {
            let load = |view: &dyn View| stored::load::<Project>(view, ctx.barrier, &write.key, 0);
            if let (Ok(Some(old)), Ok(Some(new))) = (load(ctx.view), load(self.preview)) {
                changed.push((old.value, new.value));
            }
        }

        let old_table = self.before.table;
        let new_table = self.after.table;
        let is_lost = |path: &str| old_table.find(path).is_some() && new_table.find(path).is_none();
        if txn.writes.iter().any(|write| Kind::Mounts.matches(&write.key))
            && self.before.table.iter().any(|mount| mount.is_kv() && is_lost(mount.path()))
        {
            let without_mount = Project::all(ctx)?.into_iter().filter(|project| is_lost(&project.mount));
            changed.extend(without_mount.map(|project| (project.clone(), project)));
        }

        for (old, new) in &changed {
            for one in new.environments.iter().filter(|one| has_services(new, one)) {
                let Some(earlier) = old.fixed_environment(one.fixed_name()) else { continue };
                if old.mount != new.mount || is_lost(&new.mount) {
                    let former_path = main_path(ctx, self.before.table, old, earlier)?;
                    let path = main_path(&on_view(ctx, self.preview), self.after.table, new, one)?;
                    reach.secrets.insert(path, former_path);
                }

                let has_new_service = !own_services(new, one).is_subset(&own_services(old, earlier));
                if has_new_service {
                    let ctx = &on_view(ctx, self.preview);
                    // A new environment often gets its service before its first key.
                    match Obstacle::find(ctx, self.after.table, new, one)? {
                        None | Some(Obstacle::Missing) => {}
                        Some(obstacle) => self.cautions.add(Some(obstacle.warning(&new.folder(&one.name)))),
                    }
                }

                if earlier.production != one.production {
                    let folder = format!("{}{}", new.mount, new.folder(&one.name));
                    references::each_with_targets(ctx, self.before.table, &folder, |secret| {
                        reach.secrets.insert(secret.to_owned(), secret.to_owned());
                        Ok(())
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Compares what readers get from one secret, which was at `former_path` before the change.
    fn compare(&mut self, ctx: &mut Context<'_>, former_path: &str, secret: &str) -> Result<(), Error> {
        // Most changes only give keys other values. They are accepted without reading the earlier state or any policy.
        let after = Reading::of(&on_view(ctx, self.preview), self.after.table, secret)?;
        if let Reading::Readable(read) = &after {
            let are_values_fine =
                read.unfit.is_empty() && read.unfit_for_kubernetes.is_empty() && read.deletion_ms.is_none();
            let may_change_needs = self.changes_rights || !self.written_referrers.is_empty();
            let may_lack_share = may_change_needs && !read.targets.is_empty();
            if are_values_fine && !may_lack_share {
                return Ok(());
            }
        }

        let (before, was_broken) = match Reading::of(ctx, self.before.table, former_path)? {
            Reading::Readable(readable) => (Some(readable), false),
            Reading::Missing => (None, false),
            Reading::Broken => (None, true),
        };
        match after {
            Reading::Broken if !was_broken => _ = self.broken.insert(secret.to_owned()),
            Reading::Missing if before.is_some() => self.note_missing(ctx, former_path, secret)?,
            Reading::Readable(after) => {
                let Some(home) = Home::find(&on_view(ctx, self.preview), self.after.table, secret)? else {
                    return Ok(());
                };
                let before = before.unwrap_or_default();
                // No service could read a broken secret, so its repair locks none out.
                let may_lock_out = !was_broken && has_services(&home.project, &home.environment);
                self.compare_shares(ctx, &home, secret, [&before.targets, &after.targets], may_lock_out)?;
                if has_services(&home.project, &home.environment) {
                    self.compare_values(ctx, &home, secret, [&before, &after], may_lock_out)?;
                }
            }
            Reading::Broken | Reading::Missing => {}
        }
        Ok(())
    }

    /// Notes that a secret which existed before the change is gone.
    fn note_missing(&mut self, ctx: &Context<'_>, former_path: &str, secret: &str) -> Result<(), Error> {
        let Some(Home { project, environment }) = Home::find(ctx, self.before.table, former_path)? else {
            return Ok(());
        };
        if !has_services(&project, &environment) {
            return Ok(());
        }

        let folder = project.folder(&environment.name);
        let is_known = references::is_known(ctx, self.before, former_path)?;
        if former_path == main_path(ctx, self.before.table, &project, &environment)? {
            self.lockouts
                .add(is_known.then(|| format!("The services of {folder} cannot start without {secret}")));
        } else {
            self.cautions.add(is_known.then(|| {
                format!("Services of {folder} whose project file lists {secret} cannot start without it")
            }));
        }
        Ok(())
    }

    /// Notes the keys of other secrets that the environment's readers need after the change, and may not use. The
    /// writer of the secret is also reminded of the keys that the readers already lacked.
    fn compare_shares(
        &mut self,
        ctx: &mut Context<'_>,
        Home { project, environment }: &Home,
        secret: &str,
        [before, after]: [&[TargetRead]; 2],
        may_lock_out: bool,
    ) -> Result<(), Error> {
        let was_needed = |new: &TargetRead| {
            before.iter().any(|old| old.path == new.path && old.keys.is_superset(&new.keys))
        };
        let is_written = self.written_referrers.contains(secret);
        if after.is_empty() || (!is_written && !self.changes_rights && after.iter().all(was_needed)) {
            return Ok(());
        }

        let known = Readers::load(ctx, self.before.table, project, environment)?.lacking(secret, before);
        let ctx = &on_view(ctx, self.preview);
        let table = self.after.table;
        let lacking = Readers::load(ctx, table, project, environment)?.lacking(secret, after);
        for one in lacking.iter().filter(|one| is_written || !known.contains(*one)) {
            let locks_out = may_lock_out && !known.contains(one);
            let notes = if locks_out { &mut self.lockouts } else { &mut self.cautions };
            if !notes.is_full() && one.is_known(ctx, self.after)? {
                notes.add(Some(one.warning(ctx, table)?));
            } else if locks_out {
                self.unshared.insert(secret.to_owned());
            } else {
                notes.add(None);
            }
        }
        Ok(())
    }

    /// Notes the keys that can no longer be environment variables or reach a Kubernetes Secret, and a version that
    /// `delete_version_after` will delete.
    fn compare_values(
        &mut self,
        ctx: &mut Context<'_>,
        Home { project, environment }: &Home,
        secret: &str,
        [before, after]: [&Readable; 2],
        may_lock_out: bool,
    ) -> Result<(), Error> {
        let ctx = &on_view(ctx, self.preview);
        let folder = project.folder(&environment.name);
        let is_main = secret == main_path(ctx, self.after.table, project, environment)?;

        for (key, reason) in after.unfit.iter().filter(|(key, _)| !before.unfit.contains_key(*key)) {
            let line = references::are_keys_known(ctx, self.after, secret)?.then(|| {
                format!(
                    "The key {} of {secret} cannot be an environment variable: {reason}. 'conclave run' leaves it out for the \
                     services of {folder}. Change the key, or let the agent write it to a file from a secret of its own",
                    key_name::quoted(key)
                )
            });
            let notes = if is_main && may_lock_out { &mut self.lockouts } else { &mut self.cautions };
            notes.add(line);
        }

        let mut services = project.services.iter().filter(|service| service.environment == environment.name);
        if services.any(|service| service.method == ServiceMethod::Kubernetes) {
            for key in after.unfit_for_kubernetes.difference(&before.unfit_for_kubernetes) {
                self.cautions.add(references::are_keys_known(ctx, self.after, secret)?.then(|| {
                    format!(
                        "{}, so the sync leaves the key {} of {secret} out of a Secret. If the services of {folder} use the sync, rename the key",
                        key_name::KUBERNETES_RULE,
                        key_name::quoted(key)
                    )
                }));
            }
        }

        if let Some(deletion_ms) = after.deletion_ms
            && before.deletion_ms != after.deletion_ms
        {
            self.cautions.add(references::is_known(ctx, self.after, secret)?.then(|| {
                format!(
                    "From {} on, the services of {folder} cannot read {secret}: delete_version_after deletes a version that they need",
                    shown(deletion_ms)
                )
            }));
        }
        Ok(())
    }
}

/// Why the services of an environment do not get all of its main secret.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    Missing,
    Broken,
    Unshared,
    Unfit,
}

impl Obstacle {
    /// Finds the obstacle in one state, without comparing it with an earlier state. A damaged record is no obstacle here,
    /// because it must not hold up a change, and `doctor` reports it.
    fn find(
        ctx: &Context<'_>,
        table: &MountTable,
        project: &Project,
        environment: &Environment,
    ) -> Result<Option<Self>, Error> {
        let secret = main_path(ctx, table, project, environment)?;
        let read = match Reading::of(ctx, table, &secret) {
            Ok(Reading::Readable(read)) => read,
            Ok(Reading::Missing) => return Ok(Some(Self::Missing)),
            Ok(Reading::Broken) => return Ok(Some(Self::Broken)),
            Err(Error::Corrupt(_)) => return Ok(None),
            Err(error) => return Err(error),
        };

        if !read.targets.is_empty()
            && !Readers::load(ctx, table, project, environment)?.lacking(&secret, &read.targets).is_empty()
        {
            return Ok(Some(Self::Unshared));
        }
        Ok((!read.unfit.is_empty()).then_some(Self::Unfit))
    }

    /// Returns a warning that names no key and no other secret, because the caller may have no right to know them.
    fn warning(self, folder: &str) -> String {
        let problem = match self {
            Self::Missing => "cannot start: their secret is missing. Set its keys again",
            Self::Broken => "cannot start: their secret has a broken reference. 'conclave doctor' names it",
            Self::Unshared => {
                "cannot start: their secret refers to a key that is not shared with them. 'conclave doctor' names it"
            }
            Self::Unfit => {
                "start without a key that cannot be an environment variable. 'conclave doctor' names it"
            }
        };
        format!("The services of {folder} {problem}")
    }
}

/// Returns the names of an environment's own services.
fn own_services<'a>(project: &'a Project, environment: &Environment) -> BTreeSet<&'a str> {
    let own = project.services.iter().filter(|service| service.environment == environment.name);
    own.map(|service| service.name.as_str()).collect()
}

/// Warns of the services that the restore of a whole backup leaves without their keys. `ctx` has the restored
/// state.
pub(super) fn restore_warnings(ctx: &mut Context<'_>, present: &dyn View) -> Result<Vec<String>, Error> {
    match compare_with_restored(ctx, present) {
        // Damage may be the reason for the restore.
        Err(Error::Corrupt(_)) => Ok(Vec::new()),
        warnings => warnings,
    }
}

fn compare_with_restored(ctx: &mut Context<'_>, present: &dyn View) -> Result<Vec<String>, Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let present_table = MountTable::load(present, ctx.barrier)?;

    let mut warnings = Vec::new();
    for project in Project::all(ctx)? {
        for environment in project.environments.iter().filter(|one| !own_services(&project, one).is_empty()) {
            let Some(obstacle) = Obstacle::find(ctx, &table, &project, environment)? else { continue };

            // No warning is needed if the same services have the same obstacle before the restore.
            let ctx = &on_view(ctx, present);
            if let Some(found) = Project::find_fixed(ctx, project.fixed_name())?
                && let Some(now) = found.value.fixed_environment(environment.fixed_name())
                && own_services(&project, environment).is_subset(&own_services(&found.value, now))
                && Obstacle::find(ctx, &present_table, &found.value, now)? == Some(obstacle)
            {
                continue;
            }
            warnings.push(obstacle.warning(&project.folder(&environment.name)));
        }
    }

    warnings.extend(removed_services_warning(ctx, present)?);
    Ok(warnings)
}

/// Warns of the present services that the restored state in `ctx` lacks.
fn removed_services_warning(ctx: &mut Context<'_>, present: &dyn View) -> Result<Option<String>, Error> {
    let mut removed = Vec::new();
    for project in Project::all(&on_view(ctx, present))? {
        let mut restored_roles = BTreeSet::new();
        if let Some(found) = Project::find_fixed(ctx, project.fixed_name())? {
            restored_roles
                .extend(found.value.services.iter().map(|service| found.value.service_role(service)));
        }

        for service in &project.services {
            if !restored_roles.contains(&project.service_role(service)) {
                removed.push(format!("{} of {}", service.name, project.folder(&service.environment)));
            }
        }
    }
    if removed.is_empty() {
        return Ok(None);
    }

    let names = restore::listed(removed);
    Ok(Some(format!(
        "These services are not in the backup, and cannot log in after the restore: {names}. Add them again with \
         'conclave project service add'"
    )))
}

/// Returns the environments whose services cannot read one of their secrets without the secrets of `preview`.
/// The answer is the same before and after those secrets are deleted. Previews that have expired do not count.
pub(crate) fn dependents(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    preview: &Environment,
) -> Result<Vec<(Project, Environment)>, Error> {
    let folder = format!("{}{}", project.mount, project.folder(&preview.name));
    let mut found = Vec::new();
    for secret in reading::with_referrers(ctx, table, BTreeSet::new(), std::slice::from_ref(&folder))? {
        let Some(Home { project, environment }) = Home::find(ctx, table, &secret)? else { continue };
        let has_expired = project.expiry_ms(&environment).is_some_and(|at_ms| at_ms <= ctx.now_ms);
        if has_expired || is_at_or_below(&secret, &folder) || !has_services(&project, &environment) {
            continue;
        }

        let is_dependent = match Reading::of(ctx, table, &secret) {
            Ok(Reading::Readable(read)) => read.targets.iter().any(|one| is_at_or_below(&one.path, &folder)),
            Ok(Reading::Broken) | Err(Error::Corrupt(_)) => true,
            Ok(Reading::Missing) => false,
            Err(error) => return Err(error),
        };
        let place = (project, environment);
        if is_dependent && !found.contains(&place) {
            found.push(place);
        }
    }
    Ok(found)
}

/// Whether the secret that is written at this API path belongs to an environment of a project.
pub fn is_in_project(ctx: &Context<'_>, table: &MountTable, data_path: &str) -> Result<bool, Error> {
    let Some(secret) = table.resolve_path(data_path).path_of_values() else { return Ok(false) };
    Ok(Home::find(ctx, table, &secret)?.is_some())
}

/// Returns the path of the [`main_secret`] as `kv get` takes it.
pub(super) fn main_path(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environment: &Environment,
) -> Result<String, Error> {
    Ok(format!("{}{}", project.mount, main_secret(ctx, table, project, &environment.name)?))
}

/// Returns the path below the mount of the secret that services read by default. That is `app` in the
/// environment's folder, unless an adopted environment is itself a secret.
pub(crate) fn main_secret(
    ctx: &Context<'_>,
    mounts: &MountTable,
    project: &Project,
    environment: &str,
) -> Result<String, Error> {
    let folder = project.folder(environment);
    let usual = format!("{folder}/{SECRET_DEFAULT}");
    let Some(mount) = mounts.find(&project.mount) else { return Ok(usual) };
    let stamp = |path: &str| {
        ctx.view.stamp(&ctx.barrier.key(Kind::KvMeta, [mount.uuid()].into_iter().chain(path.split('/'))))
    };
    Ok(if stamp(&usual)?.is_none() && stamp(&folder)?.is_some() { folder } else { usual })
}
