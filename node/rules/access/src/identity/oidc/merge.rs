//! Merges the OIDC table at a restore. The settings are the backup's, but key pairs and client secrets that
//! were replaced or deleted since do not come back.

use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

use super::key::NamedKey;
use super::table::{Loaded, Table};

const KEYS: &str = "signing keys of identity tokens";
const SECRETS: &str = "secrets of OpenID clients";

pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some(present) = difference.load_present::<Table>(ctx)? else { return Ok(()) };
    let mut table = Loaded::load(ctx)?.table.clone();
    merge_keys(ctx, &mut table, &present.value, difference)?;
    merge_clients(ctx, &mut table, &present.value, difference);
    difference.put(ctx, txn, &table)
}

fn merge_keys(
    ctx: &mut Context<'_>,
    table: &mut Table,
    present: &Table,
    difference: &mut Difference<'_>,
) -> Result<(), Error> {
    let signer = |key: &NamedKey| key.signing.as_ref().map(|pair| pair.id.clone());
    for (name, newer) in present.keys.iter().filter(|(_, key)| key.signing.is_some()) {
        let key = table.keys.entry(name.clone()).or_insert_with(|| newer.without_pairs());
        if difference.is_present_newer || key.signing.is_none() {
            difference.count(Outcome::Kept, KEYS, u64::from(signer(key) != signer(newer)));
            *key = key.with_pairs_from(newer);
        }
    }

    for (name, key) in &mut table.keys {
        if difference.is_present_newer && !present.keys.contains_key(name) {
            // The key was deleted after the backup. Its old pairs would make its old tokens valid again, so it
            // gets new pairs.
            *key = key.without_pairs();
            key.prepare(ctx)?;
            difference.count(Outcome::StaysEnded, KEYS, 1);
        }
    }
    Ok(())
}

fn merge_clients(ctx: &mut Context<'_>, table: &mut Table, present: &Table, difference: &mut Difference<'_>) {
    if difference.is_present_newer {
        keep_present_secrets(ctx, table, present, difference);
    }

    let known = present.clients.values().map(|client| &client.client_id).chain(&present.rolled_back_clients);
    table.rolled_back_clients = known.filter(|id| table.client(id).is_none()).cloned().collect();
}

/// Gives each restored client its present credentials, or a new secret if it was deleted after the backup.
fn keep_present_secrets(
    ctx: &mut Context<'_>,
    table: &mut Table,
    present: &Table,
    difference: &mut Difference<'_>,
) {
    for (name, client) in &mut table.clients {
        let secret = client.secret.clone();
        match present.client(&client.client_id).or_else(|| present.clients.get(name)) {
            Some(newer) => client.take_credentials(newer),
            None if client.is_public || present.rolled_back_clients.contains(&client.client_id) => {}
            None => {
                client.generate_secret(ctx);
                difference.warnings.push(format!(
                    "identity/oidc/client/{name} was deleted after the backup, and comes back with a new client_secret"
                ));
            }
        }
        difference.count(Outcome::StaysEnded, SECRETS, u64::from(client.secret != secret));
    }
}
