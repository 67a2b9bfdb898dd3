//! What each platform accepts. A run checks all of it before its first write, so that it does not stop halfway.

use std::collections::BTreeMap;

use conclave_kernel::platform::{Evidence, Listing, Target};
use conclave_kernel::restore::listed;
use conclave_proto::key_name::visible;

use super::source::SourceKey;

/// Maximum number of keys of one sync, and of names in its settings.
pub const KEYS_MAX: usize = 1_000;
pub const NAME_BYTES_MAX: usize = 256;
const KIB: usize = 1_024;

struct Limits {
    /// Maximum number of variables, including foreign ones.
    count: usize,
    value_bytes: usize,
    /// Maximum size of all names and values, including foreign ones.
    total_bytes: usize,
    reserved_prefix: Option<&'static str>,
    /// The characters that names may have besides ASCII letters and digits.
    signs: &'static str,
    takes_empty_values: bool,
}

impl Limits {
    fn of(target: &Target) -> Self {
        let usual = Self {
            count: usize::MAX,
            value_bytes: 64 * KIB,
            total_bytes: usize::MAX,
            reserved_prefix: None,
            signs: "_",
            takes_empty_values: true,
        };
        match target {
            Target::GitHub { .. } => {
                Self { count: 100, value_bytes: 48 * KIB, reserved_prefix: Some("GITHUB_"), ..usual }
            }
            Target::Vercel { .. } => Self { count: 1_000, total_bytes: 64 * KIB, ..usual },
            // The free plan allows only 64. A batch beyond that fails as a whole.
            Target::Cloudflare { .. } => Self { count: 128, value_bytes: 5 * KIB, signs: "_-.$", ..usual },
            Target::Render { .. } => Self { signs: "_-.", takes_empty_values: false, ..usual },
            Target::Heroku { .. } => {
                Self { total_bytes: 64 * KIB, reserved_prefix: Some("HEROKU_"), signs: "_-.", ..usual }
            }
        }
    }

    /// Says which kind of key the platform refuses, if this is one.
    fn objection(&self, name: &str, value: &str) -> Option<String> {
        let is_usable = |sign: char| sign.is_ascii_alphanumeric() || self.signs.contains(sign);
        let begins_well = name.starts_with(|sign: char| !sign.is_ascii_digit());
        if !begins_well
            || !name.chars().all(is_usable)
            || name.len() > NAME_BYTES_MAX
            || matches!(name, "." | "..")
        {
            return Some(format!(
                "takes only names of up to {NAME_BYTES_MAX} letters, digits and {} that begin with no digit",
                self.signs
            ));
        }
        if let Some(prefix) = self.reserved_prefix
            && name.starts_with(prefix)
        {
            return Some(format!("reserves the names that begin with {prefix}"));
        }

        if value.len() > self.value_bytes {
            Some(format!("takes no value of more than {} KiB", self.value_bytes / KIB))
        } else if value.is_empty() && !self.takes_empty_values {
            Some("takes no empty value".to_owned())
        } else if value.contains('\0') {
            Some("takes no value with a NUL character".to_owned())
        } else {
            None
        }
    }
}

/// Returns a clause for each limit that the keys would break. `deleted` names the keys that go after the writes.
pub fn problems(
    target: &Target,
    keys: &BTreeMap<String, SourceKey>,
    listing: &Listing,
    deleted: &[String],
) -> Vec<String> {
    let limits = Limits::of(target);
    let platform = target.platform_name();
    if keys.len() > KEYS_MAX {
        return vec![format!(
            "a sync carries at most {KEYS_MAX} keys, and the environment has {}",
            keys.len()
        )];
    }

    let mut refused = BTreeMap::<String, Vec<String>>::new();
    for (name, key) in keys {
        if let Some(objection) = limits.objection(name, &key.value) {
            refused.entry(objection).or_default().push(visible(name));
        }
    }
    let mut problems = Vec::from_iter(refused.into_iter().map(|(objection, names)| {
        format!("{platform} {objection}: change {}, or leave that out with -skip", listed(names))
    }));

    // A platform that already has more variables than its usual limit evidently has another one.
    let present_count = listing.values().filter(|key| !key.is_uncounted).count();
    let count = present_count + keys.keys().filter(|name| !listing.contains_key(*name)).count();
    if count > limits.count && present_count <= limits.count {
        problems.push(format!(
            "{platform} takes at most {} variables, and would have {count} before old ones are deleted: remove some, or \
             leave them out with -skip",
            limits.count
        ));
    }

    let kept =
        listing.iter().filter(|(name, _)| !keys.contains_key(*name) && deleted.binary_search(name).is_err());
    let kept_bytes = kept.map(|(name, key)| match &key.evidence {
        Evidence::Value(value) => name.len() + value.len(),
        Evidence::Nothing | Evidence::Stamp(_) => name.len(),
    });
    let bytes: usize = keys.iter().map(|(name, key)| name.len() + key.value.len()).chain(kept_bytes).sum();
    if bytes > limits.total_bytes {
        problems.push(format!(
            "{platform} takes at most {} KiB of variables, and would have {} KiB: leave large keys out with -skip",
            limits.total_bytes / KIB,
            bytes.div_ceil(KIB)
        ));
    }
    problems
}
