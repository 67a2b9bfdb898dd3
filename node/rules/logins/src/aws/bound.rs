//! The principals that a role is bound to.
//!
//! ```text
//! arn:aws:iam::123456789012:user/ann           by name, or by the unique ID when the role was written
//! arn:aws:iam::123456789012:role/services/*    all ARNs with this prefix, including their path
//! ```
//!
//! An ARN that can never match is refused. A path needs `resolve_aws_unique_ids` or a final `*`, and a `*`
//! needs a whole account ID before it.

use conclave_kernel::Error;
use conclave_kernel::external_call::Halt;
use conclave_schema::Request;
use serde::{Deserialize, Serialize};

use super::arn::{self, Principal};
use super::iam::Entry;
use crate::setting::update;

/// Maximum number of principals of a role.
const PRINCIPALS_MAX: usize = 256;
/// Maximum number of principals that one write may look up in IAM.
const LOOKUPS_MAX: usize = 8;
const ARNS_FIELD: &str = "bound_iam_principal_arn";
/// Matches any text at the end of an ARN.
const ANY: char = '*';

#[derive(Request)]
pub struct BoundRequest {
    /// The ARNs of the principals that may log in. Each may end in `*`. A new role needs at least one.
    bound_iam_principal_arn: Option<Vec<String>>,
    /// Whether to bind to unique IDs, so that a new principal with an old name cannot log in. Default: true.
    resolve_aws_unique_ids: Option<bool>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Bound {
    #[serde(rename = "bound_iam_principal_arns")]
    pub arns: Vec<String>,
    /// Whether ARNs without a star are resolved to unique IDs, so that a new principal of the same name
    /// does not match.
    #[serde(default)]
    pub resolves: bool,
    /// The unique IDs that the ARNs were resolved to.
    #[serde(default)]
    pub ids: Vec<String>,
}

/// The principal that logs in, as far as AWS has described it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub canonical: String,
    pub unique_id: String,
    /// The ARN with its path; `None`: IAM was not asked.
    pub full_arn: Option<String>,
}

impl Holder {
    /// Parses the text that [`Holder::to_stored`] returns.
    pub fn from_stored(text: &str) -> Self {
        let mut parts = text.split(' ').map(str::to_owned);
        let canonical = parts.next().unwrap_or_default();
        let unique_id = parts.next().unwrap_or_default();
        Self { canonical, unique_id, full_arn: parts.next() }
    }

    /// Formats the principal for the token's record, where renewals need it. No part contains a
    /// space.
    pub fn to_stored(&self) -> String {
        let parts = [Some(&self.canonical), Some(&self.unique_id), self.full_arn.as_ref()];
        parts.into_iter().flatten().map(String::as_str).collect::<Vec<_>>().join(" ")
    }
}

impl Bound {
    /// Applies the given fields. `look_up` asks IAM for a principal.
    ///
    /// # Errors
    /// [`Halt::Blocked`]: IAM must be asked first. [`Error::Invalid`]: the role would match no
    /// principal, or a principal does not exist.
    pub fn apply(
        &mut self,
        given: BoundRequest,
        is_new: bool,
        look_up: impl Fn(&Principal) -> Result<Entry, Halt>,
    ) -> Result<(), Halt> {
        let resolved_before = self.resolves;
        match given.resolve_aws_unique_ids {
            Some(false) if resolved_before => {
                let message = "changing resolve_aws_unique_ids from true to false is not allowed";
                return Err(Error::invalid(message).into());
            }
            Some(resolves) => self.resolves = resolves,
            None if is_new => self.resolves = true,
            None => {}
        }

        let is_changed = given.bound_iam_principal_arn.is_some() || self.resolves != resolved_before;
        update(&mut self.arns, given.bound_iam_principal_arn);
        if self.arns.is_empty() {
            let message = "at least one bound parameter should be specified on the role";
            return Err(Error::invalid(message).into());
        }

        if is_changed {
            self.check()?;
            self.ids = if self.resolves { self.resolve(look_up)? } else { Vec::new() };
        }
        Ok(())
    }

    /// Builds the bindings of an imported role, with the unique IDs that the other server looked up. They are
    /// not looked up again, because a name may belong to a new principal by now.
    pub fn from_import(given: BoundRequest, ids: Vec<String>) -> Result<Self, Error> {
        let bound = Self {
            arns: given.bound_iam_principal_arn.unwrap_or_default(),
            resolves: given.resolve_aws_unique_ids.unwrap_or(true),
            ids,
        };
        if bound.arns.is_empty() || bound.ids.len() > PRINCIPALS_MAX {
            return Err(Error::invalid(format!(
                "a role needs {ARNS_FIELD}, and has at most {PRINCIPALS_MAX} unique IDs"
            )));
        }
        bound.check()?;
        Ok(bound)
    }

    /// Returns a stand-in for the full ARN of an imported token's principal. The other server checked the path in
    /// that ARN, but did not keep it. The stand-in is the first bound prefix that could have admitted the
    /// principal. Returns `None` if the path does not matter.
    pub fn stand_in_arn(&self, holder: &Holder) -> Option<String> {
        if self.admits(holder).is_some() {
            return None;
        }
        self.prefixes().find(|prefix| has_prefix(holder, prefix).is_none()).map(str::to_owned)
    }

    /// Returns the ARNs that end in a star, each without that star.
    fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.arns.iter().filter_map(|arn| arn.strip_suffix(ANY))
    }

    /// Checks that each ARN can match a principal: otherwise logins would fail for no visible
    /// reason.
    fn check(&self) -> Result<(), Error> {
        if self.arns.len() > PRINCIPALS_MAX {
            return Err(Error::invalid(format!("{ARNS_FIELD} has at most {PRINCIPALS_MAX} entries")));
        }

        let is_usable = |arn: &String| match (arn.strip_suffix(ANY), Principal::parse(arn)) {
            (Some(prefix), _) => arn::is_prefix(prefix),
            (None, Ok(principal)) if self.resolves => principal.session.is_none(),
            (None, Ok(principal)) => principal.canonical() == *arn,
            (None, Err(_)) => false,
        };
        if self.arns.iter().all(is_usable) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "each entry of {ARNS_FIELD} must be arn:aws:iam::123456789012:role/NAME or .../user/NAME, with a path \
             only if resolve_aws_unique_ids is true, or the beginning of such an ARN and a star: \
             .../role/PATH/*"
        )))
    }

    /// Looks up the unique IDs of the principals whose ARNs have no star.
    fn resolve(&self, look_up: impl Fn(&Principal) -> Result<Entry, Halt>) -> Result<Vec<String>, Halt> {
        let exact_arns: Vec<&String> = self.arns.iter().filter(|arn| !arn.ends_with(ANY)).collect();
        if exact_arns.len() > LOOKUPS_MAX {
            return Err(Error::invalid(format!(
                "at most {LOOKUPS_MAX} users and roles can be looked up in IAM for one role: use \
                 several roles, or a star"
            ))
            .into());
        }

        let unique_id = |arn: &String| -> Result<String, Halt> {
            let principal =
                Principal::parse(arn).map_err(|_| Error::invalid("it is neither a user nor a role"))?;
            let found = look_up(&principal)?;
            // IAM finds a principal by its name alone, which is unique in an account. But if the bound ARN
            // has a path, that path must be right.
            if found.arn != *arn && principal.canonical() != *arn {
                return Err(Error::invalid("the user or role of this name has another path").into());
            }
            Ok(found.unique_id)
        };

        let mut ids = Vec::new();
        for (number, arn) in (1..).zip(exact_arns) {
            match unique_id(arn) {
                Ok(id) => ids.push(id),
                Err(Halt::Refused(Error::Invalid(why))) => {
                    let message = why.reword(|why| {
                        format!("unable to resolve ARN {number} of {ARNS_FIELD} to a unique ID: {why}")
                    });
                    return Err(Error::Invalid(message).into());
                }
                Err(halt) => return Err(halt),
            }
        }
        Ok(ids)
    }

    /// Whether the principal may log in. Returns `None` if that depends on its path, which is unknown.
    pub fn admits(&self, holder: &Holder) -> Option<bool> {
        let is_named = if self.resolves {
            self.ids.contains(&holder.unique_id)
        } else {
            self.arns.contains(&holder.canonical)
        };
        if is_named {
            return Some(true);
        }

        // One matching prefix is enough. If none matches, but one cannot be checked without the path, the result is
        // unknown.
        let mut needs_path = false;
        for prefix in self.prefixes() {
            match has_prefix(holder, prefix) {
                Some(true) => return Some(true),
                Some(false) => {}
                None => needs_path = true,
            }
        }
        if needs_path { None } else { Some(false) }
    }
}

/// Whether the principal's ARN begins with `prefix`. Returns `None` if that depends on its path, which is
/// unknown.
fn has_prefix(holder: &Holder, prefix: &str) -> Option<bool> {
    // Up to the kind (`user/`, `role/`), the canonical ARN is the same as the one with the path.
    let kind_end = prefix.find('/').map_or(prefix.len(), |slash| slash + 1);
    if !holder.canonical.starts_with(&prefix[..kind_end]) {
        return Some(false);
    }
    if kind_end == prefix.len() {
        return Some(true);
    }
    holder.full_arn.as_ref().map(|arn| arn.starts_with(prefix))
}
