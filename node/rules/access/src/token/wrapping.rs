//! Wrapping tokens, each of which returns one wrapped response.

use conclave_kernel::credential::Maker;
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;

use super::entry::TokenEntry;
use super::{store, text};
use crate::policy::name::RESPONSE_WRAPPING;

/// A new wrapping token.
pub struct WrappingToken {
    pub token: Secret<String>,
    pub hash: String,
    pub accessor: String,
    pub expires_at_ms: u64,
}

/// Creates a single-use token for the wrapped response of `path`.
pub fn plan_wrapping_token(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    path: &str,
    ttl_ms: u64,
    holder: &str,
    maker: Maker,
) -> Result<WrappingToken, Error> {
    let token = text::service(ctx.rng);
    let hash = ctx.barrier.token_hash(token.expose().as_bytes());
    let accessor = store::accessor_of(ctx.barrier, &hash);

    let entry = TokenEntry {
        ttl_ms,
        explicit_max_ttl_ms: ttl_ms,
        uses_left: 1,
        wrapped_for: holder.to_owned(),
        maker,
        display_name: "token".to_owned(),
        ..TokenEntry::new(accessor.clone(), vec![RESPONSE_WRAPPING.to_owned()], path, ctx.now_ms)
    };

    let expires_at_ms = ctx.now_ms.saturating_add(ttl_ms);
    store::put_new(ctx, txn, &hash, &entry, expires_at_ms)?;
    Ok(WrappingToken { token, hash, accessor, expires_at_ms })
}
