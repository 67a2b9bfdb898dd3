//! Deprecated names of token settings, such as `policies` for `token_policies`: still accepted, and
//! returned if a client has used them.

use conclave_kernel::{Error, fields};
use conclave_schema::{Deferred, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::params::{TokenParams, TokenRequest, TokenSettings, lifetime_s, nets, policies_of};
use crate::policy::name::Spellings;

#[derive(Request)]
pub struct OldTtls {
    /// Older name of `token_ttl`.
    #[api(duration)]
    ttl: Deferred<i64>,
    /// Older name of `token_max_ttl`.
    #[api(duration)]
    max_ttl: Deferred<i64>,
}

#[derive(Request)]
pub struct OldPeriod {
    /// Older name of `token_period`.
    #[api(duration)]
    period: Deferred<i64>,
}

#[derive(Request)]
pub struct OldCidrs {
    /// Older name of `token_bound_cidrs`.
    bound_cidrs: Deferred<Vec<String>>,
}

/// All deprecated fields except `policies`, which every login method has. A field's value is checked only if
/// the login method accepts that name, and the field with the current name is absent.
#[derive(Request)]
pub struct AllOldFields {
    #[api(flatten)]
    ttls: OldTtls,
    #[api(flatten)]
    period: OldPeriod,
    #[api(flatten)]
    cidrs: OldCidrs,
    /// Older name of `token_num_uses`.
    num_uses: Deferred<i64>,
}

/// The deprecated names that a client used. Responses have them beside the current ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OldNames(Vec<String>);

impl OldNames {
    /// All deprecated names; not every method has had each.
    pub const ALL: [&str; 6] = fields::DEPRECATED_TOKEN_NAMES;

    /// Updates `params` from `body`, which may use the current names or the method's deprecated `names`. The
    /// current names take precedence.
    pub fn apply(
        &mut self,
        params: &mut TokenParams,
        body: &Map<String, Value>,
        names: &[&str],
    ) -> Result<(), Error> {
        let given = TokenRequest::parse(body)?;
        let AllOldFields { ttls, period, cidrs, num_uses } = AllOldFields::parse(body)?;

        for old in names.iter().copied() {
            // A duration that is `null` is absent. For the other settings, `null` is an empty value.
            let is_duration = matches!(old, "ttl" | "max_ttl" | "period");
            let find = |name: &str| body.get(name).filter(|value| !(is_duration && value.is_null()));
            let new_value = find(&format!("token_{old}"));
            let has_new = new_value.is_some();
            let has_old = find(old).is_some();

            if new_value.is_some_and(Value::is_null) {
                let hides_limit = match old {
                    "bound_cidrs" => !cidrs.bound_cidrs.get()?.is_empty(),
                    "num_uses" => num_uses.get()? != 0,
                    _ => false,
                };
                if hides_limit {
                    return Err(Error::invalid(format!(
                        "token_{old} is null, which would lift the limit in {old}: send only one of the two"
                    )));
                }
            }

            if has_new || has_old {
                self.0.retain(|name| name != old);
            }
            if has_old {
                self.0.push(old.to_owned());
            }

            if has_new || !has_old {
                continue;
            }
            match old {
                "policies" => {
                    params.policies = policies_of(&given.policies.get()?)?;
                    params.spellings = Spellings::default();
                }
                "bound_cidrs" => params.bound_cidrs = nets(&cidrs.bound_cidrs.get()?, old)?,
                "num_uses" => {
                    let uses = u64::try_from(num_uses.get()?);
                    params.num_uses = uses.map_err(|_| Error::invalid("'num_uses' cannot be negative"))?;
                }
                "ttl" => params.ttl_s = lifetime_s(ttls.ttl.get()?, old)?,
                "max_ttl" => params.max_ttl_s = lifetime_s(ttls.max_ttl.get()?, old)?,
                _ => params.period_s = lifetime_s(period.period.get()?, old)?,
            }
        }

        params.apply(given)
    }

    /// Returns the `params` under their current names, and also under the deprecated names that were used.
    pub fn show(&self, params: &TokenParams) -> TokenSettings {
        let mut shown = params.show();
        for name in &self.0 {
            match name.as_str() {
                "policies" => shown.policies.clone_from(&shown.token_policies),
                "bound_cidrs" => shown.bound_cidrs.clone_from(&shown.token_bound_cidrs),
                "num_uses" => shown.num_uses = shown.token_num_uses,
                "ttl" => shown.ttl = shown.token_ttl,
                "max_ttl" => shown.max_ttl = shown.token_max_ttl,
                _ => shown.period = shown.token_period,
            }
        }
        shown
    }

    pub fn forget(&mut self, names: &[&str]) {
        self.0.retain(|name| !names.contains(&name.as_str()));
    }
}
