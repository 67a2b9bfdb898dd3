//! Compares what the readers of each affected secret get before and after a change.

use std::collections::BTreeSet;

use conclave_api::teams::{Role, ServiceMethod};
use conclave_faults::{Bug, planted};
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::crypto::Kind;
use conclave_kernel::finding::shown;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Consent, Context, Error, Harm, HarmKind, MountTable, View, stored};
use conclave_kv::reading::{self, Reach, Readable, Reading};
use conclave_kv::references::{self, Rights};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_system::undo::on_view;

use super::duplicates::AddedKeys;
use super::notes::Notes;
use super::{Verdict, writes};
use crate::project::lockout::{has_services, names};
use crate::project::member::{self, Roster};
use crate::project::record::{Environment, Project};
use crate::project::startup::{Obstacle, main_path, own_services};
use crate::project::unshared::{Home, Readers};

const KEYS_NAMED_MAX: usize = 20;

/// The two states around a change, and the problems that were found so far.
pub(super) struct Comparison<'a> {
    pub before: &'a Rights<'a>,
    pub after: &'a Rights<'a>,
    /// The state after the change.
    pub preview: &'a dyn View,
    /// Whether the change writes a policy.
    pub changes_rights: bool,
    pub lockouts: Notes,
    /// The production secrets that get more readers.
    pub exposures: Notes,
    /// The project whose route the request uses.
    owner: Option<&'a Project>,
    /// Whether the keys that the change removes are removed on purpose.
    may_remove_keys: bool,
    /// Whether a program that keeps the whole secret elsewhere replaces it. Its values are meant as they are.
    is_kept_elsewhere: bool,
    /// Whether a written secret may lose a key, a value or a reader, or cannot be read.
    narrows: bool,
    /// Whether a written secret gets another resource policy.
    changes_statements: bool,
    /// The secrets with references that the change itself writes.
    written_referrers: BTreeSet<String>,
    /// The secrets whose references the change breaks.
    broken: BTreeSet<String>,
    /// The secrets that need keys which are not shared, if `lockouts` does not name the reference.
    unshared: BTreeSet<String>,
    added_keys: AddedKeys,
    claims: Txn,
    losses: Notes,
    wrong_values: Notes,
    cautions: Notes,
}

/// One secret that a change reaches.
#[derive(Clone, Copy)]
struct Reached<'a> {
    path: &'a str,
    /// The path before the change, which differs in a rename.
    former_path: &'a str,
    /// Whether the change writes the secret itself, and not only its targets or its project.
    is_written: bool,
}

impl<'a> Comparison<'a> {
    pub fn new(
        [before, after]: [&'a Rights<'a>; 2],
        preview: &'a dyn View,
        owner: Option<&'a Project>,
        consent: Consent,
    ) -> Self {
        Self {
            before,
            after,
            preview,
            changes_rights: false,
            lockouts: Notes::default(),
            exposures: Notes::default(),
            owner,
            may_remove_keys: consent != Consent::None || planted::is(Bug::LostKeysUnnoticed),
            is_kept_elsewhere: false,
            narrows: false,
            changes_statements: false,
            written_referrers: BTreeSet::new(),
            broken: BTreeSet::new(),
            unshared: BTreeSet::new(),
            added_keys: AddedKeys::default(),
            claims: Txn::default(),
            losses: Notes::default(),
            wrong_values: Notes::default(),
            cautions: Notes::default(),
        }
    }

    pub fn into_verdict(self, ctx: &mut Context<'_>) -> Result<Verdict, Error> {
        let ctx = &on_view(ctx, self.preview);
        let broken = names(ctx, self.after, self.owner, &self.broken)?.map(|names| {
            format!(
                "This breaks references in {names}, which nobody can read until those references are changed"
            )
        });
        let unshared = names(ctx, self.after, self.owner, &self.unshared)?.map(|names| {
            format!("Keys that are not shared with their environment are needed to read {names}")
        });

        let lockouts = broken.into_iter().chain(unshared).chain(self.lockouts.into_lines());
        let mut harms = Vec::from_iter(lockouts.map(|text| Harm::new(HarmKind::Lockout, text)));
        harms.extend(self.losses.into_lines().into_iter().map(|text| Harm::new(HarmKind::LostKeys, text)));
        let wrong_values = self.wrong_values.into_lines().into_iter();
        harms.extend(wrong_values.map(|text| Harm::new(HarmKind::WrongValue, text)));
        let exposures = self.exposures.into_lines().into_iter();
        harms.extend(exposures.map(|text| Harm::new(HarmKind::WiderAudience, text)));
        Ok(Verdict {
            harms,
            cautions: self.cautions.into_lines(),
            changes_only_values: !self.narrows,
            claims: self.claims,
        })
    }

    /// Adds the secrets that a change reaches without writing them: a project's mount can be lost or replaced, or
    /// begin to delete versions, and an environment that becomes production loses the right to read its previews. The removal of a share is
    /// reported where it is planned, because that code knows the command that undoes it.
    ///
    /// Also notes a new service that cannot start.
    pub fn add_projects(&mut self, ctx: &mut Context<'_>, txn: &Txn, reach: &mut Reach) -> Result<(), Error> {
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
        let begins_to_expire = |path: &str| {
            let expires = |table: &MountTable| {
                table.find(path).is_some_and(|mount| mount.kv_config().delete_version_after_s > 0)
            };
            !expires(old_table) && expires(new_table)
        };
        let is_affected = |path: &str| is_lost(path) || begins_to_expire(path);
        if writes(txn, Kind::Mounts)
            && old_table.iter().any(|mount| mount.is_kv() && is_affected(mount.path()))
        {
            let affected = Project::all(ctx)?.into_iter().filter(|project| is_affected(&project.mount));
            changed.extend(affected.map(|project| (project.clone(), project)));
        }

        for (old, new) in &changed {
            for one in new.environments.iter().filter(|one| has_services(new, one)) {
                let Some(earlier) = old.fixed_environment(one.fixed_name()) else { continue };
                if old.mount != new.mount || is_affected(&new.mount) {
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

    /// Compares the written secrets first, because they show whether their referrers can lose anything.
    pub fn compare_all(&mut self, ctx: &mut Context<'_>, reach: &Reach) -> Result<(), Error> {
        self.written_referrers.clone_from(&reach.written_referrers);
        let (written, others): (Vec<_>, Vec<_>) = (reach.secrets.iter())
            .map(|(path, former_path)| Reached {
                path,
                former_path,
                is_written: reach.written.contains(path),
            })
            .partition(|secret| secret.is_written);

        for secret in written.into_iter().chain(others) {
            match self.compare(ctx, secret) {
                // A damaged secret must not hold up the change of another, or its own replacement.
                Err(Error::Corrupt(_)) => {}
                compared => compared?,
            }
        }

        let added_keys = std::mem::take(&mut self.added_keys);
        self.claims = added_keys.check(ctx, [self.before, self.after], self.preview, &mut self.lockouts)?;
        Ok(())
    }

    /// Compares what readers get from one secret.
    fn compare(&mut self, ctx: &mut Context<'_>, secret: Reached<'_>) -> Result<(), Error> {
        // Most referrers only get other values. They are accepted without reading the earlier state or any policy.
        let after = Reading::of(&on_view(ctx, self.preview), self.after.table, secret.path)?;
        if let Reading::Readable(read) = &after
            && !secret.is_written
            && !self.narrows
        {
            let are_values_fine = read.unfit.is_empty()
                && read.unfit_for_kubernetes.is_empty()
                && read.doubtful_urls.is_empty()
                && !read.expires;
            let may_change_needs = self.changes_rights || !self.written_referrers.is_empty();
            let may_lack_share = may_change_needs && !read.targets.is_empty();
            if are_values_fine && !may_lack_share && secret.path == secret.former_path {
                return Ok(());
            }
        }

        let before = Reading::of(ctx, self.before.table, secret.former_path)?;
        self.narrows |= !matches!(after, Reading::Readable(_));
        match (before, after) {
            (Reading::Readable(_), Reading::Broken) => _ = self.broken.insert(secret.path.to_owned()),
            // A referrer that comes to its path without being written has moved with its mount.
            (Reading::Missing, Reading::Broken) if !secret.is_written => {
                _ = self.broken.insert(secret.path.to_owned())
            }
            (Reading::Readable(before), Reading::Missing) => self.note_missing(ctx, secret, &before)?,
            (Reading::Missing, Reading::Broken) => {
                let is_known = references::is_known(&on_view(ctx, self.preview), self.after, secret.path)?;
                let path = secret.path;
                self.cautions.add(
                    is_known
                        .then(|| format!("{path} cannot be read, because one of its references is broken")),
                );
            }
            (before, Reading::Readable(after)) => self.compare_readable(ctx, secret, before, &after)?,
            (Reading::Missing | Reading::Broken, Reading::Missing | Reading::Broken) => {}
        }
        Ok(())
    }

    /// Compares a secret that can be read after the change.
    fn compare_readable(
        &mut self,
        ctx: &mut Context<'_>,
        secret: Reached<'_>,
        before: Reading,
        after: &Readable,
    ) -> Result<(), Error> {
        let home = Home::find(&on_view(ctx, self.preview), self.after.table, secret.path)?;
        let is_served = home.as_ref().is_some_and(is_served);
        let was_broken = matches!(before, Reading::Broken);
        let (before, was_readable) = match before {
            Reading::Readable(read) => (*read, true),
            Reading::Missing | Reading::Broken => (Readable::default(), false),
        };

        // A deleted secret that is written again must not come back with only a few of its keys.
        let earlier_keys = match &before.keys {
            None if is_served && !was_readable && !was_broken => {
                reading::last_keys(ctx, self.before.table, secret.former_path)?
            }
            keys => keys.clone().unwrap_or_default(),
        };
        let loss = Loss::new(&earlier_keys, &before, after, was_readable);
        if secret.is_written {
            self.changes_statements |= before.resource_policy != after.resource_policy;
            self.narrows |= !loss.keys.is_empty() || !loss.values.is_empty() || self.changes_statements;
            // A write that keeps no key at all is the slip of a person who meant to add one.
            self.is_kept_elsewhere |= after.is_always_written_whole && loss.keys.len() < earlier_keys.len();
        }

        if !was_broken && (is_served || (was_readable && !after.expires_itself)) {
            self.compare_expiry(ctx, secret.path, [&before, after])?;
        }
        if !was_broken {
            self.compare_urls(ctx, secret.path, [&before, after])?;
        }
        let Some(home) = &home else { return Ok(()) };
        let is_new = |key: &&String| before.keys.as_ref().is_none_or(|keys| !keys.contains(*key));
        self.added_keys.add(home, after.keys.iter().flatten().filter(is_new));
        if is_served || (secret.is_written && self.owner.is_some()) {
            self.note_loss(ctx, home, secret.path, &loss)?;
        }

        if self.changes_statements {
            self.compare_statements(ctx, home, secret.path, [&before, after])?;
        }

        // Nobody could read a broken secret, so its repair locks nobody out.
        self.compare_shares(ctx, home, secret.path, [&before.targets, &after.targets], !was_broken)?;
        if has_services(&home.project, &home.environment) {
            self.compare_values(ctx, home, secret.path, [&before, after], !was_broken)?;
        }
        Ok(())
    }

    /// Notes that a secret which existed before the change is gone.
    fn note_missing(
        &mut self,
        ctx: &Context<'_>,
        secret: Reached<'_>,
        before: &Readable,
    ) -> Result<(), Error> {
        let Reached { path, former_path, .. } = secret;
        let Some(Home { project, environment }) =
            Home::find(ctx, self.before.table, former_path)?.filter(is_served)
        else {
            return Ok(());
        };

        let folder = project.folder(&environment.name);
        let line = if former_path == main_path(ctx, self.before.table, &project, &environment)? {
            format!("The services of {folder} cannot start without {path}")
        } else if before.keys.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(());
        } else {
            format!("Services of {folder} lose the keys of {path}, and those that name it cannot start")
        };
        self.lockouts.add(references::is_known(ctx, self.before, former_path)?.then_some(line));
        Ok(())
    }

    /// Notes the keys and values that the readers of an environment lose, unless that is meant.
    fn note_loss(
        &mut self,
        ctx: &mut Context<'_>,
        home: &Home,
        secret: &str,
        loss: &Loss,
    ) -> Result<(), Error> {
        if self.is_kept_elsewhere || (loss.keys.is_empty() && loss.values.is_empty()) {
            return Ok(());
        }

        let are_known = references::are_keys_known(&on_view(ctx, self.preview), self.after, secret)?;
        let folder = home.project.folder(&home.environment.name);
        let is_meant = self.may_remove_keys && loss.was_readable;
        if !loss.keys.is_empty() && !is_meant && is_served(home) {
            let remedy = if loss.was_readable {
                "'conclave set' and 'conclave kv patch' keep the other keys, and 'conclave unset' removes one"
                    .to_owned()
            } else {
                format!(
                    "Its last version is deleted. To bring that back first: conclave kv undelete -versions=N {}",
                    quoted(secret)
                )
            };
            let keys = some_keys(&loss.keys);
            self.losses.add(
                are_known.then(|| format!("The services of {folder} lose {keys} of {secret}. {remedy}")),
            );
        }

        if !loss.values.is_empty() {
            let keys = some_keys(&loss.values);
            self.losses.add(
                are_known.then(|| {
                    format!("This empties {keys} of {secret}. To remove a key, use 'conclave unset'")
                }),
            );
        }
        Ok(())
    }

    /// Notes the URLs from which a driver would decode another password than the stored one.
    fn compare_urls(
        &mut self,
        ctx: &mut Context<'_>,
        secret: &str,
        [before, after]: [&Readable; 2],
    ) -> Result<(), Error> {
        if after.doubtful_urls.is_subset(&before.doubtful_urls) {
            return Ok(());
        }

        let is_known = references::are_values_known(&on_view(ctx, self.preview), self.after, secret)?;
        for key in after.doubtful_urls.difference(&before.doubtful_urls) {
            self.wrong_values.add(is_known.then(|| {
                format!(
                    "The URL in {} of {secret} gets a name or password in which % and two hex digits look like a code, so its \
                     driver reads another one. Choose a value without %, or percent-encode it in a key that only URLs use",
                    key_name::quoted(key)
                )
            }));
        }
        Ok(())
    }

    /// Notes a secret that its readers lose at a later time, if they did not lose it before the change.
    fn compare_expiry(
        &mut self,
        ctx: &mut Context<'_>,
        secret: &str,
        [before, after]: [&Readable; 2],
    ) -> Result<(), Error> {
        let is_new = (after.expires && !before.expires)
            || (after.deletion_ms.is_some() && before.deletion_ms.is_none());
        if !is_new {
            return Ok(());
        }

        let when = after
            .deletion_ms
            .map_or_else(|| "After a later write".to_owned(), |at_ms| format!("From {} on", shown(at_ms)));
        let is_known = references::is_known(&on_view(ctx, self.preview), self.after, secret)?;
        self.lockouts.add(is_known.then(|| {
            format!("{when}, services and other readers cannot read {secret}: delete_version_after or an expiry deletes a version that they need")
        }));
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
        let mut roster = None;
        for one in lacking.iter().filter(|one| is_written || !known.contains(*one)) {
            let locks_out = may_lock_out
                && !known.contains(one)
                && stops_a_reader(ctx, table, (project, environment), &mut roster, &one.target)?;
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

    /// Notes the keys that can no longer be environment variables, or reach a Kubernetes Secret.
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
            // A new key of another secret may be meant for a file.
            let was_variable = before.keys.as_ref().is_some_and(|keys| keys.contains(key));
            let locks_out = may_lock_out && (is_main || was_variable);
            let notes = if locks_out { &mut self.lockouts } else { &mut self.cautions };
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

        Ok(())
    }
}

/// Whether services start from the environment. The services of a preview's parent may read the preview, but do not depend
/// on it.
fn is_served(home: &Home) -> bool {
    !own_services(&home.project, &home.environment).is_empty()
}

/// Whether the environment has a service or a member who cannot follow a reference to `target` without a share. Loads
/// the project's `roster` when it is first needed.
fn stops_a_reader(
    ctx: &Context<'_>,
    table: &MountTable,
    (project, environment): (&Project, &Environment),
    roster: &mut Option<Roster>,
    target: &str,
) -> Result<bool, Error> {
    if has_services(project, environment) {
        return Ok(true);
    }

    let reads = |role: Role, one: &Environment| !one.production || role == Role::Maintainer;
    let own_target = Home::find(ctx, table, target)?.filter(|home| home.project.id == project.id);
    let follows = |role: Role| own_target.as_ref().is_some_and(|home| reads(role, &home.environment));
    let roster = match roster {
        Some(loaded) => loaded,
        None => roster.insert(member::roster(ctx, project)?),
    };
    Ok(roster.by_id.values().any(|&(role, _)| reads(role, environment) && !follows(role)))
}

/// Lists the first keys for a message, and counts the others.
fn some_keys(keys: &BTreeSet<String>) -> String {
    let named = key_name::list(keys.iter().take(KEYS_NAMED_MAX));
    match keys.len().saturating_sub(KEYS_NAMED_MAX) {
        0 => named,
        others => format!("{named} and {others} more keys"),
    }
}

/// What the readers of one secret no longer get.
struct Loss {
    keys: BTreeSet<String>,
    /// The keys that had a value, and are empty now.
    values: BTreeSet<String>,
    /// Whether the secret could be read before the change. If not, `keys` are those of its last version.
    was_readable: bool,
}

impl Loss {
    fn new(earlier_keys: &BTreeSet<String>, before: &Readable, after: &Readable, was_readable: bool) -> Self {
        let keys = after.keys.iter().flat_map(|keys| earlier_keys.difference(keys));
        let had_value =
            |key: &&String| was_readable && earlier_keys.contains(*key) && !before.empty.contains(*key);
        Self {
            keys: keys.cloned().collect(),
            values: after.empty.iter().filter(had_value).cloned().collect(),
            was_readable,
        }
    }
}
