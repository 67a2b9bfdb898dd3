//! Walks over all valid service tokens. There is no index by user or role, since each login would have to write it.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::restore::rolled_back_key;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, stored};

use super::account::{self, Account, Tie};
use super::ancestry::ANCESTORS_MAX;
use super::entry::{LoginOrigin, TokenEntry};
use super::{shared, store};

/// Maximum number of shared records, and of parents, that a walk caches.
const REMEMBERED_MAX: usize = 20_000;

/// The path that creates the token of an access key.
pub const ACCESS_KEY_PATH: &str = "sys/access-keys";
/// The display name of such a token is this prefix, followed by the key's ID.
pub const ACCESS_KEY_PREFIX: &str = "access-key-";

/// A token whose ancestors are all valid, and whose user or role exists. Its entity is not checked.
pub struct LiveToken {
    pub hash: String,
    /// The token's record, with the present policies of its user or role, and with the accessor left empty.
    pub entry: TokenEntry,
    /// When the token expires; 0: never.
    pub expires_at_ms: u64,
    pub lineage: Lineage,
}

/// Where a token comes from. Each field is taken from the token's own record, or else from the nearest
/// ancestor that has it.
#[derive(Clone, Default)]
pub struct Lineage {
    pub login: Option<Arc<LoginOrigin>>,
    /// The name of a token role; empty: none.
    pub token_role: String,
    /// The ID of an access key; empty: none.
    pub access_key: String,
    tie: Tie,
}

impl Lineage {
    /// Returns the lineage of the child `entry`, whose own fields take precedence over the inherited ones.
    fn for_child(self, entry: &TokenEntry) -> Self {
        let access_key = match entry.path.as_str() {
            ACCESS_KEY_PATH => entry.display_name.strip_prefix(ACCESS_KEY_PREFIX),
            _ => None,
        };
        Self {
            access_key: access_key.map_or(self.access_key, str::to_owned),
            login: entry.login.clone().map(Arc::new).or(self.login),
            token_role: if entry.role.is_empty() { self.token_role } else { entry.role.clone() },
            tie: self.tie,
        }
    }
}

/// Calls `visit` with each valid token from the key `from` on, in an arbitrary order, until `visit` breaks.
/// Returns the key at which it broke.
pub fn each(
    ctx: &Context<'_>,
    from: Option<&[u8]>,
    mut visit: impl FnMut(LiveToken) -> Result<ControlFlow<()>, Error>,
) -> Result<Option<Vec<u8>>, Error> {
    each_with_ancestors(ctx, from, |mut token| {
        match &token.lineage.tie {
            Tie::None => {}
            Tie::Holds(standing) => {
                token.entry = Arc::unwrap_or_clone(standing.follow(&Arc::new(token.entry)))
            }
            Tie::Ended => return Ok(ControlFlow::Continue(())),
        }
        visit(token)
    })
}

/// Counts the tokens that are still stored, although their user or role is gone.
pub fn count_without_account(ctx: &Context<'_>) -> Result<u64, Error> {
    let mut count = 0;
    each_with_ancestors(ctx, None, |token| {
        count += u64::from(token.lineage.tie.has_ended());
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(count)
}

/// Like [`each`], but visits the tokens as they are stored, whatever has become of their users and roles.
fn each_with_ancestors(
    ctx: &Context<'_>,
    from: Option<&[u8]>,
    mut visit: impl FnMut(LiveToken) -> Result<ControlFlow<()>, Error>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut walk = Walk::new(ctx);
    scan(ctx.view, &plain_key(Kind::Token), from, |key, record| {
        if stored::has_expired(record.expires_at_ms, ctx.now_ms) {
            return Ok(ControlFlow::Continue(()));
        }

        let opened = ctx.barrier.open(key, &record.sealed)?;
        let own = serde_json::from_slice(&opened.payload).ok().filter(TokenEntry::is_known_version);
        let entry = walk.join(own.ok_or_else(stored::unknown)?)?;

        match walk.lineage(&entry, 0)? {
            Some(lineage) if !entry.released => {
                visit(LiveToken { hash: opened.path, entry, expires_at_ms: record.expires_at_ms, lineage })
            }
            _ => Ok(ControlFlow::Continue(())),
        }
    })
}

/// Like [`each`], but visits the tokens that a restore has removed because they were newer than its backup.
/// `visit` also gets the key of the note that the restore left. If `from` is a key that [`each`] returned,
/// the walk starts at the beginning.
pub fn each_rolled_back(
    ctx: &Context<'_>,
    from: Option<&[u8]>,
    mut visit: impl FnMut(&[u8], LiveToken) -> ControlFlow<()>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut walk = Walk::new(ctx);
    let prefix = rolled_back_key(&plain_key(Kind::Token));
    scan(ctx.view, &prefix, from.filter(|from| from.starts_with(&prefix)), |key, note| {
        // Skip a token that cannot be read: its note may be empty, and an exact restore does not keep the
        // record with the properties that it shares with other tokens.
        if let Ok(opened) = ctx.barrier.open(&key[1..], &note.sealed)
            && let Ok(own) = serde_json::from_slice(&opened.payload)
            && let Ok(entry) = walk.join(own)
        {
            // If the token's parent was removed too, nothing is inherited: the token ends with that parent.
            let lineage = walk.lineage(&entry, 0)?.unwrap_or_else(|| Lineage::default().for_child(&entry));
            return Ok(visit(
                key,
                LiveToken { hash: opened.path, entry, expires_at_ms: note.expires_at_ms, lineage },
            ));
        }
        Ok(ControlFlow::Continue(()))
    })
}

/// Returns the lineage of one token.
///
/// # Errors
/// [`Error::Denied`]: an ancestor is not valid.
pub(super) fn load_lineage(ctx: &Context<'_>, entry: &TokenEntry) -> Result<Lineage, Error> {
    // The parent of a login's token is its mount root, which adds nothing to the lineage.
    if entry.login.is_some() {
        return Ok(Lineage::default().for_child(entry));
    }
    Walk::new(ctx).lineage(entry, 0)?.ok_or(Error::Denied)
}

struct Walk<'a, 'c> {
    ctx: &'a Context<'c>,
    shared: HashMap<String, TokenEntry>,
    /// The lineages of parents, by their hashes; `None`: that parent is not valid.
    parents: HashMap<String, Option<Lineage>>,
    /// Users and roles, by their mounts and names; `None`: it is gone.
    accounts: HashMap<String, Option<Arc<Account>>>,
}

impl<'a, 'c> Walk<'a, 'c> {
    fn new(ctx: &'a Context<'c>) -> Self {
        Self { ctx, shared: HashMap::new(), parents: HashMap::new(), accounts: HashMap::new() }
    }

    /// Like [`Tie::load`], with the accounts cached for the walk.
    fn tie(&mut self, login: &TokenEntry, origin: &LoginOrigin) -> Result<Tie, Error> {
        let Context { view, barrier, .. } = *self.ctx;
        let name = format!("{}/{}", origin.mount_uuid, origin.subject);
        let account = match self.accounts.get(&name) {
            Some(known) => known.clone(),
            None => {
                let Some(key) = account::key(barrier, origin) else { return Ok(Tie::None) };
                remember(&mut self.accounts, &name, account::load(view, barrier, &key, origin)?)
            }
        };
        Ok(Tie::between(account, &Arc::new(login.clone())))
    }

    /// Joins a token's own record with its shared record, which is cached for the walk.
    fn join(&mut self, own: TokenEntry) -> Result<TokenEntry, Error> {
        if own.shared.is_empty() {
            return Ok(own);
        }
        let load = || shared::load(self.ctx.view, self.ctx.barrier, &own.shared);
        let common = match self.shared.get(&own.shared) {
            Some(common) => common.clone(),
            None => remember(&mut self.shared, &own.shared, load()?),
        };
        Ok(shared::combine(common, own))
    }

    /// Returns the lineage of a token; `None`: an ancestor is not valid.
    fn lineage(&mut self, entry: &TokenEntry, depth: usize) -> Result<Option<Lineage>, Error> {
        let Some(parent) = &entry.parent else { return Ok(Some(Lineage::default().for_child(entry))) };
        if depth > ANCESTORS_MAX {
            return Err(Error::Corrupt("a token has more ancestors than the limit allows".to_owned()));
        }

        let inherited = match self.parents.get(parent) {
            Some(known) => known.clone(),
            None => {
                let Context { view, barrier, now_ms, .. } = *self.ctx;
                let inherited = match store::load(view, barrier, &store::token_key(barrier, parent), now_ms)?
                {
                    Some(found) => self.lineage(&found.value, depth + 1)?,
                    None => None,
                };
                remember(&mut self.parents, parent, inherited)
            }
        };
        let Some(mut lineage) = inherited else { return Ok(None) };
        if let Some(origin) = &entry.login {
            lineage.tie = self.tie(entry, origin)?;
        }
        Ok(Some(lineage.for_child(entry)))
    }
}

/// Caches `value` and returns it. A full cache is emptied first.
fn remember<T: Clone>(known: &mut HashMap<String, T>, name: &str, value: T) -> T {
    if known.len() >= REMEMBERED_MAX {
        known.clear();
    }
    known.insert(name.to_owned(), value.clone());
    value
}
