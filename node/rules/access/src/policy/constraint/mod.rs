//! The conditions of a rule: parameters of the request, wrapping of the response, page size of lists.
//!
//! The order of checks and the rules for merging are Vault's. `node/docs/reference/vault-differences.md` says
//! where we are stricter.
//!
//! After the capability and `sudo`, the wrapping TTL is checked, then the parameters, then the page size. A
//! list without a limit gets `pagination_limit` names.
//!
//! Merged rules have all names and values of their parameters, and `[]` still means any value. A rule without
//! a setting changes nothing. Of two limits the smaller counts, so if the minimum wrapping TTL is then above
//! the maximum, nothing is allowed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use conclave_kernel::Operation;
use conclave_kernel::event::TypePattern;
use conclave_kernel::fields::{self, other_name};
use conclave_kernel::query::LIMIT;
use serde_json::{Map, Value};

use super::access::{Access, Reason};
use crate::memory::text_bytes;

/// Matches every parameter that is not listed by name.
const ANY: &str = "*";
/// The value by which clients ask for pages of any size.
const LIMIT_MAX: &str = "max";

/// The listed values of one parameter. An empty list means any value.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Values(pub Vec<Value>);

pub type Parameters = BTreeMap<String, Values>;

/// Limits for the TTL of a wrapped response, in seconds. With either of them, the response must be wrapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WrapBounds {
    pub min_s: Option<u64>,
    pub max_s: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Constraints {
    /// The allowed parameters, by lower-case name. `None` and an empty map allow all.
    pub allowed: Option<Parameters>,
    pub denied: Option<Parameters>,
    /// The names of the required parameters, in lower case.
    pub required: Vec<String>,
    pub wrap: WrapBounds,
    /// Maximum number of names in one page of a list.
    pub list_limit: Option<u64>,
    /// The types of events that `subscribe` is for.
    pub event_types: Vec<TypePattern>,
}

impl Constraints {
    /// Whether a request can be refused because of its parameters, or because its response is not wrapped.
    pub fn restricts(&self) -> bool {
        let has_any =
            |parameters: &Option<Parameters>| parameters.as_ref().is_some_and(|all| !all.is_empty());
        has_any(&self.allowed)
            || has_any(&self.denied)
            || !self.required.is_empty()
            || self.wrap != WrapBounds::default()
    }

    /// Estimates the memory that the constraints own.
    pub(super) fn bytes(&self) -> usize {
        let parameters = self.allowed.iter().chain(&self.denied).flatten();
        let of_parameter = |(name, values): (&String, &Values)| {
            text_bytes([name]) + text_bytes(values.0.iter().map(Value::to_string))
        };
        parameters.map(of_parameter).sum::<usize>()
            + text_bytes(&self.required)
            + text_bytes(self.event_types.iter().map(TypePattern::text))
    }

    /// Merges the constraints of another rule for the same pattern. The order of the rules does not matter.
    pub fn merge(&mut self, other: &Self) {
        merge_parameters(&mut self.allowed, other.allowed.as_ref());
        merge_parameters(&mut self.denied, other.denied.as_ref());
        for name in &other.required {
            if let Err(at) = self.required.binary_search(name) {
                self.required.insert(at, name.clone());
            }
        }

        self.wrap.min_s = smaller(self.wrap.min_s, other.wrap.min_s);
        self.wrap.max_s = smaller(self.wrap.max_s, other.wrap.max_s);
        self.list_limit = smaller(self.list_limit, other.list_limit);

        self.event_types.extend(other.event_types.iter().cloned());
        self.event_types.sort_unstable();
        self.event_types.dedup();
    }

    pub fn check_wrapping(&self, wrap_ttl_s: Option<u64>) -> Result<(), Reason<'_>> {
        let WrapBounds { min_s, max_s } = self.wrap;
        if min_s.is_none() && max_s.is_none() {
            return Ok(());
        }
        let given_s = wrap_ttl_s.ok_or(Reason::MustBeWrapped)?;
        match (min_s, max_s) {
            // Each rule is valid alone, but their combination may allow nothing.
            (Some(min), Some(max)) if max < min => Err(Reason::WrapBoundsContradict),
            (_, Some(max)) if given_s > max => Err(Reason::WrapTooLong { max_s: max }),
            (Some(min), _) if given_s < min => Err(Reason::WrapTooShort { min_s: min }),
            _ => Ok(()),
        }
    }

    fn check_parameters<'a>(
        &'a self,
        given: &'a Map<String, Value>,
        reading: Reading,
    ) -> Result<(), Reason<'a>> {
        if let Some(missing) = self.required.iter().find(|name| !given.contains_key(name.as_str())) {
            return Err(Reason::ParameterMissing(missing));
        }
        if given.is_empty() {
            return Ok(());
        }

        if let Some(denied) = self.denied.as_ref().filter(|denied| !denied.is_empty()) {
            if denied.contains_key(ANY) {
                return Err(Reason::ParametersDenied);
            }
            for (name, value) in given {
                let rules = [find(denied, name), reading.find_other(denied, name)];
                if rules.into_iter().flatten().any(|values| values.deny(value, reading)) {
                    return Err(Reason::ParameterDenied(name));
                }
            }
        }

        let Some(allowed) = self.allowed.as_ref().filter(|allowed| !allowed.is_empty()) else {
            return Ok(());
        };
        let allows_others = allowed.contains_key(ANY);
        if allows_others && allowed.len() == 1 {
            return Ok(());
        }

        for (name, value) in given {
            match find(allowed, name) {
                Some(values) if values.allow(value, reading) => {}
                Some(_) => return Err(Reason::ValueNotAllowed(name)),
                None if allows_others => {
                    if reading.find_other(allowed, name).is_some_and(|values| !values.allow(value, reading)) {
                        return Err(Reason::ValueNotAllowed(name));
                    }
                }
                None => return Err(Reason::ParameterNotAllowed(name)),
            }
        }
        Ok(())
    }

    /// Returns the page size for a list request whose `limit` is `given`; `None`: policies set no limit.
    pub fn page(&self, given: Option<&str>) -> Result<Option<u64>, Reason<'_>> {
        let Some(most) = self.list_limit else { return Ok(None) };
        match given {
            // Clients that do not use pages get the first one, unless the policy requires the parameter `limit`.
            None if self.required.iter().any(|name| name == LIMIT) => Err(Reason::LimitMissing),
            None | Some(LIMIT_MAX) => Ok(Some(most)),
            Some(text) => match text.parse() {
                Ok(0) => Ok(Some(most)),
                Ok(limit) if limit <= most => Ok(Some(limit)),
                _ => Err(Reason::LimitRefused { max: most }),
            },
        }
    }

    /// Checks a request against the conditions. For a list, returns the page size that replaces the request's
    /// own.
    pub fn check<'a>(&'a self, access: &Access<'a>) -> Result<Option<u64>, Reason<'a>> {
        let checked = self.check_wrapping(access.wrap_ttl_s).and_then(|()| {
            match (access.operation, access.parameters) {
                (Operation::Delete, _) => Ok(None),
                (Operation::List | Operation::Scan, _) => self.page(access.list_limit),
                (_, Some(given)) => self.check_parameters(given, Reading::at(access.path)).map(|()| None),
                (_, None) if self.restricts() => Err(Reason::ConditionsUnknown),
                (_, None) => Ok(None),
            }
        });
        // An access without known parameters stands for all requests with this right. Some of them may meet the
        // conditions, for example by asking for wrapping or for a page. So report that the result is not known.
        checked.map_err(|reason| if access.parameters.is_some() { reason } else { Reason::ConditionsUnknown })
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn find<'a>(parameters: &'a Parameters, name: &str) -> Option<&'a Values> {
    // Names are mostly in lower case already.
    parameters.get(name).or_else(|| parameters.get(&name.to_lowercase()))
}

fn smaller(left: Option<u64>, right: Option<u64>) -> Option<u64> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left.min(right)),
        (left, right) => left.or(right),
    }
}

fn merge_parameters(into: &mut Option<Parameters>, other: Option<&Parameters>) {
    let Some(other) = other.filter(|other| !other.is_empty()) else { return };
    let into = into.get_or_insert_default();
    for (name, values) in other {
        match into.get_mut(name) {
            None => {
                into.insert(name.clone(), values.clone());
            }
            // An empty list means any value, and stays so when it is merged with another list.
            Some(known) if known.0.is_empty() || values.0.is_empty() => known.0.clear(),
            Some(known) => {
                for value in &values.0 {
                    if !known.0.contains(value) {
                        known.0.push(value.clone());
                    }
                }
            }
        }
    }
}

/// How an endpoint interprets its parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reading {
    /// Engines store values unchanged.
    Exact,
    /// The API's own endpoints take a list as comma-separated text, names in any case, `1` for `true`, and
    /// some settings under their deprecated names.
    Lenient,
}

impl Reading {
    fn at(path: &str) -> Self {
        let is_own = ["auth/", "identity/", "sys/"].iter().any(|root| path.starts_with(root));
        if is_own { Self::Lenient } else { Self::Exact }
    }

    /// Returns the values that are listed under the parameter's other name, deprecated or current.
    fn find_other<'a>(self, parameters: &'a Parameters, name: &str) -> Option<&'a Values> {
        match self {
            Self::Exact => None,
            Self::Lenient => parameters.get(&other_name(&name.to_lowercase())?),
        }
    }

    /// Splits a text that may be read as a list into its members, as `lenient::texts` does.
    fn members(self, given: &Value) -> impl Iterator<Item = Value> {
        let text = match self {
            Self::Exact => "",
            Self::Lenient => given.as_str().unwrap_or_default(),
        };
        text.split(',').map(str::trim).filter(|member| !member.is_empty()).map(Value::from)
    }

    fn is_same(self, listed: &Value, given: &Value) -> bool {
        let means_the_same = || match listed {
            Value::Bool(flag) => fields::boolean_of(given) == Some(*flag),
            Value::String(text) if matches!(text.as_str(), "true" | "false") => {
                fields::boolean_of(given) == Some(text == "true")
            }
            Value::Number(number) => {
                number.as_i64().is_some_and(|number| fields::integer_of(given) == Some(number))
            }
            _ => false,
        };
        is_same(listed, given) || (self == Self::Lenient && means_the_same())
    }
}

impl Values {
    /// Whether these values allow `given`. If a text may be read as a list, each member must be allowed,
    /// unless exactly this text is listed.
    fn allow(&self, given: &Value, reading: Reading) -> bool {
        let is_listed = |given: &Value| self.0.iter().any(|listed| reading.is_same(listed, given));
        self.0.is_empty()
            || self.0.contains(given)
            || (is_listed(given) && reading.members(given).all(|member| is_listed(&member)))
    }

    /// Whether these values deny `given`. In doubt this is stricter than [`allow`](Self::allow): a lone `*`
    /// denies every value, and a list is denied if one of its members is. So a rule against the policy `root`
    /// denies every list that contains it.
    fn deny(&self, given: &Value, reading: Reading) -> bool {
        let is_same = |listed: &Value, given: &Value| match reading {
            Reading::Exact => reading.is_same(listed, given),
            Reading::Lenient => reading.is_same(&lower_case(listed), &lower_case(given)),
        };
        let is_listed = |given: &Value| self.0.iter().any(|listed| listed == ANY || is_same(listed, given));
        self.0.is_empty()
            || is_listed(given)
            || reading.members(given).any(|member| is_listed(&member))
            || given.as_array().is_some_and(|items| items.iter().any(|item| self.deny_item(item, reading)))
    }

    /// Whether these values deny an item of a list. All endpoints trim such items, those of engines too.
    fn deny_item(&self, item: &Value, reading: Reading) -> bool {
        self.deny(item, reading) || item.as_str().is_some_and(|text| self.deny(&text.trim().into(), reading))
    }
}

fn lower_case(value: &Value) -> Cow<'_, Value> {
    match value {
        Value::String(text) => Cow::Owned(text.to_lowercase().into()),
        other => Cow::Borrowed(other),
    }
}

/// Whether a listed value matches a given one. Scalars are compared by their text, because endpoints take `5`
/// and `"5"` alike. A listed text may have a `*` at either end.
fn is_same(listed: &Value, given: &Value) -> bool {
    let flag = |flag: bool| if flag { "true" } else { "false" };
    match (listed, given) {
        (Value::String(pattern), Value::String(text)) => is_globbed(pattern, text),
        (Value::String(pattern), Value::Number(number)) => is_globbed(pattern, &number.to_string()),
        (Value::String(pattern), Value::Bool(given)) => is_globbed(pattern, flag(*given)),
        (Value::Number(number), Value::String(text)) => number.to_string() == *text,
        (Value::Bool(listed), Value::String(text)) => flag(*listed) == text,
        (Value::Number(left), Value::Number(right)) => {
            left == right || left.as_f64().is_some_and(|left| right.as_f64() == Some(left))
        }
        _ => listed == given,
    }
}

/// Whether `text` matches a pattern with a `*` at either end. As in Vault, a lone `*` matches only itself:
/// "any value" is written `[]`.
fn is_globbed(pattern: &str, text: &str) -> bool {
    if pattern == ANY {
        return pattern == text;
    }
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), Some(_)) => text.contains(&end[..end.len() - 1]),
        (Some(end), None) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (None, None) => pattern == text,
    }
}

#[cfg(test)]
mod tests;
