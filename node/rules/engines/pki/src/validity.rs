//! Computes a certificate's validity period from its request, its role and its mount.

use conclave_api::pki::ValidityFields;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::duration::format_s;

use crate::records::{after_s, now_s};
use crate::role::{BACKDATING_S, NotBeforeBound, Role};
use crate::x509::der::time_of_field;
use crate::x509::template::Validity;

/// The validity period that a request asks for.
#[derive(Default)]
pub struct Wanted {
    /// The lifetime in seconds, or 0 for the default.
    pub ttl_s: u64,
    pub not_before_s: Option<i64>,
    pub not_after_s: Option<i64>,
}

impl Wanted {
    pub fn of_request(given: &ValidityFields) -> Result<Self, Error> {
        Ok(Self {
            ttl_s: given.ttl.get()?,
            not_before_s: time_of_field("not_before", &given.not_before)?,
            not_after_s: time_of_field("not_after", &given.not_after)?,
        })
    }

    /// Returns the validity period that the role and the mount allow. A TTL above the maximum is shortened,
    /// with a warning. A fixed time in the role overrides the request's.
    pub fn granted(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        role: &Role,
        warnings: &mut Vec<String>,
    ) -> Result<Validity, Error> {
        let now_s = now_s(ctx);
        let backdating_s = if role.not_before_duration > 0 { role.not_before_duration } else { BACKDATING_S };
        let backdated_s = now_s.saturating_sub_unsigned(backdating_s).max(0);
        let not_before_s = match (
            time_of_field("not_before", &role.not_before)?,
            self.not_before_s,
            role.not_before_bound.known(),
        ) {
            (Some(fixed_s), ..) => fixed_s,
            (None, None, _) => backdated_s,
            (None, Some(_), Some(NotBeforeBound::Forbid)) => {
                return Err(Error::invalid(
                    "not_before_bound is set to forbid. not_before cannot be provided.",
                ));
            }
            (None, Some(wanted_s), Some(NotBeforeBound::Duration)) if wanted_s < backdated_s => {
                return Err(Error::invalid(
                    "not_before_bound is set to duration, and not_before is older than not_before_duration allows",
                ));
            }
            (None, Some(wanted_s), _) => wanted_s,
        };

        let fixed_s = time_of_field("not_after", &role.not_after)?;
        if self.ttl_s > 0 && fixed_s.or(self.not_after_s).is_some() {
            return Err(Error::invalid(
                "Either ttl or not_after should be provided. Both should not be provided in the same request.",
            ));
        }

        let ttl_s = if self.ttl_s > 0 { self.ttl_s } else { role.default_ttl_s(mount) };
        let max_ttl_s = role.max_ttl_s(mount);
        let by_ttl_s = after_s(now_s, ttl_s.min(max_ttl_s));
        let not_after_s = match (fixed_s, self.not_after_s, role.not_after_bound.as_str()) {
            (Some(fixed_s), ..) => fixed_s,
            (None, Some(_), "forbid") => {
                return Err(Error::invalid(
                    "not_after_bound is set to forbid. not_after cannot be provided.",
                ));
            }
            (None, Some(wanted_s), "ttl-limited") if wanted_s > by_ttl_s => {
                return Err(Error::invalid(
                    "not_after_bound is set to ttl-limited, and not_after is beyond the TTL",
                ));
            }
            (None, Some(wanted_s), _) => wanted_s,
            (None, None, _) => {
                if ttl_s > max_ttl_s {
                    let [ttl, max_ttl] = [ttl_s, max_ttl_s].map(|seconds| format_s(seconds.cast_signed()));
                    warnings.push(format!(
                        "TTL \"{ttl}\" is longer than permitted maxTTL \"{max_ttl}\", so maxTTL is being used"
                    ));
                }
                by_ttl_s
            }
        };

        if role.latest_end_s()?.is_some_and(|latest_s| not_after_s > latest_s) {
            return Err(Error::invalid(
                "the certificate would expire after the time in the role's not_after_bound",
            ));
        }
        if not_after_s <= now_s {
            return Err(Error::invalid("cannot satisfy request, as NotAfter date is in the past"));
        }
        Ok(Validity { not_before_s, not_after_s })
    }
}
