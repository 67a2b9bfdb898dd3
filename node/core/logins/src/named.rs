//! Named records of login methods: roles and users. All methods store, list and delete them here.

use std::ops::ControlFlow;

use conclave_access::method::subject;
use conclave_access::token::LoginOrigin;
use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, Stored, paging, stored};
use conclave_proto::log::{Precondition, Txn};
use conclave_schema::list::Keys;
use conclave_schema::{Response, lenient};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A role or a user.
pub(crate) trait Named: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    const KIND: Kind;
    /// Version of the record's form: every field that came later has a default.
    const VERSION: u32;

    /// The version of the form that this record was stored in.
    fn version(&self) -> u32;

    /// Whether this release knows that form.
    fn has_known_version(&self) -> bool {
        self.version() == Self::VERSION
    }
}

/// A record as a read and its history show it: without secrets.
pub(crate) trait Shown: Named {
    type Response: Response;

    fn show(&self) -> Self::Response;
}

/// The prefix of the keys of all such records of a mount.
pub(crate) fn prefix<T: Named>(ctx: &Context<'_>, mount_uuid: &str) -> Vec<u8> {
    ctx.barrier.key(T::KIND, [mount_uuid])
}

pub(crate) fn key<T: Named>(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Vec<u8> {
    ctx.barrier.key(T::KIND, [mount_uuid, name])
}

pub(crate) fn exists<T: Named>(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<bool, Error> {
    Ok(ctx.view.stamp(&key::<T>(ctx, mount.uuid(), name))?.is_some())
}

/// # Errors
/// [`Error::Corrupt`]: a later release has stored it. [`Error::View`].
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

/// The record and its revision, or else a new one and 0, as [`put`] takes them.
pub(crate) fn load_or<T: Named>(
    ctx: &Context<'_>,
    mount_uuid: &str,
    name: &str,
    new: impl FnOnce() -> T,
) -> Result<(T, u64), Error> {
    let found = load::<T>(ctx, mount_uuid, name)?;
    Ok(found.map_or_else(|| (new(), 0), |found| (found.value, found.revision)))
}

/// The user or role of a login, and the precondition that it is unchanged; `None`: it no longer
/// exists.
pub(crate) fn of_login<T: Named>(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
) -> Result<Option<(T, Precondition)>, Error> {
    let found = load::<T>(ctx, &origin.mount_uuid, &origin.subject)?;
    let key = key::<T>(ctx, &origin.mount_uuid, &origin.subject).into();
    Ok(found.map(|Stored { value, revision, .. }| (value, Precondition { key, revision })))
}

/// As [`of_login`], for a renewal: that is refused once the role is gone.
pub(crate) fn role_of_token<T: Named>(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
) -> Result<(T, Precondition), Error> {
    of_login(ctx, origin)?.ok_or_else(role_is_gone)
}

pub(crate) fn role_is_gone() -> Error {
    Error::invalid("the role of this token no longer exists, cannot renew")
}

/// Writes the record that stood at `revision` (0: it is new).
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
pub(crate) fn delete<T: Named>(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let Some(found) = load::<T>(ctx, mount.uuid(), name)? else { return Ok(Reply::no_content().into()) };
    let mut txn = mount.guarded_txn(ctx);
    let key = key::<T>(ctx, mount.uuid(), name);
    txn.require(key.clone(), found.revision);
    txn.delete(key);
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// The names of all, or a page of them.
///
/// # Errors
/// [`Error::NotFound`]: there are none. As [`stored::names_below`].
pub(crate) fn list<T: Named>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let names = stored::names_below(ctx.view, ctx.barrier, &prefix::<T>(ctx, mount.uuid()), ctx.now_ms)?;
    Ok(Reply::of(&Keys { keys: paging::page(names, request.query)? }).into())
}

/// Calls `visit` with all of a mount, and their names.
pub(crate) fn each<T: Named>(
    ctx: &Context<'_>,
    mount: &Mount,
    mut visit: impl FnMut(String, T) -> Result<(), Error>,
) -> Result<(), Error> {
    scan(ctx.view, &prefix::<T>(ctx, mount.uuid()), None, |key, record| {
        let opened = ctx.barrier.open(key, &record.sealed)?;
        let value = serde_json::from_slice::<T>(&opened.payload).ok().filter(T::has_known_version);
        visit(
            opened.path.rsplit('/').next().unwrap_or_default().to_owned(),
            value.ok_or_else(stored::unknown)?,
        )?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}

/// The user or role that a request's path names, as it is stored.
pub fn in_path(request: &Request<'_>) -> Result<String, Error> {
    subject(request.param("name"))
}

/// The user or role in a field of a login, if there is one.
pub fn in_field(request: &Request<'_>, field: &str) -> Option<String> {
    lenient::text(request.body, field).ok().flatten().filter(|name| !name.is_empty())
}

/// Whether a write to `path` would create a user or role in `folder`.
pub fn creates<T: Named>(ctx: &Context<'_>, mount: &Mount, folder: &str, path: &str) -> Result<bool, Error> {
    let Some(name) = path.strip_prefix(folder).and_then(|name| subject(name).ok()) else { return Ok(false) };
    Ok(!exists::<T>(ctx, mount, &name)?)
}

/// The reply to a write: without content, unless it has warnings.
pub fn done(warnings: Vec<String>) -> Reply {
    if warnings.is_empty() { Reply::no_content() } else { Reply { warnings, ..Reply::empty(200) } }
}
