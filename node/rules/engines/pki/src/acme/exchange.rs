//! The steps that all ACME requests share: finding the directory, checking the signature, nonce and account,
//! and setting the headers of the response.

use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply, Request};
use conclave_proto::wire::HEADER_IDEMPOTENCY_KEY;

use super::directory::Directory;
use super::jws::{Jws, Signer};
use super::model::{Account, Status};
use super::nonce;
use super::problem::{
    ACCOUNT_DOES_NOT_EXIST, DEACTIVATED, EXTERNAL_ACCOUNT_REQUIRED, MALFORMED, MEDIA_TYPE, Refusal,
    UNAUTHORIZED,
};
use super::record_types::ACCOUNTS;
use super::settings::EabPolicy;
use super::store::Store;

const CONTENT_TYPE: &str = "content-type";
pub const HEADERS: &[&str] = &[CONTENT_TYPE, HEADER_IDEMPOTENCY_KEY];

pub type Answer = Result<Reply, Refusal>;

/// One request to a directory, with the transaction that is being planned for it.
pub struct Exchange<'a> {
    pub mount: &'a Mount,
    pub request: &'a Request<'a>,
    pub directory: &'a Directory<'a>,
    pub store: Store<'a>,
    /// How many of the transaction's first writes are committed even if the request is refused. They mark an
    /// account's nonce as used. A refused caller without an account causes no write.
    kept_writes: usize,
}

/// Plans a request below a directory by calling `handle`. Every response gets a new nonce, even a refusal.
pub fn serve(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    handle: fn(&mut Context<'_>, &mut Exchange<'_>) -> Answer,
) -> Result<Plan, Error> {
    let mut store = Store::for_mount(ctx, mount);
    let mut plan = match Directory::resolve(ctx, &mut store, request) {
        Ok(directory) => {
            let mut exchange = Exchange { mount, request, directory: &directory, store, kept_writes: 0 };
            let mut reply = match handle(ctx, &mut exchange) {
                Ok(reply) => reply,
                Err(refusal) => {
                    exchange.store.txn.writes.truncate(exchange.kept_writes);
                    refusal.into_reply()?
                }
            };
            add_index_link(&mut reply, &directory);
            Plan { txn: exchange.store.txn, reply }
        }
        Err(refusal) => refusal.into_reply()?.into(),
    };

    plan.reply = plan.reply.with_header("replay-nonce", nonce::new(ctx, mount.uuid())?);
    Ok(plan)
}

/// Adds the directory's URL to the response's `Link` header (RFC 8555, 7.1).
fn add_index_link(reply: &mut Reply, directory: &Directory<'_>) {
    let index = format!("<{}>;rel=\"index\"", directory.url("directory"));
    match reply.headers.iter_mut().find(|(name, _)| name == "link") {
        Some((_, links)) => *links = format!("{links}, {index}"),
        None => reply.headers.push(("link".to_owned(), index)),
    }
}

impl Exchange<'_> {
    /// Verifies a POST, and returns its JWS with the account that signed it. There is no account if the JWS
    /// is signed by a key that it carries itself (`jwk`).
    pub fn authenticate(&mut self, ctx: &mut Context<'_>) -> Result<(Jws, Option<Account>), Refusal> {
        let media_type = self.request.header(CONTENT_TYPE).and_then(|value| value.split(';').next());
        if !media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/jose+json")) {
            return Err(MEDIA_TYPE.because("Content-Type must be application/jose+json"));
        }
        // With an idempotency key, the response would be stored for a day, and no budget would limit that.
        if self.request.header(HEADER_IDEMPOTENCY_KEY).is_some() {
            return Err(MALFORMED.because("ACME has nonces: remove the header X-Conclave-Idempotency-Key"));
        }

        let jws = Jws::from_body(ctx, self.request.raw_body)?;
        if jws.url != self.directory.url_in_mount(self.request.path) {
            return Err(UNAUTHORIZED.because("url is not the URL of this request: it must begin with the path that is set in config/cluster"));
        }
        // Check the nonce before the signature, because that is cheaper.
        nonce::redeem(ctx, &mut self.store, jws.nonce.as_deref().unwrap_or_default())?;

        let url = match &jws.signer {
            Signer::Key(key) => {
                jws.verify(ctx, key)?;
                return Ok((jws, None));
            }
            Signer::Id(url) => url,
        };

        let id = url.strip_prefix(&self.directory.account_url("")).unwrap_or_default();
        let account = self.store.get::<Account>(ctx, &ACCOUNTS, &[id])?;
        let account = account.filter(|account| account.directory == self.directory.path);
        let account = account.ok_or_else(|| {
            ACCOUNT_DOES_NOT_EXIST.because("this directory has no such account: register again")
        })?;
        jws.verify(ctx, &account.key)?;
        self.check_account(&account)?;

        // From here on, even a refusal uses up the nonce.
        self.kept_writes = self.store.txn.writes.len();
        Ok((jws, Some(account)))
    }

    /// Like [`Self::authenticate`], but the request must be signed by an account.
    pub fn authenticate_account(&mut self, ctx: &mut Context<'_>) -> Result<(Jws, Account), Refusal> {
        let (jws, account) = self.authenticate(ctx)?;
        let account =
            account.ok_or_else(|| MALFORMED.because("this request must name its account by kid"))?;
        Ok((jws, account))
    }

    /// Authenticates a POST-as-GET request, and returns its account.
    pub fn authenticate_read(&mut self, ctx: &mut Context<'_>) -> Result<Account, Refusal> {
        match self.authenticate_account(ctx)? {
            (Jws { payload: None, .. }, account) => Ok(account),
            _ => Err(MALFORMED.because("this resource is read with an empty payload")),
        }
    }

    /// Refuses an account that is no longer valid, or that lacks a binding which the settings now require.
    pub fn check_account(&self, account: &Account) -> Result<(), Refusal> {
        if account.status != Status::Valid {
            return Err(DEACTIVATED.because("the account is deactivated or revoked"));
        }
        if account.binding.is_none() && self.directory.settings.eab_policy == EabPolicy::Always {
            return Err(
                EXTERNAL_ACCOUNT_REQUIRED.because("accounts need a binding now: register a new key with one")
            );
        }
        Ok(())
    }
}

pub fn directory(ctx: &mut Context<'_>, exchange: &mut Exchange<'_>) -> Answer {
    if exchange.request.operation == Operation::Write {
        exchange.authenticate_read(ctx)?;
    }
    Ok(exchange.directory.reply())
}

pub fn new_nonce(ctx: &mut Context<'_>, exchange: &mut Exchange<'_>) -> Answer {
    if exchange.request.operation == Operation::Write {
        exchange.authenticate_read(ctx)?;
    }

    // RFC 8555, 7.2 asks for status 200 after HEAD, and 204 after GET. `serve` adds the nonce.
    if exchange.request.is_head {
        Ok(Reply::raw("application/json", Vec::new()))
    } else {
        Ok(Reply::no_content())
    }
}
