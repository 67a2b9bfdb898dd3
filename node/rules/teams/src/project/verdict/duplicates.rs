//! Finds the changes that put a key into a second secret of an environment, which then cannot be resolved as a whole.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::{Context, Error, View};
use conclave_kv::last_read::claim_mark;
use conclave_kv::references::{self, Rights};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_system::undo::on_view;

use super::notes::Notes;
use crate::project::resolution::{duplicates, whole_read_mark};
use crate::project::unshared::Home;

/// The keys that a change adds to the environments whose services get all secrets.
#[derive(Default)]
pub(super) struct AddedKeys(BTreeMap<String, (Home, BTreeSet<String>)>);

impl AddedKeys {
    pub fn add<'k>(&mut self, Home { project, environment }: &Home, keys: impl Iterator<Item = &'k String>) {
        let mut keys = keys.cloned().peekable();
        let mut services = project.services.iter().filter(|service| service.environment == environment.name);
        if keys.peek().is_none() || !services.any(|service| service.has_all_secrets) {
            return;
        }

        let new = || (Home { project: project.clone(), environment: environment.clone() }, BTreeSet::new());
        self.0.entry(project.folder(&environment.name)).or_insert_with(new).1.extend(keys);
    }

    /// Adds a lockout for each environment that a service has read as a whole, and that gets its first duplicate. Where
    /// there is one already, the services must be naming their secrets by now.
    ///
    /// Returns a transaction to append to the change. It makes two simultaneous additions to one environment conflict,
    /// because neither sees a secret that the other creates.
    pub fn check(
        self,
        ctx: &mut Context<'_>,
        [before, after]: [&Rights<'_>; 2],
        preview: &dyn View,
        lockouts: &mut Notes,
    ) -> Result<Txn, Error> {
        let mut claims = Txn::default();
        for (folder, (Home { project, environment }, added)) in self.0 {
            let Some(mount) = after.table.find(&project.mount) else { continue };
            if !claim_mark(ctx, &mut claims, mount, &whole_read_mark(&project, &environment))? {
                continue;
            }

            let found = match duplicates(&on_view(ctx, preview), after.table, &project, &environment) {
                // A damaged secret must not hold up the change of another.
                Err(Error::Corrupt(_)) => continue,
                found => found?,
            };
            let Some((key, secrets)) = found.iter().find(|(key, _)| added.contains(*key)) else { continue };
            if !duplicates(ctx, before.table, &project, &environment)?.is_empty() {
                continue;
            }

            let mut is_known = true;
            for secret in secrets {
                is_known &= references::are_keys_known(&on_view(ctx, preview), after, secret)?;
            }
            let [first, second] = secrets;
            lockouts.add(is_known.then(|| {
                format!(
                    "The key {} would be in both {first} and {second}, so the services of {folder} cannot start unless they \
                     name their secrets. Keep the key in one of them",
                    key_name::quoted(key)
                )
            }));
        }
        Ok(claims)
    }
}
