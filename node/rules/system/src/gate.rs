//! The gate that all writes of old or foreign state pass: restores, the trash, rollbacks and imports.
//!
//! ```text
//! the planned state -> keep: withdrawals and safeguards, by the rows' rules -> report: who gains which access
//! ```
//!
//! Each row's `gate_rule` corrects the planned state, in the same transaction or before the switch of a
//! restore. The report compiles the rights of each user, role, group, entity and policy in both states, as a
//! request would.

use std::collections::BTreeMap;

use conclave_access::policy::{Acl, Caller};
use conclave_access::review::Review;
use conclave_access::review::gains::{Baseline, Gains, SecretChange, gains_at_secrets};
use conclave_access::review::preview::{Keys, Preview, Writes};
use conclave_access::review::who::Probe;
use conclave_kernel::backend::{Kept, RecordTypes, Replay};
use conclave_kernel::crypto::Kind;
use conclave_kernel::view::View;
use conclave_kernel::{Context, Error, Harm, MountTable};
use conclave_proto::log::Txn;

use crate::undo::{Realm, may_name_by, on_view};

/// Maximum number of objects of login methods that a report names.
const LOGINS_MAX: usize = 50;
/// Maximum number of secrets for which the report works out who gains access by their resource policies.
const SECRETS_MAX: usize = 20;
/// Fields that only shape a login's token and admit no other logins, with or without the prefix `token_`.
/// Policies are compared separately, by the rights that they give.
const TOKEN_TERMS: [&str; 6] = ["policies", "ttl", "max_ttl", "explicit_max_ttl", "period", "num_uses"];

/// Returns the requests by which a secret can be read or changed. The server supplies this function, because
/// only it knows all routes.
pub type ProbesFn = fn(&Context<'_>, &str, &MountTable, &Caller) -> Result<Vec<Probe>, Error>;

pub struct Gate<'a> {
    pub types: RecordTypes,
    /// The caller's rights and the present mounts.
    pub review: Review<'a>,
    pub replay: Replay<'a>,
}

/// What the gate has found.
#[derive(Default)]
pub struct GateReport {
    pub warnings: Vec<String>,
    /// The API paths of objects that do not come back.
    pub withheld: Vec<String>,
    /// One for each principal to whom a deny stops applying.
    pub harms: Vec<Harm>,
}

impl Gate<'_> {
    /// Passes a transaction on the present state through the gate: corrects it, and reports who gains access.
    pub fn pass(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<GateReport, Error> {
        // Only a transaction that can change access needs the gate.
        let logins = self.review.mounts.iter().filter(|mount| mount.is_auth());
        let mut kinds =
            vec![Kind::Policy, Kind::Mounts, Kind::Entity, Kind::Group, Kind::TokenRole, Kind::Project];
        kinds.extend(logins.flat_map(|mount| (self.types.of_login_mount)(mount)).map(|row| row.kind));
        // A project may differ from its backup only in its approvals, which the mount table has.
        let restores_project =
            self.replay.backup_mounts.is_some() && self.replay.named.starts_with("sys/projects/");
        if !writes_any(txn, &kinds) && !restores_project {
            return Ok(GateReport::default());
        }

        let mut report = GateReport::default();
        for Kept { message, withheld } in self.keep(ctx, txn)? {
            report.warnings.push(message);
            report.withheld.extend(withheld);
        }

        // Comparing everybody's access is slow, and an import sends thousands of requests. So an import's request
        // gets that comparison only if it replaces a policy.
        let mut reaches_others =
            !self.replay.is_import && writes_any(txn, &[Kind::Policy, Kind::Mounts, Kind::Group]);
        for write in txn.writes.iter().filter(|write| Kind::Policy.matches(&write.key)) {
            reaches_others |= ctx.view.stamp(&write.key)?.is_some();
        }
        let written: Option<Keys> =
            (!reaches_others).then(|| txn.writes.iter().map(|write| write.key.to_vec()).collect());

        let before = Preview::new(ctx.view, &[], written.as_ref());
        let after = Preview::new(ctx.view, &txn.writes, written.as_ref());
        let gains = self.report(ctx, &before, &after)?;
        report.warnings.extend(gains.warnings);
        Ok(GateReport { harms: gains.lifted_denials, ..report })
    }

    /// Runs the gate rules of the record types, which add writes to `txn` so that withdrawals and safeguards still
    /// hold after it.
    pub fn keep(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<Vec<Kept>, Error> {
        let mut kept = Vec::new();
        for rule in self.types.rows(None).filter_map(|row| row.gate_rule) {
            kept.extend(rule(ctx, txn, &self.replay)?);
        }
        Ok(kept)
    }

    /// Returns warnings about who gains access when the state goes from `before` to `after`.
    pub fn report(&self, ctx: &mut Context<'_>, before: &dyn View, after: &dyn View) -> Result<Gains, Error> {
        let table = MountTable::load(after, ctx.barrier)?;
        let baseline = Baseline::of(&on_view(ctx, before), self.review)?;
        let mut report = baseline.gains(
            before,
            &on_view(ctx, after),
            Review { mounts: &table, ..self.review },
            // An import does not report new users, roles and groups, because they are its purpose.
            !self.replay.is_import,
        )?;

        // A changed user, role or setting may also admit logins that are refused now.
        let mut logins = Vec::new();
        for mount in table.iter().filter(|mount| mount.is_auth()) {
            let realm = Realm { types: self.types, table: &table, mount: Some(mount) };
            for (path, mut fields) in realm.changed_fields(ctx, before, after)? {
                fields.retain(|field| !is_token_term(field));
                if !fields.is_empty() && may_name_by(self.review.acl, &path) {
                    logins.push(format!(
                        "Access may be gained by logins that are refused now: {path} changes in {}",
                        fields.join(", ")
                    ));
                }
            }
        }

        let more = logins.len().saturating_sub(LOGINS_MAX);
        report.warnings.extend(logins.into_iter().take(LOGINS_MAX));
        if more > 0 {
            report.warnings.push(format!("{more} more users, roles and settings of login methods change"));
        }
        Ok(report)
    }

    /// Reports who gains access by the resource policies that `ctx` has in place of the present ones.
    /// `secrets` maps the paths of the secrets to the keys of their records.
    pub(crate) fn report_secrets(
        &self,
        ctx: &mut Context<'_>,
        secrets: &BTreeMap<String, Vec<u8>>,
        probes_of: ProbesFn,
    ) -> Result<Vec<String>, Error> {
        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let root = Caller::of_acl(Acl::root().into());
        let mut changes = Vec::new();
        for (path, key) in secrets.iter().take(SECRETS_MAX) {
            let present = Writes::from([(key.clone(), self.replay.present.get(key)?)]);
            let unchanged = Preview::over(ctx.view, &present);
            let before = probes_of(&on_view(ctx, &unchanged), path, &table, &root)?;
            changes.push(SecretChange { path, before, after: probes_of(ctx, path, &table, &root)? });
        }

        let mut report = gains_at_secrets(ctx, Review { mounts: &table, ..self.review }, &changes)?;
        let more = secrets.len() - changes.len();
        if more > 0 {
            report.push(format!(
                "The resource policies of {more} more secrets get looser: see 'conclave access who'"
            ));
        }
        Ok(report)
    }
}

fn is_token_term(field: &str) -> bool {
    field == "token_type" || TOKEN_TERMS.contains(&field.trim_start_matches("token_"))
}

pub fn writes_any(txn: &Txn, kinds: &[Kind]) -> bool {
    txn.writes.iter().any(|write| kinds.iter().any(|kind| kind.matches(&write.key)))
}
