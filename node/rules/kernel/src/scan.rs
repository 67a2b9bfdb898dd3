//! Scans records whose keys have a common prefix, to list, count or delete them.

use std::ops::ControlFlow;

use conclave_proto::log::Txn;

use crate::error::Error;
use crate::view::{Record, View};

/// Calls `visit` with the records whose keys begin with `prefix`, starting at the key `from` if that is
/// given, until `visit` breaks. Records come in key order, which is arbitrary: keys are hashes. Returns the
/// key of the record at which `visit` stopped, if it did.
pub fn scan(
    view: &dyn View,
    prefix: &[u8],
    from: Option<&[u8]>,
    mut visit: impl FnMut(&[u8], &Record) -> Result<ControlFlow<()>, Error>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut cursor = view.cursor_below(prefix);
    let mut found = cursor.seek(from.unwrap_or(prefix))?;
    while let Some((key, record)) = found.take().filter(|(key, _)| key.starts_with(prefix)) {
        if visit(&key, &record)?.is_break() {
            return Ok(Some(key));
        }
        found = cursor.seek(&right_after(&key))?;
    }
    Ok(None)
}

/// Whether any record's key begins with `prefix`. An expired record counts until storage deletes it.
pub fn any_below(view: &dyn View, prefix: &[u8]) -> Result<bool, Error> {
    Ok(view.cursor_below(prefix).seek(prefix)?.is_some_and(|(key, _)| key.starts_with(prefix)))
}

/// Deletes the records whose keys begin with one of `prefixes`, until `txn` has `writes_max` writes. Returns
/// whether `txn` now deletes all such records.
pub fn delete_below(
    view: &dyn View,
    txn: &mut Txn,
    prefixes: impl IntoIterator<Item = Vec<u8>>,
    writes_max: usize,
) -> Result<bool, Error> {
    for prefix in prefixes {
        let stopped = scan(view, &prefix, None, |key, _| {
            if txn.writes.len() >= writes_max {
                return Ok(ControlFlow::Break(()));
            }
            txn.delete(key.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
        if stopped.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the smallest key that is greater than `key`.
pub fn right_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::testing::MemoryView;

    fn view() -> MemoryView {
        let mut view = MemoryView::default();
        let mut txn = Txn::default();
        for key in [&b"a"[..], b"b", b"b1", b"b2", b"b22", b"c"] {
            txn.put(key.to_vec(), vec![1]);
        }
        assert!(view.apply(&txn).is_ok());
        view
    }

    #[test]
    fn a_scan_sees_all_that_begins_alike_and_nothing_else() {
        let view = view();
        let keys = |from: Option<&[u8]>, max: usize| {
            let mut keys = Vec::new();
            let stopped = scan(&view, b"b", from, |key, _| {
                if keys.len() == max {
                    return Ok(ControlFlow::Break(()));
                }
                keys.push(String::from_utf8(key.to_vec()).unwrap());
                Ok(ControlFlow::Continue(()))
            });
            (keys.join(" "), stopped.unwrap())
        };
        assert_eq!(keys(None, 9), ("b b1 b2 b22".to_owned(), None));
        assert_eq!(keys(Some(b"b2"), 9), ("b2 b22".to_owned(), None));
        assert_eq!(keys(None, 2), ("b b1".to_owned(), Some(b"b2".to_vec())));
    }

    #[test]
    fn what_is_deleted_is_bounded_and_ends() {
        let mut view = view();
        let mut pieces = 0;
        loop {
            let mut txn = Txn::default();
            let is_all = delete_below(&view, &mut txn, [b"a".to_vec(), b"b".to_vec()], 2).unwrap();
            assert!(txn.writes.len() <= 2 && view.apply(&txn).is_ok());
            pieces += 1;
            if is_all {
                break;
            }
        }
        assert_eq!((pieces, view.len()), (3, 1));
    }
}
