//! Access reviews and offboarding: joins the rules about callers with those about secrets, which do not know each other.

pub mod access;
pub mod knowledge;
pub mod leaver;
pub mod offboarding;

use conclave_access::policy::{Acl, Caller, Right};
use conclave_access::review::Review;
use conclave_access::token::Identified;
use conclave_api::review::{PagePosition, SharedSecret};
use conclave_kernel::sorted_page::Rows;
use conclave_kernel::{Context, Error, Operation};
use conclave_kv::search::Scope;
use conclave_system::credentials::Credentials;
use serde_json::{Map, Value};

const ONLY_LISTED: &str = "Only secrets that you may list are named";
/// The maximum number of secrets outside KV that one answer names.
const SHARED_MAX: usize = 10_000;

/// The caller of a review, and the mounts and credentials that the review covers.
#[derive(Clone, Copy)]
pub struct Reviewer<'a> {
    pub caller: &'a Identified,
    /// The caller's rights, with the attributes for IAM statements.
    pub rights: &'a Caller,
    pub credentials: Credentials<'a>,
}

impl<'a> Reviewer<'a> {
    fn review(&self) -> Review<'a> {
        let Credentials { mounts, methods, .. } = self.credentials;
        Review { acl: self.caller.identity.acl(), mounts, methods }
    }
}

/// A page of the secrets in KV that somebody may read.
struct Readable {
    paths: Vec<String>,
    page: PagePosition,
}

impl Readable {
    fn find(
        ctx: &Context<'_>,
        scope: &Scope<'_>,
        readers: &[Caller],
        request: &Map<String, Value>,
    ) -> Result<Self, Error> {
        let Rows { rows, total, next } = scope.readable_by(ctx, readers, request)?;
        Ok(Self { paths: rows, page: PagePosition { total, next } })
    }
}

/// Returns the secrets outside KV that one of `readers` may read. Names only those that `own` may read or
/// whose folder it may list, and counts the others in a warning.
fn shared_readable_by(
    ctx: &Context<'_>,
    all: Credentials<'_>,
    own: &Acl,
    readers: &[Caller],
    warnings: &mut Vec<String>,
) -> Result<Vec<SharedSecret>, Error> {
    let mut rows = Vec::new();
    let mut left_out = 0_u64;
    all.each_shared(ctx, &mut |kind, path| {
        let read = Right::new(Operation::Read, path.clone());
        if !readers.iter().any(|reader| reader.acl().could(&read)) {
            return;
        }
        let folder = Right::new(Operation::List, path.trim_end_matches(|sign| sign != '/'));
        if rows.len() < SHARED_MAX && (own.could(&read) || own.could(&folder)) {
            rows.push(SharedSecret {
                path,
                kind: kind.name.to_owned(),
                advice: kind.advice().map(str::to_owned),
            });
        } else {
            left_out += 1;
        }
    })?;

    if left_out > 0 {
        warnings.push(format!("Further secrets outside KV could be read and are not named: {left_out}"));
    }
    Ok(rows)
}
