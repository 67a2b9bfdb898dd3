//! All keys and settings, in one record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error, Plan, Reply, stored};
use conclave_keys::prepared::PreparedKey;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::assignment::Assignment;
use super::client::Client;
use super::key::{NamedKey, SigningKey};
use super::provider::Provider;
use super::role::Role;
use super::scope::Scope;

/// Version of the record's form: every field that came later has a default.
const VERSION: u32 = 1;
/// Longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;
/// The names of the built-in entries, as in OpenBao.
pub const DEFAULT: &str = "default";
pub const ALLOW_ALL: &str = "allow_all";

#[derive(Clone, Serialize, Deserialize)]
pub struct Table {
    version: u32,
    /// The issuer's address; empty: that of the node that issues a token.
    pub issuer: String,
    pub keys: BTreeMap<String, NamedKey>,
    pub roles: BTreeMap<String, Role>,
    pub assignments: BTreeMap<String, Assignment>,
    pub scopes: BTreeMap<String, Scope>,
    pub clients: BTreeMap<String, Client>,
    pub providers: BTreeMap<String, Provider>,
    /// The IDs of clients that a restore has removed because they were newer than its backup. Unlike deleted
    /// clients, they may come back with their secrets.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub rolled_back_clients: BTreeSet<String>,
}

/// The current table, with its parsed keys. It is cached for each revision of the table's record.
pub struct Loaded {
    pub table: Table,
    revision: u64,
    ready: BTreeMap<String, OnceLock<PreparedKey>>,
}

fn record_key() -> Vec<u8> {
    plain_key(Kind::IdentityTokens)
}

impl Table {
    fn new() -> Self {
        let with_default = |value| BTreeMap::from([(DEFAULT.to_owned(), value)]);
        Self {
            version: VERSION,
            issuer: String::new(),
            keys: with_default(NamedKey::built_in()),
            roles: BTreeMap::new(),
            assignments: BTreeMap::from([(ALLOW_ALL.to_owned(), Assignment::everybody())]),
            scopes: BTreeMap::new(),
            clients: BTreeMap::new(),
            providers: BTreeMap::from([(DEFAULT.to_owned(), Provider::built_in())]),
            rolled_back_clients: BTreeSet::new(),
        }
    }

    /// The client with this id.
    pub fn client(&self, id: &str) -> Option<&Client> {
        self.clients.values().find(|client| client.client_id == id)
    }

    /// Returns the names of the entries for which `refers` holds, for error messages.
    pub fn names_where<T>(entries: &BTreeMap<String, T>, refers: impl Fn(&T) -> bool) -> Vec<&str> {
        entries.iter().filter(|(_, entry)| refers(entry)).map(|(name, _)| name.as_str()).collect()
    }
}

impl Loaded {
    pub fn load(ctx: &Context<'_>) -> Result<Arc<Self>, Error> {
        let at = record_key();
        let found = ctx.view.opened(&at, &mut || {
            let Some(found) = stored::load::<Table>(ctx.view, ctx.barrier, &at, 0)? else { return Ok(None) };
            if found.value.version != VERSION {
                return Err(stored::unknown());
            }
            Ok(Some((found.revision, Arc::new(Self::new(found.value, found.revision)) as _)))
        })?;
        match found {
            None => Ok(Arc::new(Self::new(Table::new(), 0))),
            Some((_, value)) => value.downcast::<Self>().map_err(|_| stored::unknown()),
        }
    }

    fn new(table: Table, revision: u64) -> Self {
        let ids = table.keys.values().filter_map(|key| key.signing.as_ref());
        let ready = ids.map(|key| (key.id.clone(), OnceLock::new())).collect();
        Self { table, revision, ready }
    }

    /// Returns a key pair in parsed form, ready to sign. It is parsed at its first use.
    pub fn ready(&self, of: &NamedKey, key: &SigningKey) -> Result<&PreparedKey, Error> {
        let cell = self.ready.get(&key.id).ok_or_else(stored::unknown)?;
        if let Some(ready) = cell.get() {
            return Ok(ready);
        }
        let ready = PreparedKey::of(of.algorithm.key_type(), &key.material)?;
        Ok(cell.get_or_init(|| ready))
    }

    /// Writes the new table.
    pub fn put(&self, ctx: &mut Context<'_>, table: &Table) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        txn.require(record_key(), self.revision);
        stored::put(ctx, &mut txn, &record_key(), "identity/oidc", table, 0).map_err(
            |error| match error {
                Error::TooLarge(_) => Error::TooLarge(
                    "there are too many OIDC keys, roles and clients: delete unused ones".to_owned(),
                ),
                error => error,
            },
        )?;
        Ok(txn)
    }

    /// Deletes the entry that `remove` takes out, if it is there. It is no error if there is none.
    pub fn delete(
        &self,
        ctx: &mut Context<'_>,
        remove: impl FnOnce(&mut Table) -> bool,
    ) -> Result<Plan, Error> {
        let mut table = self.table.clone();
        if remove(&mut table) {
            self.plan_write(ctx, &table, Vec::new())
        } else {
            Ok(Reply::no_content().into())
        }
    }

    /// Like [`Loaded::put`], with a response that has no content except for warnings.
    pub fn plan_write(
        &self,
        ctx: &mut Context<'_>,
        table: &Table,
        warnings: Vec<String>,
    ) -> Result<Plan, Error> {
        let status = if warnings.is_empty() { 204 } else { 200 };
        Ok(Plan { txn: self.put(ctx, table)?, reply: Reply { warnings, ..Reply::empty(status) } })
    }
}
