//! Warns of the side effects of changes to mounts, leases and engines. Only clients that ask for all warnings get these:
//! the answers to others stay as Vault's, and cost no further reads.

use conclave_access::token::Identified;
use conclave_api::system::RemountRequest;
use conclave_kernel::mount::with_slash;
use conclave_kernel::{Context, Error, MountTable, Operation, Plan};
use conclave_kv::references::Rights;
use conclave_system::lease::warnings;
use conclave_system::mount::UPGRADE_WARNING;
use conclave_teams::project::{advice, overwrite};
use serde_json::{Map, Value};

use super::Decision;
use super::system::actor;
use crate::registry::ENGINES;

const UPGRADED: &str = "The API paths of the secrets now have data/ or metadata/ after the mount. Update policies and \
    API clients now: a rule that allows a secret's old path no longer matches";
const ROOT_ROTATED: &str =
    "No backup has the new credential yet. Save one now: conclave operator snapshot save FILE";

impl Decision<'_> {
    pub(super) fn warn_of_side_effects(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
        plan: &mut Plan,
    ) -> Result<(), Error> {
        if self.call.operation != Operation::Write || plan.txn.is_empty() {
            return Ok(());
        }

        let pattern = self.route.pattern;
        let found = if self.route.is_engine() {
            let rights = Rights { caller: self.caller(ctx, caller, table)?, table };
            plan.reply.warnings.extend(self.rotation_warning(table));
            overwrite::warning(ctx, &rights, &self.call.path, body).map(Vec::from_iter)
        } else if pattern.starts_with("sys/leases/revoke") || pattern.starts_with("sys/revoke") {
            warnings::of_leases(ctx, ENGINES, &plan.txn, pattern.contains("revoke-force"))
        } else if pattern.starts_with("auth/token/revoke") {
            warnings::of_token(ctx, ENGINES, &plan.txn).map(Vec::from_iter)
        } else if pattern == "sys/remount" {
            let request = RemountRequest::parse(body)?;
            let from = with_slash(request.from.trim_end_matches('/'));
            let to = with_slash(request.to.trim_end_matches('/'));
            advice::moved(ctx, &actor(caller, table), &from, &to).map(Vec::from_iter)
        } else if plan.reply.warnings.iter().any(|warning| warning == UPGRADE_WARNING) {
            Ok(vec![UPGRADED.to_owned()])
        } else {
            return Ok(());
        };

        match found {
            // A damaged record must not hold up its own revocation or replacement.
            Err(Error::Corrupt(_)) => {}
            found => plan.reply.warnings.extend(found?),
        }
        Ok(())
    }

    /// Returns a warning if the request rotates an engine's own credential.
    fn rotation_warning(&self, table: &MountTable) -> Option<String> {
        let (mount, rest) = table.resolve(&self.call.path)?;
        let rotates_root = matches!(
            (mount.engine_type(), rest.split_once('/')),
            ("database", Some(("rotate-root", _))) | ("aws", Some(("config", "rotate-root")))
        );
        rotates_root.then(|| ROOT_ROTATED.to_owned())
    }
}
