//! The gate that all writes of old or foreign state pass: restores, the trash, rollbacks and imports.
//!
//! ```text
//! the planned state -> keep: withdrawals and safeguards, by the rows' rules -> report: who gains which access
//! ```

use conclave_access::review::Review;
use conclave_access::review::gains::Baseline;
use conclave_access::review::preview::{Keys, Preview};
use conclave_kernel::backend::{Kept, RecordTypes, Replay};
use conclave_kernel::crypto::Kind;
use conclave_kernel::view::View;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;

use crate::undo::{Realm, may_name_by, on_view};

/// Objects of login methods that a report names.
const LOGINS_MAX: usize = 50;

pub struct Gate<'a> {
    pub types: RecordTypes,
    /// With the rights of the caller, and the present mounts.
    pub review: Review<'a>,
    pub replay: Replay<'a>,
}

/// What the gate has found.
#[derive(Default)]
pub struct Passed {
    pub warnings: Vec<String>,
    /// The API paths of objects that do not come back.
    pub withheld: Vec<String>,
}

impl Gate<'_> {
    /// For a transaction on the present state.
    pub fn pass(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<Passed, Error> {
        let logins = self.review.mounts.iter().filter(|mount| mount.is_auth());
        let mut kinds =
            vec![Kind::Policy, Kind::Mounts, Kind::Entity, Kind::Group, Kind::TokenRole, Kind::Project];
        kinds.extend(logins.flat_map(|mount| (self.types.of_login_mount)(mount)).map(|row| row.kind));
        if !writes_any(txn, &kinds) {
            return Ok(Passed::default());
        }
        let mut passed = Passed::default();
        for Kept { message, withheld } in self.keep(ctx, txn)? {
            passed.warnings.push(message);
            passed.withheld.extend(withheld);
        }
        // An import sends thousands of requests, so only one that replaces a policy is compared for everybody.
        let mut reaches_others =
            !self.replay.is_import && writes_any(txn, &[Kind::Policy, Kind::Mounts, Kind::Group]);
        for write in txn.writes.iter().filter(|write| write.key.first() == Some(&Kind::Policy.byte())) {
            reaches_others |= ctx.view.stamp(&write.key)?.is_some();
        }
        let written: Option<Keys> =
            (!reaches_others).then(|| txn.writes.iter().map(|write| write.key.to_vec()).collect());
        let before = Preview::new(ctx.view, &[], written.as_ref());
        let after = Preview::new(ctx.view, &txn.writes, written.as_ref());
        passed.warnings.extend(self.report(ctx, &before, &after)?);
        Ok(passed)
    }

    /// Corrects the state that `ctx` has after `txn`.
    pub fn keep(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<Vec<Kept>, Error> {
        let mut kept = Vec::new();
        for rule in self.types.rows(None).filter_map(|row| row.gate_rule) {
            kept.extend(rule(ctx, txn, &self.replay)?);
        }
        Ok(kept)
    }

    pub fn report(
        &self,
        ctx: &mut Context<'_>,
        before: &dyn View,
        after: &dyn View,
    ) -> Result<Vec<String>, Error> {
        let table = MountTable::load(after, ctx.barrier)?;
        let baseline = Baseline::of(&on_view(ctx, before), self.review)?;
        let mut report = baseline.gains(
            &on_view(ctx, after),
            Review { mounts: &table, ..self.review },
            // New users, roles and groups are the purpose of an import.
            !self.replay.is_import,
        )?;
        let mut logins = Vec::new();
        for mount in table.iter().filter(|mount| mount.is_auth()) {
            let realm = Realm { types: self.types, table: &table, mount: Some(mount) };
            for (path, mut fields) in realm.changed_fields(ctx, before, after)? {
                // Policies were compared above, and the terms of a token admit nobody.
                fields.retain(|field| {
                    !["policies", "ttl", "period", "num_uses", "token_type"]
                        .iter()
                        .any(|end| field.ends_with(end))
                });
                if !fields.is_empty() && may_name_by(self.review.acl, &path) {
                    logins.push(format!(
                        "Access may be gained by other logins than now: {path} changes in {}",
                        fields.join(", ")
                    ));
                }
            }
        }
        let more = logins.len().saturating_sub(LOGINS_MAX);
        report.extend(logins.into_iter().take(LOGINS_MAX));
        report.extend(
            (more > 0).then(|| format!("{more} more users, roles and settings of login methods change")),
        );
        Ok(report)
    }
}

pub fn writes_any(txn: &Txn, kinds: &[Kind]) -> bool {
    txn.writes.iter().any(|write| kinds.iter().any(|kind| write.key.first() == Some(&kind.byte())))
}
