//! Connections to named servers, on networks as they are.
//!
//! If a name server does not answer, connections to servers that were reached before still work: the last
//! working address is used until the name can be resolved again. The addresses of a name are tried in
//! parallel (RFC 8305), so that an unreachable one causes only a short delay. Each connection looks the name
//! up anew, so that a server that moved is found.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, Shared};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// How long a name may take to be looked up the first time. The system asks a second name server after 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an answer is waited for while an older one is there.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(100);
/// For how long an answer is not asked for again.
const LOOKUP_FRESH: Duration = Duration::from_secs(1);
/// How long the addresses that were tried may be silent before the next one is tried beside them (RFC 8305, 5), and how
/// long one address may be before it is tried again: the kernel repeats a lost first packet only after a second.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Names that are remembered at most.
const HOSTS_MAX: usize = 1_024;

/// Names of servers that are no members, for the whole process.
pub static OTHERS: LazyLock<Names> = LazyLock::new(Names::default);

/// Looks a host's name up; it may take its time.
type Resolver = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

type Answer = Result<Vec<IpAddr>, Arc<io::Error>>;
type Lookup = Shared<BoxFuture<'static, Answer>>;

/// The addresses of names. Cheap to clone.
#[derive(Clone)]
pub struct Names {
    resolver: Arc<Resolver>,
    hosts: Arc<Mutex<HashMap<String, Host>>>,
}

#[derive(Default)]
struct Host {
    /// The newest answer.
    addresses: Vec<IpAddr>,
    answered_at: Option<Instant>,
    /// The address that was reached last.
    reached: Option<IpAddr>,
    lookup: Option<Lookup>,
    /// The last lookup failed.
    failing: bool,
}

/// Where a host is.
struct Resolution {
    addresses: Vec<IpAddr>,
    /// Set if `addresses` are old: the running lookup.
    newer: Option<Lookup>,
}

impl Default for Names {
    /// Names as this system knows them.
    fn default() -> Self {
        Self::new(|host| Ok((host, 0).to_socket_addrs()?.map(|address| address.ip()).collect()))
    }
}

impl Names {
    fn new(resolver: impl Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static) -> Self {
        Self { resolver: Arc::new(resolver), hosts: Arc::default() }
    }

    /// The address at which each host was reached last.
    pub fn reached(&self) -> BTreeMap<String, IpAddr> {
        let hosts = self.hosts.lock();
        hosts.iter().filter_map(|(host, state)| Some((host.clone(), state.reached?))).collect()
    }

    /// Whether the last lookup of `authority` ("host:port") has failed. If so it is repeated, since a working connection asks for none.
    pub fn is_failing(&self, authority: &str) -> bool {
        let Ok((host, _)) = host_and_port(authority) else { return false };
        let is_failing = self.hosts.lock().get(host).is_some_and(|state| state.failing);
        if is_failing {
            drop(self.look_up(host));
        }
        is_failing
    }

    /// Remembers where hosts were reached before this process began.
    pub fn recall(&self, reached: &BTreeMap<String, IpAddr>) {
        let mut hosts = self.hosts.lock();
        for (host, address) in reached.iter().take(HOSTS_MAX) {
            let state = hosts.entry(host.clone()).or_default();
            state.reached.get_or_insert(*address);
        }
    }

    /// Connects to `authority` ("host:port"), at the first of its addresses where `handshake` succeeds. Each address has `limit`
    /// for that.
    ///
    /// # Errors
    /// The name cannot be looked up, or the error of the address that was tried last.
    pub async fn connect<T, F>(
        &self,
        authority: &str,
        limit: Duration,
        handshake: impl Fn(TcpStream) -> F,
    ) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let (host, port) = host_and_port(authority)?;
        let Resolution { addresses, newer } = self.find(host).await?;
        let newer = later_addresses(addresses.clone(), newer);
        let handshake = &handshake;
        let attempt = |address| async move {
            let established = async {
                let stream = retry_while_silent(|| TcpStream::connect((address, port))).await?;
                stream.set_nodelay(true)?;
                handshake(stream).await
            };
            // A gRPC channel stops polling when its caller gives up, and goes on for the next. The peer has hung up by then, but
            // what it sent before would still complete a TLS handshake.
            let began = tokio::time::Instant::now();
            let established = timeout(limit, established).await.ok().filter(|_| began.elapsed() <= limit);
            let silent =
                || io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {limit:?}"));
            Ok((address, established.ok_or_else(silent)??))
        };
        let (address, established) = race_addresses(stream::iter(addresses).chain(newer), attempt).await?;
        if let Some(state) = self.hosts.lock().get_mut(host) {
            state.reached = Some(address);
        }
        Ok(established)
    }

    /// Whether the system where `authority` was reached last says within `limit` that no process listens there. Looks up no name.
    pub async fn is_refused(&self, authority: &str, limit: Duration) -> bool {
        let Ok((host, port)) = host_and_port(authority) else { return false };
        let known = || self.hosts.lock().get(host)?.known().first().copied();
        let Some(address) = host.parse().ok().or_else(known) else { return false };
        let connected = timeout(limit, TcpStream::connect((address, port))).await;
        matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// An address of `authority` ("host:port"), for callers that do not connect.
    ///
    /// # Errors
    /// The name cannot be looked up.
    pub async fn first(&self, authority: &str) -> io::Result<SocketAddr> {
        let (host, port) = host_and_port(authority)?;
        let found = self.find(host).await?;
        found.addresses.first().map(|address| (*address, port).into()).ok_or_else(no_address)
    }

    /// All addresses of `host`, for callers that connect by themselves.
    pub async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        Ok(self.find(host).await?.addresses)
    }

    /// Where `host` is, by the newest answer; by an older one if that is not there in a moment.
    async fn find(&self, host: &str) -> io::Result<Resolution> {
        if let Ok(address) = host.parse() {
            return Ok(Resolution { addresses: vec![address], newer: None });
        }
        let (known, lookup) = self.look_up(host);
        let Some(lookup) = lookup else { return Ok(Resolution { addresses: known, newer: None }) };
        let patience = if known.is_empty() { LOOKUP_TIMEOUT } else { LOOKUP_PATIENCE };
        match timeout(patience, lookup.clone()).await {
            Ok(Ok(addresses)) => Ok(Resolution { addresses, newer: None }),
            Ok(Err(error)) if known.is_empty() => Err(io::Error::new(error.kind(), error)),
            Ok(Err(_)) => Ok(Resolution { addresses: known, newer: None }),
            Err(_) if known.is_empty() => {
                let silent =
                    format!("no name server returned the address of {host} within {LOOKUP_TIMEOUT:?}");
                Err(io::Error::new(io::ErrorKind::TimedOut, silent))
            }
            Err(_) => Ok(Resolution { addresses: known, newer: Some(lookup) }),
        }
    }

    /// The known addresses of `host`, and a lookup unless they are fresh. There is one lookup of a name at a
    /// time, and it goes on when no caller waits for it any more.
    fn look_up(&self, host: &str) -> (Vec<IpAddr>, Option<Lookup>) {
        let mut hosts = self.hosts.lock();
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(host) {
            hosts.retain(|_, state| state.lookup.is_some());
        }
        let state = hosts.entry(host.to_owned()).or_default();
        let known = state.known();
        if state.answered_at.is_some_and(|at| at.elapsed() < LOOKUP_FRESH) {
            return (known, None);
        }
        let lookup = state.lookup.get_or_insert_with(|| self.begin(host));
        (known, Some(lookup.clone()))
    }

    /// On a thread of its own: nothing ends a lookup before its time, and a runtime would wait for it.
    fn begin(&self, host: &str) -> Lookup {
        let (sender, result) = oneshot::channel();
        let (names, name) = (self.clone(), host.to_owned());
        let thread = std::thread::Builder::new().name("names".to_owned()).spawn(move || {
            let answer = (names.resolver)(&name);
            let answer =
                answer.and_then(|found| if found.is_empty() { Err(no_address()) } else { Ok(found) });
            // No caller may wait any more.
            let _given_up = sender.send(names.note(&name, answer));
        });
        let no_thread = thread.err().map(|error| error.to_string());
        let (names, name) = (self.clone(), host.to_owned());
        let lookup = async move {
            match result.await {
                Ok(answer) => answer,
                // Recorded too, so that the next caller starts a new lookup.
                Err(_) => names.note(&name, Err(io::Error::other(no_thread.unwrap_or_default()))),
            }
        };
        lookup.boxed().shared()
    }

    fn note(&self, host: &str, answer: io::Result<Vec<IpAddr>>) -> Answer {
        let mut hosts = self.hosts.lock();
        let state = hosts.entry(host.to_owned()).or_default();
        state.lookup = None;
        let was_failing = std::mem::replace(&mut state.failing, answer.is_err());
        match answer {
            Ok(addresses) => {
                state.addresses = interleave_families(&addresses);
                state.answered_at = Some(Instant::now());
                if was_failing {
                    tracing::info!(host, "the host name can be resolved again");
                }
                Ok(state.known())
            }
            Err(error) => {
                if !state.known().is_empty() {
                    state.answered_at = Some(Instant::now());
                    if !was_failing {
                        tracing::warn!(
                            host,
                            %error,
                            "the host name cannot be resolved: its last known address is used"
                        );
                    }
                }
                Err(Arc::new(error))
            }
        }
    }
}

impl Host {
    /// The one that was reached last stands first, unless a newer answer leaves it out.
    fn known(&self) -> Vec<IpAddr> {
        let is_current = |address: &IpAddr| self.addresses.is_empty() || self.addresses.contains(address);
        let reached = self.reached.filter(is_current);
        let others = self.addresses.iter().copied().filter(|address| Some(*address) != reached);
        reached.into_iter().chain(others).collect()
    }
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

/// The parts of `host:port`, `1.2.3.4:port` or `[::1]:port`.
fn host_and_port(authority: &str) -> io::Result<(&str, u16)> {
    let wrong = || io::Error::new(io::ErrorKind::InvalidInput, format!("{authority:?} is not host:port"));
    let (host, port) = authority.rsplit_once(':').ok_or_else(wrong)?;
    Ok((without_brackets(host), port.parse().map_err(|_| wrong())?))
}

/// The host of an authority, as certificates name it: an address of version 6 stands in brackets only beside a port.
pub fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// The addresses that a lookup under way will find beside the `known` ones.
fn later_addresses(known: Vec<IpAddr>, lookup: Option<Lookup>) -> BoxStream<'static, IpAddr> {
    let addresses = async move {
        let Some(lookup) = lookup else { return Vec::new() };
        let mut result = timeout(LOOKUP_TIMEOUT, lookup).await.ok().and_then(Result::ok).unwrap_or_default();
        result.retain(|address| !known.contains(address));
        result
    };
    stream::once(addresses).flat_map(stream::iter).boxed()
}

/// IPv4 and IPv6 addresses alternate, so that a family without connectivity costs only one attempt (RFC 8305,
/// 4).
fn interleave_families(addresses: &[IpAddr]) -> Vec<IpAddr> {
    let Some(first) = addresses.first() else { return Vec::new() };
    let (same, other): (Vec<IpAddr>, Vec<IpAddr>) =
        addresses.iter().partition(|address| address.is_ipv4() == first.is_ipv4());
    let pairs = (0..same.len().max(other.len())).flat_map(|at| [same.get(at), other.get(at)]);
    pairs.flatten().copied().collect()
}

/// The result of the first address to succeed. The next one is tried as soon as one failed, or all have been silent for a while.
async fn race_addresses<T, F>(
    addresses: impl Stream<Item = IpAddr>,
    attempt: impl Fn(IpAddr) -> F,
) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut addresses = pin!(addresses);
    let mut attempts = FuturesUnordered::new();
    let mut failure = no_address();
    let (mut delay, mut all_begun) = (Duration::ZERO, false);
    loop {
        let next = async {
            sleep(delay).await;
            addresses.next().await
        };
        tokio::select! {
            biased;
            Some(attempted) = attempts.next() => match attempted {
                Ok(brought) => return Ok(brought),
                Err(error) => {
                    failure = error;
                    delay = Duration::ZERO;
                }
            },
            address = next, if !all_begun => match address {
                Some(address) => {
                    attempts.push(attempt(address));
                    delay = ATTEMPT_DELAY;
                }
                None => all_begun = true,
            },
            else => return Err(failure),
        }
    }
}

/// The result of the first attempt to be answered. Another is begun whenever all have been silent for a while; a
/// network that is merely slow answers an earlier one.
async fn retry_while_silent<T, F>(mut attempt: impl FnMut() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(attempt());
        if let Ok(Some(answered)) = timeout(ATTEMPT_DELAY, attempts.next()).await {
            return answered;
        }
    }
}

#[cfg(test)]
mod tests;
