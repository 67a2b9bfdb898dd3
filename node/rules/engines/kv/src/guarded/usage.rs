//! Decides whether a caller's request to a provider gets a guarded key.

use conclave_access::policy::shared_key::ANY_INHERITED;
use conclave_access::policy::{OwnRoute, Right};
use conclave_api::guarded::{Filled, Outgoing, Refusal};
use conclave_kernel::backend::read_rights::ReadRights as _;
use conclave_kernel::{Context, Error, Operation};
use conclave_proto::key_name;

use crate::guarded_value as record;
use crate::path_to_change;
use crate::references::{self, Rights};
use crate::rights::{self, Place};
use crate::store::Secret;
use crate::v2::expansion;
use crate::v2::guards::FOLDER;

/// The proof that a caller may send one request with a guarded key, and what to send. Only [`decide`] makes one.
#[non_exhaustive]
pub struct Usage {
    /// The secret that has the key, as `kv get` takes it.
    pub secret: String,
    pub key: String,
    pub filled: Filled,
    pub mount_uuid: String,
    /// The name under which the node notes the use among the reads of secrets.
    pub last_use_name: String,
}

/// Checks the caller's right to the key with this placeholder at `use_path`, and that the key is for `request`.
///
/// # Errors
/// [`Error::Refused`] if the caller or the request may not have the key. [`Error::Invalid`] if there is no such key, or
/// the request is malformed.
pub fn decide(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    use_path: &str,
    placeholder: &str,
    request: &Outgoing<'_>,
) -> Result<Usage, Error> {
    let denied =
        || Error::refused(format!("permission denied: this needs update on {}", key_name::visible(use_path)));
    let resolved = rights.table.resolve_path(use_path);
    let (mount, path) = resolved.secret().ok_or_else(denied)?;
    if !mount.is_versioned() || resolved.present() != format!("{}{FOLDER}/{path}", mount.path()) {
        return Err(denied());
    }
    let path = path_to_change(path).map_err(|_| denied())?;

    // Rights come first, so that the response does not tell an unauthorized caller what exists.
    let found = Secret::find(ctx, mount, path.clone())?;
    let place = Place::new(mount, &path, found.as_ref());
    let mut guards = place.meta.into_iter().flat_map(|meta| meta.live_guards(ctx.now_ms));
    let key = guards.find(|guard| guard.placeholder == placeholder).map(|guard| guard.key.as_str());
    if !may_use_all(rights, place) && !is_shared(ctx, rights, place, key)? {
        return Err(denied());
    }

    let secret = [mount.path(), path.as_str()].concat();
    let Some((key, guarded)) = key.zip(record::load_owned(ctx, (mount, &path), placeholder)?) else {
        return Err(Error::invalid(format!(
            "{secret} has no guarded key with this placeholder. If the key was removed and guarded again, start the \
             program again"
        )));
    };

    let guarded = guarded.value;
    let filled =
        guarded.destination.fill(placeholder, guarded.value.expose(), request).map_err(|refusal| {
            let text = format!("{} is not sent: {refusal}", key_name::shown(key));
            match refusal {
                Refusal::NotAllowed(_) => Error::refused(text),
                Refusal::Malformed(_) => Error::invalid(text),
            }
        })?;
    Ok(Usage {
        secret,
        key: key.to_owned(),
        filled,
        mount_uuid: mount.uuid().to_owned(),
        last_use_name: record::use_name(placeholder),
    })
}

fn right_to_use(rights: &Rights<'_>, place: Place<'_>) -> Right {
    let right = place.right(Operation::Write, FOLDER);
    Right { own_route: OwnRoute::below_mount(rights.table, &right.path, None), ..right }
}

/// Whether the caller may use every guarded key of a secret. A denial of the secret's values denies that too.
pub(super) fn may_use_all(rights: &Rights<'_>, place: Place<'_>) -> bool {
    place.holds(rights.caller, &right_to_use(rights, place), FOLDER)
        && !rights::is_read_denied(rights.caller, place)
}

/// Whether the caller gets this one key by a share, or because a secret that they may read inherits it.
fn is_shared(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    place: Place<'_>,
    key: Option<&str>,
) -> Result<bool, Error> {
    let Some(key) = key else { return Ok(false) };
    let owner = [place.mount.path(), place.path.as_str()].concat();
    let data = rights.table.resolve_secret(&owner);
    if place.denies(rights.caller, &right_to_use(rights, place), FOLDER)
        || !rights.may_resolve(ctx, &data.clone().with_key(key))?
    {
        return Ok(false);
    }
    let is_named = rights.caller.acl().named_keys().any(|named| named == (data.present(), key));
    if is_named || !rights.may_resolve(ctx, &data.clone().with_key(ANY_INHERITED))? {
        return Ok(true);
    }

    // The right to inherit covers all of a preview's parent, but gives only the keys that the preview takes from there.
    let wanted = (owner.clone(), key.to_owned());
    for referrer in references::referring_paths(ctx, rights.table, data.present())?.unwrap_or_default() {
        let referrer = rights.table.resolve_path(&referrer);
        if let Some((mount, path)) = referrer.secret()
            && rights.may_read(ctx, &referrer)?
            && expansion::inherited_keys(ctx, rights, (mount, &path_to_change(path)?))?.contains(&wanted)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
