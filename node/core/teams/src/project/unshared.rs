//! Finds references that lead out of what an environment's readers may read. Each locks them out of the whole secret.
//!
//! Only what the project grants is known here, and not what other policies add.

use std::collections::BTreeSet;

use conclave_access::policy::Caller;
use conclave_access::review::preview::Preview;
use conclave_api::teams::ChangeRow;
use conclave_core::undo::on_view;
use conclave_kernel::finding::Finding;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::proposal::Proposal;
use conclave_kv::references::{self, Rights};
use conclave_kv::unguarded::{self, is_unguarded};
use conclave_proto::log::Txn;

use super::audience::Audiences;
use super::record::{Environment, Project, Shared};

/// References that one answer names.
const NAMED_MAX: usize = 5;

type Place<'a> = (&'a Project, &'a Environment);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Unshared {
    secret: String,
    target: String,
    /// `PROJECT/ENV`.
    folder: String,
}

impl Unshared {
    /// `None`: the environment's readers may read the target.
    fn of(place: Place<'_>, secret: &str, target: &str) -> Option<Self> {
        let (project, environment) = place;
        let is_readable = is_at_or_below(target, &typed_folder(place))
            || environment.shared.iter().any(|one| one.covers(target));
        let folder = project.folder(&environment.name);
        (!is_readable).then(|| Self { secret: secret.to_owned(), target: target.to_owned(), folder })
    }

    /// Those of a stored secret, also through other secrets.
    fn all(
        ctx: &Context<'_>,
        table: &MountTable,
        place: Place<'_>,
        secret: &str,
    ) -> Result<Vec<Self>, Error> {
        let targets = references::targets(ctx, table, secret)?.unwrap_or_default();
        Ok(targets.iter().filter_map(|target| Self::of(place, secret, &target.path)).collect())
    }

    /// `None`: to share the target would open a way round the approval of changes.
    fn share_command(&self, table: &MountTable) -> Option<String> {
        (!is_unguarded(table, &self.secret, &self.target)).then(|| command(&self.folder, &self.target))
    }

    fn warning(&self, table: &MountTable) -> String {
        let Self { secret, target, folder } = self;
        let remedy = self
            .share_command(table)
            .map_or_else(|| unguarded::REMEDY.to_owned(), |command| format!("To let them: {command}"));
        format!(
            "Services and members of {folder} cannot read {secret} unless they may read {target}, which it refers to. {remedy}"
        )
    }
}

/// What the caller may not know is only counted.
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
            if self.named.len() < NAMED_MAX
                && references::is_known(ctx, rights, secret)?
                && references::is_known(ctx, rights, &one.target)?
            {
                self.named.insert(one);
            }
        }
        Ok(())
    }
}

fn typed_folder((project, environment): Place<'_>) -> String {
    format!("{}{}", project.mount, project.folder(&environment.name))
}

fn command(folder: &str, target: &str) -> String {
    format!("conclave project share {folder} {}", quoted(target))
}

/// For any write: about the secrets in `txn`, and those that refer to them.
pub fn warnings(ctx: &mut Context<'_>, rights: &Rights<'_>, txn: &Txn) -> Result<Vec<String>, Error> {
    let preview = Preview::new(ctx.view, &txn.writes, None);
    let mut tally = Tally::default();
    let ctx = &on_view(ctx, &preview);
    for secret in references::written_referrers(ctx, rights.table, txn)? {
        if let Some((name, _)) = rights.table.resolve(&secret).and_then(|(_, path)| path.split_once('/'))
            && let Some(project) = Project::find(ctx, name)?.map(|found| found.value)
            && let Some(environment) = project
                .environments
                .iter()
                .find(|one| is_at_or_below(&secret, &typed_folder((&project, one))))
        {
            tally.add(ctx, rights, (&project, environment), &secret)?;
        }
    }
    let unnamed = tally.count - tally.named.len();
    let rest = (unnamed > 0).then(|| {
        format!("References that are not named here lock out a project's services until 'conclave project share' gives them the target: {unnamed}. 'conclave doctor' finds them")
    });
    Ok(tally.named.iter().map(|one| one.warning(rights.table)).chain(rest).collect())
}

/// The rows of a proposal for an environment, each with its `warnings`.
pub(crate) fn diff(
    ctx: &Context<'_>,
    table: &MountTable,
    (project, environment): (&Project, &str),
    proposal: &Proposal,
    is_pending: bool,
) -> Result<Vec<ChangeRow>, Error> {
    let edits = proposal.rows(ctx, table, is_pending)?;
    let environment = project.environment(environment).ok();
    let audiences =
        (is_pending && !proposal.sources().is_empty()).then(|| Audiences::load(ctx)).transpose()?;
    let mut rows = Vec::new();
    for (edit, targets) in edits.into_iter().zip(proposal.targets()) {
        ctx.view.spend(targets.len())?;
        let secret = &edit.path;
        let found = targets.iter().filter_map(|target| Unshared::of((project, environment?), secret, target));
        let wider =
            audiences.as_ref().map(|audiences| audiences.promotion_warnings(&edit)).unwrap_or_default();
        let warnings = found.take(NAMED_MAX).map(|one| one.warning(table)).chain(wider).collect();
        rows.push(ChangeRow { edit, warnings });
    }
    Ok(rows)
}

/// `place` no longer has `removed`. It names no secret: the caller may belong to another project.
pub(super) fn removal_warning(
    ctx: &Context<'_>,
    table: &MountTable,
    place: Place<'_>,
    removed: &Shared,
) -> Result<Option<String>, Error> {
    let mut is_needed = false;
    let searched = references::each_with_targets(ctx, table, &typed_folder(place), |secret| {
        is_needed = is_needed
            || Unshared::all(ctx, table, place, secret)?.iter().any(|one| removed.covers(&one.target));
        Ok(())
    });
    // A damaged secret must not keep a right alive.
    if !matches!(searched, Err(Error::Corrupt(_))) {
        searched?;
    }
    let folder = place.0.folder(&place.1.name);
    let path = removed.shown();
    Ok(is_needed.then(|| {
        format!(
            "Secrets of {folder} still refer to {path}, so its services and members lose these too. To undo that: {}",
            command(&folder, &path)
        )
    }))
}

/// For `doctor`.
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
    let mut problems =
        vec![format!("References lock out the services and members of an environment: {count}")];
    problems.extend(named.iter().map(|one| format!("{} refers to {}", one.secret, one.target)));
    let commands: BTreeSet<_> = named.iter().filter_map(|one| one.share_command(table)).collect();
    let remedy =
        "Change the reference, or share its target with the environment if that bypasses no approval";
    let finding = Finding::new("unshared-reference", problems.join("; "), remedy);
    Ok((count > 0).then(|| commands.into_iter().fold(finding, Finding::with_command)))
}
