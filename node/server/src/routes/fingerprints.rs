//! `sys/secrets/fingerprints`: lets a scan find leaked and replaced values, without handing them out.

use std::collections::HashSet;

use conclave_access::policy::Caller;
use conclave_api::kv::{EarlierValues, FingerprintedValue};
use conclave_kernel::{Context, Error, Reply};
use conclave_kv::earlier_values::{self, EarlierValue};
use conclave_kv::search::Scope;
use conclave_scan::Fingerprint;
use conclave_scan::secrecy::SECRET_NAME;
use conclave_teams::{Actor, leak};
use serde_json::{Map, Value};

/// Maximum number of fingerprints in a response.
const FINGERPRINTS_MAX: usize = 100_000;

/// Lists the leaked values of all the caller's projects, and the earlier values of the secrets that the request names.
pub fn list(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    caller: &Caller,
    _: &str,
    query: &Map<String, Value>,
) -> Result<Reply<EarlierValues>, Error> {
    let mut listed = EarlierValues::default();
    let mut seen = HashSet::new();
    let mut add = |EarlierValue { path, key, value, is_readable }: EarlierValue<'_>, leaked: bool| {
        let mut all = Fingerprint::all_of(if leaked { SECRET_NAME } else { key }, value, is_readable);
        all.retain(|fingerprint| !seen.contains(fingerprint));
        if all.is_empty() {
            return;
        }
        if seen.len() >= FINGERPRINTS_MAX {
            listed.truncated = true;
            return;
        }

        let fingerprints = all.iter().map(Fingerprint::to_string).collect();
        listed.values.push(FingerprintedValue {
            path: path.to_owned(),
            key: key.to_owned(),
            leaked,
            fingerprints,
        });
        seen.extend(all);
    };

    leak::each_known(ctx, actor.mounts, caller, |value| add(value, true))?;
    earlier_values::each(ctx, &Scope::of(caller, actor.mounts, query)?, |value| add(value, false))?;
    Ok(Reply::of(&listed))
}
