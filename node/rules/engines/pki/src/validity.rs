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
pub struct RequestedValidity {
    /// The lifetime in seconds, or 0 for the default.
    pub ttl_s: u64,
    pub not_before_s: Option<i64>,
    pub not_after_s: Option<i64>,
}

impl RequestedValidity {
    pub fn from_request(given: &ValidityFields) -> Result<Self, Error> {
        Ok(Self {
            ttl_s: given.ttl.get()?,
            not_before_s: time_of_field("not_before", &given.not_before)?,
            not_after_s: time_of_field("not_after", &given.not_after)?,
        })
    }

    /// Returns the validity period that the role and the mount allow. A TTL above the maximum is shortened,
    /// with a warning. A fixed time in the role overrides the request's.
    pub fn resolve(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        role: &Role,
        warnings: &mut Vec<String>,
    ) -> Result<Validity, Error> {
        let now_s = now_s(ctx);
        let not_before_s = self.resolve_start_s(role, now_s)?;
        let not_after_s = self.resolve_end_s(mount, role, now_s, warnings)?;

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

    fn resolve_start_s(&self, role: &Role, now_s: i64) -> Result<i64, Error> {
        if let Some(fixed_s) = time_of_field("not_before", &role.not_before)? {
            return Ok(fixed_s);
        }

        let backdating_s = if role.not_before_duration > 0 { role.not_before_duration } else { BACKDATING_S };
        let backdated_s = now_s.saturating_sub_unsigned(backdating_s).max(0);
        let Some(requested_s) = self.not_before_s else { return Ok(backdated_s) };
        match role.not_before_bound.known() {
            Some(NotBeforeBound::Forbid) => {
                Err(Error::invalid("not_before_bound is set to forbid. not_before cannot be provided."))
            }
            Some(NotBeforeBound::Duration) if requested_s < backdated_s => Err(Error::invalid(
                "not_before_bound is set to duration, and not_before is older than not_before_duration allows",
            )),
            _ => Ok(requested_s),
        }
    }

    fn resolve_end_s(
        &self,
        mount: &Mount,
        role: &Role,
        now_s: i64,
        warnings: &mut Vec<String>,
    ) -> Result<i64, Error> {
        let fixed_s = time_of_field("not_after", &role.not_after)?;
        if self.ttl_s > 0 && (fixed_s.is_some() || self.not_after_s.is_some()) {
            return Err(Error::invalid(
                "Either ttl or not_after should be provided. Both should not be provided in the same request.",
            ));
        }
        if let Some(fixed_s) = fixed_s {
            return Ok(fixed_s);
        }

        let ttl_s = if self.ttl_s > 0 { self.ttl_s } else { role.default_ttl_s(mount) };
        let max_ttl_s = role.max_ttl_s(mount);
        let by_ttl_s = after_s(now_s, ttl_s.min(max_ttl_s));
        if let Some(requested_s) = self.not_after_s {
            return match role.not_after_bound.as_str() {
                "forbid" => {
                    Err(Error::invalid("not_after_bound is set to forbid. not_after cannot be provided."))
                }
                "ttl-limited" if requested_s > by_ttl_s => Err(Error::invalid(
                    "not_after_bound is set to ttl-limited, and not_after is beyond the TTL",
                )),
                _ => Ok(requested_s),
            };
        }

        if ttl_s > max_ttl_s {
            let ttl = format_s(ttl_s.cast_signed());
            let max_ttl = format_s(max_ttl_s.cast_signed());
            warnings.push(format!(
                "TTL \"{ttl}\" is longer than permitted maxTTL \"{max_ttl}\", so maxTTL is being used"
            ));
        }
        Ok(by_ttl_s)
    }
}
