//! Lists secrets, deleted secrets and versions, in pages that link to the next.

use conclave_kernel::{Context, Error, Plan};
use conclave_proto::log::Txn;
use serde::Serialize;

use super::bundle::{Bundle, vault};
use super::errors::bad_parameter;
use super::parameters::{API_VERSION, MAX_RESULTS, SKIP_TOKEN, is_name};
use super::secrets::existing;
use crate::cloud::{ListedSecret, Listing, Order, Request, State, reply};

/// Maximum size of a page, which is also the default.
const RESULTS_MAX: usize = 25;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    value: Vec<Bundle<'static>>,
    next_link: Option<String>,
}

pub(super) fn secrets(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    list(ctx, request, false)
}

pub(super) fn deleted_secrets(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    list(ctx, request, true)
}

fn list(ctx: &Context<'_>, request: &Request<'_>, are_deleted: bool) -> Result<Plan, Error> {
    let size = page_size(request)?;
    let token = request.inner.query.first(SKIP_TOKEN);

    // Clients read each listed secret, and fail if one has no value.
    let is_wanted = |ListedSecret { secret, .. }: &ListedSecret<'_>| match secret.deletion() {
        Some(_) => are_deleted,
        None => !are_deleted && secret.current(ctx).is_some_and(|current| current.state != State::Destroyed),
    };
    let listing = Listing {
        folders: &[request.name.to_owned()],
        order: Order::Name,
        descending: false,
        size,
        token,
        bad_token,
    };
    let (listed, token) = listing.page(ctx, request, is_name, is_wanted)?;

    let item = |ListedSecret { secret, is_described, shows_tags }: &ListedSecret<'_>| {
        let bundle = match secret.current(ctx) {
            // The right to read the value suffices, because that read returns all these attributes.
            Some(current) if *is_described || (*shows_tags && secret.deleted_ms(ctx).is_none()) => {
                Bundle::full(request, secret, &current)
            }
            // Even the brief form has the state, because clients skip an item that does not say that it is
            // enabled.
            current => Bundle::brief(request, secret, current.as_ref()),
        };
        bundle.without_version(request, secret)
    };
    let path = if are_deleted { "deletedsecrets" } else { "secrets" };
    Ok(page(request, path, size, listed.iter().map(item).collect(), token))
}

/// Lists a secret's versions, oldest first. A page's token is the number of its last version.
pub(super) fn versions(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let size = page_size(request)?;
    let after: u64 =
        request.inner.query.first(SKIP_TOKEN).map_or(Ok(0), str::parse).map_err(|_| bad_token())?;

    let secret = existing(ctx, request)?;
    let rest =
        secret.versions(ctx).filter(|version| version.number > after && version.state != State::Destroyed);
    let found: Vec<_> = rest.take(size + 1).collect();
    let token = (found.len() > size).then(|| found[size - 1].number.to_string());
    let items = found.iter().take(size).map(|version| Bundle::full(request, &secret, version)).collect();
    Ok(page(request, &format!("secrets/{}/versions", request.name), size, items, token))
}

/// Responds with one page, and the link to the next. The page token needs no escaping in that URL.
fn page(
    request: &Request<'_>,
    path: &str,
    size: usize,
    value: Vec<Bundle<'static>>,
    token: Option<String>,
) -> Plan {
    let is_plain =
        |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    let version = request.inner.query.first(API_VERSION).filter(is_plain).unwrap_or("7.4");
    let next_link = token.map(|token| {
        format!("{}/{path}?{API_VERSION}={version}&{SKIP_TOKEN}={token}&{MAX_RESULTS}={size}", vault(request))
    });
    reply(Txn::default(), &Page { value, next_link })
}

fn page_size(request: &Request<'_>) -> Result<usize, Error> {
    let Some(given) = request.inner.query.first(MAX_RESULTS) else { return Ok(RESULTS_MAX) };
    let size = given.parse().ok().filter(|size| (1..=RESULTS_MAX).contains(size));
    size.ok_or_else(|| bad_parameter(format!("{MAX_RESULTS} must be 1 to {RESULTS_MAX}.")))
}

fn bad_token() -> Error {
    bad_parameter(format!("{SKIP_TOKEN} does not belong to this listing."))
}
