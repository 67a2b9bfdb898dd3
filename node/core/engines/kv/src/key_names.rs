//! The names of a secret's keys, for a warning before they are replaced.

use conclave_access::policy::Caller;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::path::SecretPath;

use crate::rights;
use crate::store::Secret;
use crate::transfer::is_client_encrypted;
use crate::wiped::WipedValue;

pub enum KeyNames {
    /// The secret has no readable current version.
    NoSecret,
    /// The caller may not see the keys, or a client has encrypted the secret.
    Hidden,
    Stored {
        version: u64,
        keys: Vec<String>,
    },
}

impl KeyNames {
    pub fn read(ctx: &Context<'_>, caller: &Caller, mount: &Mount, path: SecretPath) -> Result<Self, Error> {
        let Some(secret) = Secret::find(ctx, mount, path)? else { return Ok(Self::NoSecret) };
        let Some(version) = secret.readable_version(ctx.now_ms) else { return Ok(Self::NoSecret) };
        let may_see = ["subkeys", "data"].iter().any(|endpoint| rights::may_read(caller, &secret, endpoint));
        if !may_see || is_client_encrypted(ctx, &secret)? {
            return Ok(Self::Hidden);
        }
        let fields = WipedValue::parse(&secret.read(ctx, version)?)?;
        let keys = fields.0.as_object().into_iter().flatten().map(|(key, _)| key.clone()).collect();
        Ok(Self::Stored { version, keys })
    }
}
