//! Lists the secrets below a folder, at any depth, sorted and in pages.
//!
//! The state stores secrets in no useful order, so the first page reads them all, as Vault's LIST does. The
//! node keeps the sorted names as an index, and later pages read only their own secrets, however much is
//! written meanwhile. So later pages show the present state of the secrets that existed when the listing
//! began. A node that lacks the index builds it again.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::listing::LIST_RECORDS_MAX;
use conclave_kernel::paging::Page;
use conclave_kernel::{Context, Error, Operation};
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};

use super::{Request, Secret};
use crate::store::Location;
use crate::{last_read, prefix_to_list, rights};

/// Maximum number of indexes that a node keeps at a time.
const KEPT_MAX: usize = 16;
/// How long an index is kept after its last use.
const KEPT_FOR_MS: u64 = 60_000;
/// Maximum size of the names in one index, and in all kept indexes together, in bytes.
const NAMES_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Size of a name's entry in an index without its text, in bytes.
const ENTRY_BYTES: usize = 48;
/// Number of names that take as long to skip as one record takes to read.
const NAMES_PER_STEP: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    Name,
    Created,
    Changed,
    Accessed,
}

/// A request for one page of a listing.
pub(crate) struct Listing<'a> {
    /// The folders to look in. Policies have authorized the request only for the first folder.
    pub(crate) folders: &'a [String],
    pub(crate) order: Order,
    pub(crate) descending: bool,
    /// Maximum number of secrets in a page. Policies may allow fewer.
    pub(crate) size: usize,
    /// The page token that the previous page returned.
    pub(crate) token: Option<&'a str>,
    /// Makes the error for a page token that does not belong to this listing.
    pub(crate) bad_token: fn() -> Error,
}

/// A secret in a listing, with what the caller may see of it.
pub(crate) struct ListedSecret<'a> {
    pub(crate) secret: Secret<'a>,
    /// Whether the caller may read the secret's metadata.
    pub(crate) is_described: bool,
    /// Whether the caller may see the tags, by the right to read either the secret's metadata or its value. If not,
    /// only the secret's name may be shown, or used by a filter.
    pub(crate) shows_tags: bool,
}

/// A page token, which says where a listing continues.
#[derive(Serialize, Deserialize)]
struct Token {
    order: Order,
    descending: bool,
    began_ms: u64,
    after: (u64, String),
}

/// Says which listings can share an index.
#[derive(PartialEq, Eq)]
struct IndexKey {
    mount_uuid: String,
    folders: Vec<String>,
    order: Order,
}

/// The secrets below some folders in one order.
struct Index {
    key: IndexKey,
    built_ms: u64,
    bytes: usize,
    /// For each secret, the time that it is sorted by, and its path.
    entries: Vec<(u64, SecretPath)>,
}

/// The indexes of the listings that are under way at one node, each with the time of its last use, the most
/// recent last.
#[derive(Default)]
pub struct Indexes(Mutex<Vec<(u64, Arc<Index>)>>);

impl Indexes {
    /// Returns a kept index that was built no earlier than the listing began.
    fn find(&self, key: &IndexKey, began_ms: u64) -> Option<Arc<Index>> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.iter()
            .map(|(_, index)| index)
            .find(|index| index.key == *key && index.built_ms >= began_ms)
            .cloned()
    }

    /// Keeps an index for later pages, unless a newer one exists. Evicts the least recently used beyond the
    /// limits.
    fn keep(&self, index: Arc<Index>, now_ms: u64) {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.iter().any(|(_, other)| other.key == index.key && other.built_ms > index.built_ms) {
            return;
        }

        kept.retain(|(used_ms, other)| other.key != index.key && used_ms + KEPT_FOR_MS > now_ms);
        kept.push((now_ms, index));
        while kept.len() > KEPT_MAX
            || kept.iter().map(|(_, index)| index.bytes).sum::<usize>() > NAMES_BYTES_MAX
        {
            kept.remove(0);
        }
    }
}

impl Index {
    fn build(ctx: &Context<'_>, request: &Request<'_>, key: IndexKey) -> Result<Self, Error> {
        let mut index = Self { key, built_ms: ctx.now_ms, bytes: 0, entries: Vec::new() };
        for folder in index.key.folders.clone() {
            index.add(ctx, &Location { mount: request.mount, path: prefix_to_list(&folder)? })?;
        }
        index.entries.sort_unstable();
        index.entries.dedup();
        Ok(index)
    }

    fn add(&mut self, ctx: &Context<'_>, folder: &Location<'_>) -> Result<(), Error> {
        let Self { key, entries, bytes, .. } = self;
        let stopped = folder.each(ctx, None, |secret| {
            // A secret at the folder's own path is not below the folder.
            if folder.path.as_ref() == Some(&secret.path) {
                return Ok(ControlFlow::Continue(()));
            }
            let Some(meta) = secret.meta else { return Ok(ControlFlow::Continue(())) };

            let time_ms = match key.order {
                Order::Name => 0,
                Order::Created => meta.created_ms,
                Order::Changed => meta.updated_ms,
                Order::Accessed => last_read::load(ctx, folder.mount, &secret.path)?.unwrap_or_default(),
            };
            *bytes += ENTRY_BYTES + secret.path.as_str().len();
            entries.push((time_ms, secret.path));
            let is_full = entries.len() > LIST_RECORDS_MAX || *bytes > NAMES_BYTES_MAX;
            Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;

        if stopped.is_some() {
            return Err(Error::TooLarge(
                "there are too many secrets to list at once: list their folders one by one".to_owned(),
            ));
        }
        Ok(())
    }
}

impl Listing<'_> {
    /// Returns one page of the secrets below the folders that the caller may list, and the token for the next
    /// page. Secrets that are scheduled for deletion are included. `has_name` filters by path before a secret
    /// is read, and `is_wanted` filters afterwards.
    pub(crate) fn page<'r>(
        &self,
        ctx: &Context<'_>,
        request: &Request<'r>,
        has_name: impl Fn(&str) -> bool,
        is_wanted: impl Fn(&ListedSecret<'_>) -> bool,
    ) -> Result<(Vec<ListedSecret<'r>>, Option<String>), Error> {
        let token = self.token.map(|text| self.parse_token(text).ok_or_else(self.bad_token)).transpose()?;
        let size =
            Page::of(request.inner.query)?.limit.map_or(self.size, |limit| limit.min(self.size)).max(1);
        self.require_folders(request)?;

        let key = IndexKey {
            mount_uuid: request.mount.uuid().to_owned(),
            folders: self.folders.to_vec(),
            order: self.order,
        };
        let index = match token.as_ref().and_then(|token| request.indexes.find(&key, token.began_ms)) {
            Some(index) => index,
            None => Arc::new(Index::build(ctx, request, key)?),
        };

        let rest = self.rest(&index.entries, token.as_ref());
        let mut page = Vec::new();
        let mut after = None;
        let mut has_more = false;
        for passed in 0..rest.len() {
            ctx.view.spend(usize::from(passed % NAMES_PER_STEP == 0))?;
            let (time_ms, path) = &rest[if self.descending { rest.len() - 1 - passed } else { passed }];
            if !has_name(path.as_str()) {
                continue;
            }

            ctx.view.spend(1)?;
            let Some(secret) = Secret::load(ctx, request.mount, path.clone())? else { continue };
            let top = self.folders.iter().rfind(|folder| path.as_str().starts_with(*folder));
            let place = rights::Place { mount: request.mount, path, meta: Some(&secret.meta) };
            if !rights::may_name_below(request.caller, place, top.map_or("", String::as_str)) {
                continue;
            }

            let is_described = request.may_describe(&secret);
            let shows_tags = is_described || request.may(&secret, Operation::Read, "data");
            let listed = ListedSecret { secret, is_described, shows_tags };
            if !is_wanted(&listed) {
                continue;
            }

            // One more secret than fits shows that there is a next page.
            has_more = page.len() == size;
            if has_more {
                break;
            }
            page.push(listed);
            after = Some((*time_ms, path));
        }

        if !has_more {
            return Ok((page, None));
        }
        let Some((time_ms, path)) = after else { return Ok((page, None)) };

        let began_ms = token.map_or(index.built_ms, |token| token.began_ms.min(index.built_ms));
        let after = (time_ms, path.as_str().to_owned());
        let next = Token { order: self.order, descending: self.descending, began_ms, after };
        request.indexes.keep(index, ctx.now_ms);
        Ok((page, serde_json::to_vec(&next).ok().map(|json| URL_SAFE_NO_PAD.encode(json))))
    }

    /// Refuses if the caller may not list one of the folders after the first, because a folder that is silently left
    /// out would look empty. The exception is a caller who may list the whole mount, and so expects some folders to be
    /// hidden.
    fn require_folders(&self, request: &Request<'_>) -> Result<(), Error> {
        let may_list = |folder: &str| {
            // The made-up name `-` stands for any secret in the folder.
            let any = crate::path_to_change(&format!("{folder}-"))?;
            let place = rights::Place::new(request.mount, &any, None);
            Ok::<_, Error>(rights::may_name_below(request.caller, place, folder))
        };
        for folder in self.folders.iter().skip(1) {
            if !may_list(folder)? && !may_list("")? {
                let mount = request.mount.path();
                return Err(Error::refused(format!(
                    "permission denied: this needs list on {mount}metadata/{folder}"
                )));
            }
        }
        Ok(())
    }

    fn parse_token(&self, text: &str) -> Option<Token> {
        let token: Token = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        (token.order == self.order && token.descending == self.descending).then_some(token)
    }

    /// Returns the entries that earlier pages have not passed.
    fn rest<'e>(&self, entries: &'e [(u64, SecretPath)], token: Option<&Token>) -> &'e [(u64, SecretPath)] {
        let Some(Token { after: (time_ms, path), .. }) = token else { return entries };
        let last = (*time_ms, path.as_str());
        if self.descending {
            &entries[..entries.partition_point(|(time_ms, path)| (*time_ms, path.as_str()) < last)]
        } else {
            &entries[entries.partition_point(|(time_ms, path)| (*time_ms, path.as_str()) <= last)..]
        }
    }
}
