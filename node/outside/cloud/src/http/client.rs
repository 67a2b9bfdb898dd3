//! Sends requests, over connections that are kept for the next one.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use conclave_runtime::dns;
use conclave_tls::{Roots, Verify};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::HeaderMap;
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Body, Proxy, Response};
use rustls::ClientConfig;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use url::Origin;

use super::answer::Answer;
use super::proxy::Proxies;
use super::request::{METADATA_CONNECT_LIMIT, Request};
use super::retry::Backoff;
use super::urls::authority;
use crate::{Error, Transient};

/// The user agent of all requests. Firewalls such as AWS's WAF refuse requests without one.
pub const USER_AGENT: &str = concat!("conclave/", env!("CARGO_PKG_VERSION"));
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const REASON_CHARS_MAX: usize = 300;
const TOO_LONG: &str = "it took too long";

#[derive(Default)]
pub struct Settings {
    /// Whether to connect without a proxy, even if the environment variables name one.
    pub is_direct: bool,
    /// The most redirects that are followed, never from TLS to plain HTTP. The request is sent again to the
    /// new URL, so this must be 0 if it has a secret.
    pub redirects_max: usize,
    pub connect_limit: Option<Duration>,
    /// A host to connect to instead of the URL's host.
    pub host: Option<String>,
    /// If not empty, the addresses to connect to. No name is looked up then, so they stay those that the caller
    /// has checked.
    pub addresses: Vec<IpAddr>,
    /// If set, requests to any other origin are refused.
    pub origin: Option<Origin>,
    /// The most connections to one host that are kept for later requests.
    pub idle_connections_max: Option<usize>,
}

/// An HTTP client with a pool of connections. It is cheap to clone.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    proxies: Arc<Proxies>,
    origin: Option<Arc<Origin>>,
}

impl Client {
    /// Builds a client that trusts the CA certificates in `pem`, or the system's if `pem` is empty.
    pub fn trusting(pem: &str, settings: Settings) -> Result<Self, Error> {
        let roots = if pem.is_empty() { Ok(Roots::system()) } else { Roots::from_pem(pem.as_bytes()) };
        let roots =
            roots.map_err(|error| Error::invalid(format!("the CA certificate is unusable: {error}")))?;
        Self::new(conclave_tls::client_config(Verify::Full(roots), None), settings)
    }

    pub fn new(tls: ClientConfig, settings: Settings) -> Result<Self, Error> {
        let proxies =
            Arc::new(if settings.is_direct { Proxies::default() } else { Proxies::from_environment() });
        let for_connections = Arc::clone(&proxies);
        let for_redirects = Arc::clone(&proxies);

        let redirects_max = settings.redirects_max;
        let follow = move |attempt: Attempt<'_>| {
            let had_tls = attempt.previous().iter().any(|url| url.scheme() == "https");
            let is_allowed = attempt.previous().len() <= redirects_max
                && (!had_tls || attempt.url().scheme() == "https")
                && for_redirects.select(attempt.url()).is_ok();
            if is_allowed { attempt.follow() } else { attempt.stop() }
        };

        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(USER_AGENT)
            .dns_resolver(Arc::new(Resolver { host: settings.host, addresses: settings.addresses }))
            .redirect(Policy::custom(follow))
            .proxy(Proxy::custom(move |url| for_connections.select(url).ok().flatten()));
        if let Some(limit) = settings.connect_limit {
            builder = builder.connect_timeout(limit);
        }
        if let Some(count) = settings.idle_connections_max {
            builder = builder.pool_max_idle_per_host(count);
        }
        let http = builder.build().map_err(|error| Error::invalid(format!("cannot set up HTTP: {error}")))?;
        Ok(Self { http, proxies, origin: settings.origin.map(Arc::new) })
    }

    /// Sends the request, and repeats it after a transient failure if that is safe. A response with any
    /// status is `Ok`.
    pub async fn send(&self, request: &Request) -> Result<Answer, Error> {
        let mut backoff = Backoff::new(request.retries, FIRST_PAUSE, request.limit);
        backoff.is_idempotent = request.is_idempotent;
        backoff.transient_statuses = request.transient_statuses;
        loop {
            // The future is boxed, so that the futures of all callers stay small.
            let outcome = timeout(backoff.time_left(), Box::pin(self.attempt(request))).await;
            let outcome = outcome.unwrap_or_else(|_| Err(self.timed_out(request)));

            // Most machines have no metadata service, and the search for credentials must go on.
            let is_absent = request.is_for_metadata
                && outcome.as_ref().is_err_and(|error| error.transient == Some(Transient::NotConnected));
            let is_final = is_absent || (request.is_probe && outcome.is_ok());
            match backoff.pause_after(&outcome) {
                Some(pause) if !is_final => sleep(pause).await,
                _ => {
                    return outcome
                        .map(|answer| Answer { follows_unknown: backoff.is_outcome_unknown, ..answer });
                }
            }
        }
    }

    /// Sends the request once, and writes the response body to `file` if the status is 200. Returns the
    /// status. The body may have any size, so the request's time limit applies to each wait for data.
    pub async fn download(&self, request: &Request, file: &mut (dyn io::Write + Send)) -> Result<u16, Error> {
        let mut response =
            timeout(request.limit, self.open(request)).await.map_err(|_| self.timed_out(request))??;
        while response.status() == 200 {
            let chunk =
                timeout(request.limit, response.chunk()).await.map_err(|_| self.timed_out(request))?;
            let Some(chunk) = chunk.map_err(|error| self.failure(request, error))? else { break };
            file.write_all(&chunk)
                .map_err(|error| Error::failed(format!("its file cannot be written: {error}")))?;
        }
        Ok(response.status().as_u16())
    }

    /// Sends the request once, and returns the response without its body. The status counts even if the body is
    /// endless or breaks off.
    pub async fn trigger(&self, request: &Request) -> Result<Answer, Error> {
        let deadline = Instant::now() + request.limit;
        let mut response =
            timeout_at(deadline, self.open(request)).await.map_err(|_| self.timed_out(request))??;
        let headers = std::mem::take(response.headers_mut());

        // A server that streams its progress may stop the work when its client leaves.
        let discard_body = async { while let Ok(Some(_)) = response.chunk().await {} };
        let _cut_short = timeout_at(deadline, discard_body).await;
        Ok(Answer { server: request.server, headers, ..Answer::new(response.status().as_u16(), "") })
    }

    async fn open(&self, request: &Request) -> Result<Response, Error> {
        self.stream(request, request.header_map()?, request.body.clone().into()).await
    }

    /// Sends the request once, with `headers` and `body` in place of its own, and returns the response as it begins.
    /// Neither time nor size is limited here.
    pub async fn stream(&self, request: &Request, headers: HeaderMap, body: Body) -> Result<Response, Error> {
        if self.origin.as_deref().is_some_and(|origin| *origin != request.url.origin()) {
            return Err(Error::invalid(format!("{} is at another address than was checked", request.server)));
        }
        self.proxies.select(&request.url)?;
        let builder = self.http.request(request.method.clone(), request.url.clone());
        let sending = builder.headers(headers).body(body).send();
        sending.await.map_err(|error| self.failure(request, error))
    }

    async fn attempt(&self, request: &Request) -> Result<Answer, Error> {
        let mut response = self.open(request).await?;
        let server = request.server;
        let bytes_max = request.answer_bytes_max;
        let headers = std::mem::take(response.headers_mut());
        let mut answer = Answer { server, headers, ..Answer::new(response.status().as_u16(), "") };

        while let Some(chunk) = response.chunk().await.map_err(|error| self.failure(request, error))? {
            if answer.body.len() + chunk.len() > bytes_max {
                return Err(Error::failed(format!("{server} answered with more than {bytes_max} bytes")));
            }
            answer.body.extend_from_slice(&chunk);
        }
        Ok(answer)
    }

    fn timed_out(&self, request: &Request) -> Error {
        self.no_answer_error(request, TOO_LONG, Some(Transient::UnknownOutcome))
    }

    /// Converts an error of the HTTP library, and classifies whether it is transient.
    fn failure(&self, request: &Request, error: reqwest::Error) -> Error {
        let error = error.without_url();
        if let Some(reason) = conclave_tls::explain(&error) {
            let is_certificate_refused = conclave_tls::is_certificate_refused(&error);
            return Error { is_certificate_refused, ..self.no_answer_error(request, &reason, None) };
        }

        // The innermost error says what happened ("connection refused"); the outer ones only where.
        let mut cause: &(dyn std::error::Error + 'static) = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let is_cut = cause
            .downcast_ref::<io::Error>()
            .is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof);
        let cause = cause.to_string();
        let reason = match cause.as_str() {
            _ if error.is_timeout() => TOO_LONG,
            _ if is_cut && !error.is_connect() => {
                "it closed the connection before its answer was complete; one without a Content-Length must end TLS properly"
            }
            // hyper's types for these errors are private, so their texts are matched.
            "tunnel error: unsuccessful" => {
                "the proxy refused to connect: allow the host there, or list it in NO_PROXY"
            }
            "tunnel error: proxy authorization required" => {
                "the proxy needs a valid user and password in its URL"
            }
            other => other,
        };

        let transient = if error.is_builder() {
            None
        } else if error.is_connect() {
            Some(Transient::NotConnected)
        } else {
            Some(Transient::UnknownOutcome)
        };
        self.no_answer_error(request, reason, transient)
    }

    fn no_answer_error(&self, request: &Request, reason: &str, transient: Option<Transient>) -> Error {
        let origin = request.origin.as_ref().map(|origin| format!(" at {origin}")).unwrap_or_default();
        let route =
            if matches!(self.proxies.select(&request.url), Ok(Some(_))) { " through the proxy" } else { "" };
        // The reason may contain names from an untrusted certificate, so it is sanitized.
        let reason: String =
            reason.chars().filter(|sign| !sign.is_control()).take(REASON_CHARS_MAX).collect();
        Error {
            transient,
            ..Error::failed(format!("{}{origin} did not answer{route}: {reason}", request.server))
        }
    }
}

impl Request {
    /// Like [`Client::send`], but for rare requests. Each request gets a client of its own, so that the
    /// certificate files are read anew. Only operators see the errors of such requests, so the errors name the
    /// server's address.
    pub async fn send(mut self) -> Result<Answer, Error> {
        self.origin = Some(self.url.origin().ascii_serialization());
        let mut settings = Settings {
            is_direct: self.is_for_metadata,
            connect_limit: self.is_for_metadata.then_some(METADATA_CONNECT_LIMIT),
            ..Settings::default()
        };

        if let Some(name) = self.tls.server_name.take()
            && self.url.scheme() == "https"
        {
            // The handshake takes its server name from the URL. So the configured name goes into the URL, and
            // the connection is made to the original host. No proxy is used, because a proxy would connect to
            // the name in the URL.
            settings.host = self.url.host_str().map(str::to_owned);
            settings.is_direct = true;
            self.headers.push(("host".to_owned(), authority(&self.url).to_owned().into()));
            if self.url.set_host(Some(&name)).is_err() || self.url.domain().is_none() {
                return Err(Error::invalid(format!(
                    "the TLS server name of {} is not a host name",
                    self.server
                )));
            }
        }

        Client::new(self.tls.config(&self.url).await?, settings)?.send(&self).await
    }
}

/// A resolver that falls back to a host's last known address while no name server answers. Its fields are those of
/// [`Settings`].
struct Resolver {
    host: Option<String>,
    addresses: Vec<IpAddr>,
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let host = dns::without_brackets(self.host.as_deref().unwrap_or(name.as_str())).to_owned();
        let fixed = self.addresses.clone();
        Box::pin(async move {
            let addresses = if fixed.is_empty() { dns::OTHERS.addresses(&host).await? } else { fixed };
            Ok(Box::new(addresses.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}
