//! Judges a planned change by what it does to readers: can every service still start with its keys, and does every
//! reference still resolve? The server's guard refuses a change whose verdict has harms, unless it is forced.
//!
//! A service may read every secret of its environment, so all of them count. Only problems that the change causes are
//! harms, so that an earlier problem holds up no other change.

mod comparison;
pub mod dry_run;
mod duplicates;
mod logins;
mod notes;
mod statements;
mod witness;

use conclave_access::policy::Caller;
use conclave_access::review::preview::Preview;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Consent, Context, Error, Harm, MountTable};
use conclave_kv::reading::{self, Reach};
use conclave_kv::references::{self, Rights};
use conclave_kv::transfer::Selection;
use conclave_proto::log::Txn;
use conclave_system::undo::on_view;

use self::comparison::Comparison;
use self::witness::Witness;
use super::lockout::has_services;
use super::record::Project;
use super::unshared::Home;

/// The effects of a change on the services and references that read the affected secrets.
#[derive(Default)]
pub struct Verdict {
    pub harms: Vec<Harm>,
    /// Problems that stop no service.
    pub cautions: Vec<String>,
    /// Whether the change only gives keys other values, which no simultaneous change of a referrer can make harmful.
    changes_only_values: bool,
    /// What the change must also require and write, so that this verdict still holds when it is applied.
    claims: Txn,
}

/// A change that a request has planned.
pub struct PlannedChange<'a> {
    pub table: &'a MountTable,
    /// The request's path, with the present names of projects and environments.
    pub path: &'a str,
    pub consent: Consent,
    /// Whether the client wants cautions even about environments without services.
    pub wants_cautions: bool,
    /// See [`Reply::writes_references`](conclave_kernel::Reply::writes_references).
    pub writes_references: bool,
}

impl PlannedChange<'_> {
    /// Judges `txn`, and makes it require the records that the verdict was decided from. `load_caller` is called only if
    /// readers must be searched.
    pub fn judge<'c>(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        load_caller: impl FnOnce(&Context<'_>) -> Result<&'c Caller, Error>,
    ) -> Result<Verdict, Error> {
        match self.search(ctx, txn, load_caller) {
            // A damaged record must not block a change to another record, or its own replacement.
            Err(Error::Corrupt(_)) => Ok(Verdict::default()),
            verdict => verdict,
        }
    }

    fn search<'c>(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        load_caller: impl FnOnce(&Context<'_>) -> Result<&'c Caller, Error>,
    ) -> Result<Verdict, Error> {
        if !self.may_reach_readers(ctx, txn)? {
            return Ok(Verdict::default());
        }

        let rights = Rights { caller: load_caller(ctx)?, table: self.table };
        let witness = Witness::new(ctx.view);
        let mut verdict = self.compare(&mut on_view(ctx, &witness), &rights, txn)?;

        // A revocation goes ahead whatever its verdict is.
        if self.consent != Consent::ToLockouts {
            witness.require(txn, verdict.changes_only_values);
            txn.append(std::mem::take(&mut verdict.claims));
        }
        reading::pin_new_targets(ctx, self.table, txn)?;
        Ok(verdict)
    }

    /// Quickly rules out the usual write: one secret that no service reads, and to which nothing refers.
    fn may_reach_readers(&self, ctx: &Context<'_>, txn: &Txn) -> Result<bool, Error> {
        if self.writes_references
            || writes(txn, Kind::Mounts)
            || writes(txn, Kind::Project)
            || references::adds_target(txn)
            || logins::named_project(self.path, txn).is_some()
        {
            return Ok(true);
        }

        let mut secrets = txn.writes.iter().filter(|write| reading::is_secret_key(&write.key));
        let Some(first) = secrets.next() else { return Ok(false) };
        let resolved = self.table.resolve_path(self.path);
        if secrets.next().is_some() || resolved.kv_mount().is_none() {
            return Ok(true);
        }
        let Some((mount, path)) = resolved.secret() else { return Ok(true) };

        let secret = [mount.path(), path].concat();
        if let Some(Home { project, environment }) = Home::find(ctx, self.table, &secret)?
            && (self.wants_cautions
                || has_services(&project, &environment)
                || (environment.production && mount.record.has_resource_policies))
        {
            return Ok(true);
        }

        // No reference can work without its target, so a new secret breaks none.
        let is_new =
            txn.preconditions.iter().any(|required| required.key == first.key && required.revision == 0);
        Ok((!is_new || mount.is_upgrading()) && reading::has_referrers(ctx, self.table, &secret)?)
    }

    /// Compares what readers get before and after `txn`.
    pub(crate) fn compare(
        &self,
        ctx: &mut Context<'_>,
        rights: &Rights<'_>,
        txn: &Txn,
    ) -> Result<Verdict, Error> {
        let preview = Preview::new(ctx.view, &txn.writes, None);
        let new_table =
            if writes(txn, Kind::Mounts) { Some(MountTable::load(&preview, ctx.barrier)?) } else { None };
        let after = Rights { caller: rights.caller, table: new_table.as_ref().unwrap_or(rights.table) };
        let owner = self.addressed_project(ctx)?;

        let mut reach = Reach::of(ctx, [rights.table, after.table], txn)?;
        let mut comparison = Comparison::new([rights, &after], &preview, owner.as_ref(), self.consent);
        comparison.changes_rights = writes(txn, Kind::Policy);
        comparison.add_projects(ctx, txn, &mut reach)?;
        comparison.compare_logins(ctx, self.path, txn)?;
        comparison.compare_all(ctx, &reach)?;

        let mut verdict = comparison.into_verdict(ctx)?;
        verdict.changes_only_values &= reach.written_referrers.is_empty() && !reach.written.is_empty();
        if self.consent == Consent::ToLockouts {
            verdict.cautions.extend(std::mem::take(&mut verdict.harms).into_iter().map(|harm| harm.text));
        }
        Ok(verdict)
    }

    /// Returns the project whose route the request uses.
    fn addressed_project(&self, ctx: &Context<'_>) -> Result<Option<Project>, Error> {
        let Some(below) = self.path.strip_prefix("sys/projects/") else { return Ok(None) };
        let name = below.split_once('/').map_or(below, |(name, _)| name);
        Ok(Project::find(ctx, name)?.map(|found| found.value))
    }
}

/// Returns the harms of removing the selected secrets at `typed`. A removal that takes several transactions asks this before
/// the first, so that it is not refused halfway.
pub fn harms_of_removal(
    ctx: &mut Context<'_>,
    rights: &Rights<'_>,
    typed: &str,
    selection: Selection,
) -> Result<Vec<Harm>, Error> {
    let txn = reading::trial_removal(ctx, rights.table, typed, selection)?;
    let change = PlannedChange {
        table: rights.table,
        path: "",
        consent: Consent::None,
        wants_cautions: false,
        writes_references: false,
    };
    Ok(change.compare(ctx, rights, &txn)?.harms)
}

fn writes(txn: &Txn, kind: Kind) -> bool {
    txn.writes.iter().any(|write| kind.matches(&write.key))
}
