//! Caches decoded records that many requests use, such as transit keys and roles: each is opened once per revision.

use conclave_faults::{Bug, planted};
use quick_cache::sync::Cache;

use super::{OpenValue, Stamp, Value};
use crate::error::Error;

/// A cache of decoded values, indexed by the keys of their records.
pub struct Values(Cache<Vec<u8>, Value>);

impl Values {
    pub fn new(capacity: usize) -> Self {
        Self(Cache::new(capacity))
    }

    /// Returns the cached value for `key` if it has the revision in `stamp`. Otherwise calls `open`, and
    /// caches the result.
    pub fn opened(&self, key: &[u8], stamp: Stamp, open: &mut OpenValue<'_>) -> Result<Option<Value>, Error> {
        let is_current =
            |(revision, _): &Value| *revision == stamp.revision || planted::is(Bug::OpenedKeyRemembered);
        if let Some(cached) = self.0.get(key).filter(is_current) {
            return Ok(Some(cached));
        }

        let opened = open()?;
        if let Some(value) = &opened {
            self.0.insert(key.to_vec(), value.clone());
        }
        Ok(opened)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_value_is_made_once_for_each_revision() {
        let values = Values::new(100);
        let mut made = 0;
        for (revision, expected) in [(1, 1), (1, 1), (2, 2), (2, 2), (1, 3)] {
            let stamp = Stamp { revision, expires_at_ms: 0 };
            let value = values.opened(&[1], stamp, &mut || {
                made += 1;
                Ok(Some((revision, Arc::new(revision))))
            });
            let (found, value) = value.unwrap().unwrap();
            assert_eq!((found, *value.downcast::<u64>().unwrap()), (revision, revision));
            assert_eq!(made, expected);
        }
    }
}
