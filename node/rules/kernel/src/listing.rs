//! Listing by skip-scan: record keys consist of keyed hashes, so the name of a child is read from a record
//! at or below it.
//!
//! ```text
//! seek -> a/b/c   name the child (a/), then seek past the whole subtree of a
//! seek -> d       name the child (d),  then look right behind it: something below d makes d/ as well
//! ```
//!
//! The order of the hashes is not that of the names, so every child is visited and the names are sorted.
//! Work and memory are bounded. The page size limits the names that are kept, but not the records visited.

use std::collections::BTreeMap;

use conclave_proto::path::SecretPath;
use zeroize::Zeroizing;

use crate::context::Context;
use crate::crypto::{Kind, after_prefix, child_key};
use crate::error::Error;
use crate::json_text::JsonText;
use crate::paging::Page;
use crate::plan::Reply;
use crate::scan::right_after;
use crate::stored::has_expired;
use crate::view::{Folder, Record};

/// Maximum number of records that one list or scan visits.
pub const LIST_RECORDS_MAX: usize = 1_000_000;
/// Maximum bytes of names and payloads that one list or scan keeps for its response.
pub const LIST_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The names that were found, in order, each with its record's payload if that was asked for.
pub type Names = BTreeMap<String, Option<Zeroizing<Vec<u8>>>>;

/// The parameters of a list or scan.
pub struct Listing<'a> {
    pub kind: Kind,
    /// The key segments that precede every path, such as a mount's uuid before the paths of its secrets.
    pub root: &'a [&'a str],
    /// The folder to list, or `None` for the top level.
    pub prefix: Option<SecretPath>,
    pub page: Page,
    pub with_payloads: bool,
}

/// The result of visiting a folder's children.
struct Children {
    names: Names,
    /// Whether any record that was visited has an expiry time.
    expires: bool,
}

impl Listing<'_> {
    /// Returns the names directly below the prefix: `name` for a record, and `name/` if there are records
    /// below it.
    pub fn children(self, ctx: &Context<'_>) -> Result<Names, Error> {
        if self.page.limit.is_none() || self.with_payloads {
            return Ok(self.read_children(ctx)?.names);
        }

        // The client will ask for the next page too, so read the whole folder, which the view may cache.
        let parent = self.parent_key(ctx);
        let whole = Self { page: Page::default(), prefix: self.prefix.clone(), ..self };
        let read = &mut || {
            let Children { names, expires } = whole.read_children(ctx)?;
            Ok(Folder { names: names.into_keys().collect(), expires })
        };
        match ctx.view.folder(&parent, read) {
            Ok(folder) => {
                Ok(self.page.of_names(&folder.names).iter().map(|name| (name.clone(), None)).collect())
            }
            // The whole folder is too large to keep, so read it again and keep only the page.
            Err(Error::TooLarge(_)) => Ok(self.read_children(ctx)?.names),
            Err(error) => Err(error),
        }
    }

    /// Visits all children, and keeps the names of those on the page.
    fn read_children(&self, ctx: &Context<'_>) -> Result<Children, Error> {
        let parent = self.parent_key(ctx);
        let depth = self.depth();
        let mut expires = false;
        let mut collector = Collector::new(&self.page, self.with_payloads);

        let mut cursor = ctx.view.cursor_below(&parent);
        let mut found = cursor.seek(&right_after(&parent))?;
        while let Some((key, record)) = found.take() {
            let Some(child) = child_key(&parent, &key).map(<[u8]>::to_vec) else { break };
            collector.count_visit()?;
            expires |= record.expires_at_ms != 0;
            if has_expired(record.expires_at_ms, ctx.now_ms) {
                found = cursor.seek(&right_after(&key))?;
                continue;
            }

            // The child's name is the first segment below the parent in the record's sealed path.
            let (mut name, payload) = open(ctx, &key, &record, depth)?;
            name.truncate(name.find('/').unwrap_or(name.len()));

            // If this is the child's own record, the next record shows whether the child is also a folder.
            let mut has_children = key.len() > child.len();
            if !has_children {
                found = cursor.seek(&right_after(&child))?;
                has_children = found.as_ref().is_some_and(|(next, _)| next.starts_with(&child));
                collector.add(name.clone(), payload)?;
            }

            // A folder is listed once, and the rest of its subtree is skipped.
            if has_children {
                collector.add(name + "/", Zeroizing::default())?;
                found = match after_prefix(&child) {
                    Some(beyond) => cursor.seek(&beyond)?,
                    None => None,
                };
            }
        }
        Ok(Children { names: collector.names, expires })
    }

    /// Returns the names of all records below the prefix, at any depth.
    pub fn descendants(self, ctx: &Context<'_>) -> Result<Names, Error> {
        let parent = self.parent_key(ctx);
        let depth = self.depth();
        let mut collector = Collector::new(&self.page, self.with_payloads);

        let mut cursor = ctx.view.cursor_below(&parent);
        let mut from = right_after(&parent);
        while let Some((key, record)) = cursor.seek(&from)? {
            if !key.starts_with(&parent) {
                break;
            }
            collector.count_visit()?;
            let (name, payload) = open(ctx, &key, &record, depth)?;
            collector.add(name, payload)?;
            from = right_after(&key);
        }
        Ok(collector.names)
    }

    fn parent_key(&self, ctx: &Context<'_>) -> Vec<u8> {
        let below = self.prefix.iter().flat_map(SecretPath::segments);
        ctx.barrier.key(self.kind, self.root.iter().copied().chain(below))
    }

    /// Returns how many leading segments of a sealed path belong to the root and the prefix.
    fn depth(&self) -> usize {
        self.root.len() + self.prefix.as_ref().map_or(0, |prefix| prefix.segments().count())
    }
}

/// Builds the reply to a LIST or SCAN without details: `{"keys": [...]}`.
pub fn keys_reply(names: &Names) -> Reply {
    let mut text = JsonText::with_capacity(names.keys().map(|name| name.len() + 4).sum::<usize>() + 16);
    text.push(b"{\"keys\":");
    text.push_json(&names.keys().collect::<Vec<_>>());
    text.push(b"}");
    text.reply(200)
}

/// Opens a record, and returns its path without the first `depth` segments, and its payload.
fn open(
    ctx: &Context<'_>,
    key: &[u8],
    record: &Record,
    depth: usize,
) -> Result<(String, Zeroizing<Vec<u8>>), Error> {
    let opened = ctx.barrier.open(key, &record.sealed)?;
    let below = opened.path.splitn(depth + 1, '/').nth(depth);
    let below =
        below.ok_or_else(|| Error::Corrupt("its path is shorter than its key".to_owned()))?.to_owned();
    Ok((below, opened.payload))
}

/// Collects the names of one page, and enforces the limits on work and memory.
struct Collector<'a> {
    names: Names,
    page: &'a Page,
    with_payloads: bool,
    visited: usize,
    kept_bytes: usize,
}

impl<'a> Collector<'a> {
    fn new(page: &'a Page, with_payloads: bool) -> Self {
        Self { names: Names::new(), page, with_payloads, visited: 0, kept_bytes: 0 }
    }

    fn count_visit(&mut self) -> Result<(), Error> {
        self.visited += 1;
        if self.visited > LIST_RECORDS_MAX {
            return Err(Error::TooLarge(format!(
                "there are more than {LIST_RECORDS_MAX} entries below this path: list its folders one by one"
            )));
        }
        Ok(())
    }

    fn add(&mut self, name: String, payload: Zeroizing<Vec<u8>>) -> Result<(), Error> {
        if self.page.after.as_deref().is_some_and(|after| name.as_str() <= after) {
            return Ok(());
        }

        let payload = if self.with_payloads && !name.ends_with('/') { Some(payload) } else { None };
        self.kept_bytes += size(&name, payload.as_ref());
        self.names.insert(name, payload);

        // Names arrive in hash order, so a full page drops its last name.
        if self.page.limit.is_some_and(|limit| self.names.len() > limit)
            && let Some((name, payload)) = self.names.pop_last()
        {
            self.kept_bytes -= size(&name, payload.as_ref());
        }

        if self.kept_bytes > LIST_BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "the answer would be larger than {LIST_BYTES_MAX} bytes: use 'limit' and 'after'"
            )));
        }
        Ok(())
    }
}

fn size(name: &str, payload: Option<&Zeroizing<Vec<u8>>>) -> usize {
    name.len() + payload.map_or(0, |payload| payload.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_would_be_too_large_is_refused_and_a_page_of_it_is_not() {
        let (all, three) = (Page::default(), Page { after: None, limit: Some(3) });
        let (mut whole, mut page) = (Collector::new(&all, false), Collector::new(&three, false));
        let name = "n".repeat(1024 * 1024);
        for number in 0..LIST_BYTES_MAX / name.len() {
            page.add(format!("{number:04}{name}"), Zeroizing::default()).unwrap();
            if let Err(error) = whole.add(format!("{number:04}{name}"), Zeroizing::default()) {
                assert!(matches!(error, Error::TooLarge(_)), "{error}");
                assert_eq!(page.names.len(), 3);
                return;
            }
        }
        panic!("more than {LIST_BYTES_MAX} bytes were kept");
    }

    #[test]
    fn a_list_visits_no_more_records_than_allowed() {
        let one = Page { after: None, limit: Some(1) };
        let mut collector = Collector::new(&one, false);
        for _ in 0..LIST_RECORDS_MAX {
            collector.count_visit().unwrap();
        }
        assert!(matches!(collector.count_visit(), Err(Error::TooLarge(_))));
    }
}
