//! One page of an answer whose rows are found in any order. Its memory is that of the page, however many rows there are.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::error::Error;
use crate::fields;

/// Rows of a page, unless the request has a `limit`, and at most.
const ROWS_DEFAULT: usize = 1_000;
pub const ROWS_MAX: usize = 50_000;

pub struct SortedPage {
    after: String,
    limit: usize,
    rows: BTreeMap<String, Value>,
    /// Of all pages.
    total: u64,
    has_more: bool,
}

impl SortedPage {
    /// The page that the fields `after` and `limit` ask for.
    pub fn of(request: &Map<String, Value>) -> Result<Self, Error> {
        let limit = fields::integer(request, "limit")?.map_or(Ok(ROWS_DEFAULT), usize::try_from);
        let limit = limit.ok().filter(|limit| (1..=ROWS_MAX).contains(limit));
        let limit = limit.ok_or_else(|| Error::invalid(format!("limit must be 1 to {ROWS_MAX}")))?;
        let after = fields::text(request, "after")?.unwrap_or_default();
        Ok(Self { after, limit, rows: BTreeMap::new(), total: 0, has_more: false })
    }

    /// Counts a row, and makes it if it belongs to the page so far. No two rows may have one key.
    pub fn add(&mut self, key: String, row: impl FnOnce() -> Value) {
        self.total += 1;
        if key <= self.after {
            return;
        }
        if self.rows.len() == self.limit {
            self.has_more = true;
            if self.rows.last_key_value().is_some_and(|(last, _)| key > *last) {
                return;
            }
            self.rows.pop_last();
        }
        self.rows.insert(key, row());
    }

    /// The rows under `name`, their `total` over all pages, and in `next` the value of `after` for the next page.
    pub fn into_json(self, name: &str) -> Value {
        let next = self.rows.last_key_value().filter(|_| self.has_more).map(|(key, _)| key.clone());
        let mut page = json!({ "total": self.total, "next": next });
        page[name] = Value::Array(self.rows.into_values().collect());
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(request: Value) -> Result<Value, Error> {
        let mut page = SortedPage::of(request.as_object().unwrap())?;
        for name in ["d", "b", "e", "a", "c"] {
            page.add(name.to_owned(), || name.into());
        }
        Ok(page.into_json("rows"))
    }

    #[test]
    fn pages_have_all_rows_once_and_in_order() {
        assert_eq!(page(json!({"limit": 2})), Ok(json!({"rows": ["a", "b"], "total": 5, "next": "b"})));
        let last = json!({"rows": ["c", "d", "e"], "total": 5, "next": null});
        assert_eq!(page(json!({"limit": "3", "after": "b"})), Ok(last));
        for limit in [json!(0), json!(-1), json!(ROWS_MAX + 1), json!("many")] {
            assert!(matches!(page(json!({ "limit": limit })), Err(Error::Invalid(_))), "{limit}");
        }
    }
}
