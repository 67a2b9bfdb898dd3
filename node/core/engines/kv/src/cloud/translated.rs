//! A request of Google's or Azure's API as the request to KV v2 that stands for it.

use conclave_kernel::cloud_apis::{Api, CloudOperation};
use conclave_kernel::{Operation, Query};

use super::Action;

pub struct Translated {
    pub cloud: CloudOperation,
    pub operation: Operation,
    /// Below the mount, such as `data/shop-db`.
    pub path: String,
    pub query: Query,
    /// JSON, or nothing.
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

    /// Adds a parameter to the query, unless it is empty.
    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        if !value.is_empty() {
            self.query.0.push((name.to_owned(), value.to_owned()));
        }
        self
    }
}
