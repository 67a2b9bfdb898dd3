//! Calls the JSON API of a platform, and turns its refusals into errors that repeat nothing of the request.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use conclave_cloud::http::{Answer, Client, Method, Request, Url, below, code, parse_url};
use conclave_kernel::outbound::Outbound;
use conclave_kernel::platform::{Destination, PlatformError, Target};
use conclave_runtime::clock::wall_clock_ns;
use serde_json::Value;

use super::cloudflare;

/// Maximum number of pages of one list.
pub const PAGES_MAX: usize = 100;
const CALL_LIMIT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of all documents that one run reads, because it keeps what they list.
const READ_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The pause for a rate limit that does not say when it ends.
const RATE_LIMIT_PAUSE: Duration = Duration::from_secs(60);
/// A number of seconds above this is a Unix time.
const UNIX_TIME_MIN_S: u64 = 1_000_000_000;
const HOOK: &str = "the deploy hook";

pub struct Api<'a> {
    destination: &'a Destination,
    client: Client,
    /// The URL that all calls for the destination begin with.
    base: Url,
    read_bytes: AtomicUsize,
}

type Query<'q> = &'q [(&'q str, &'q str)];

impl<'a> Api<'a> {
    pub async fn new(destination: &'a Destination, outbound: &Outbound) -> Result<Self, PlatformError> {
        let (client, url) =
            connect(destination.target.platform_name(), &destination.api_url, outbound).await?;
        Ok(Self {
            destination,
            client,
            base: base_url(&url, &destination.target),
            read_bytes: AtomicUsize::new(0),
        })
    }

    fn platform(&self) -> &'static str {
        self.destination.target.platform_name()
    }

    pub async fn get(&self, path: &[&str], query: Query<'_>) -> Result<Value, PlatformError> {
        let answer = self.call(Method::GET, path, query, None).await?;
        if self.read_bytes.fetch_add(answer.body.len(), Ordering::Relaxed) > READ_BYTES_MAX {
            return Err(format!("{} lists more than {} MiB", self.platform(), READ_BYTES_MAX >> 20).into());
        }
        self.document(&answer)
    }

    /// Like [`Api::get`], but returns `None` if the platform has nothing at the path.
    pub async fn find(&self, path: &[&str], query: Query<'_>) -> Result<Option<Value>, PlatformError> {
        let answer = self.call(Method::GET, path, query, None).await?;
        if answer.status == 404 { Ok(None) } else { self.document(&answer).map(Some) }
    }

    /// Makes a change. Returns the response's JSON, or null if it has none.
    pub async fn send(
        &self,
        method: Method,
        path: &[&str],
        query: Query<'_>,
        body: Value,
    ) -> Result<Value, PlatformError> {
        self.document(&self.call(method, path, query, Some(body)).await?)
    }

    /// Deletes something that may already be gone.
    pub async fn delete(&self, path: &[&str]) -> Result<(), PlatformError> {
        let answer = self.call(Method::DELETE, path, &[], None).await?;
        if answer.status == 404 { Ok(()) } else { self.document(&answer).map(drop) }
    }

    async fn call(
        &self,
        method: Method,
        path: &[&str],
        query: Query<'_>,
        body: Option<Value>,
    ) -> Result<Answer, PlatformError> {
        let mut url = below(&self.base, path.iter().copied());
        for (name, value) in query {
            url.query_pairs_mut().append_pair(name, value);
        }
        let accepted = match self.destination.target {
            Target::GitHub { .. } => "application/vnd.github+json",
            Target::Heroku { .. } => "application/vnd.heroku+json; version=3",
            _ => "application/json",
        };

        let mut request = Request::new(self.platform(), method, url)
            .bearer(&self.destination.token)
            .header("accept", accepted)
            .retries(0)
            .limit(CALL_LIMIT)
            .answer_bytes_max(ANSWER_BYTES_MAX);
        // Heroku pages by a header, and would begin with the oldest releases.
        if matches!((&self.destination.target, path), (Target::Heroku { .. }, ["releases"])) {
            request = request.header("range", "version ..; max=10, order=desc");
        }
        if let Some(body) = body {
            request =
                request.header("content-type", "application/json").secret_body(body.to_string().into_bytes());
        }
        let sent = self.client.send(&request).await;
        sent.map_err(|error| PlatformError { is_uncertain: true, ..error.to_string().into() })
    }

    fn document(&self, answer: &Answer) -> Result<Value, PlatformError> {
        let document = answer.json().unwrap_or_default();
        // Cloudflare can report a failure with the status 200.
        let has_failed =
            matches!(self.destination.target, Target::Cloudflare { .. }) && document["success"] == false;
        if answer.is_success() && !has_failed { Ok(document) } else { Err(refusal(self.platform(), answer)) }
    }

    pub fn items<'v>(&self, value: &'v Value) -> Result<&'v [Value], PlatformError> {
        value.as_array().map(Vec::as_slice).ok_or_else(|| self.unexpected())
    }

    pub fn text<'v>(&self, value: &'v Value) -> Result<&'v str, PlatformError> {
        value.as_str().ok_or_else(|| self.unexpected())
    }

    pub fn unexpected(&self) -> PlatformError {
        format!("the response is not one of {}'s API: check the sync's address", self.platform()).into()
    }

    pub fn incomplete(&self) -> PlatformError {
        format!(
            "the list at {} has changed while it was read, or has more than {PAGES_MAX} pages",
            self.platform()
        )
        .into()
    }
}

async fn connect(server: &str, url: &str, outbound: &Outbound) -> Result<(Client, Url), PlatformError> {
    let url = parse_url(url).map_err(|error| error.to_string())?;
    let client = crate::outbound::client(&url, outbound).await;
    Ok((client.map_err(|error| format!("{server} cannot be called: {error}"))?, url))
}

fn base_url(api: &Url, target: &Target) -> Url {
    match target {
        Target::GitHub { owner, repository, environment: None } => {
            below(api, ["repos", owner.as_str(), repository.as_str(), "actions"])
        }
        Target::GitHub { owner, repository, environment: Some(name) } => {
            below(api, ["repos", owner.as_str(), repository.as_str(), "environments", name.as_str()])
        }
        Target::Vercel { team, .. } => {
            let mut url = api.clone();
            url.query_pairs_mut().append_pair("slug", team);
            url
        }
        Target::Cloudflare { account, worker } => {
            below(api, ["client", "v4", "accounts", account.as_str(), "workers", "scripts", worker.as_str()])
        }
        Target::Render { service } => below(api, ["v1", "services", service.as_str()]),
        Target::Heroku { app } => below(api, ["apps", app.as_str()]),
    }
}

/// Posts to a deploy hook. Its URL is its credential, so it gets no token.
pub async fn call_hook(url: &str, outbound: &Outbound) -> Result<(), PlatformError> {
    let (client, url) = connect(HOOK, url, outbound).await?;
    match client.trigger(&Request::new(HOOK, Method::POST, url).limit(CALL_LIMIT)).await {
        Ok(answer) if answer.is_success() => Ok(()),
        Ok(answer) => Err(refusal(HOOK, &answer)),
        Err(error) => {
            Err(PlatformError { is_uncertain: error.is_outcome_unknown(), ..error.to_string().into() })
        }
    }
}

/// Describes a response that reports no success. Only a short code is repeated, because a message may have a value.
fn refusal(server: &str, answer: &Answer) -> PlatformError {
    let status = answer.status;
    if let Some(pause) = rate_limit(answer) {
        let reason = format!("the rate limit of {server} asks to wait");
        return PlatformError { retry_after: Some(pause), ..reason.into() };
    }

    let code =
        ["/error/code", "/errors/0/code", "/id"].into_iter().find_map(|pointer| code(answer.text(pointer)));
    let advice = code.as_deref().and_then(cloudflare::advice).unwrap_or(match status {
        300..=399 => "the target may have been renamed. Remove the sync, and add it with the present name",
        404 => "check that the target exists, and that the token may see it",
        401 | 403 => "the token is wrong, has expired, or lacks a right. Add the sync again with another one",
        500.. => "this may pass",
        _ => "a name, a value or the number of variables may be beyond its limits",
    });
    let code = code.map(|code| format!(" and the code {code}")).unwrap_or_default();
    let reason = format!("{server} has answered with the status {status}{code}: {advice}");
    PlatformError { is_uncertain: !(400..500).contains(&status) || status == 408, ..reason.into() }
}

/// Returns how long to wait, if the response is that of a rate limit. GitHub also uses the status 403 for those.
fn rate_limit(answer: &Answer) -> Option<Duration> {
    let is_used_up = answer.header("x-ratelimit-remaining") == Some("0") || answer.retry_after().is_some();
    if answer.status != 429 && !(answer.status == 403 && is_used_up) {
        return None;
    }

    let reset_s = ["x-ratelimit-reset", "ratelimit-reset"]
        .into_iter()
        .find_map(|name| answer.header(name)?.parse::<u64>().ok());
    let now_s = u64::try_from(wall_clock_ns() / 1_000_000_000).unwrap_or(0);
    let until_reset = reset_s
        .map(|reset_s| if reset_s > UNIX_TIME_MIN_S { reset_s.saturating_sub(now_s) } else { reset_s });
    Some(answer.retry_after().or(until_reset.map(Duration::from_secs)).unwrap_or(RATE_LIMIT_PAUSE))
}
