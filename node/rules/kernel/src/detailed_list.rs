//! Lists that can say something about each name, so that a client need not read every row.

use std::collections::BTreeMap;

use conclave_schema::{Encode, Request as Parameters, Response};

use crate::backend::Request;
use crate::context::Context;
use crate::error::Error;
use crate::mount::Mount;
use crate::paging;
use crate::plan::Reply;

/// The most names in a page with details, each of which costs a record.
const DETAILED_ROWS_MAX: usize = 500;

#[derive(Parameters)]
pub struct DetailedQuery {
    /// Also return `key_info`. A page then has at most 500 names.
    detailed: bool,
}

#[derive(Response)]
pub struct DetailedList<T> {
    keys: Vec<String>,
    /// With `detailed`, a summary of each item that the caller may read, by name.
    #[api(omit_empty)]
    key_info: Option<BTreeMap<String, T>>,
}

/// Responds with one page of `names`, which must be sorted. Each is read at `folder/NAME` below the mount.
/// `summarize` returns `None` for an item that does not exist.
///
/// # Errors
/// [`Error::NotFound`]: the page is empty. Also the errors of `summarize`.
pub fn respond<T>(
    ctx: &Context<'_>,
    request: &Request<'_>,
    (mount, folder): (&Mount, &str),
    names: Vec<String>,
    summarize: impl Fn(&str) -> Result<Option<T>, Error>,
) -> Result<Reply<DetailedList<T>>, Error>
where
    DetailedList<T>: Encode,
{
    let mut keys = paging::page(names, request.query)?;
    if !DetailedQuery::parse(&request.query.fields())?.detailed {
        return Ok(Reply::of(&DetailedList { keys, key_info: None }));
    }

    keys.truncate(DETAILED_ROWS_MAX);
    let mut key_info = BTreeMap::new();
    for name in &keys {
        let path = format!("{}{folder}/{name}", mount.path());
        if let Some(rights) = request.read_rights
            && rights.may_read(ctx, &rights.mounts().resolve_path(&path))?
            && let Some(summary) = summarize(name)?
        {
            key_info.insert(name.clone(), summary);
        }
    }
    Ok(Reply::of(&DetailedList { keys, key_info: Some(key_info) }))
}
