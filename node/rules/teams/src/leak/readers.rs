//! Who and what can get a leaked value, as far as the caller's projects know.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::kv::{ValueMatch, ValueState};
use conclave_api::teams::{ReaderKind, Role, ValueReader};
use conclave_kernel::{Context, Error};
use conclave_kv::reference_syntax::ALL_KEYS;
use conclave_kv::references::{self, Rights};

use super::maintains;
use crate::project::member::{self, display_name};
use crate::project::policies::with_previews;
use crate::project::{Environment, Project, Shared};
use crate::request::revoke::readers_on_request;
use crate::sync;

/// Maximum number of secrets whose readers are listed.
const SECRETS_MAX: usize = 200;

/// Describes a guarded key as a copy. Its value is in no version, so a search of those does not find it.
pub(super) fn guarded_copy(path: &str, key: &str, version: u64) -> ValueMatch {
    ValueMatch {
        path: path.to_owned(),
        version: Some(version),
        fields: vec![key.to_owned()],
        state: ValueState::Current.into(),
        kind: Some("guarded key".to_owned()),
        id: None,
    }
}

/// Lists the readers of the secrets that have or had the value.
pub(super) fn find(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    copies: &[ValueMatch],
    warnings: &mut Vec<String>,
) -> Result<Vec<ValueReader>, Error> {
    let mut keys_by_path = BTreeMap::<&str, BTreeSet<&str>>::new();
    for copy in copies {
        keys_by_path.entry(&copy.path).or_default().extend(copy.fields.iter().map(String::as_str));
    }
    if keys_by_path.len() > SECRETS_MAX {
        warnings.push(format!("Only the readers of the first {SECRETS_MAX} secrets are listed"));
    }

    let projects = Project::all(ctx)?;
    let mut readers = Readers { rights, projects: &projects, found: BTreeSet::new(), has_hidden: false };
    for (path, keys) in keys_by_path.into_iter().take(SECRETS_MAX) {
        readers.add_of_environment(ctx, path, &keys)?;
        readers.add_referrers(ctx, path, &keys)?;
        readers.add_syncs(ctx, path, &keys)?;
    }
    if readers.has_hidden {
        warnings.push(
            "The value also reaches secrets or platforms that you may not know of: tell an administrator"
                .to_owned(),
        );
    }

    let row =
        |(path, kind, name): (String, ReaderKind, String)| ValueReader { path, kind: kind.into(), name };
    Ok(readers.found.into_iter().map(row).collect())
}

struct Readers<'a> {
    rights: &'a Rights<'a>,
    projects: &'a [Project],
    found: BTreeSet<(String, ReaderKind, String)>,
    has_hidden: bool,
}

impl<'a> Readers<'a> {
    fn add(&mut self, path: &str, kind: ReaderKind, name: impl Into<String>) {
        self.found.insert((path.to_owned(), kind, name.into()));
    }

    /// Returns the environment that a secret belongs to, if the caller maintains its project.
    fn home(&self, path: &str) -> Option<(&'a Project, &'a Environment)> {
        self.projects.iter().find_map(|project| {
            let below = path.strip_prefix(&project.mount)?.strip_prefix(&project.name)?.strip_prefix('/')?;
            let environment = project.environment(below.split('/').next()?).ok()?;
            maintains(self.rights.caller, project).then_some((project, environment))
        })
    }

    fn add_of_environment(
        &mut self,
        ctx: &Context<'_>,
        path: &str,
        keys: &BTreeSet<&str>,
    ) -> Result<(), Error> {
        let Some((project, environment)) = self.home(path) else { return Ok(()) };
        for one in member::all(ctx, project)? {
            if one.role == Role::Maintainer || !environment.production {
                self.add(path, ReaderKind::Member, display_name(&one.person.entity));
            }
        }
        for name in readers_on_request(ctx, project, path)? {
            self.add(path, ReaderKind::Request, name);
        }

        for service in &project.services {
            let own = project.environment(&service.environment);
            if own.is_ok_and(|own| with_previews(project, own).any(|one| one == environment)) {
                self.add(
                    path,
                    ReaderKind::Service,
                    format!("{}/{}", project.folder(&service.environment), service.name),
                );
            }
        }

        // A project's maintainers know with whom its secrets are shared.
        let is_shared = |shared: &Shared| {
            shared.covers(path) || keys.iter().any(|key| shared.shown() == format!("{path}#{key}"))
        };
        for other in self.projects {
            for receiver in other.environments.iter().filter(|one| one.shared.iter().any(&is_shared)) {
                self.add(path, ReaderKind::Share, other.folder(&receiver.name));
            }
        }
        Ok(())
    }

    /// Adds the secrets that get one of the keys, and their readers.
    fn add_referrers(&mut self, ctx: &Context<'_>, path: &str, keys: &BTreeSet<&str>) -> Result<(), Error> {
        let table = self.rights.table;
        let Some((mount, below)) = table.resolve(path) else { return Ok(()) };
        let referrers = references::referring_paths(ctx, table, &format!("{}data/{below}", mount.path()))?;
        self.has_hidden |= referrers.is_none();

        for referrer in
            referrers.iter().flatten().filter_map(|path| table.resolve_path(path).path_of_values())
        {
            let targets = references::targets(ctx, table, &referrer)?.targets;
            let mut used =
                targets.iter().filter(|target| target.path == path).flat_map(|target| &target.keys);
            if !used.any(|key| key == ALL_KEYS || keys.contains(key.as_str())) {
                continue;
            }

            if references::is_known(ctx, self.rights, &referrer)? {
                self.add_of_environment(ctx, &referrer, &BTreeSet::new())?;
                self.add(path, ReaderKind::Reference, referrer);
            } else {
                self.has_hidden = true;
            }
        }
        Ok(())
    }

    fn add_syncs(&mut self, ctx: &Context<'_>, path: &str, keys: &BTreeSet<&str>) -> Result<(), Error> {
        for &key in keys {
            for carrier in sync::carriers(ctx, path, Some(key))? {
                if maintains(self.rights.caller, &carrier.project) {
                    let environment = carrier.project.folder(&carrier.environment);
                    self.add(path, ReaderKind::Sync, format!("{environment} to {}", carrier.destination));
                } else {
                    self.has_hidden = true;
                }
            }
        }
        Ok(())
    }
}
