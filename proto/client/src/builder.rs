//! Builds a [`Client`] from settings, with the TLS configuration of its connections.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::secret::Secret;
use conclave_proto::wire::{
    HEADER_CONSISTENCY, HEADER_MAX_STALE, HEADER_MFA, HEADER_REQUEST, HEADER_TOKEN, HEADER_WRAP_TTL,
};
use conclave_tls::{Identity, Roots, Verify};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use crate::address::Address;
use crate::client::{Client, Connector};
use crate::environment::{Environment, split_addresses};
use crate::error::Error;
use crate::offline::OfflineCache;
use crate::preference::Preference;
use crate::waiting::Listener;

/// The default address of a node.
pub const ADDRESS_DEFAULT: &str = "https://127.0.0.1:8200";
/// Default time limit for a request with all its retries.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for establishing a connection: after this, a node that is off the network is skipped.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How much of an unread response HTTP/2 accepts. The connection's window has room for all the streams that a node
/// allows, so that responses which nobody reads cannot block the others.
const STREAM_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
const STREAMS_MAX: u32 = 256;

/// The staleness that a client accepts in reads, which a node then answers without asking the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Staleness {
    /// The node's state may be of any age; the response contains its maximum age.
    Unbounded,
    /// The node's state must not be older than this.
    AtMost(Duration),
}

/// Settings of a [`Client`]. Missing settings can be taken from the environment ([`Builder::environment`]).
#[derive(Debug)]
pub struct Builder {
    addresses: Vec<String>,
    token: Option<Secret<String>>,
    ca_cert: Option<PathBuf>,
    ca_cert_pem: Option<String>,
    ca_path: Option<PathBuf>,
    server_name: Option<String>,
    client_cert: Option<PathBuf>,
    client_key: Option<PathBuf>,
    skip_verify: bool,
    ignore_dates: bool,
    trust_this_machine: bool,
    timeout: Option<Duration>,
    idempotency: bool,
    rounds_max: Option<NonZeroUsize>,
    stale: Option<Staleness>,
    wrap_ttl: Option<String>,
    mfa_codes: Vec<Secret<String>>,
    listener: Option<Listener>,
    offline_cache: Option<OfflineCache>,
}

impl Client {
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// A client with the settings from the environment: `CONCLAVE_ADDR`, `CONCLAVE_TOKEN`,
    /// `CONCLAVE_CACERT`, `CONCLAVE_SKIP_VERIFY` and the others of [`Environment`], each also with
    /// the prefix `VAULT_` or `BAO_`.
    ///
    /// # Errors
    /// [`Error::Configuration`]: a variable is invalid.
    pub fn from_environment() -> Result<Self, Error> {
        Self::builder().environment(Environment::read()?).build()
    }
}

impl Builder {
    fn new() -> Self {
        Self {
            addresses: Vec::new(),
            token: None,
            ca_cert: None,
            ca_cert_pem: None,
            ca_path: None,
            server_name: None,
            client_cert: None,
            client_key: None,
            skip_verify: false,
            ignore_dates: false,
            trust_this_machine: false,
            timeout: None,
            idempotency: true,
            rounds_max: None,
            stale: None,
            wrap_ttl: None,
            mfa_codes: Vec::new(),
            listener: None,
            offline_cache: None,
        }
    }

    /// Adds a node's address, such as `https://node1.example:8200`, or several, separated by commas. They are
    /// tried in order.
    #[must_use]
    pub fn address(mut self, address: impl AsRef<str>) -> Self {
        self.addresses.extend(split_addresses(address.as_ref()));
        self
    }

    #[must_use]
    pub fn addresses(mut self, addresses: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        for address in addresses {
            self = self.address(address);
        }
        self
    }

    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(Secret::new(token.into()));
        self
    }

    /// A PEM file with the CA certificates to trust, instead of the system's.
    #[must_use]
    pub fn ca_cert(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_cert = Some(path.into());
        self
    }

    /// A directory of such PEM files, used if no single file is set.
    #[must_use]
    pub fn ca_path(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_path = Some(path.into());
        self
    }

    /// The name to expect in nodes' certificates, instead of the host in their address.
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// A PEM file with the client certificate for TLS authentication, followed by its chain.
    #[must_use]
    pub fn client_cert(mut self, path: impl Into<PathBuf>) -> Self {
        self.client_cert = Some(path.into());
        self
    }

    /// A PEM file with the private key of the client certificate.
    #[must_use]
    pub fn client_key(mut self, path: impl Into<PathBuf>) -> Self {
        self.client_key = Some(path.into());
        self
    }

    /// Ignores the validity dates of nodes' certificates, for unsealing a cluster that was off until they
    /// expired. Has no effect together with a server name.
    #[must_use]
    pub fn ignore_certificate_dates(mut self, ignore: bool) -> Self {
        self.ignore_dates = ignore;
        self
    }

    /// Does not verify nodes' certificates. Insecure: any server that answers receives the token.
    #[must_use]
    pub fn skip_verify(mut self, skip: bool) -> Self {
        self.skip_verify = skip;
        self
    }

    /// Does not verify nodes' certificates if all addresses are loopback addresses: the traffic
    /// does not leave this machine. For new nodes, whose certificates are self-signed.
    #[must_use]
    pub fn trust_this_machine(mut self, trust: bool) -> Self {
        self.trust_this_machine = trust;
        self
    }

    /// Time limit for a request with all its retries (default: 60 seconds).
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Whether changes get an idempotency key, so that they can be retried safely (default: yes). Uploads and
    /// requests that are marked with `Request::once` get none.
    #[must_use]
    pub fn idempotency(mut self, on: bool) -> Self {
        self.idempotency = on;
        self
    }

    /// Maximum number of attempts at each node (at least 1). By default there are 6, over about two seconds, but a
    /// rate limit and a proxy without a ready node are waited for until the time limit.
    #[must_use]
    pub fn rounds_max(mut self, rounds: usize) -> Self {
        self.rounds_max = NonZeroUsize::new(rounds.max(1));
        self
    }

    /// Allows stale reads, which nodes answer without asking the leader.
    #[must_use]
    pub fn stale(mut self, staleness: Staleness) -> Self {
        self.stale = Some(staleness);
        self
    }

    /// Requests wrapped responses with this lifetime, such as `60s`.
    #[must_use]
    pub fn wrap_ttl(mut self, ttl: impl Into<String>) -> Self {
        self.wrap_ttl = Some(ttl.into());
        self
    }

    /// Sends an MFA code with each request, such as `phone:123456`: the method's name or ID, and the code.
    #[must_use]
    pub fn mfa(mut self, code: impl Into<String>) -> Self {
        self.mfa_codes.push(Secret::new(code.into()));
        self
    }

    /// Calls `tell` when a request has waited for a second because nodes cannot serve, and again whenever the
    /// reason changes. The argument is a message that lists the nodes and what is wrong with each.
    #[must_use]
    pub fn when_waiting(mut self, tell: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.listener = Some(Listener(Arc::new(tell)));
        self
    }

    /// Caches the answers to reads, and returns the last one while no node responds: [`Answer::offline_for`](crate::Answer::offline_for)
    /// then has its age.
    #[must_use]
    pub fn offline_cache(mut self, cache: OfflineCache) -> Self {
        self.offline_cache = Some(cache);
        self
    }

    /// Fills in the settings that are still unset from the environment.
    #[must_use]
    pub fn environment(mut self, environment: Environment) -> Self {
        if self.addresses.is_empty() {
            self.addresses = environment.addresses;
        }
        self.token = self.token.or(environment.token);
        if self.ca_cert.is_none() && self.ca_path.is_none() {
            self.ca_cert_pem = environment.ca_cert_pem;
        }
        self.ca_cert = self.ca_cert.or(environment.ca_cert);
        self.ca_path = self.ca_path.or(environment.ca_path);
        self.server_name = self.server_name.or(environment.server_name);
        self.client_cert = self.client_cert.or(environment.client_cert);
        self.client_key = self.client_key.or(environment.client_key);
        self.skip_verify |= environment.skip_verify;
        self.timeout = self.timeout.or(environment.timeout);
        self
    }

    /// Builds the client. Reads the certificate files, but opens no connection.
    ///
    /// # Errors
    /// [`Error::Configuration`]: an address, the token, a certificate or another setting is invalid.
    pub fn build(self) -> Result<Client, Error> {
        let texts = if self.addresses.is_empty() { vec![ADDRESS_DEFAULT.to_owned()] } else { self.addresses };
        let addresses = texts.iter().map(|text| Address::parse(text)).collect::<Result<Vec<_>, _>>()?;

        let uses_tls = addresses.iter().any(|address| address.as_str().starts_with("https://"));
        let is_local = addresses.iter().all(Address::is_loopback);
        let skip_verify = self.skip_verify || (self.trust_this_machine && is_local);

        let roots = match (&self.ca_cert, &self.ca_path) {
            _ if !uses_tls || skip_verify => Roots::default(),
            (None, _) if let Some(pem) = &self.ca_cert_pem => {
                Roots::from_pem(pem.as_bytes()).map_err(setting_error("the variable *_CACERT_BYTES"))?
            }
            (Some(path), _) | (None, Some(path)) => {
                Roots::read(path).map_err(setting_error("the CA certificate"))?
            }
            (None, None) => Roots::system(),
        };
        let verify = match &self.server_name {
            _ if skip_verify => Verify::Nothing,
            Some(name) => Verify::named(roots, name).map_err(setting_error("the TLS server name"))?,
            None if self.ignore_dates => Verify::Undated(roots),
            None => Verify::Full(roots),
        };

        let identity = match (&self.client_cert, &self.client_key) {
            (Some(certificate), Some(key)) if uses_tls => {
                Some(Identity::read(certificate, key).map_err(setting_error("the client certificate"))?)
            }
            (Some(_), None) | (None, Some(_)) => {
                let message = "a client certificate and its key must be set together";
                return Err(Error::Configuration(message.to_owned()));
            }
            _ => None,
        };

        let connector = connector(verify, identity.as_ref(), is_local);
        Ok(Client {
            http: connector()?,
            connector,
            headers: headers(self.token.as_ref(), self.stale, self.wrap_ttl.as_deref(), &self.mfa_codes)?,
            addresses: addresses.into(),
            preferred: Preference::new(),
            timeout: self.timeout.unwrap_or(TIMEOUT),
            idempotency: self.idempotency,
            rounds_max: self.rounds_max,
            listener: self.listener,
            offline_cache: self.offline_cache,
            interceptor: None,
            is_offline: false,
            has_fast_failover: false,
            requires_proof: false,
            doubts_stale_refusals: false,
        })
    }
}

/// Returns a function that turns a TLS error into an error about `setting`.
fn setting_error(setting: &'static str) -> impl Fn(conclave_tls::Error) -> Error {
    move |error| Error::Configuration(format!("{setting} cannot be used: {error}"))
}

/// Returns the function that creates this client's HTTP clients. `is_local` says that all nodes are on this host.
fn connector(verify: Verify, identity: Option<&Identity>, is_local: bool) -> Connector {
    // Install the process-wide TLS provider. Programs that link this library may rely on it for their own
    // connections.
    conclave_tls::install();
    let mut tls = conclave_tls::client_config(verify, identity);
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

    Arc::new(move || {
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("conclave-client/", env!("CARGO_PKG_VERSION")))
            // A redirect would send the token to another host.
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_initial_stream_window_size(STREAM_WINDOW_BYTES)
            .http2_initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
            .tls_backend_preconfigured(tls.clone());
        if is_local {
            // As in Go's clients: a server on this host is never behind a proxy.
            builder = builder.no_proxy();
        }
        builder.build().map_err(|error| Error::Configuration(format!("cannot set up HTTP: {error}")))
    })
}

/// Builds the headers that the client sends with its requests. Forwarded requests and health queries do not get
/// them.
fn headers(
    token: Option<&Secret<String>>,
    stale: Option<Staleness>,
    wrap_ttl: Option<&str>,
    mfa_codes: &[Secret<String>],
) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    headers.insert(HeaderName::from_static(HEADER_REQUEST), HeaderValue::from_static("true"));

    // Credentials are marked as sensitive, so that `Debug` hides them.
    if let Some(token) = token.filter(|token| !token.expose().is_empty()) {
        let mut value = HeaderValue::from_str(token.expose())
            .map_err(|_| Error::Configuration("the token contains invalid characters".to_owned()))?;
        value.set_sensitive(true);
        headers.insert(HeaderName::from_static(HEADER_TOKEN), value);
    }
    for code in mfa_codes {
        let mut value = HeaderValue::from_str(code.expose())
            .map_err(|_| Error::Configuration("an MFA code contains invalid characters".to_owned()))?;
        value.set_sensitive(true);
        headers.append(HeaderName::from_static(HEADER_MFA), value);
    }

    if let Some(ttl) = wrap_ttl {
        let value = HeaderValue::from_str(ttl)
            .map_err(|_| Error::Configuration("the wrap TTL is not a valid duration".to_owned()))?;
        headers.insert(HeaderName::from_static(HEADER_WRAP_TTL), value);
    }

    if let Some(stale) = stale {
        headers.insert(HeaderName::from_static(HEADER_CONSISTENCY), HeaderValue::from_static("stale"));
        if let Staleness::AtMost(age) = stale {
            let text = format!("{}ms", age.as_millis());
            let value = HeaderValue::from_str(&text).expect("digits and letters make a header value");
            headers.insert(HeaderName::from_static(HEADER_MAX_STALE), value);
        }
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(builder: Builder) -> String {
        builder.build().expect_err("the settings cannot be used").to_string()
    }

    #[test]
    fn a_ca_file_that_cannot_be_used_is_named() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        assert!(message(Client::builder().ca_cert(empty.path())).contains("contains no certificate"));
        assert!(message(Client::builder().ca_cert("/nonexistent/ca.pem")).contains("/nonexistent/ca.pem"));
    }

    #[test]
    fn a_ca_in_a_variable_counts_unless_a_file_is_named() {
        let variables = |name: &str| (name == "VAULT_CACERT_BYTES").then(|| "canary".to_owned());
        let environment = || Environment::from(variables).unwrap();
        let refusal = message(Client::builder().environment(environment()));
        assert!(refusal.contains("CACERT_BYTES cannot be used") && !refusal.contains("canary"));
        let named = Client::builder().ca_cert("/nonexistent/ca.pem").environment(environment());
        assert!(message(named).contains("/nonexistent/ca.pem"));
    }

    #[test]
    fn a_client_certificate_needs_its_key_and_neither_is_repeated() {
        let half = Client::builder().client_cert("/nonexistent/c.pem");
        assert!(message(half).contains("together"));
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(secret.path(), "canary").unwrap();
        let refusal = message(Client::builder().client_cert(secret.path()).client_key(secret.path()));
        assert!(
            refusal.contains("client certificate cannot be used") && !refusal.contains("canary"),
            "{refusal}"
        );
    }

    #[test]
    fn plain_http_needs_no_ca() {
        Client::builder().address("http://127.0.0.1:1").ca_cert("/nonexistent/ca.pem").build().unwrap();
    }

    #[test]
    fn what_is_set_wins_over_the_environment() {
        let environment = Environment {
            addresses: vec!["http://environment".into()],
            token: Some(Secret::new("environment".into())),
            ..Environment::default()
        };
        let builder = Client::builder().address("http://flag").environment(environment);
        assert_eq!(builder.addresses, ["http://flag"]);
        assert_eq!(builder.token.unwrap().expose(), "environment");
    }

    #[test]
    fn neither_builder_nor_client_prints_the_token() {
        let builder =
            Client::builder().token("canary-token").mfa("phone:canary").address("http://127.0.0.1:1");
        assert!(!format!("{builder:?}").contains("canary"));
        assert!(!format!("{:?}", builder.build().unwrap()).contains("canary"));
        assert!(!message(Client::builder().token("canary\n").address("http://h")).contains("canary"));
        assert!(!message(Client::builder().mfa("canary\n").address("http://h")).contains("canary"));
    }
}
