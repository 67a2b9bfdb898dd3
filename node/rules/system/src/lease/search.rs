//! `sys/leases/search`: leases with their users and holders, many in one request.

use std::ops::ControlFlow;

use conclave_access::policy::Acl;
use conclave_access::token::lease::id_of;
use conclave_access::token::live::{self, LiveToken};
use conclave_api::review::PagePosition;
use conclave_kernel::lease::record;
use conclave_kernel::lease::secret::{self, State, StoredLease};
use conclave_kernel::mount::{AUTH_PREFIX, is_at_or_below};
use conclave_kernel::scan::scan;
use conclave_kernel::sorted_page::{Rows, SortedPage, newest_first};
use conclave_kernel::time::time_text;
use conclave_kernel::word_search::WordSearch;
use conclave_kernel::{Context, Error, MountTable, Operation, Reply};
use conclave_schema::{Request, Response};
use serde_json::{Map, Value};

#[derive(Request)]
pub struct LeaseFilter {
    /// Only the leases below this path. The leases of tokens are listed only for a prefix in `auth/`.
    prefix: String,
}

#[derive(Response)]
pub struct FoundLeases {
    /// The newest first.
    leases: Vec<FoundLease>,
    #[api(flatten)]
    page: PagePosition,
}

#[derive(Response)]
struct FoundLease {
    lease_id: String,
    /// The user in the other system, such as a database. Null if the secret has none.
    username: Option<String>,
    /// Who has asked for the secret, or the token's display name. Empty if that is not recorded.
    holder: String,
    issue_time: String,
    expire_time: Option<String>,
    renewable: bool,
    /// Whether the lease has ended, and its secret is not revoked yet.
    revoking: bool,
    /// Why the last revocation has failed.
    error: Option<String>,
}

pub fn read(
    ctx: &Context<'_>,
    acl: &Acl,
    table: &MountTable,
    query: &Map<String, Value>,
) -> Result<Reply<FoundLeases>, Error> {
    let prefix = LeaseFilter::parse(query)?.prefix;
    let prefix = prefix.trim_matches('/');
    let search = WordSearch::parse(query)?;
    let mut page = SortedPage::parse(query)?;

    let mut add = |issued_ms: u64, lease: FoundLease| {
        let folder = lease.lease_id.rsplit_once('/').map_or("", |(folder, _)| folder);
        let is_wanted = (prefix.is_empty() || is_at_or_below(&lease.lease_id, prefix))
            && search.matches([&lease.lease_id, &lease.holder].into_iter().chain(&lease.username));
        if is_wanted && !acl.denies(&format!("sys/leases/lookup/{folder}/"), Operation::List) {
            page.add(newest_first(issued_ms, &lease.lease_id), || lease);
        }
    };

    if is_at_or_below(prefix, AUTH_PREFIX.trim_end_matches('/')) {
        live::each(ctx, None, |token| {
            if token.entry.has_lease() {
                add(token.entry.created_ms, describe_token(token));
            }
            Ok(ControlFlow::Continue(()))
        })?;
    } else if !prefix.is_empty() {
        // The keys of leases follow their IDs, so the scan meets only those below the prefix.
        scan(ctx.view, &record::key(ctx.barrier, prefix), None, |key, stored| {
            let id = ctx.barrier.open(key, &stored.sealed)?.path;
            if let Some(found) = secret::find(ctx.view, ctx.barrier, &id)? {
                add(found.lease.issued_ms, describe_secret(found));
            }
            Ok(ControlFlow::Continue(()))
        })?;
    } else {
        // The leases of a mount in the trash stay until their secrets are revoked.
        let trashed =
            Vec::from_iter(table.trashed.iter().map(|trashed| table.mount_of(trashed.record.clone())));
        for mount in table.iter().chain(&trashed).filter(|mount| !mount.is_auth()) {
            secret::each_of(ctx.view, ctx.barrier, mount.uuid(), |found| {
                add(found.lease.issued_ms, describe_secret(found));
                Ok(())
            })?;
        }
    }

    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply::of(&FoundLeases { leases: rows, page: PagePosition { total, next } }))
}

fn describe_secret(StoredLease { id, lease, .. }: StoredLease) -> FoundLease {
    FoundLease {
        lease_id: id,
        username: lease.data["username"].as_str().map(str::to_owned),
        holder: lease.maker.name,
        issue_time: time_text(lease.issued_ms),
        expire_time: Some(time_text(lease.expires_ms)),
        renewable: lease.renewable && lease.state == State::Active,
        revoking: lease.state == State::Ending,
        error: lease.failure.map(|failure| failure.message),
    }
}

fn describe_token(LiveToken { hash, entry, expires_at_ms, .. }: LiveToken) -> FoundLease {
    FoundLease {
        lease_id: id_of(&entry, &hash),
        username: None,
        holder: entry.display_name.clone(),
        issue_time: time_text(entry.created_ms),
        expire_time: (expires_at_ms > 0).then(|| time_text(expires_at_ms)),
        // A token is renewed through `auth/token/renew`.
        renewable: false,
        revoking: false,
        error: None,
    }
}
