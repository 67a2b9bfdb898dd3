//! Guarded keys: keys that programs can use through the nodes, but that nobody can read.
//!
//! ```text
//! KvData        [mount, path..., version]        has a placeholder as the key's value
//! KvMeta        [mount, path...]                 lists the secret's guards: which versions have which placeholder
//! EngineRecord  [mount, "guarded", placeholder]  the value, its destination and its owner's path
//! ```
//!
//! Everything that reads or copies secrets sees only the placeholder, and so needs no filter. A key can be used while the
//! current version of its *owner* has the placeholder. Its value is kept as long as any stored version has it, so that a
//! rollback undoes a removal. There is one value for all versions.
//!
//! `guarded_value.rs` has the record, and `v2/guards/` the rest that needs no rights. The value leaves this crate only in a
//! [`Usage`], and through [`find`].

#[cfg(test)]
mod filling_tests;
mod usage;

use conclave_access::policy::Caller;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::key_name;

use self::usage::may_use_all;
pub use self::usage::{Usage, decide};
pub use crate::guarded_value::GuardedValue;
use crate::references::Rights;
use crate::store::{Location, Secret};
pub use crate::v2::guards::find;
use crate::v2::whole;

/// Returns the names of a secret's own guarded keys. No right is checked.
pub fn keys(ctx: &Context<'_>, secret: &Location<'_>) -> Result<Vec<String>, Error> {
    let Some(path) = secret.path.as_ref().filter(|_| secret.mount.is_versioned()) else {
        return Ok(Vec::new());
    };
    let meta = whole::meta(ctx, secret.mount, path)?;
    Ok(meta.iter().flat_map(|meta| meta.live_guards(ctx.now_ms)).map(|guard| guard.key.clone()).collect())
}

/// Refuses to give a secret with guarded keys another path, unless the keys follow and the caller may use them already.
pub(crate) fn check_move(
    ctx: &Context<'_>,
    caller: &Caller,
    secret: &Secret<'_>,
    target: &Mount,
) -> Result<(), Error> {
    let Some(meta) = secret.meta.as_ref().filter(|meta| !meta.guards.is_empty()) else { return Ok(()) };
    let shown = secret.shown();
    let current = Vec::from_iter(meta.guards.iter().filter(|guard| guard.is_in(meta.current())));
    if target.uuid() != secret.mount.uuid() && !current.is_empty() {
        return Err(Error::invalid(format!(
            "{shown} has guarded keys, which cannot leave their mount: {}. Copy the secret, and set them there again",
            key_name::list(current.iter().map(|guard| &guard.key))
        )));
    }

    let table = MountTable::load(ctx.view, ctx.barrier)?;
    if !may_use_all(&Rights { caller, table: &table }, secret.into()) {
        return Err(Error::refused(format!(
            "permission denied: {shown} has guarded keys, so it gets another path only from somebody who may use them"
        )));
    }
    Ok(())
}
