//! Finds references to secrets that an environment's readers may not read. One such reference locks the readers out
//! of the whole secret that contains it.
//!
//! Only the project's own grants are considered, not the rights that other policies add.

use std::collections::BTreeSet;

use conclave_access::policy::{Acl, Caller, Right, Subject};
use conclave_api::teams::ChangeRow;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::finding::Finding;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, MountTable, Operation};
use conclave_kv::proposal::Proposal;
use conclave_kv::reference_syntax::ALL_KEYS;
use conclave_kv::references::{self, Rights};
use conclave_kv::unguarded::{self, is_unguarded};

use super::audience::Audiences;
use super::record::{Environment, Project};
use super::{policies, precedence};

/// Maximum number of references that one response names.
pub(super) const NAMED_MAX: usize = 5;
/// The cost of compiling a policy, as the number of records that could be read in the same time.
const POLICY_STEPS: usize = 20;

type Place<'a> = (&'a Project, &'a Environment);

/// The project and the environment that contain a secret.
pub struct Home {
    pub project: Project,
    pub environment: Environment,
}

impl Home {
    pub fn find(ctx: &Context<'_>, table: &MountTable, secret: &str) -> Result<Option<Self>, Error> {
        let Some((name, _)) = table.resolve(secret).and_then(|(_, path)| path.split_once('/')) else {
            return Ok(None);
        };
        let Some(project) = Project::find(ctx, name)?.map(|found| found.value) else { return Ok(None) };
        let found =
            project.environments.iter().find(|one| is_at_or_below(secret, &typed_folder((&project, one))));
        Ok(found.cloned().map(|environment| Self { project, environment }))
    }
}

/// The rights of an environment's services.
pub(super) struct Readers<'a> {
    acl: Acl,
    table: &'a MountTable,
    place: Place<'a>,
}

impl<'a> Readers<'a> {
    pub fn load(
        ctx: &Context<'_>,
        table: &'a MountTable,
        project: &'a Project,
        environment: &'a Environment,
    ) -> Result<Self, Error> {
        ctx.view.spend(POLICY_STEPS)?;
        let acl =
            precedence::compile(ctx, &[&project.reader_policy(&environment.name)], &Subject::default())?;
        Ok(Self { acl, table, place: (project, environment) })
    }

    pub fn into_acl(self) -> Acl {
        self.acl
    }

    pub fn may_use(&self, target: &str, key: &str) -> bool {
        self.table.resolve(target).is_some_and(|(mount, path)| {
            let read = Right::new(Operation::Read, format!("{}data/{path}", mount.path()));
            self.acl.holds(&read) || self.acl.key_share(&read.path, key).is_some()
        })
    }

    fn lacking_keys(&self, secret: &str, target: &str, keys: &BTreeSet<String>) -> Vec<Unshared> {
        let (project, environment) = self.place;
        let unshared = |key: &String| Unshared {
            secret: secret.to_owned(),
            target: target.to_owned(),
            key: key.clone(),
            folder: project.folder(&environment.name),
            is_production: environment.production,
        };
        keys.iter().filter(|key| !self.may_use(target, key)).map(unshared).collect()
    }

    /// Returns the references of `secret` to keys of `targets` that the readers may not use.
    pub fn lacking(&self, secret: &str, targets: &[TargetRead]) -> BTreeSet<Unshared> {
        targets.iter().flat_map(|target| self.lacking_keys(secret, &target.path, &target.keys)).collect()
    }
}

/// A reference in `secret` to a key of `target` that the readers of an environment may not use.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unshared {
    secret: String,
    pub target: String,
    key: String,
    /// The environment that contains `secret`, as `PROJECT/ENV`.
    folder: String,
    is_production: bool,
}

enum Remedy {
    Command(String),
    Advice(&'static str),
}

impl Unshared {
    /// Returns the unshared references of a stored secret, including those that it reaches through other
    /// secrets.
    fn all(
        ctx: &Context<'_>,
        table: &MountTable,
        (project, environment): Place<'_>,
        secret: &str,
    ) -> Result<BTreeSet<Self>, Error> {
        let targets = references::targets(ctx, table, secret)?.used_targets();
        Ok(Readers::load(ctx, table, project, environment)?.lacking(secret, &targets))
    }

    /// Whether the caller may know both secrets and the target's keys, so that a response may name the
    /// reference.
    pub fn is_known(&self, ctx: &Context<'_>, rights: &Rights<'_>) -> Result<bool, Error> {
        Ok(references::is_known(ctx, rights, &self.secret)?
            && references::is_known(ctx, rights, &self.target)?
            && references::are_keys_known(ctx, rights, &self.target)?)
    }

    /// Returns the command for the narrowest share. Returns advice instead if that share would bypass an
    /// approval, give production a value that is not for production, or name a key that a policy cannot
    /// match.
    fn remedy(&self, ctx: &Context<'_>, table: &MountTable) -> Result<Remedy, Error> {
        let source = Home::find(ctx, table, &self.target)?;
        Ok(if is_unguarded(table, &self.secret, &self.target) {
            Remedy::Advice(unguarded::REMEDY)
        } else if source.is_some_and(|source| self.is_production && !source.environment.production) {
            Remedy::Advice("That value is not for production: refer to a production secret, or set a value")
        } else if self.key == ALL_KEYS {
            Remedy::Command(command(&self.folder, &self.target))
        } else if policies::check_literal(&self.key).is_ok() {
            Remedy::Command(command(&self.folder, &format!("{}#{}", self.target, self.key)))
        } else {
            Remedy::Advice("To share that key, first give it a name of letters, digits and /-_.@=:")
        })
    }

    pub fn warning(&self, ctx: &Context<'_>, table: &MountTable) -> Result<String, Error> {
        let Self { secret, target, folder, .. } = self;
        let remedy = match self.remedy(ctx, table)? {
            Remedy::Command(command) => format!("To share it: {command}"),
            Remedy::Advice(advice) => advice.to_owned(),
        };
        Ok(format!(
            "Services and members of {folder} cannot read {secret} unless they may read {target}, which it refers to. {remedy}"
        ))
    }
}

/// Counts unshared references, and collects the first few that the caller may know.
#[derive(Default)]
struct Tally {
    count: usize,
    named: BTreeSet<Unshared>,
}

impl Tally {
    fn add(
        &mut self,
        ctx: &Context<'_>,
        rights: &Rights<'_>,
        place: Place<'_>,
        secret: &str,
    ) -> Result<(), Error> {
        for one in Unshared::all(ctx, rights.table, place, secret)? {
            self.count += 1;
            if self.named.len() < NAMED_MAX && one.is_known(ctx, rights)? {
                self.named.insert(one);
            }
        }
        Ok(())
    }
}

/// Returns an environment's folder with its mount, as `kv list` takes it.
fn typed_folder((project, environment): Place<'_>) -> String {
    format!("{}{}", project.mount, project.folder(&environment.name))
}

/// Returns the command that shares `target` with the environment `folder`.
pub(super) fn command(folder: &str, target: &str) -> String {
    format!("conclave project share {folder} {}", quoted(target))
}

/// Returns the rows of a proposal for an environment, each with its `warnings`.
pub(crate) fn diff(
    ctx: &Context<'_>,
    table: &MountTable,
    (project, environment): (&Project, &str),
    proposal: &Proposal,
    is_pending: bool,
) -> Result<Vec<ChangeRow>, Error> {
    let edits = proposal.rows(ctx, table, is_pending)?;
    let has_references = proposal.targets().any(|targets| !targets.is_empty());
    let readers = match project.environment(environment) {
        Ok(environment) if has_references => Some(Readers::load(ctx, table, project, environment)?),
        _ => None,
    };
    let needs_audiences = is_pending && !proposal.sources().is_empty();
    let audiences = if needs_audiences { Some(Audiences::load(ctx)?) } else { None };

    let mut rows = Vec::new();
    for (edit, targets) in edits.into_iter().zip(proposal.targets()) {
        ctx.view.spend(targets.len())?;
        let secret = &edit.path;
        let found = readers.iter().flat_map(|readers| {
            targets.iter().flat_map(|(target, keys)| readers.lacking_keys(secret, target, keys))
        });
        let wider = audiences.as_ref().map(|audiences| audiences.promotion_harms(&edit)).unwrap_or_default();
        let warnings = found
            .take(NAMED_MAX)
            .map(|one| one.warning(ctx, table))
            .chain(wider.into_iter().map(|harm| Ok(harm.text)))
            .collect::<Result<_, _>>()?;
        rows.push(ChangeRow { edit, warnings });
    }
    Ok(rows)
}

/// Returns the unshared references of an environment and its previews.
pub(super) fn of_environment(
    ctx: &Context<'_>,
    table: &MountTable,
    (project, environment): Place<'_>,
) -> Result<BTreeSet<Unshared>, Error> {
    let mut all = BTreeSet::new();
    let previews = project
        .environments
        .iter()
        .filter(|one| project.parent(one).is_some_and(|parent| parent.name == environment.name));
    for one in previews.chain([environment]) {
        let searched = references::each_with_targets(ctx, table, &typed_folder((project, one)), |secret| {
            all.extend(Unshared::all(ctx, table, (project, one), secret)?);
            Ok(())
        });
        // A damaged secret must not prevent the removal of a share.
        if !matches!(searched, Err(Error::Corrupt(_))) {
            searched?;
        }
    }
    Ok(all)
}

/// Returns `doctor`'s finding about unshared references.
pub fn finding(ctx: &Context<'_>, caller: &Caller, table: &MountTable) -> Result<Option<Finding>, Error> {
    let rights = Rights { caller, table };
    let mut tally = Tally::default();
    Project::each(ctx, |project| {
        project.environments.iter().try_for_each(|environment| {
            let place = (&project, environment);
            references::each_with_targets(ctx, table, &typed_folder(place), |secret| {
                tally.add(ctx, &rights, place, secret)
            })
        })
    })?;

    let Tally { count, named } = tally;
    if count == 0 {
        return Ok(None);
    }

    let mut problems =
        vec![format!("References lock out the services and members of an environment: {count}")];
    problems.extend(named.iter().map(|one| format!("{} refers to {}", one.secret, one.target)));
    problems.dedup();

    let mut commands = BTreeSet::new();
    for one in &named {
        if let Remedy::Command(command) = one.remedy(ctx, table)? {
            commands.insert(command);
        }
    }

    let remedy =
        "Change the reference, or share its target with the environment if that bypasses no approval";
    let finding = Finding::new("unshared-reference", problems.join("; "), remedy);
    Ok(Some(Finding { commands: commands.into_iter().collect(), ..finding }))
}
