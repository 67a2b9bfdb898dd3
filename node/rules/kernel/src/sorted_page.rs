//! Collects one sorted page of a response whose rows are found in any order. Only the page is kept in memory,
//! however many rows there are.
//!
//! Questions about everything, such as `kv search` or `access who`, have no index. Their routes are marked as
//! `scanning`, and read one view from end to end, apart from the threads that answer.

use std::collections::BTreeMap;

use conclave_schema::Request;
use serde_json::{Map, Value};

use crate::error::Error;

/// Number of rows in a page if the request has no `limit`.
const ROWS_DEFAULT: usize = 1_000;
pub const ROWS_MAX: usize = 50_000;

#[derive(Request)]
pub struct PageRequest {
    /// For the next page: the value of `next` in the previous answer.
    after: String,
    /// The number of rows in a page, at most 50000. Default: 1000.
    limit: Option<i64>,
}

/// Returns the key of a row in a list that begins with the newest. `id` tells rows of the same time apart.
pub fn newest_first(time: u64, id: &str) -> String {
    format!("{:020}/{id}", u64::MAX - time)
}

pub struct SortedPage<Row> {
    after: String,
    limit: usize,
    rows: BTreeMap<String, Row>,
    /// The number of rows in all pages together.
    total: u64,
    has_more: bool,
}

/// A finished page, as a response reports it.
pub struct Rows<Row> {
    pub rows: Vec<Row>,
    /// The number of rows in all pages together.
    pub total: u64,
    /// The value of `after` for the next page.
    pub next: Option<String>,
}

impl<Row> SortedPage<Row> {
    /// Creates the empty page that a [`PageRequest`] asks for.
    pub fn parse(request: &Map<String, Value>) -> Result<Self, Error> {
        let PageRequest { after, limit } = PageRequest::parse(request)?;
        let limit = limit.map_or(Ok(ROWS_DEFAULT), usize::try_from);
        let limit = limit.ok().filter(|limit| (1..=ROWS_MAX).contains(limit));
        let limit = limit.ok_or_else(|| Error::invalid(format!("limit must be 1 to {ROWS_MAX}")))?;
        Ok(Self { after, limit, rows: BTreeMap::new(), total: 0, has_more: false })
    }

    /// Counts a row, and builds it only if it belongs on the page among the rows seen so far. Each row must
    /// have a distinct key.
    pub fn add(&mut self, key: String, row: impl FnOnce() -> Row) {
        self.total += 1;
        if key <= self.after {
            return;
        }

        // A full page takes the row only if it sorts before the last row, which is then dropped.
        if self.rows.len() == self.limit {
            self.has_more = true;
            if self.rows.last_key_value().is_some_and(|(last, _)| key > *last) {
                return;
            }
            self.rows.pop_last();
        }
        self.rows.insert(key, row());
    }

    pub fn into_rows(self) -> Rows<Row> {
        let next = if self.has_more { self.rows.keys().next_back().cloned() } else { None };
        Rows { rows: self.rows.into_values().collect(), total: self.total, next }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn page(request: Value) -> Result<Value, Error> {
        let mut page = SortedPage::parse(request.as_object().unwrap())?;
        for name in ["d", "b", "e", "a", "c"] {
            page.add(name.to_owned(), || name);
        }
        let Rows { rows, total, next } = page.into_rows();
        Ok(json!({ "rows": rows, "total": total, "next": next }))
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
