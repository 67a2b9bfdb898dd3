//! The field `search` of long lists: words that a row must have.

use conclave_schema::Request;
use serde_json::{Map, Value};

use crate::error::Error;

const SEARCH_BYTES_MAX: usize = 512;

#[derive(Request)]
pub struct SearchRequest {
    /// Only the rows that have all of these words, or parts of words, in any case.
    #[api(bytes_max = SEARCH_BYTES_MAX)]
    search: String,
}

/// The words of a [`SearchRequest`], in lower case.
pub struct WordSearch(Vec<String>);

impl WordSearch {
    pub fn parse(request: &Map<String, Value>) -> Result<Self, Error> {
        let SearchRequest { search } = SearchRequest::parse(request)?;
        Ok(Self(search.split_whitespace().map(str::to_lowercase).collect()))
    }

    /// Whether each word occurs in one of a row's `texts`.
    pub fn matches(&self, texts: impl IntoIterator<Item = impl AsRef<str>>) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let texts = Vec::from_iter(texts.into_iter().map(|text| text.as_ref().to_lowercase()));
        self.0.iter().all(|word| texts.iter().any(|text| text.contains(word)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_needs_every_word_in_any_of_its_texts() {
        for (search, is_found) in [("", true), (" ANN  shop ", true), ("ann till", false), ("annshop", false)]
        {
            let request = Map::from_iter([("search".to_owned(), search.into())]);
            assert_eq!(
                WordSearch::parse(&request).unwrap().matches(["Ann", "shop/prod"]),
                is_found,
                "{search}"
            );
        }
    }
}
