//! Named records of login methods: roles, users, and the settings of some methods. All methods store, list and
//! delete them here.

use std::ops::ControlFlow;

use conclave_access::method::subject;
use conclave_access::token::{LoginOrigin, Method, clear};
use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, Stored, paging, stored};
use conclave_proto::log::{Precondition, Txn};
use conclave_schema::list::Keys;
use conclave_schema::{Response, lenient};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The name of the record with a mount's settings, for the methods that keep them in a named record.
pub const CONFIG: &str = "config";

/// A record that is stored under a name below a mount, such as a role or a user.
pub(crate) trait Named: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    const KIND: Kind;
    /// Version of the record's format. Every field that was added later has a default.
    const VERSION: u32;

    /// Returns the version of the format in which this record was stored.
    fn version(&self) -> u32;

    /// Whether this release knows the format in which the record was stored.
    fn has_known_version(&self) -> bool {
        self.version() == Self::VERSION
    }
}

/// A record that clients can read. Reads and the history get the result of `show`, which has no secrets.
pub(crate) trait Shown: Named {
    type Response: Response;

    fn show(&self) -> Self::Response;
}

/// Returns the key prefix of a mount's records of type `T`.
pub(crate) fn prefix<T: Named>(ctx: &Context<'_>, mount_uuid: &str) -> Vec<u8> {
    ctx.barrier.key(T::KIND, [mount_uuid])
}

pub(crate) fn key<T: Named>(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Vec<u8> {
    ctx.barrier.key(T::KIND, [mount_uuid, name])
}

pub(crate) fn exists<T: Named>(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<bool, Error> {
    Ok(ctx.view.stamp(&key::<T>(ctx, mount.uuid(), name))?.is_some())
}

/// Loads a user or role by its name.
///
/// # Errors
/// [`Error::Corrupt`]: a later release has stored the record. [`Error::View`].
pub(crate) fn load<T: Named>(
    ctx: &Context<'_>,
    mount_uuid: &str,
    name: &str,
) -> Result<Option<Stored<T>>, Error> {
    let key = key::<T>(ctx, mount_uuid, name);
    match stored::load_cached::<T>(ctx.view, ctx.barrier, &key, ctx.now_ms)? {
        Some(found) if !found.value.has_known_version() => Err(stored::unknown()),
        found => Ok(found),
    }
}

/// Returns the record and its revision. If there is no such record, returns the result of `new` and the
/// revision 0, which [`put`] expects for a new record.
pub(crate) fn load_or<T: Named>(
    ctx: &Context<'_>,
    mount_uuid: &str,
    name: &str,
    new: impl FnOnce() -> T,
) -> Result<(T, u64), Error> {
    let found = load::<T>(ctx, mount_uuid, name)?;
    Ok(found.map_or_else(|| (new(), 0), |found| (found.value, found.revision)))
}

/// Loads the user or role of a login, with the precondition that its record is unchanged. Returns `None` if
/// the user or role no longer exists.
pub(crate) fn load_for_login<T: Named>(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
) -> Result<Option<(T, Precondition)>, Error> {
    let found = load::<T>(ctx, &origin.mount_uuid, &origin.subject)?;
    let key = key::<T>(ctx, &origin.mount_uuid, &origin.subject).into();
    Ok(found.map(|Stored { value, revision, .. }| (value, Precondition { key, revision })))
}

/// Loads a token's role for a renewal. Unlike [`load_for_login`], this fails if the role no longer exists.
pub(crate) fn role_for_renewal<T: Named>(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
) -> Result<(T, Precondition), Error> {
    load_for_login(ctx, origin)?.ok_or_else(role_is_gone)
}

pub(crate) fn role_is_gone() -> Error {
    Error::invalid("the role of this token no longer exists, cannot renew")
}

/// Returns a transaction that writes the record, and requires that it is still at `revision` (0 for a new
/// record).
pub(crate) fn put<T: Named>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    revision: u64,
    value: &T,
) -> Result<Txn, Error> {
    let mut txn = mount.guarded_txn(ctx);
    let key = key::<T>(ctx, mount.uuid(), name);
    stored::put(ctx, &mut txn, &key, &format!("{}/{name}", mount.uuid()), value, 0)?;
    txn.require(key, revision);
    Ok(txn)
}

/// Deletes the record. It is no error if there is none.
pub(crate) fn delete<T: Named>(ctx: &mut Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let Some(found) = load::<T>(ctx, mount.uuid(), name)? else { return Ok(Reply::no_content().into()) };

    Ok(Plan { txn: remove::<T>(ctx, mount, name, found.revision)?, reply: Reply::no_content() })
}

/// Returns a transaction that deletes the record, and requires that it is still at `revision`. The tokens of a user or role
/// end with it.
pub(crate) fn remove<T: Named>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    revision: u64,
) -> Result<Txn, Error> {
    let mut txn = mount.guarded_txn(ctx);
    let key = key::<T>(ctx, mount.uuid(), name);
    txn.require(key.clone(), revision);
    txn.delete(key);
    if Method::of(mount).is_some_and(|method| !method.maps_groups() && method.subject_kind() == T::KIND) {
        clear::end_account(ctx, &mut txn, mount, name)?;
    }
    Ok(txn)
}

/// Lists the names of a mount's users or roles, or the requested page of them.
///
/// # Errors
/// [`Error::NotFound`]: there are no names to list. Also the errors of [`stored::names_below`].
pub(crate) fn list<T: Named>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<Keys>, Error> {
    let names = stored::names_below(ctx.view, ctx.barrier, &prefix::<T>(ctx, mount.uuid()), ctx.now_ms)?;
    Ok(Reply::of(&Keys { keys: paging::page(names, request.query)? }))
}

/// Calls `visit` with the name and the record of each user or role of a mount.
pub(crate) fn each<T: Named>(
    ctx: &Context<'_>,
    mount: &Mount,
    mut visit: impl FnMut(String, T) -> Result<(), Error>,
) -> Result<(), Error> {
    scan(ctx.view, &prefix::<T>(ctx, mount.uuid()), None, |key, record| {
        let opened = ctx.barrier.open(key, &record.sealed)?;
        let value = serde_json::from_slice::<T>(&opened.payload).ok().filter(T::has_known_version);
        let value = value.ok_or_else(stored::unknown)?;
        let name = opened.path.rsplit('/').next().unwrap_or_default();
        visit(name.to_owned(), value)?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}

/// Returns the name of the user or role in a request's path, in its stored spelling.
pub fn name_in_path(request: &Request<'_>) -> Result<String, Error> {
    subject(request.param("name"))
}

/// Returns the name of the user or role in a field of a login request, or `None` if the field is missing,
/// empty or malformed.
pub fn name_in_field(request: &Request<'_>, field: &str) -> Option<String> {
    lenient::text(request.body, field).ok().flatten().filter(|name| !name.is_empty())
}

/// Whether a write to `path` would create a user or role in `folder`.
pub fn creates<T: Named>(ctx: &Context<'_>, mount: &Mount, folder: &str, path: &str) -> Result<bool, Error> {
    let Some(name) = path.strip_prefix(folder).and_then(|name| subject(name).ok()) else { return Ok(false) };
    Ok(!exists::<T>(ctx, mount, &name)?)
}

/// Returns the reply to a write: status 204, or status 200 if there are warnings.
pub fn write_reply(warnings: Vec<String>) -> Reply {
    if warnings.is_empty() { Reply::no_content() } else { Reply { warnings, ..Reply::empty(200) } }
}
