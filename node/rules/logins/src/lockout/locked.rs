//! `sys/locked-users`: lists and unlocks locked-out users.

use conclave_access::token::Method;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Query, Reply, stored};
use conclave_schema::{Request, Response};

use super::failures;
use crate::setting::null_if_empty;

#[derive(Request)]
pub struct LockedUsersQuery {
    /// List only the users of this auth mount.
    mount_accessor: Option<String>,
}

#[derive(Response)]
pub struct LockedUsers {
    by_namespace: Vec<LockedInNamespace>,
    total: usize,
}

#[derive(Response)]
pub struct LockedInNamespace {
    namespace_id: String,
    namespace_path: String,
    counts: usize,
    mount_accessors: Vec<LockedAtMount>,
}

#[derive(Response)]
pub struct LockedAtMount {
    mount_accessor: String,
    counts: usize,
    /// The locked-out names, or `null` if there are none.
    alias_identifiers: Option<Vec<String>>,
}

/// Lists the locked-out names by mount, or only those of the mount that `mount_accessor` names.
///
/// # Errors
/// [`Error::TooLarge`]: there are more than one response can list.
pub fn locked_users(
    ctx: &Context<'_>,
    table: &MountTable,
    query: &Query,
) -> Result<Plan<LockedUsers>, Error> {
    let given = LockedUsersQuery::parse(&query.first_fields())?;
    let only_accessor = given.mount_accessor.as_deref();

    let mut total = 0;
    let mut mounts = Vec::new();
    let is_selected = |mount: &&Mount| only_accessor.is_none_or(|accessor| mount.accessor() == accessor);
    for mount in mounts_with_lockout(table).filter(is_selected) {
        let prefix = failures::prefix(ctx.barrier, mount.uuid());
        let mut locked = Vec::new();
        for name in stored::names_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms)? {
            if failures::load(ctx, mount, &name)?.is_locked {
                locked.push(name);
            }
        }

        total += locked.len();
        if !locked.is_empty() {
            mounts.push(show_mount(mount.accessor(), &locked));
        }
    }

    // A mount that the client asked for is listed even if it has no locked-out names.
    if mounts.is_empty()
        && let Some(accessor) = only_accessor
    {
        mounts.push(show_mount(accessor, &[]));
    }

    let root_namespace = LockedInNamespace {
        namespace_id: "root".to_owned(),
        namespace_path: String::new(),
        counts: total,
        mount_accessors: mounts,
    };
    Ok(Reply::of(&LockedUsers { by_namespace: vec![root_namespace], total }).into())
}

/// Unlocks a user: `path` is `ACCESSOR/unlock/NAME`. It is no error if the user is not locked out.
///
/// # Errors
/// [`Error::NotFound`]: the path has another form.
pub fn unlock_user(ctx: &mut Context<'_>, table: &MountTable, path: &str) -> Result<Plan, Error> {
    let (accessor, name) = path.split_once("/unlock/").ok_or(Error::NotFound)?;
    let mount = mounts_with_lockout(table).find(|mount| mount.accessor() == accessor);
    let Some(mount) = mount else { return Ok(Reply::no_content().into()) };

    let name = name.to_lowercase();
    let failure_count = failures::load(ctx, mount, &name)?;
    let mut txn = mount.guarded_txn(ctx);
    if failure_count.revision > 0 {
        failures::reset(ctx, mount, &name, &failure_count, &mut txn);
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

fn mounts_with_lockout(table: &MountTable) -> impl Iterator<Item = &Mount> {
    table.iter().filter(|mount| Method::of(mount).is_some_and(Method::has_lockout))
}

fn show_mount(accessor: &str, names: &[String]) -> LockedAtMount {
    LockedAtMount {
        mount_accessor: accessor.to_owned(),
        counts: names.len(),
        alias_identifiers: null_if_empty(names),
    }
}
