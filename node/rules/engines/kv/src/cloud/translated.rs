//! A request to Google's or Azure's API, translated into the equivalent request to KV v2.

use conclave_kernel::cloud_apis::{Api, CloudOperation};
use conclave_kernel::{Operation, Query};

use super::Action;

pub struct Translated {
    pub cloud: CloudOperation,
    pub operation: Operation,
    /// The path below the mount, such as `data/shop-db`.
    pub path: String,
    pub query: Query,
    /// The body as JSON, or empty.
    pub body: Vec<u8>,
}

impl Translated {
    pub(crate) fn new(api: Api, row: &Action, secret: &str) -> Self {
        Self {
            cloud: CloudOperation { api, name: row.name },
            operation: row.operation,
            path: format!("{}/{secret}", row.folder),
            query: Query::default(),
            body: Vec::new(),
        }
    }

    /// Adds a parameter to the query, unless its value is empty.
    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        if !value.is_empty() {
            self.query.0.push((name.to_owned(), value.to_owned()));
        }
        self
    }
}
