//! The endpoints and handlers that are the same for the roles and users of all methods.

use conclave_kernel::Operation::{Delete, List, Read};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::endpoint::{Handler, on};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};

use crate::named::{self, Named, Shown};

pub const fn list_roles<T: Named>(pattern: &'static str) -> Endpoint {
    list::<T>(pattern, "List roles.")
}

pub const fn list<T: Named>(pattern: &'static str, summary: &'static str) -> Endpoint {
    Endpoint::new(pattern, summary, const { &[on(List, &named::list::<T>)] }).parameters(&[PAGE])
}

/// Returns the handler that reads the user or role in the request's path.
pub const fn read<T: Shown>() -> Handler {
    on(Read, &read_named::<T>)
}

/// Returns the handler that deletes a role. Use it only for roles that have no other records to delete.
pub const fn delete<T: Named>() -> Handler {
    on(Delete, &delete_named::<T>)
}

fn read_named<T: Shown>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<T::Response>, Error> {
    let found =
        named::load::<T>(ctx, mount.uuid(), &named::name_in_path(request)?)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&found.value.show()))
}

fn delete_named<T: Named>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    named::delete::<T>(ctx, mount, &named::name_in_path(request)?)
}
