//! `cubbyhole/`: private storage of each token, which no other token can read, not even root. Every service token
//! has one, but a batch token has none. `cubbyhole/` is in no mount table, and cannot be moved or disabled.

use std::collections::BTreeSet;

use conclave_access::policy::Permit;
use conclave_access::token::cubbyhole::{self, CubbyholeContents};
use conclave_access::token::{Identified, TokenKind};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::mount::CUBBYHOLE_PATH;
use conclave_kernel::paging::{self, Page};
use conclave_kernel::{Context, Error, Operation, Plan, Reply, Request, fields};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_schema::list::Keys;

/// The cubbyhole's path in the API's description. It is declared here because the cubbyhole is no engine: its
/// handlers need the caller's token.
pub const PATTERN: &str = "cubbyhole/{path}";
pub const OPERATIONS: &[Operation] = &[Operation::Read, Operation::Write, Operation::Delete, Operation::List];
pub const SUMMARY: &str = "Read, write, delete or list the private secrets of the caller's token.";

/// The path below the cubbyhole, if `path` leads there.
pub fn below(path: &str) -> Option<&str> {
    if path == "cubbyhole" { Some("") } else { path.strip_prefix(CUBBYHOLE_PATH) }
}

/// Whether a write to `path` would create a secret.
pub fn creates(ctx: &Context<'_>, owner: &Identified, path: &str) -> Result<bool, Error> {
    let found = cubbyhole::load(ctx, &owner.hash())?;
    Ok(!found.is_some_and(|found| found.value.entries.contains_key(path)))
}

/// Plans a request of `owner` to the cubbyhole of that token.
///
/// # Errors
/// [`Error::Denied`]: the permit is for another operation. [`Error::Invalid`], [`Error::NotFound`],
/// [`Error::Unsupported`], [`Error::TooLarge`]: the request is refused, for example because its token is a batch
/// token or its secret does not exist. [`Error::Corrupt`], [`Error::View`]: the stored state is damaged or cannot
/// be read.
pub fn handle(
    ctx: &mut Context<'_>,
    permit: &Permit,
    owner: &Identified,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    if permit.operation() != request.operation {
        return Err(Error::Denied);
    }
    if owner.entry.kind == TokenKind::Batch {
        return Err(Error::invalid("cubbyhole operations are only supported by 'service' type tokens"));
    }

    match request.operation {
        Operation::Read => read(ctx, owner, request),
        Operation::Write => write(ctx, owner, request),
        Operation::Delete => delete(ctx, owner, request),
        Operation::List => list(ctx, owner, request),
        Operation::Patch | Operation::Scan => Err(Error::Unsupported),
    }
}

fn read(ctx: &Context<'_>, owner: &Identified, request: &Request<'_>) -> Result<Plan, Error> {
    if request.path.is_empty() {
        return Err(Error::invalid("missing path"));
    }
    let found = cubbyhole::load(ctx, &owner.hash())?.ok_or(Error::NotFound)?;
    let entry = found.value.entries.get(request.path).ok_or(Error::NotFound)?;
    let mut reply = JsonText::of(entry).reply(200);
    reply.warnings = fields::unknown_warning(request.query.names(), &[]);
    Ok(reply.into())
}

fn write(ctx: &mut Context<'_>, owner: &Identified, request: &Request<'_>) -> Result<Plan, Error> {
    if request.path.is_empty() {
        return Err(Error::invalid("missing path"));
    }
    if request.path.ends_with('/') {
        return Err(Error::invalid("cannot write to a path ending in '/'"));
    }
    SecretPath::parse(request.path).map_err(|error| Error::invalid(error.to_string()))?;
    if request.body.is_empty() {
        return Err(Error::invalid("missing data fields"));
    }

    change(ctx, owner, |kept| {
        kept.entries.insert(request.path.to_owned(), request.body.clone());
    })
}

fn delete(ctx: &mut Context<'_>, owner: &Identified, request: &Request<'_>) -> Result<Plan, Error> {
    if creates(ctx, owner, request.path)? {
        return Ok(Reply::no_content().into());
    }
    change(ctx, owner, |kept| {
        kept.entries.remove(request.path);
    })
}

fn change(
    ctx: &mut Context<'_>,
    owner: &Identified,
    edit: impl FnOnce(&mut CubbyholeContents),
) -> Result<Plan, Error> {
    let hash = owner.hash();
    let found = cubbyhole::load(ctx, &hash)?;
    // If the record has expired but is still stored, its token has expired too.
    let (mut kept, revision) = found.map(|found| (found.value, found.revision)).unwrap_or_default();
    edit(&mut kept);

    let mut txn = Txn::default();
    if kept.entries.is_empty() {
        let key = cubbyhole::key(ctx.barrier, &hash);
        txn.require(key.clone(), revision);
        txn.delete(key);
    } else {
        cubbyhole::put(ctx, &mut txn, &hash, &kept, revision, owner.expires_at_ms)?;
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Lists the names directly below a path. Folders end in a slash.
fn list(ctx: &Context<'_>, owner: &Identified, request: &Request<'_>) -> Result<Plan, Error> {
    let prefix = match request.path.trim_end_matches('/') {
        "" => String::new(),
        path => format!("{path}/"),
    };

    let found = cubbyhole::load(ctx, &owner.hash())?.ok_or(Error::NotFound)?;
    let below = found.value.entries.keys().filter_map(|path| path.strip_prefix(&prefix));
    let names: BTreeSet<&str> = below.filter_map(|rest| rest.split_inclusive('/').next()).collect();
    let names = paging::page(names.into_iter().map(str::to_owned).collect(), request.query)?;
    let mut reply = Reply::of(&Keys { keys: names }).erase_type();
    reply.warnings = fields::unknown_warning(request.query.names(), &Page::PARAMETERS);
    Ok(reply.into())
}

#[cfg(test)]
mod tests;
