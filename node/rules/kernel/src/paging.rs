//! Pages of complete lists: `after` is the last name that the client has, and `limit` the size of the page.

use serde_json::Value;

use crate::error::Error;
use crate::fields;
use crate::plan::Reply;
use crate::query::{LIMIT, Query};

/// A page: the names after a given one, and their maximum number.
#[derive(Default)]
pub struct Page {
    pub after: Option<String>,
    pub limit: Option<usize>,
}

impl Page {
    /// Query parameters that a page is made from.
    pub const PARAMETERS: [&'static str; 2] = ["after", LIMIT];

    /// Parses the page from a query. A `limit` of 0 or less means no limit, as in OpenBao.
    pub fn of(query: &Query) -> Result<Self, Error> {
        let limit = fields::query_integer(&query.fields(), LIMIT)?
            .and_then(|limit| usize::try_from(limit).ok())
            .filter(|&limit| limit > 0);
        Ok(Self { after: query.first("after").filter(|after| !after.is_empty()).map(str::to_owned), limit })
    }

    /// Returns the part of `names` that is on this page. `names` must be sorted.
    pub fn of_names<'n>(&self, names: &'n [String]) -> &'n [String] {
        let after = self.after.as_deref().unwrap_or_default();
        let names = &names[names.partition_point(|name| name.as_str() <= after)..];
        &names[..self.limit.unwrap_or(usize::MAX).min(names.len())]
    }

    /// Like `of_names`, but consumes the list, and returns `Error::NotFound` for an empty page.
    fn select(self, mut names: Vec<String>) -> Result<Vec<String>, Error> {
        names.retain(|name| self.after.as_deref().is_none_or(|after| name.as_str() > after));
        names.truncate(self.limit.unwrap_or(usize::MAX));
        if names.is_empty() { Err(Error::NotFound) } else { Ok(names) }
    }
}

/// Returns the requested page of `names`, which must be sorted.
///
/// # Errors
/// [`Error::Invalid`]: `limit` is not a number. [`Error::NotFound`]: the page is empty.
pub fn page(names: Vec<String>, query: &Query) -> Result<Vec<String>, Error> {
    Page::of(query)?.select(names)
}

/// Cuts a complete list reply down to the requested page, both in `keys` and in `key_info`.
///
/// # Errors
/// [`Error::Invalid`]: `limit` is not a number. [`Error::NotFound`]: the page is empty.
pub fn page_of(reply: Reply, query: &Query) -> Result<Reply, Error> {
    if Page::PARAMETERS.iter().all(|name| query.first(name).is_none()) {
        return Ok(reply);
    }

    let data = reply.data.as_ref().and_then(|data| serde_json::from_slice::<Value>(data).ok());
    let Some(Value::Object(mut data)) = data else { return Ok(reply) };
    let Some(keys) = data.get("keys").and_then(Value::as_array).cloned() else { return Ok(reply) };

    let mut names: Vec<String> = keys.iter().filter_map(|key| key.as_str().map(str::to_owned)).collect();
    names.sort_unstable();
    let names = page(names, query)?;

    if let Some(Value::Object(info)) = data.get_mut("key_info") {
        info.retain(|name, _| names.binary_search(name).is_ok());
    }
    // Replace `keys` and every copy of it, because some responses repeat the list under an older name.
    for list in data.values_mut().filter(|value| value.as_array() == Some(&keys)) {
        *list = names.clone().into();
    }
    Ok(Reply { data: Reply::json(&data).data, ..reply })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn asked(given: &[(&str, &str)]) -> Query {
        Query(given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    fn told(given: &[(&str, &str)]) -> Result<Value, Error> {
        let keys = ["c", "a", "b"];
        let whole = json!({ "keys": keys, "old": keys, "key_info": { "a": 1, "b": 2, "c": 3 } });
        let reply = page_of(Reply::json(&whole), &asked(given))?;
        Ok(serde_json::from_slice(&reply.data.unwrap()).unwrap())
    }

    #[test]
    fn a_page_has_the_next_names_and_what_is_told_of_them() {
        let first = json!({ "keys": ["a", "b"], "old": ["a", "b"], "key_info": { "a": 1, "b": 2 } });
        assert_eq!(told(&[("limit", "2")]), Ok(first));
        let rest = json!({ "keys": ["c"], "old": ["c"], "key_info": { "c": 3 } });
        assert_eq!(told(&[("after", "b"), ("limit", "2")]), Ok(rest));
        assert_eq!(told(&[("after", "c")]), Err(Error::NotFound));
        assert!(matches!(told(&[("limit", "many")]), Err(Error::Invalid(_))));
    }

    #[test]
    fn who_asks_for_no_page_gets_all() {
        assert_eq!(told(&[]).unwrap()["keys"].as_array().map(Vec::len), Some(3));
        assert_eq!(told(&[("limit", "0")]).unwrap()["keys"].as_array().map(Vec::len), Some(3));
    }
}
