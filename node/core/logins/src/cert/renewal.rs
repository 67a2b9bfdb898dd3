//! Renews a token of a certificate login: the client must prove again that it has the key of the
//! login, and the token's role must still accept the certificate (CVE-2026-39388: any other
//! certificate of the authority was accepted).

use bytes::Bytes;
use conclave_access::token::{LoginOrigin, TokenEntry};
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::{Context, Error};
use conclave_proto::log::{Precondition, Txn};

use super::trust::PeerChain;
use super::{config, status, trial};

/// Checks that the client may renew the token.
///
/// # Errors
/// [`Error::Invalid`]: the token cannot be renewed with these certificates. [`Halt::Blocked`]: as
/// with a login.
pub fn may_renew(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
    entry: &TokenEntry,
    certificates: Option<&[Bytes]>,
    responses: &ExternalResponses,
) -> Result<Vec<Precondition>, Halt> {
    let settings = config::load(ctx, &origin.mount_uuid)?;
    let mut guard = Txn::default();
    status::check(ctx, &mut guard, &entry.certificate_status)?;
    if !settings.disable_binding {
        let shown = PeerChain::read(certificates, ctx.agreed_ms)?;
        let name = Some(origin.subject.as_str());
        let taken = trial::role(ctx, &origin.mount_uuid, &shown, &settings, name, responses)?;
        let leaf = &shown.leaf;
        if leaf.key_fingerprint != entry.certificate_key || leaf.common_name != origin.alias {
            let message = "client identity during renewal not matching client identity used during login";
            return Err(Error::invalid(message).into());
        }
        guard.append(taken.settled()?);
    }
    settings.require(ctx, &mut guard, &origin.mount_uuid);
    Ok(guard.preconditions)
}
