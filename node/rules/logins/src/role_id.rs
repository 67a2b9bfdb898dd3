//! Imports the IDs of `aws` and `gcp` roles. A role's ID can be the alias name of its logins, and then
//! decides their entity.

use conclave_access::method;
use conclave_access::token::Method;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, stored};
use conclave_schema::Payload;
use conclave_schema::{Request, lenient};

use crate::named::{self, Named};
use crate::{aws, gcp};

#[derive(Request)]
pub struct RoleIdImport {
    /// The ID that the role had on another server.
    #[api(required, with = lenient::required_id)]
    role_id: String,
}

/// `POST sys/import/role-id/PATH`: gives the role at this path the ID that it had on another server. The route needs `sudo`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such role, or a role has this ID.
pub fn import_role_id(
    ctx: &mut Context<'_>,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, RoleIdImport>,
) -> Result<Plan, Error> {
    let (mount, below) = table.resolve(path).ok_or_else(no_such_role)?;
    let name = method::subject(below.strip_prefix("role/").ok_or_else(no_such_role)?)?;
    match Method::of(mount) {
        Some(Method::Aws) => replace_id(ctx, mount, &name, payload, |role: &mut aws::Role| &mut role.role_id),
        Some(Method::Gcp) => replace_id(ctx, mount, &name, payload, |role: &mut gcp::Role| &mut role.role_id),
        _ => Err(no_such_role()),
    }
}

/// Replaces a role's ID with the one in `payload`. `id_field` selects the role's ID field.
fn replace_id<R: Named>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    payload: Payload<'_, RoleIdImport>,
    id_field: fn(&mut R) -> &mut String,
) -> Result<Plan, Error> {
    let mut found = named::load::<R>(ctx, mount.uuid(), name)?.ok_or_else(no_such_role)?;
    let role_id = payload.parse()?.role_id;

    // The ID must be unused in all mounts of this method.
    stored::each::<R>(ctx.view, ctx.barrier, R::KIND, 0, |mut role| {
        if *id_field(&mut role) == role_id {
            Err(Error::invalid("role_id is already in use"))
        } else {
            Ok(())
        }
    })?;

    *id_field(&mut found.value) = role_id;
    Ok(Plan { txn: named::put(ctx, mount, name, found.revision, &found.value)?, reply: Reply::no_content() })
}

fn no_such_role() -> Error {
    Error::invalid("there is no role of an aws or gcp mount at this path")
}
